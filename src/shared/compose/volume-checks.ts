/**
 * Finds volumes that keep their data with Docker Compose, but would be empty in a cluster. Running services are not
 * affected.
 */
import { resolvePath } from '../base/clean-path.ts'
import { ADDED_VOLUMES_LABEL, formatAddedVolume } from '../api-types/migration-labels.ts'
import type { Conversion } from './conversion.ts'
import { isAbsolute } from './files.ts'
import { listed } from './merge.ts'
import { toLongVolume } from './mounts.ts'
import { nameOf } from './names.ts'
import type { RunningService } from './running.ts'
import { parseBool, parseLabels, parseText, tree, type Tree } from './values.ts'

/**
 * The usual places of databases and uploads. Most other anonymous volumes only hide a directory such as `node_modules`.
 */
const DATA_DIRECTORY = /^\/(var\/lib|bitnami)\/|\/(data|db|uploads|storage|media)$/

export function checkVolumes(conversion: Conversion, name: string, service: Tree): void {
  for (const [index, entry] of listed(service['volumes']).map(toLongVolume).entries()) {
    if ((entry['type'] ?? 'volume') !== 'volume') continue
    const place = `services.${name}.volumes[${index}]`
    const key = parseText(entry['source'])
    if (key === undefined) checkAnonymous(conversion, name, place, entry)
    else checkNamed(conversion, place, key)
  }
}

/** Compose hands an anonymous volume on to the next container. */
function checkAnonymous({ running, refuse }: Conversion, name: string, place: string, entry: Tree): void {
  const target = resolvePath('/', parseText(entry['target']) ?? '')
  const current = running.get(name)
  const runs = current !== undefined && listAnonymousTargets(current).includes(target)
  if (runs || parseBool(entry['read_only']) === true || !DATA_DIRECTORY.test(target)) return
  refuse(
    place,
    `a volume without a name is empty again in each new task; name it, as in data:${target}, or remove this line if the files may be lost`,
  )
}

/** Includes the volumes to which `essaim migrate` has given a name. The managers keep those in each deployment. */
function listAnonymousTargets({ mounts, labels }: RunningService): readonly string[] {
  const migrated = labels[ADDED_VOLUMES_LABEL]?.split(',') ?? []
  return mounts
    .filter(({ Type }) => Type === 'volume')
    .filter(
      ({ Source, Target }) => !Source || migrated.includes(formatAddedVolume(parseText(Source), parseText(Target))),
    )
    .map(({ Target }) => resolvePath('/', String(Target)))
}

function checkNamed({ stack, file, running, refuse, check }: Conversion, place: string, key: string): void {
  const declared = tree(tree(file.tree['volumes'])[key])
  const { name, external } = nameOf('volumes', key, declared, stack)
  if ([...running.values()].some(({ mounts }) => mounts.some(({ Source }) => Source === name))) return
  // Compose refuses an external volume that does not exist. A node would create it.
  if (external && !name.includes('{{')) check(place, 'volume', name)
  const { o: options = '', device = '/' } = parseLabels(declared['driver_opts'])
  if (!external && /(^|,)r?bind(,|$)/.test(options) && !isAbsolute(device) && !device.includes('{{'))
    refuse(
      `volumes.${key}.driver_opts.device`,
      `${device} is a directory of your machine; write an absolute path of the node, or remove driver_opts`,
    )
}
