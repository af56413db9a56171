/** The fields of a service's container spec. `codec.ts` explains the rows. */
import * as stored from '../../../proto/gen/objects.ts'
import {
  always,
  checked,
  choice,
  fieldError,
  flag,
  group,
  integer,
  labels,
  listOf,
  lists,
  refused,
  reshaped,
  table,
  text,
  texts,
  zeroAsOmitted,
  type Codec,
} from './codec.ts'

const BAD_SPEC = 'bad-container-spec'

const MOUNT_TYPE = choice<stored.MountType>(
  {
    bind: stored.MountType.BIND,
    volume: stored.MountType.VOLUME,
    tmpfs: stored.MountType.TMPFS,
    npipe: stored.MountType.NPIPE,
    cluster: stored.MountType.CLUSTER,
    image: stored.MountType.IMAGE,
  },
  { code: 'bad-mount', message: (name) => `invalid MountType: "${name}"`, ignoreCase: true },
)

const PROPAGATION = checked(
  reshaped(text, (name) => name.toLowerCase(), String),
  'bad-mount',
  (name) => !/^(r?(private|shared|slave))?$/.test(name) && `invalid MountPropagation: "${name}"`,
)

const BIND_OPTIONS = table(stored.Mount_BindOptions.create(), [
  ['Propagation', 'propagation', PROPAGATION, '[r]private, [r]shared or [r]slave'],
  ['NonRecursive', 'nonRecursive', flag, 'leaves out the mounts below the source', { since: 40 }],
  ['CreateMountpoint', 'createMountpoint', flag, 'creates a missing source', { since: 42 }],
  ['ReadOnlyNonRecursive', 'readOnlyNonRecursive', flag, 'mounts below the source stay writable', { since: 44 }],
  ['ReadOnlyForceRecursive', 'readOnlyForceRecursive', flag, 'fails if a mount below stays writable', { since: 44 }],
])

const VOLUME_OPTIONS = table(stored.Mount_VolumeOptions.create(), [
  ['NoCopy', 'noCopy', flag, "does not copy the image's files into the volume"],
  ['Labels', 'labels', labels, 'labels of a new volume'],
  ['Subpath', 'subpath', text, 'path in the volume to mount', { since: 45 }],
  group<stored.Mount_VolumeOptions>('DriverConfig', 'driver of a new volume', [
    ['Name', 'driverName', text, 'name of the driver'],
    ['Options', 'driverOptions', labels, 'options of the driver'],
  ]),
])

/** `size=1m` is a list of two strings in JSON, and `noexec` a list of one. */
const MOUNT_OPTIONS = reshaped(
  lists,
  (options): readonly string[] => options.map((option) => option.join('=')),
  (options) => options.map((option) => option.split(/=(.*)/s, 2)),
)

const TMPFS_OPTIONS = table(stored.Mount_TmpfsOptions.create(), [
  ['SizeBytes', 'sizeBytes', integer, 'size limit'],
  ['Mode', 'mode', integer, 'permissions'],
  ['Options', 'options', MOUNT_OPTIONS, 'mount options', { since: 46 }],
])

const MOUNT = table(stored.Mount.create({ type: stored.MountType.BIND }), [
  ['Type', 'type', MOUNT_TYPE, 'bind, volume, tmpfs or image'],
  ['Source', 'source', text, 'host path, volume or image; may be a template'],
  ['Target', 'target', text, 'path in the container; may be a template'],
  ['ReadOnly', 'readOnly', flag, 'mounts read-only'],
  ['Consistency', 'consistency', text, 'stored; has no effect on Linux'],
  ['BindOptions', 'bind', BIND_OPTIONS, 'options of a bind mount'],
  ['VolumeOptions', 'volume', VOLUME_OPTIONS, 'options of a volume mount'],
  group<stored.Mount>(
    'ImageOptions',
    'options of an image mount',
    [['Subpath', 'imageSubpath', zeroAsOmitted(text), 'path in the image to mount']],
    { since: 48 },
  ),
  ['TmpfsOptions', 'tmpfs', TMPFS_OPTIONS, 'options of a tmpfs mount'],
  refused('ClusterOptions', 'object', 'cluster volumes are not supported: there are no CSI plugins'),
])

