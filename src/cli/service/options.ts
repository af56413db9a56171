/** The flags of `service create` and `service update`. They follow docker/cli, cli/command/service/opts.go. */
import type { OptionSpec } from '../command.ts'

/** Flags with a single value or none. */
const SCALARS: readonly OptionSpec[] = [
  { flags: '--credential-spec <spec>', help: 'Credential spec for managed service account (Windows only)' },
  { flags: '--endpoint-mode <mode>', help: 'Endpoint mode (vip or dnsrr)', choices: ['vip', 'dnsrr'] },
  { flags: '--entrypoint <command>', help: 'Overwrite the default ENTRYPOINT of the image' },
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
  { flags: '--hostname <string>', help: 'Container hostname' },
  {
    flags: '--init [bool]',
    bool: true,
    help: 'Use an init inside each service container to forward signals and reap processes',
  },
  { flags: '--isolation <string>', help: 'Service container isolation mode' },
  { flags: '--limit-cpu <decimal>', help: 'Limit CPUs' },
  { flags: '--limit-memory <bytes>', help: 'Limit Memory' },
  { flags: '--limit-pids <int>', help: 'Limit maximum number of processes (default 0 = unlimited)' },
  { flags: '--log-driver <string>', help: 'Logging driver for service' },
  { flags: '--max-concurrent <uint>', help: 'Number of job tasks to run concurrently (default equal to --replicas)' },
  { flags: '--memory-swap <bytes>', help: 'Swap Bytes (-1 for unlimited)' },
  { flags: '--memory-swappiness <int>', help: 'Tune memory swappiness (0-100), -1 to reset to default' },
  { flags: '--no-healthcheck', help: 'Disable any container-specified HEALTHCHECK' },
  { flags: '--no-resolve-image', help: 'Do not query the registry to resolve image digest and supported platforms' },
  { flags: '--oom-score-adj <int>', help: "Tune host's OOM preferences (-1000 to 1000)" },
  { flags: '--read-only [bool]', bool: true, help: "Mount the container's root filesystem as read only" },
  { flags: '--replicas <uint>', help: 'Number of tasks' },
  { flags: '--rebalance [bool]', bool: true, help: 'Move tasks to nodes that join or return (Essaim only)' },
  {
    flags: '--placement-strategy <strategy>',
    help: 'How nodes are chosen ("binpack", "spread", "pack"; default the cluster\'s) (Essaim only)',
    choices: ['binpack', 'spread', 'pack'],
  },
  { flags: '--privileged [bool]', bool: true, help: 'Give extended privileges to the containers (Essaim only)' },
  {
    flags: '--gpus <gpu-request>',
    help: 'GPUs to reserve for each task ("all" shares all GPUs of the node, 0 for none) (Essaim only)',
  },
  { flags: '--shm-size <bytes>', help: 'Size of /dev/shm (Essaim only)' },
  { flags: '--pid <mode>', help: 'PID namespace to use (Essaim only)' },
  { flags: '--ipc <mode>', help: 'IPC mode to use (Essaim only)' },
  { flags: '--replicas-max-per-node <uint>', help: 'Maximum number of tasks per node (default 0 = unlimited)' },
  { flags: '--reserve-cpu <decimal>', help: 'Reserve CPUs' },
  { flags: '--reserve-memory <bytes>', help: 'Reserve Memory' },
  {
    flags: '--restart-condition <condition>',
    help: 'Restart when condition is met ("none", "on-failure", "any") (default "any")',
    choices: ['none', 'on-failure', 'any'],
  },
  { flags: '--restart-delay <duration>', help: 'Delay between restart attempts (ns|us|ms|s|m|h) (default 5s)' },
  { flags: '--restart-max-attempts <uint>', help: 'Maximum number of restarts before giving up' },
  { flags: '--restart-window <duration>', help: 'Window used to evaluate the restart policy (ns|us|ms|s|m|h)' },
  {
    flags: '--stop-grace-period <duration>',
    help: 'Time to wait before force killing a container (ns|us|ms|s|m|h) (default 10s)',
  },
  { flags: '--stop-signal <string>', help: 'Signal to stop the container' },
  { flags: '-t, --tty [bool]', bool: true, help: 'Allocate a pseudo-TTY' },
  { flags: '-u, --user <string>', help: 'Username or UID (format: <name|uid>[:<group|gid>])' },
  { flags: '--with-registry-auth', help: 'Send registry authentication details to swarm agents' },
  { flags: '-w, --workdir <string>', help: 'Working directory inside the container' },
  ...updateOptions('update'),
  ...updateOptions('rollback'),
]

