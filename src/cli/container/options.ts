/** The flags of `create`, `run` and `update`. They follow docker/cli, cli/command/container/opts.go. */
import type { OptionSpec } from '../command.ts'
import { CONTENT_TRUST } from '../content-trust.ts'

const one = (flags: string, help: string): OptionSpec => ({ flags, help })
const many = (flags: string, help: string): OptionSpec => ({ flags, help, list: true })

const LIMITS: readonly OptionSpec[] = [
  one('--blkio-weight <uint16>', 'Relative share of block I/O, 10 to 1000; 0 keeps the default'),
  one('--cpu-period <int>', 'Period of the CPU limit (CFS), in microseconds'),
  one('--cpu-quota <int>', 'CPU time of each period (CFS), in microseconds'),
  one('--cpu-rt-period <int>', 'Period of the real-time CPU limit, in microseconds'),
  one('--cpu-rt-runtime <int>', 'Real-time CPU time of each period, in microseconds'),
  one('-c, --cpu-shares <int>', 'CPU shares (relative weight)'),
  one('--cpus <decimal>', 'Number of CPUs'),
  one('--cpuset-cpus <string>', 'CPUs that the container may use (0-3, 0,1)'),
  one('--cpuset-mems <string>', 'Memory nodes that the container may use (0-3, 0,1)'),
  { flags: '--kernel-memory <bytes>', help: 'Kernel memory limit', hidden: true },
  one('-m, --memory <bytes>', 'Memory limit'),
  one('--memory-reservation <bytes>', 'Memory soft limit'),
  one('--memory-swap <bytes>', 'Memory and swap together; -1 for unlimited swap'),
  one('--pids-limit <int>', 'Maximum number of processes; -1 for unlimited'),
]

export const UPDATE_OPTIONS: readonly OptionSpec[] = [
  ...LIMITS,
  one('--restart <string>', 'Restart policy to apply when a container exits'),
]

const STREAMS: readonly OptionSpec[] = [
  many('-a, --attach <list>', 'Attach to STDIN, STDOUT or STDERR'),
  { flags: '-i, --interactive', help: 'Keep STDIN open even if not attached' },
  { flags: '-t, --tty', help: 'Allocate a pseudo-TTY' },
]

const IDENTITY: readonly OptionSpec[] = [
  many('--annotation <map>', 'Annotation for the OCI runtime'),
  one('--cidfile <string>', 'Write the container ID to the file'),
  one('--domainname <string>', 'Container NIS domain name'),
  one('--entrypoint <string>', "Overwrite the image's ENTRYPOINT"),
  many('-e, --env <list>', 'Set environment variables'),
  many('--env-file <list>', 'Read a file of environment variables'),
  many('--group-add <list>', 'Add groups to those of the user'),
  one('-h, --hostname <string>', 'Container host name'),
  { flags: '--init', help: 'Run an init inside the container that forwards signals and reaps processes' },
  many('-l, --label <list>', 'Set meta data on a container'),
  many('--label-file <list>', 'Read a file of labels, one per line'),
  one('--name <string>', 'Assign a name to the container'),
  one('--platform <string>', 'Choose the platform of a multi-platform image'),
  {
    flags: '--pull <string>',
    help: 'Pull the image before creating ("always", "missing", "never")',
    default: 'missing',
    choices: ['always', 'missing', 'never'],
  },
  { flags: '-q, --quiet', help: 'Suppress the pull output' },
  CONTENT_TRUST,
  {
    flags: '--restart <string>',
    help: 'Restart policy to apply when a container exits',
    default: 'no',
    choices: ['no', 'always', 'on-failure', 'unless-stopped'],
  },
  { flags: '--rm', help: 'Remove the container and its anonymous volumes when it exits' },
  one('--runtime <string>', 'Runtime to use for this container'),
  one('--stop-signal <string>', 'Signal to stop the container'),
  one('--stop-timeout <int>', 'Seconds to wait before killing the container when it is stopped'),
  one('-u, --user <string>', 'User name or UID (<name|uid>[:<group|gid>])'),
  one('-w, --workdir <string>', 'Working directory inside the container'),
]

const HEALTH: readonly OptionSpec[] = [
  one('--health-cmd <string>', 'Command that checks health'),
  one('--health-interval <duration>', 'Time between two checks (ms|s|m|h)'),
  one('--health-retries <int>', 'Consecutive failures needed to report unhealthy'),
  one('--health-start-interval <duration>', 'Time between two checks in the start period (ms|s|m|h)'),
  one(
    '--health-start-period <duration>',
    'Time for the container to initialize, in which failures do not count (ms|s|m|h)',
  ),
  one('--health-timeout <duration>', 'Longest time that one check may take (ms|s|m|h)'),
  { flags: '--no-healthcheck', help: "Disable the image's health check" },
]

