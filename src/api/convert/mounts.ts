/** Converts the mounts of a service's containers. */
import { MountType, type Mount } from '../../../proto/gen/objects.ts'
import { invalidArgument } from '../../base/errors.ts'
import type { Mount as MountJson, MountType as MountTypeJson } from '../../engine-api/containers.ts'
import { omitEmpty, omitUndefined } from './json.ts'

const TYPES: Readonly<Record<string, MountType>> = {
  bind: MountType.BIND,
  volume: MountType.VOLUME,
  tmpfs: MountType.TMPFS,
  npipe: MountType.NPIPE,
  cluster: MountType.CLUSTER,
  image: MountType.IMAGE,
}
const TYPE_NAMES = new Map(Object.entries(TYPES).map(([name, type]) => [type, name as MountTypeJson]))
const PROPAGATIONS = ['', 'private', 'rprivate', 'shared', 'rshared', 'slave', 'rslave']

export function mountFromJson(json: MountJson): Mount {
  const type = TYPES[(json.Type ?? 'bind').toLowerCase()]
  if (type === undefined) throw badMount('Type', `invalid MountType: "${json.Type ?? ''}"`)
  return {
    type,
    source: json.Source ?? '',
    target: json.Target ?? '',
    readOnly: json.ReadOnly ?? false,
    consistency: json.Consistency ?? '',
    bind: bindFromJson(json.BindOptions),
    volume: volumeFromJson(json.VolumeOptions),
    tmpfs: tmpfsFromJson(json.TmpfsOptions),
    imageSubpath: json.ImageOptions?.Subpath || undefined,
  }
}

function badMount(field: string, message: string): Error {
  return invalidArgument('bad-mount', message, { facts: { field: `TaskTemplate.ContainerSpec.Mounts[].${field}` } })
}

function bindFromJson(json: MountJson['BindOptions']): Mount['bind'] {
  if (!json) return undefined
  const propagation = (json.Propagation ?? '').toLowerCase()
  if (!PROPAGATIONS.includes(propagation))
    throw badMount('BindOptions.Propagation', `invalid MountPropagation: "${propagation}"`)
  return {
    propagation,
    nonRecursive: json.NonRecursive ?? false,
    createMountpoint: json.CreateMountpoint ?? false,
    readOnlyNonRecursive: json.ReadOnlyNonRecursive ?? false,
    readOnlyForceRecursive: json.ReadOnlyForceRecursive ?? false,
  }
}

function volumeFromJson(json: MountJson['VolumeOptions']): Mount['volume'] {
  if (!json) return undefined
  return {
    noCopy: json.NoCopy ?? false,
    labels: { ...json.Labels },
    driverName: json.DriverConfig?.Name ?? '',
    driverOptions: { ...json.DriverConfig?.Options },
    subpath: json.Subpath ?? '',
  }
}

function tmpfsFromJson(json: MountJson['TmpfsOptions']): Mount['tmpfs'] {
  if (!json) return undefined
  return {
    sizeBytes: json.SizeBytes ?? 0,
    mode: json.Mode ?? 0,
    options: (json.Options ?? []).map((option) => option.join('=')),
  }
}

export function mountToJson(mount: Mount): MountJson {
  const { type, source, target, readOnly, consistency, bind, volume, tmpfs, imageSubpath } = mount
  return omitUndefined({
    Type: TYPE_NAMES.get(type) ?? 'bind',
    ...omitEmpty({ Source: source, Target: target, ReadOnly: readOnly, Consistency: consistency }),
    BindOptions:
      bind &&
      omitEmpty({
        Propagation: bind.propagation,
        NonRecursive: bind.nonRecursive,
        CreateMountpoint: bind.createMountpoint,
        ReadOnlyNonRecursive: bind.readOnlyNonRecursive,
        ReadOnlyForceRecursive: bind.readOnlyForceRecursive,
      }),
    VolumeOptions:
      volume &&
      omitEmpty({
        NoCopy: volume.noCopy,
        Labels: volume.labels,
        Subpath: volume.subpath,
        DriverConfig: omitEmpty({ Name: volume.driverName, Options: volume.driverOptions }),
      }),
    ImageOptions: imageSubpath === undefined ? undefined : { Subpath: imageSubpath },
    TmpfsOptions:
      tmpfs && omitEmpty({ SizeBytes: tmpfs.sizeBytes, Mode: tmpfs.mode, Options: tmpfs.options.map(splitOption) }),
  })
}

/** Splits a tmpfs option for the API: `size=1m` becomes a list of two strings, `noexec` a list of one. */
function splitOption(option: string): readonly string[] {
  const at = option.indexOf('=')
  return at < 0 ? [option] : [option.slice(0, at), option.slice(at + 1)]
}
