/**
 * Finds volumes that keep their data with Docker Compose, but would be empty in a cluster. Running services are not
 * affected.
 */
import type { Conversion } from './conversion.ts'
import { findBackslashProblem, isAbsolute, resolveFilePath, startsInHome } from './files.ts'
import { nameOf } from './names.ts'
import type { ComposeService } from './schema.ts'

export function checkVolumes(conversion: Conversion, name: string, { volumes = [] }: ComposeService): void {
  for (const [index, { type, source, target, read_only: isReadOnly }] of volumes.entries()) {
    if (source === undefined) continue
    const place = `services.${name}.volumes[${index}]`
    if (type === 'volume') checkNamed(conversion, place, source, isReadOnly === true ? `${target}:ro` : target)
    if (type !== 'bind') continue
    checkDrive(conversion, place, source)
    checkBackslashes(conversion, place, source)
  }
}

/** On Windows, a path with a drive is one of the project. Elsewhere it would be a directory with a strange name. */
function checkDrive({ file, refuse }: Conversion, place: string, source: string): void {
  const [drive] = /^[a-z]:(?=[\\/])/i.exec(source) ?? []
  if (drive === undefined || /^\/([a-z]|UNC):/i.test(file.directory.workingDir)) return
  refuse(place, `${drive} is a drive of Windows; write the path from the Compose file, such as ./data`)
}

/** A line that is deployed already has its volume, whose name follows from the path as it is written. */
function checkBackslashes({ file: { directory }, isNew, refuse }: Conversion, place: string, source: string): void {
  if (isAbsolute(source) || startsInHome(source)) return
  const exists = (path: string): boolean => directory.inspect?.(path) !== undefined
  const problem = findBackslashProblem(resolveFilePath(directory, source), exists)
  if (problem !== undefined && isNew(place, true)) refuse(place, problem)
}

/** @param target the rest of the mount in the short syntax, such as `/config:ro` */
function checkNamed(
  { stack, file, running, refuse, check }: Conversion,
  place: string,
  key: string,
  target: string,
): void {
  const declared = file.project.volumes.get(key) ?? {}
  const { name, external } = nameOf('volumes', key, declared, stack)
  if ([...running.values()].some(({ mounts }) => mounts.some(({ Source }) => Source === name))) return
  // Compose refuses an external volume that does not exist. A node would create it.
  if (external && !name.includes('{{')) check(place, 'volume', name)
  const { o: options = '', device = '/' } = declared.driver_opts ?? {}
  if (external || !/(^|,)r?bind(,|$)/.test(options) || isAbsolute(device) || device.includes('{{')) return
  // Without a leading dot, the source of a mount is the name of a volume.
  const directory = /^[.~]/.test(device) ? device : `./${device}`
  refuse(
    `volumes.${key}.driver_opts.device`,
    `${device} is a directory of your machine; to send its files, write "${directory}:${target}" at ${place}, ` +
      'or else give device an absolute path of the node',
  )
}
