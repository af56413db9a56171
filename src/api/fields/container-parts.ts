/** The fields inside the objects and lists of a request that creates or updates a container. */
import { fieldsUnder, type Field, type FieldKind, type FieldLine } from '../../shared/api-types/field.ts'
import { DEVICE_REQUEST } from '../../shared/service-spec/task.ts'
import { ENDPOINT_FIELDS } from './networks.ts'

interface Part {
  readonly kind: FieldKind
  /** Their paths start inside the part, or inside each of its items. */
  readonly fields: readonly Field[]
}

const part = (kind: FieldKind, lines: readonly FieldLine[] = []): Part => ({ kind, fields: fieldsUnder('', lines) })

const THROTTLES = part('objects', [
  ['Path', 'text', 'block device of the host', { absent: '' }],
  ['Rate', 'integer', 'bytes or operations per second', { absent: 0 }],
])

const MOUNTS = part('objects', [
  ['Type', 'text', 'bind, volume, tmpfs or image'],
  ['Source', 'text', 'host path, volume or image'],
  ['Target', 'text', 'path in the container'],
  ['ReadOnly', 'flag', 'mounts read-only'],
  ['Consistency', 'text', 'stored; has no effect on Linux'],
  ['BindOptions', 'object', 'options of a bind mount'],
  ['BindOptions.Propagation', 'text', '[r]private, [r]shared or [r]slave'],
  ['BindOptions.NonRecursive', 'flag', 'leaves out the mounts below the source'],
  ['BindOptions.CreateMountpoint', 'flag', 'creates a missing source'],
  ['BindOptions.ReadOnlyNonRecursive', 'flag', 'mounts below the source stay writable'],
  ['BindOptions.ReadOnlyForceRecursive', 'flag', 'fails if a mount below stays writable'],
  ['VolumeOptions', 'object', 'options of a volume mount'],
  ['VolumeOptions.NoCopy', 'flag', "does not copy the image's files into the volume"],
  ['VolumeOptions.Labels', 'labels', 'labels of a new volume'],
  ['VolumeOptions.Subpath', 'text', 'path in the volume to mount'],
  ['VolumeOptions.DriverConfig', 'object', 'driver of a new volume'],
  ['VolumeOptions.DriverConfig.Name', 'text', 'name of the driver'],
  ['VolumeOptions.DriverConfig.Options', 'labels', 'options of the driver'],
  ['ImageOptions', 'object', 'options of an image mount'],
  ['ImageOptions.Subpath', 'text', 'path in the image to mount'],
  ['TmpfsOptions', 'object', 'options of a tmpfs mount'],
  ['TmpfsOptions.SizeBytes', 'integer', 'size limit'],
  ['TmpfsOptions.Mode', 'integer', 'permissions'],
  ['TmpfsOptions.Options', 'lists', 'mount options'],
])

/** By the name of the field in `Config` or `HostConfig`. */
export const PARTS: Readonly<Record<string, Part>> = {
  ExposedPorts: part('named objects'),
  Volumes: part('named objects'),
  Healthcheck: part('object', [
    ['Test', 'texts', 'command'],
    ['Interval', 'integer', 'time between checks, ns'],
    ['Timeout', 'integer', 'timeout of a check, ns'],
    ['Retries', 'integer', 'failures in a row after which the container is unhealthy'],
    ['StartPeriod', 'integer', 'time after the start in which failures do not count, ns'],
    ['StartInterval', 'integer', 'time between checks in the start period, ns'],
  ]),
  NetworkingConfig: {
    kind: 'object',
    fields: [
      { path: 'EndpointsConfig', kind: 'named objects', effect: 'settings for each network' },
      ...ENDPOINT_FIELDS.map((field) => ({ ...field, path: `EndpointsConfig[].${field.path}` })),
    ],
  },
  BlkioWeightDevice: part('objects', [
    ['Path', 'text', 'block device of the host', { absent: '' }],
    ['Weight', 'integer', 'from 10 to 1000', { absent: 0 }],
  ]),
  BlkioDeviceReadBps: THROTTLES,
  BlkioDeviceWriteBps: THROTTLES,
  BlkioDeviceReadIOps: THROTTLES,
  BlkioDeviceWriteIOps: THROTTLES,
  Devices: part('objects', [
    ['PathOnHost', 'text', 'path on the host', { absent: '' }],
    ['PathInContainer', 'text', 'path in the container', { absent: '' }],
    ['CgroupPermissions', 'text', 'any of r, w and m', { absent: '' }],
  ]),
  DeviceRequests: { kind: 'objects', fields: DEVICE_REQUEST.fields },
  Ulimits: part('objects', [
    ['Name', 'text', 'name of the limit', { absent: '' }],
    ['Soft', 'integer', 'soft limit', { absent: 0 }],
    ['Hard', 'integer', 'hard limit', { absent: 0 }],
  ]),
  LogConfig: part('object', [
    ['Type', 'text', 'name of the driver'],
    ['Config', 'labels', 'options of the driver'],
  ]),
  PortBindings: part('named lists', [
    ['HostIp', 'text', 'address of the host; all if empty'],
    ['HostPort', 'text', 'port or range of ports; a free one if empty'],
  ]),
  RestartPolicy: part('object', [
    ['Name', 'text', 'no, always, on-failure or unless-stopped'],
    ['MaximumRetryCount', 'integer', 'restarts after which on-failure gives up'],
  ]),
  Mounts: MOUNTS,
}

/** Returns the field, followed by those inside it. They have its test, unless they name their own. */
export function withInnerFields(field: Field): readonly Field[] {
  const inner = PARTS[field.path.replace('HostConfig.', '')]?.fields ?? []
  const prefix = field.kind === 'object' ? field.path : `${field.path}[]`
  return [
    field,
    ...inner.map((each) => ({ ...(field.test && { test: field.test }), ...each, path: `${prefix}.${each.path}` })),
  ]
}