const FILE = table(stored.FileReference_FileTarget.create(), [
  ['Name', 'name', always(text), 'name of the file'],
  ['UID', 'uid', always(text), 'owner'],
  ['GID', 'gid', always(text), 'group'],
  ['Mode', 'mode', always(integer), 'permissions'],
])

const SECRET = table(stored.FileReference.create(), [
  ['File', 'file', FILE, 'the file in the container'],
  ['SecretID', 'objectId', always(text), 'id of the secret'],
  ['SecretName', 'objectName', always(text), 'name of the same secret'],
])

/** A config for the runtime is stored as a config without a file. */
const CONFIG = reshaped(
  table<stored.FileReference & { runtime?: object }>(stored.FileReference.create(), [
    ['File', 'file', FILE, 'the file in the container'],
    ['Runtime', 'runtime', table<object>({}, []), 'used by the runtime, not mounted', { since: 40 }],
    ['ConfigID', 'objectId', always(text), 'id of the config'],
    ['ConfigName', 'objectName', always(text), 'name of the same config'],
  ]),
  ({ runtime, ...config }, path): stored.FileReference => {
    if (!config.file && !runtime)
      throw fieldError(BAD_SPEC, path, 'invalid Config: either File or Runtime should be set')
    if (config.file && runtime) throw fieldError(BAD_SPEC, path, 'invalid Config: cannot specify both File and Runtime')
    return config
  },
  (config) => (config.file ? config : { ...config, runtime: {} }),
)

const SELINUX = table(stored.Privileges_SelinuxContext.create(), [
  ['Disable', 'disable', always(flag), 'disables labelling'],
  ['User', 'user', always(text), 'user'],
  ['Role', 'role', always(text), 'role'],
  ['Type', 'type', always(text), 'type'],
  ['Level', 'level', always(text), 'level'],
])

const modeOf = (what: string, modes: readonly string[]): Codec<string> =>
  checked(text, BAD_SPEC, (mode) => mode !== '' && !modes.includes(mode) && `unknown ${what} mode '${mode}'`)

const BASE64 = reshaped(
  text,
  (encoded): Buffer => Buffer.from(encoded, 'base64'),
  (bytes) => bytes.toString('base64'),
)

const PRIVILEGE_FIELDS = table(stored.Privileges.create(), [
  refused('CredentialSpec', 'object', 'only Windows has it'),
  ['SELinuxContext', 'selinux', SELINUX, 'SELinux label'],
  group<stored.Privileges>(
    'Seccomp',
    'system call filter',
    [
      ['Mode', 'seccompMode', modeOf('seccomp', ['default', 'unconfined', 'custom']), 'default, unconfined or custom'],
      ['Profile', 'seccompProfile', BASE64, 'the custom filter, in base64'],
    ],
    { since: 44 },
  ),
  group<stored.Privileges>(
    'AppArmor',
    'AppArmor profile',
    [['Mode', 'apparmorMode', modeOf('AppArmor', ['default', 'disabled']), 'default or disabled']],
    { since: 44 },
  ),
  ['NoNewPrivileges', 'noNewPrivileges', flag, 'processes cannot gain privileges', { since: 44 }],
])

const PRIVILEGES: Codec<stored.Privileges> = {
  ...checked(PRIVILEGE_FIELDS, BAD_SPEC, ({ seccompMode, seccompProfile }) =>
    seccompMode === 'custom'
      ? seccompProfile.length === 0 && "the seccomp mode 'custom' requires a profile"
      : seccompProfile.length > 0 && "cannot specify a seccomp profile unless the mode is 'custom'",
  ),
  // Docker shows these two fields even when they are not set.
  write: (value) => ({ CredentialSpec: null, SELinuxContext: null, ...(PRIVILEGE_FIELDS.write(value) as object) }),
}

const HEALTH_CHECK = table(stored.HealthCheck.create(), [
  ['Test', 'test', texts, 'command'],
  ['Interval', 'intervalNs', integer, 'time between checks, ns'],
  ['Timeout', 'timeoutNs', integer, 'time limit of a check, ns'],
  ['StartPeriod', 'startPeriodNs', integer, 'time after the start in which failures do not count, ns'],
  ['StartInterval', 'startIntervalNs', integer, 'time between checks in the start period, ns', { since: 44 }],
  ['Retries', 'retries', integer, 'failures in a row that make the container unhealthy'],
])

