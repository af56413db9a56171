/**
 * Converts `volumes` and `tmpfs` of a service to mounts of the Engine API. Follows docker/cli,
 * cli/compose/convert/volume.go.
 */
import type { Mount } from '../api-types/containers.ts'
import type { ComposeDirectory } from './files.ts'
import { errorAt } from './errors.ts'
import { resolveFilePath } from './files.ts'
import type { ComposeProject, ComposeService, ServiceVolume } from './schema.ts'
import { nameOf, NAMESPACE_LABEL } from './names.ts'
import { filled, given, parseBytes, parseMode } from './values.ts'

export interface MountContext {
  readonly namespace: string
  readonly directory: ComposeDirectory
  /** The volumes that the file declares. */
  readonly volumes: ComposeProject['volumes']
}

/** Types of mounts. The options of each type are in a field with the type's name. */
const TYPES = ['volume', 'bind', 'tmpfs', 'image'] as const

/** @throws invalid-argument `compose-file` */
export function toMounts(place: string, service: ComposeService, context: MountContext): readonly Mount[] | undefined {
  const { volumes = [], tmpfs = [] } = service
  if (volumes.length === 0 && tmpfs.length === 0) return undefined
  return [
    ...volumes.map((entry, index) => toMount(`${place}.volumes[${index}]`, entry, context)),
    ...tmpfs.map((text) => shortTmpfs(`${place}.tmpfs`, text)),
  ]
}

/** Parses the short form of a tmpfs: `/run:size=64m,mode=1777,noexec`. */
export function shortTmpfs(place: string, text: string): Mount {
  const [target, options = ''] = text.split(/:(.*)/s)
  const pairs = options
    .split(',')
    .filter(Boolean)
    .map((option) => option.split(/=(.*)/s, 2))
  const value = (name: string): string | undefined => pairs.find(([key]) => key === name)?.[1]
  const size = value('size')
  const mode = value('mode')
  const others = pairs.filter(([key = '']) => !['size', 'mode'].includes(key))
  return given({
    Type: 'tmpfs',
    Target: target,
    TmpfsOptions: filled({
      SizeBytes: size === undefined ? undefined : parseBytes(size, place),
      Mode: mode === undefined ? undefined : parseMode(mode, `${place}.mode`),
      Options: others.length === 0 ? undefined : others,
    }),
  })
}

/** Returns the type of a mount, after checking that its other keys fit that type. */
function checkType(place: string, entry: ServiceVolume): (typeof TYPES)[number] {
  const type = TYPES.find((each) => each === entry.type)
  if (type === undefined) throw errorAt(place, `${place}: volume type must be ${TYPES.join(', ')}, not ${entry.type}`)
  const otherType = TYPES.find((each) => each !== type && entry[each] !== undefined)
  if (otherType !== undefined) throw errorAt(place, `${place}: ${otherType} options are incompatible with type ${type}`)
  if (type === 'tmpfs' && entry.source !== undefined)
    throw errorAt(place, `${place}: invalid tmpfs source, source must be empty`)
  if ((type === 'bind' || type === 'image') && entry.source === undefined)
    throw errorAt(place, `${place}: invalid ${type} source, source cannot be empty`)
  return type
}

function toMount(place: string, entry: ServiceVolume, context: MountContext): Mount {
  const type = checkType(place, entry)
  const { source = '', target } = entry
  const isTemplate = target.includes('{{')
  if (!target.startsWith('/') && !isTemplate)
    throw errorAt(place, `${place}: the path in the container must start with /, as in data:/var/lib/data`)
  const common: Mount = given({ Type: type, Target: target, ReadOnly: entry.read_only, Consistency: entry.consistency })
  switch (type) {
    case 'bind':
      return given({ ...common, Source: resolveFilePath(context.directory, source), BindOptions: toBindOptions(entry) })
    case 'tmpfs':
      return given({ ...common, TmpfsOptions: filled({ SizeBytes: entry.tmpfs?.size, Mode: entry.tmpfs?.mode }) })
    case 'image':
      return given({ ...common, Source: source, ImageOptions: filled({ Subpath: entry.image?.subpath }) })
    case 'volume':
      return { ...common, ...toVolumeFields(place, entry, context) }
  }
}

function toBindOptions({ bind = {} }: ServiceVolume): Mount['BindOptions'] {
  return filled({
    Propagation: bind.propagation,
    CreateMountpoint: bind.create_host_path || undefined,
    NonRecursive: bind.recursive === 'disabled' || undefined,
    ReadOnlyNonRecursive: bind.recursive === 'writable' || undefined,
    ReadOnlyForceRecursive: bind.recursive === 'readonly' || undefined,
  })
}

function toVolumeFields(
  place: string,
  { source: key, volume: options = {}, seed }: ServiceVolume,
  { namespace, volumes }: MountContext,
): Pick<Mount, 'Source' | 'VolumeOptions'> {
  if (key === undefined) return given({ VolumeOptions: filled({ NoCopy: options.nocopy }) })
  const declared = volumes.get(key)
  if (declared === undefined) throw errorAt(place, `${place}: undefined volume "${key}": declare it under volumes`)
  const { name, external } = nameOf('volumes', key, declared, namespace)
  return {
    Source: name,
    VolumeOptions: given({
      NoCopy: options.nocopy,
      Subpath: options.subpath,
      Seed: seed,
      Labels: external ? undefined : { ...declared.labels, [NAMESPACE_LABEL]: namespace },
      DriverConfig: external ? undefined : filled({ Name: declared.driver, Options: declared.driver_opts }),
    }),
  }
}