function updateOptions(what: 'update' | 'rollback'): readonly OptionSpec[] {
  const actions = what === 'update' ? ['pause', 'continue', 'rollback'] : ['pause', 'continue']
  return [
    { flags: `--${what}-delay <duration>`, help: `Delay between task ${what}s (ns|us|ms|s|m|h) (default 0s)` },
    {
      flags: `--${what}-failure-action <action>`,
      help: `Action on ${what} failure (${actions.map((each) => `"${each}"`).join(', ')}) (default "pause")`,
      choices: actions,
    },
    { flags: `--${what}-max-failure-ratio <float>`, help: `Failure rate to tolerate during a ${what} (default 0)` },
    {
      flags: `--${what}-monitor <duration>`,
      help: `Duration after each task ${what} to monitor for failure (ns|us|ms|s|m|h) (default 5s)`,
    },
    {
      flags: `--${what}-order <order>`,
      help: `${what === 'update' ? 'Update' : 'Rollback'} order ("start-first", "stop-first") (default "stop-first")`,
      choices: ['start-first', 'stop-first'],
    },
    {
      flags: `--${what}-parallelism <uint>`,
      help: `Maximum number of tasks ${what === 'update' ? 'updated' : 'rolled back'} simultaneously (0 to ${what === 'update' ? 'update' : 'roll back'} all at once)`,
    },
  ]
}

const DETACH: readonly OptionSpec[] = [
  { flags: '-d, --detach [bool]', bool: true, help: 'Exit immediately instead of waiting for the service to converge' },
  { flags: '-q, --quiet', help: 'Suppress progress output' },
]

/** Flags that are lists for `create`. For `update`, each becomes two flags with `-add` and `-rm`. */
export const LISTS = [
  'cap-add',
  'cap-drop',
  'config',
  'constraint',
  'container-label',
  'device',
  'dns',
  'dns-option',
  'dns-search',
  'env',
  'env-file',
  'generic-resource',
  'group',
  'host',
  'label',
  'mount',
  'network',
  'placement-pref',
  'publish',
  'secret',
  'security-opt',
  'sysctl',
  'ulimit',
] as const

const SHORT: Readonly<Record<string, string>> = { env: '-e, ', label: '-l, ', publish: '-p, ' }
/** Lists that keep their flag for `update`. */
const SAME_AT_UPDATE = new Set(['cap-add', 'cap-drop'])

export const CREATE_OPTIONS: readonly OptionSpec[] = [
  ...DETACH,
  ...SCALARS,
  { flags: '--name <string>', help: 'Service name' },
  {
    flags: '--mode <mode>',
    help: 'Service mode ("replicated", "global", "replicated-job", "global-job")',
    default: 'replicated',
    choices: ['replicated', 'global', 'replicated-job', 'global-job'],
  },
  { flags: '--log-opt <list>', list: true, help: 'Logging driver options' },
  ...LISTS.map((name): OptionSpec => ({
    flags: `${SHORT[name] ?? ''}--${name} <${name}>`,
    list: true,
    help: `Set ${name.replaceAll('-', ' ')}`,
  })),
]

export const UPDATE_OPTIONS: readonly OptionSpec[] = [
  ...DETACH,
  ...SCALARS,
  { flags: '--args <command>', help: 'Service command args' },
  { flags: '--force', help: 'Force update even if no changes require it' },
  { flags: '--image <string>', help: 'Service image tag' },
  { flags: '--rollback', help: 'Rollback to previous specification' },
  { flags: '--log-opt <list>', list: true, help: 'Logging driver options' },
  ...LISTS.filter((name) => SAME_AT_UPDATE.has(name)).map((name): OptionSpec => ({
    flags: `--${name} <list>`,
    list: true,
    help: `Set ${name.replaceAll('-', ' ')}`,
  })),
  ...LISTS.filter((name) => !SAME_AT_UPDATE.has(name) && name !== 'env-file').flatMap((name): readonly OptionSpec[] => [
    { flags: `--${name}-add <${name}>`, list: true, help: `Add or update ${name.replaceAll('-', ' ')}` },
    { flags: `--${name}-rm <${name}>`, list: true, help: `Remove ${name.replaceAll('-', ' ')}` },
  ]),
]
