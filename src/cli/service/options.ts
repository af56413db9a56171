/**
 * The options of `service create` and `service update`. Each row names a field of the Engine API's ServiceSpec and the
 * flags that set it. Both commands, their help and the shell completion come from this table. Rows are applied in
 * order.
 *
 * `src/shared/service-spec` has a similar table for the daemon, but the flags cannot be part of it. That table loads
 * the protobuf code, and the client may only know the Engine API. Flags and fields also do not match one to one: see
 * `--replicas` and `--health-cmd`.
 *
 * The flags follow docker/cli, cli/command/service/opts.go and update.go.
 */
import { invalidArgument } from '../../shared/base/errors.ts'
import type { OptionSpec } from '../command.ts'
import { taggedImage } from '../../shared/syntax/image-reference.ts'
import { withCapabilities } from '../../shared/syntax/capabilities.ts'
import { parseMount } from '../parse/mount.ts'
import { parseServicePort } from '../../shared/syntax/ports.ts'
import { parseFileReference, parseGenericResource, parseServiceNetwork, parseUlimit } from '../parse/references.ts'
import { securityOption } from '../parse/security-option.ts'
import { parseDevice, parseGpus } from '../container/devices.ts'
import { splitWords } from '../../shared/syntax/words.ts'
import type { ServiceSpecObject } from '../swarm-types.ts'
import type { PortConfigObject } from '../../shared/syntax/ports.ts'
import { Flags, type Json } from '../parse/given-flags.ts'
import {
  computed,
  keyOfPair,
  list,
  only,
  pairs,
  single,
  TEXTS,
  under,
  type Items,
  type OptionRow,
} from './option-rows.ts'
import {
  changedHealth,
  changedLogDriver,
  changedMode,
  checkEnv,
  parseCredentialSpec,
  parseMode,
  parsePreference,
  readEnvFile,
  withoutHost,
} from './values.ts'
import { hostEntry, envEntry } from '../../shared/syntax/entries.ts'
import { ROUTES } from './routes.ts'

const ENV: Items<string> = {
  parse(text, flag, { flags, env }) {
    checkEnv(flags, flag)
    return envEntry(text, env)
  },
  key: keyOfPair,
}

const portKey = (port: PortConfigObject): string => `${port.TargetPort ?? 0}/${port.Protocol ?? 'tcp'}`
const portKeyWithMode = (port: PortConfigObject): string => `${portKey(port)}/${port.PublishMode ?? 'ingress'}`
const portKeyInFull = (port: PortConfigObject): string => `${portKey(port)}:${port.PublishedPort ?? 0}`

/** @throws invalid-argument `port-not-published` for a likely mistake, after which a port would stay open */
function withoutPorts(ports: readonly PortConfigObject[], key: string): readonly PortConfigObject[] {
  const kept = ports.filter((port) => portKeyInFull(port) !== key && portKeyWithMode(port) !== key)
  const number = Number.parseInt(key)
  const meant = ports.filter((port) => port.TargetPort === number || port.PublishedPort === number)
  if (kept.length < ports.length || meant.length === 0) return kept
  const forms = meant.map(({ PublishedPort, TargetPort = 0, Protocol = 'tcp', PublishMode = 'ingress' }) =>
    PublishedPort
      ? `${PublishedPort}:${TargetPort}/${Protocol}`
      : `target=${TargetPort},protocol=${Protocol},mode=${PublishMode}`,
  )
  throw invalidArgument(
    'port-not-published',
    `--publish-rm matches no port of the service; write ${forms.join(' or ')}`,
  )
}

/**
 * A target port can be published several times. `--publish-rm` accepts `80`, `80/udp` or `target=80,mode=host`, and
 * removes all that have this target, protocol and mode. `8080:80` removes only that one, unlike in Docker.
 */