const NETWORK: readonly OptionSpec[] = [
  many('--add-host <list>', 'Add a line to /etc/hosts (host:ip)'),
  many('--dns <list>', 'Set custom DNS servers'),
  many('--dns-option <list>', 'Set DNS options'),
  { flags: '--dns-opt <list>', list: true, help: 'Set DNS options', hidden: true },
  many('--dns-search <list>', 'Set custom DNS search domains'),
  many('--expose <list>', 'Expose a port or a range of ports'),
  one('--ip <string>', 'IPv4 address (e.g., 172.30.100.104)'),
  one('--ip6 <string>', 'IPv6 address (e.g., 2001:db8::33)'),
  many('--link <list>', 'Add link to another container'),
  many('--link-local-ip <list>', 'Link-local addresses'),
  one('--mac-address <string>', 'MAC address (e.g., 92:d0:c6:0a:29:33)'),
  many('--network <network>', 'Connect the container to a network'),
  { flags: '--net <network>', list: true, help: 'Connect the container to a network', hidden: true },
  many('--network-alias <list>', 'Name of the container on the network'),
  { flags: '--net-alias <list>', list: true, help: 'Name of the container on the network', hidden: true },
  many('-p, --publish <list>', "Publish a container's port(s) to the host"),
  { flags: '-P, --publish-all', help: 'Publish all exposed ports to random ports' },
]

const STORAGE: readonly OptionSpec[] = [
  many('--mount <mount>', 'Attach a filesystem mount to the container'),
  { flags: '--read-only', help: "Mount the container's root filesystem as read only" },
  one('--shm-size <bytes>', 'Size of /dev/shm'),
  many('--storage-opt <list>', 'Storage driver options'),
  many('--tmpfs <list>', 'Mount a tmpfs directory'),
  many('-v, --volume <list>', 'Bind mount a volume'),
  one('--volume-driver <string>', 'Volume driver'),
  many('--volumes-from <list>', 'Mount volumes from the specified container(s)'),
]

const ISOLATION: readonly OptionSpec[] = [
  many('--cap-add <list>', 'Add Linux capabilities'),
  many('--cap-drop <list>', 'Drop Linux capabilities'),
  one('--cgroup-parent <string>', 'Parent cgroup'),
  one('--cgroupns <string>', 'Cgroup namespace (host|private)'),
  many('--device <list>', 'Add a host device to the container'),
  many('--device-cgroup-rule <list>', 'Add a rule to the list of devices that the cgroup allows'),
  many('--gpus <gpu-request>', "GPU devices ('all' to pass all GPUs)"),
  one('--ipc <string>', 'IPC mode to use'),
  one('--isolation <string>', 'Container isolation technology'),
  one('--pid <string>', 'PID namespace to use'),
  { flags: '--privileged', help: 'Give extended privileges to this container' },
  many('--security-opt <list>', 'Security options'),
  many('--sysctl <map>', 'Sysctl options'),
  one('--userns <string>', 'User namespace to use'),
  one('--uts <string>', 'UTS namespace to use'),
]

const RESOURCES: readonly OptionSpec[] = [
  ...LIMITS,
  many('--blkio-weight-device <list>', 'Relative share of the I/O of one device (path:weight)'),
  many('--device-read-bps <list>', 'Limit read rate of a device (path:bytes per second)'),
  many('--device-read-iops <list>', 'Limit read rate of a device (path:operations per second)'),
  many('--device-write-bps <list>', 'Limit write rate of a device (path:bytes per second)'),
  many('--device-write-iops <list>', 'Limit write rate of a device (path:operations per second)'),
  one('--memory-swappiness <int>', 'How readily memory is swapped out (0 to 100)'),
  { flags: '--oom-kill-disable', help: 'Disable the OOM killer for the container' },
  one('--oom-score-adj <int>', "Preference of the host's OOM killer (-1000 to 1000)"),
  many('--ulimit <ulimit>', 'Ulimit options'),
]

const LOGGING: readonly OptionSpec[] = [
  one('--log-driver <string>', 'Logging driver for the container'),
  many('--log-opt <list>', 'Log driver options'),
]

export const CREATE_OPTIONS: readonly OptionSpec[] = [
  ...STREAMS,
  ...IDENTITY,
  ...HEALTH,
  ...NETWORK,
  ...STORAGE,
  ...ISOLATION,
  ...RESOURCES,
  ...LOGGING,
]

export const RUN_OPTIONS: readonly OptionSpec[] = [
  ...CREATE_OPTIONS,
  { flags: '-d, --detach', help: 'Run container in background and print container ID' },
  { flags: '--detach-keys <string>', help: 'Override the key sequence for detaching a container' },
  { flags: '--sig-proxy [bool]', bool: true, default: true, help: 'Proxy received signals to the process' },
]
