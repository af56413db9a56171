/**
 * The fields of requests for containers and execs. `src/engine/create/fields.ts` describes the fields for creating a
 * container.
 */
import { CONFIG_FIELDS, HOST_CONFIG_FIELDS, type FieldRule } from '../../engine/create/fields.ts'
import { DEVICE_LIMITS, CHANGEABLE_LIMITS } from '../../engine/create/update.ts'
import { fieldsUnder, type Field, type FieldKind } from '../../shared/api-types/field.ts'
import { PARTS, withInnerFields } from './container-parts.ts'

const EXEC = 'test/integration/daemon/fields.test.ts: exec'

export const EXEC_CREATE_FIELDS = fieldsUnder('', [
  ['AttachStdin', 'flag', 'a standard input'],
  ['AttachStdout', 'flag', 'attaches standard output'],
  ['AttachStderr', 'flag', 'attaches standard error'],
  ['ConsoleSize', 'integers', 'initial size of the terminal: height, width', { since: 42 }],
  ['DetachKeys', 'text', 'keys that detach and leave the process running'],
  ['Detach', 'flag', 'none: the start request decides whether to attach, as in Docker'],
  ['Tty', 'flag', 'a terminal instead of pipes'],
  ['Env', 'texts', "added to the container's environment", { since: 25 }],
  ['Cmd', 'command', 'command to run'],
  ['Privileged', 'flag', 'all capabilities'],
  ['User', 'text', 'user and group, looked up in the container'],
  ['WorkingDir', 'text', 'working directory', { since: 35 }],
])

export const EXEC_START_FIELDS = fieldsUnder('', [
  ['Detach', 'flag', 'does not wait, and attaches nothing', { test: EXEC }],
  ['Tty', 'flag', 'raw output instead of multiplexed frames', { test: EXEC }],
  ['ConsoleSize', 'integers', 'initial size of the terminal: height, width', { since: 42, test: EXEC }],
  [
    'HangUp',
    'flag',
    'when the client leaves or ends the input, the command gets SIGHUP, and SIGKILL 5 s later (Essaim)',
    { test: 'test/e2e/dashboard-inputs.test.ts: a shell ends' },
  ],
])

const INTEGERS: readonly string[] = [
  'CpuShares',
  'Memory',
  'NanoCpus',
  'BlkioWeight',
  'CpuPeriod',
  'CpuQuota',
  'CpuRealtimePeriod',
  'CpuRealtimeRuntime',
  'KernelMemory',
  'KernelMemoryTCP',
  'MemoryReservation',
  'MemorySwap',
  'MemorySwappiness',
  'PidsLimit',
  'CpuCount',
  'CpuPercent',
  'IOMaximumIOps',
  'IOMaximumBandwidth',
  'OomScoreAdj',
  'ShmSize',
  'StopTimeout',
  'Umask',
]
const FLAGS: readonly string[] = [
  'AttachStdin',
  'AttachStdout',
  'AttachStderr',
  'Tty',
  'OpenStdin',
  'StdinOnce',
  'ArgsEscaped',
  'NetworkDisabled',
  'OomKillDisable',
  'Init',
  'AutoRemove',
  'Privileged',
  'PublishAllPorts',
  'ReadonlyRootfs',
]
const TEXTS: readonly string[] = [
  'Env',
  'OnBuild',
  'Binds',
  'VolumesFrom',
  'CapAdd',
  'CapDrop',
  'Dns',
  'DnsOptions',
  'DnsSearch',
  'ExtraHosts',
  'GroupAdd',
  'Links',
  'SecurityOpt',
  'MaskedPaths',
  'ReadonlyPaths',
  'DeviceCgroupRules',
]
const COMMANDS: readonly string[] = ['Cmd', 'Entrypoint', 'Shell']
const LABELS: readonly string[] = ['Labels', 'StorageOpt', 'Tmpfs', 'Sysctls', 'Annotations']

function kindOf(name: string): FieldKind {
  if (name === 'HostConfig') return 'object'
  if (name === 'ConsoleSize') return 'integers'
  if (INTEGERS.includes(name)) return 'integer'
  if (FLAGS.includes(name)) return 'flag'
  if (TEXTS.includes(name)) return 'texts'
  if (COMMANDS.includes(name)) return 'command'
  if (LABELS.includes(name)) return 'labels'
  return PARTS[name]?.kind ?? 'text'
}

/**
 * Returns the table entry for a field. An unsupported field is not marked as `refused` here. It reaches the engine,
 * which refuses it with a specific message.
 */
function fieldOf(prefix: string, name: string, rule: FieldRule): Field {
  return {
    path: `${prefix}${name}`,
    kind: kindOf(name),
    effect: 'effect' in rule ? rule.effect : `refused by the engine: ${rule.refused}`,
    test: rule.test,
  }
}

export const CONTAINER_CREATE_FIELDS: readonly Field[] = [
  ...Object.entries(CONFIG_FIELDS).map(([name, rule]) => fieldOf('', name, rule)),
  ...Object.entries(HOST_CONFIG_FIELDS).map(([name, rule]) => fieldOf('HostConfig.', name, rule)),
].flatMap(withInnerFields)

const UPDATE = 'test/integration/engine/containers.test.ts: limits are written to the cgroups, and update changes them'
/** Limits that an update can change. The engine refuses the others when they are set. */
const CHANGEABLE: readonly string[] = [...CHANGEABLE_LIMITS, 'RestartPolicy', 'KernelMemory']
const RESOURCES = Object.keys(HOST_CONFIG_FIELDS)
  .slice(0, Object.keys(HOST_CONFIG_FIELDS).indexOf('Binds'))
  .filter((name) => name !== 'Init')

export const CONTAINER_UPDATE_FIELDS: readonly Field[] = [...RESOURCES, 'RestartPolicy'].flatMap((name) =>
  withInnerFields({
    path: name,
    kind: kindOf(name),
    effect: CHANGEABLE.includes(name) ? `changes ${name}` : 'refused: can only be set when the container is created',
    test: UPDATE,
    ...(DEVICE_LIMITS.some((each) => each === name) && {
      since: 55,
      effect: 'replaces these limits of block devices',
      test: 'test/integration/daemon/api-versions.test.ts: limits of block devices',
    }),
  }),
)