const PORTS: Items<PortConfigObject> = {
  parse: parseServicePort,
  parseKey: (text, flag) =>
    parseServicePort(text, flag).map((port) => (port.PublishedPort ? portKeyInFull : portKeyWithMode)(port)),
  without: withoutPorts,
  addKey: portKeyInFull,
}

const NETWORKS: Items<Json> = {
  async parse(text, _flag, { network }) {
    const attachment = parseServiceNetwork(text)
    return { ...attachment, Target: await network(attachment.Target) }
  },
  key: (attachment) => attachment['Target'],
  parseKey: (text, _flag, { network }) => network(text),
}

const files = (flag: 'secret' | 'config', kind: 'Secret' | 'Config'): Items<Json> => ({
  async parse(text, _flag, { lookup }) {
    const { source, File } = parseFileReference(flag, text)
    return { File, [`${kind}ID`]: await lookup[flag](source), [`${kind}Name`]: source }
  },
  key: (reference) => reference[`${kind}Name`],
  // A service may have the same secret or config in several files.
  addKey: (reference) => JSON.stringify([reference[`${kind}Name`], (reference['File'] as Json | undefined)?.['Name']]),
})

const nanoCpus = (_text: string, flag: string, flags: Flags): number => Math.round((flags.decimal(flag) ?? 0) * 1e9)

const SERVICE = [
  only('create', single('Name', '--name <string>', 'Service name')),
  pairs('Labels', '-l, --label', 'a service label (key=value)'),
  ROUTES,
  only(
    'create',
    computed(
      'Mode',
      [
        {
          flags: '--mode <mode>',
          help: 'Service mode ("replicated", "global", "replicated-job", "global-job") (default "replicated", or "replicated-job" with --schedule)',
          choices: ['replicated', 'global', 'replicated-job', 'global-job'],
        },
      ],
      ({ command, flags }) => (command === 'create' ? parseMode(flags) : undefined),
    ),
  ),
  computed(
    'Mode',
    [
      { flags: '--replicas <uint>', help: 'Number of tasks' },
      {
        flags: '--max-concurrent <uint>',
        help: 'Number of job tasks to run concurrently (default equal to --replicas)',
      },
    ],
    ({ command, flags }, before) =>
      command === 'update' ? changedMode(before as ServiceSpecObject['Mode'], flags) : undefined,
  ),
  single('Rebalance', '--rebalance [bool]', 'Move tasks to nodes that join or return (Essaim only)'),
  single('EndpointSpec.Mode', '--endpoint-mode <mode>', 'Endpoint mode (vip or dnsrr)', { choices: ['vip', 'dnsrr'] }),
  list('EndpointSpec.Ports', '-p, --publish', 'a published port (8080:80)', PORTS),
]

/** These flags write labels, which the managers validate. */
const AUTOMATION = (
  [
    ['scale.min', '--scale-min <count>', 'Smallest number of replicas; 0 stops the service while it gets no requests'],
    ['scale.max', '--scale-max <count>', 'Largest number of replicas'],
    ['scale.requests', '--scale-requests <number>', 'Scale to this many HTTP requests per second and task'],
    ['scale.concurrency', '--scale-concurrency <number>', 'Scale to this many open HTTP requests per task'],
    ['scale.cpu', '--scale-cpu <percent>', 'Scale to this CPU use per task, such as 70%'],
    ['scale.memory', '--scale-memory <size>', 'Scale to this memory use per task, such as 256M or 70%'],
    ['scale.quiet', '--scale-quiet <period>', 'Time until an unnecessary task is removed, 5m by default'],
    ['schedule', '--schedule <cron>', 'Run the job at these times, such as "0 3 * * *"'],
    ['schedule.timezone', '--schedule-timezone <zone>', 'Time zone of the schedule, UTC by default'],
    ['schedule.overlap', '--schedule-overlap <action>', 'If the previous run has not ended: skip, allow or replace'],
    ['update', '--auto-update <period>', 'Check the tag for a new image this often, or only after a "webhook"'],
  ] as const
).map(([label, usage, help]) => ({
  ...single('', usage, `${help} (Essaim only)`),
  path: ['Labels', `essaim.${label}`],
}))