const DNS = table(stored.DnsConfig.create(), [
  ['Nameservers', 'nameservers', texts, 'DNS servers'],
  ['Search', 'search', texts, 'search domains'],
  ['Options', 'options', texts, 'resolver options'],
])

const ULIMIT = table(stored.Ulimit.create(), [
  ['Name', 'name', always(text), 'name of the limit'],
  ['Hard', 'hard', always(integer), 'hard limit'],
  ['Soft', 'soft', always(integer), 'soft limit'],
])

const DEVICE = table(stored.Device.create(), [
  ['PathOnHost', 'pathOnHost', always(text), 'path on the host'],
  ['PathInContainer', 'pathInContainer', always(text), 'path in the container'],
  ['CgroupPermissions', 'cgroupPermissions', always(text), 'any of r, w and m'],
])

/** The API shows the empty value as `default`. Clients send that back in an update, which must not change the task. */
const ISOLATION = reshaped(
  text,
  (name) => (name === 'default' ? '' : name),
  (name) => name || 'default',
)

/** `registryAuth` has no row: it comes from a header, and responses never show it. */
export const CONTAINER = table(stored.ContainerSpec.create(), [
  ['Image', 'image', text, 'image; pinned to a digest if the registry can be reached'],
  ['Labels', 'labels', labels, 'labels of the container'],
  ['Command', 'command', texts, "replaces the image's entrypoint"],
  ['Args', 'args', texts, "replaces the image's command"],
  ['Hostname', 'hostname', text, 'host name; may be a template'],
  ['Env', 'env', texts, 'environment variables; may be templates'],
  ['Dir', 'dir', text, 'working directory'],
  ['User', 'user', text, 'user'],
  ['Groups', 'groups', texts, 'additional groups'],
  ['StopSignal', 'stopSignal', text, 'signal that stops the container'],
  ['TTY', 'tty', flag, 'allocates a terminal'],
  ['OpenStdin', 'openStdin', flag, 'keeps standard input open'],
  ['ReadOnly', 'readOnly', flag, 'makes the root file system read-only'],
  ['Mounts', 'mounts', listOf(MOUNT), 'mounts'],
  ['Hosts', 'hosts', texts, 'lines of /etc/hosts'],
  ['Secrets', 'secrets', listOf(SECRET), 'secrets as files'],
  ['Configs', 'configs', listOf(CONFIG), 'configs as files'],
  ['Isolation', 'isolation', ISOLATION, 'must be default; other values are for Windows'],
  ['Sysctls', 'sysctls', labels, 'kernel parameters', { since: 40 }],
  ['CapabilityAdd', 'capabilityAdd', texts, 'capabilities added to the default set', { since: 41 }],
  ['CapabilityDrop', 'capabilityDrop', texts, 'capabilities removed from the default set', { since: 41 }],
  ['Ulimits', 'ulimits', listOf(ULIMIT), 'resource limits of processes', { since: 41 }],
  ['OomScoreAdj', 'oomScoreAdj', integer, 'preference of the OOM killer', { since: 46 }],
  ['Privileges', 'privileges', PRIVILEGES, 'security settings'],
  ['StopGracePeriod', 'stopGracePeriodNs', always(integer), 'time between the stop signal and SIGKILL, ns'],
  ['Healthcheck', 'healthCheck', HEALTH_CHECK, 'health check'],
  ['DNSConfig', 'dns', DNS, 'content of /etc/resolv.conf'],
  ['Init', 'init', always(flag), 'runs an init process that reaps children and forwards signals'],
  ['Privileged', 'privileged', flag, 'grants all capabilities and devices (Essaim)', { own: true }],
  ['Devices', 'devices', listOf(DEVICE), 'devices of the host (Essaim)', { own: true }],
  ['ShmSize', 'shmSizeBytes', integer, 'size of /dev/shm (Essaim)', { own: true }],
  ['PidMode', 'pidMode', text, 'PID namespace (Essaim)', { own: true }],
  ['IpcMode', 'ipcMode', text, 'IPC namespace (Essaim)', { own: true }],
  ['SecurityOpt', 'securityOptions', texts, 'the same as --security-opt (Essaim)', { own: true }],
])