const CONTAINER = [
  only('update', single('Image', '--image <string>', 'Service image tag', { parse: taggedImage })),
  only('update', single('Args', '--args <command>', 'Service command args', { parse: splitWords })),
  single('Command', '--entrypoint <command>', 'Overwrite the default ENTRYPOINT of the image', { parse: splitWords }),
  only(
    'create',
    list('Env', '--env-file', 'environment variables from a file', {
      parse: (file, _flag, { env }) => readEnvFile(file, env),
    }),
  ),
  list('Env', '-e, --env', 'an environment variable (NAME=value)', ENV),
  pairs('Labels', '--container-label', 'a container label (key=value)'),
  single('Hostname', '--hostname <string>', 'Container hostname'),
  single('Dir', '-w, --workdir <string>', 'Working directory inside the container'),
  single('User', '-u, --user <string>', 'Username or UID (format: <name|uid>[:<group|gid>])'),
  list('Groups', '--group', 'a supplementary user group', TEXTS),
  single('StopSignal', '--stop-signal <string>', 'Signal to stop the container'),
  single(
    'StopGracePeriod',
    '--stop-grace-period <duration>',
    'Time to wait before force killing a container (ns|us|ms|s|m|h) (default 10s)',
  ),
  single('TTY', '-t, --tty [bool]', 'Allocate a pseudo-TTY'),
  single('ReadOnly', '--read-only [bool]', "Mount the container's root filesystem as read only"),
  single('Init', '--init [bool]', 'Use an init inside each service container to forward signals and reap processes'),
  single('Isolation', '--isolation <string>', 'Service container isolation mode'),
  single('OomScoreAdj', '--oom-score-adj <int>', "Tune host's OOM preferences (-1000 to 1000)"),
  single(
    'Privileges.CredentialSpec',
    '--credential-spec <spec>',
    'Credential spec for managed service account (Windows only)',
    { parse: parseCredentialSpec },
  ),
  list('Mounts', '--mount', 'a mount (type=volume,source=NAME,target=PATH)', {
    parse: parseMount,
    key: (mount) => mount.Target,
  }),
  list('Secrets', '--secret', 'a secret', files('secret', 'Secret')),
  list('Configs', '--config', 'a config', files('config', 'Config')),
  list('DNSConfig.Nameservers', '--dns', 'a DNS server', TEXTS),
  list('DNSConfig.Search', '--dns-search', 'a DNS search domain', TEXTS),
  list('DNSConfig.Options', '--dns-option', 'a DNS option', TEXTS),
  list('Hosts', '--host', 'an entry of /etc/hosts (host:ip)', { parse: hostEntry, without: withoutHost }),
  pairs('Sysctls', '--sysctl', 'a kernel parameter (name=value)', keyOfPair),
  list('Ulimits', '--ulimit', 'a ulimit (name=soft[:hard])', {
    parse: parseUlimit,
    key: ({ Name }) => Name,
    parseKey: keyOfPair,
    order: (a, b) => (a.Name < b.Name ? -1 : 1),
  }),
  {
    ...computed(
      '',
      [
        { flags: '--cap-add <list>', list: true, help: 'Add Linux capabilities' },
        { flags: '--cap-drop <list>', list: true, help: 'Drop Linux capabilities' },
      ],
      ({ flags }, container) => withCapabilities(container ?? {}, flags.list('cap-add'), flags.list('cap-drop')),
    ),
    // The two lists depend on each other, so this row changes the object that holds both.
    path: [],
  },
  computed(
    'Healthcheck',
    [
      { flags: '--health-cmd <string>', help: 'Command to run to check health' },
      { flags: '--health-interval <duration>', help: 'Time between running the check (ms|s|m|h)' },
      { flags: '--health-retries <int>', help: 'Consecutive failures needed to report unhealthy' },
      {
        flags: '--health-start-interval <duration>',
        help: 'Time between running the check during the start period (ms|s|m|h)',
      },
      {
        flags: '--health-start-period <duration>',
        help: 'Start period for the container to initialize before counting retries towards unstable (ms|s|m|h)',
      },
      { flags: '--health-timeout <duration>', help: 'Maximum time to allow one check to run (ms|s|m|h)' },
      { flags: '--no-healthcheck', help: 'Disable any container-specified HEALTHCHECK' },
    ],
    ({ flags }, before) => changedHealth(before as Json | undefined, flags),
  ),
  single('Privileged', '--privileged [bool]', 'Give extended privileges to the containers (Essaim only)'),
  single('ShmSize', '--shm-size <bytes>', 'Size of /dev/shm (Essaim only)'),
  single('PidMode', '--pid <mode>', 'PID namespace to use (Essaim only)'),
  single('IpcMode', '--ipc <mode>', 'IPC mode to use (Essaim only)'),
  single('UsernsMode', '--userns <mode>', '"host" keeps the user ids of the host (Essaim only)'),
  single('Umask', '--umask <mask>', 'Umask of the processes, such as 027 (Essaim only)'),
  list('Devices', '--device', 'a device of the host (Essaim only)', {
    parse: parseDevice,
    key: (device) => device.PathInContainer,
  }),
  list('SecurityOpt', '--security-opt', 'a security option (Essaim only)', { parse: securityOption }),
]

const RESOURCES = [
  single('Limits.NanoCPUs', '--limit-cpu <decimal>', 'Limit CPUs', { parse: nanoCpus }),
  single('Limits.MemoryBytes', '--limit-memory <bytes>', 'Limit Memory'),
  single('Limits.Pids', '--limit-pids <int>', 'Limit maximum number of processes (default 0 = unlimited)'),
  single('Reservations.NanoCPUs', '--reserve-cpu <decimal>', 'Reserve CPUs', { parse: nanoCpus }),
  single('Reservations.MemoryBytes', '--reserve-memory <bytes>', 'Reserve Memory'),
  list<Json>('Reservations.GenericResources', '--generic-resource', 'a generic resource (kind=count)', {
    parse: parseGenericResource,
    key: (resource) => ((resource['DiscreteResourceSpec'] ?? resource['NamedResourceSpec']) as Json)['Kind'],
  }),
  single(
    'Reservations.Devices',
    '--gpus <gpu-request>',
    'GPUs to reserve for each task ("all" shares all GPUs of the node, 0 for none) (Essaim only)',
    { parse: (text) => (text === '0' ? [] : [parseGpus(text)]) },
  ),
  single('SwapBytes', '--memory-swap <bytes>', 'Swap Bytes (-1 for unlimited)', {
    parse: (text, flag, flags) => (text === '-1' ? -1 : flags.bytes(flag)),
  }),
  single('MemorySwappiness', '--memory-swappiness <int>', 'Tune memory swappiness (0-100), -1 to reset to default'),
]

const RESTART = [
  single(
    'Condition',
    '--restart-condition <condition>',
    'Restart when condition is met ("none", "on-failure", "any") (default "any")',
    { choices: ['none', 'on-failure', 'any'] },
  ),
  single('Delay', '--restart-delay <duration>', 'Delay between restart attempts (ns|us|ms|s|m|h) (default 5s)'),
  single('MaxAttempts', '--restart-max-attempts <uint>', 'Maximum number of restarts before giving up'),
  single('Window', '--restart-window <duration>', 'Window used to evaluate the restart policy (ns|us|ms|s|m|h)'),
]

const PLACEMENT = [
  list('Constraints', '--constraint', 'a placement constraint (node.labels.disk==ssd)', TEXTS),
  list('Preferences', '--placement-pref', 'a placement preference (spread=node.labels.zone)', {
    parse: parsePreference,
    key: (preference) => JSON.stringify(preference),
    parseKey: (text) => JSON.stringify(parsePreference(text)),
  }),
  single('MaxReplicas', '--replicas-max-per-node <uint>', 'Maximum number of tasks per node (default 0 = unlimited)'),
  single(
    'Strategy',
    '--placement-strategy <strategy>',
    'How nodes are chosen ("binpack", "spread", "pack"; default the cluster\'s) (Essaim only)',
    { choices: ['binpack', 'spread', 'pack'] },
  ),
]

const TASK = [
  ...under('ContainerSpec', CONTAINER),
  ...under('Resources', RESOURCES),
  ...under('RestartPolicy', RESTART),
  ...under('Placement', PLACEMENT),
  list('Networks', '--network', 'a network', NETWORKS),
  computed(
    'LogDriver',
    [
      { flags: '--log-driver <string>', help: 'Logging driver for service' },
      { flags: '--log-opt <list>', list: true, help: 'Logging driver options' },
    ],
    ({ flags }, before) => changedLogDriver(before as Json | undefined, flags),
  ),
  only(
    'update',
    computed(
      'ForceUpdate',
      [{ flags: '--force', help: 'Force update even if no changes require it' }],
      ({ flags }, before) => Number(before ?? 0) + (flags.flag('force') === true ? 1 : 0),
    ),
  ),
]

function updateRows(what: 'update' | 'rollback'): readonly OptionRow[] {
  const actions = what === 'update' ? ['pause', 'continue', 'rollback'] : ['pause', 'continue']
  return [
    single('Delay', `--${what}-delay <duration>`, `Delay between task ${what}s (ns|us|ms|s|m|h) (default 0s)`),
    single(
      'FailureAction',
      `--${what}-failure-action <action>`,
      `Action on ${what} failure (${actions.map((each) => `"${each}"`).join(', ')}) (default "pause")`,
      { choices: actions },
    ),
    single(
      'MaxFailureRatio',
      `--${what}-max-failure-ratio <float>`,
      `Failure rate to tolerate during a ${what} (default 0)`,
    ),
    single(
      'Monitor',
      `--${what}-monitor <duration>`,
      `Duration after each task ${what} to monitor for failure (ns|us|ms|s|m|h) (default 5s)`,
    ),
    single(
      'Order',
      `--${what}-order <order>`,
      `${what === 'update' ? 'Update' : 'Rollback'} order ("start-first", "stop-first") (default "stop-first")`,
      { choices: ['start-first', 'stop-first'] },
    ),
    single(
      'Parallelism',
      `--${what}-parallelism <uint>`,
      `Maximum number of tasks ${what === 'update' ? 'updated' : 'rolled back'} simultaneously (0 to ` +
        `${what === 'update' ? 'update' : 'roll back'} all at once)`,
    ),
  ]
}

export const SERVICE_OPTIONS: readonly OptionRow[] = [
  ...SERVICE,
  ...AUTOMATION,
  ...under('TaskTemplate', TASK),
  ...under('UpdateConfig', updateRows('update')),
  ...under('RollbackConfig', updateRows('rollback')),
]

/** Flags that control the command and are not part of the spec. */
const COMMAND_FLAGS: readonly OptionSpec[] = [
  { flags: '-d, --detach [bool]', bool: true, help: 'Exit immediately instead of waiting for the service to converge' },
  { flags: '-q, --quiet', help: 'Suppress progress output' },
  { flags: '--no-resolve-image', help: 'Do not query the registry to resolve image digest and supported platforms' },
  { flags: '--with-registry-auth', help: 'Send registry authentication details to swarm agents' },
]

export const CREATE_OPTIONS: readonly OptionSpec[] = [...COMMAND_FLAGS, ...SERVICE_OPTIONS.flatMap((row) => row.create)]

export const UPDATE_OPTIONS: readonly OptionSpec[] = [
  ...COMMAND_FLAGS,
  { flags: '--rollback', help: 'Rollback to previous specification' },
  ...SERVICE_OPTIONS.flatMap((row) => row.update),
]
