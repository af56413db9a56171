/** Converts a container and its prepared resources to the input of the spec builder. */
import { failedPrecondition } from '../../shared/base/errors.ts'
import { pathExists } from '../../shared/base/read-state.ts'
import type { OciIdMapping, OciNamespace, OciNamespaceType } from '../../runtime/oci/runtime-spec.ts'
import { resolveUser, type PlannedMount, type SpecInput, type UlimitRequest } from '../../runtime/spec/index.ts'
import { readAccounts, statInRoot, withRoot } from '../../runtime/tree/index.ts'
import type { IdRange, Remapping } from '../../runtime/userns/index.ts'
import type { Container } from '../container.ts'
import { deviceNumbers, devicesBelow, grantedDevices } from './devices.ts'
import { mergeEnvironment } from '../create/create-request.ts'
import type { HostFilePaths } from '../network/host-files.ts'
import { networkKind } from '../network/networks.ts'

const DEFAULT_PATH = '/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin'
const INIT_IN_CONTAINER = '/sbin/docker-init'
const INIT_PROGRAMS = [
  '/usr/libexec/docker/docker-init',
  '/usr/bin/docker-init',
  '/usr/bin/tini-static',
  '/usr/sbin/tini-static',
]

/** Dynamic loaders of 32-bit programs. If the image has one, it may also have such programs. */
const FOREIGN_LOADERS = [
  'lib/ld-linux.so.2',
  'lib/ld-musl-i386.so.1',
  'lib/ld-linux-armhf.so.3',
  'lib/ld-musl-armhf.so.1',
]

/** Like dockerd, allows every user in the container to listen on low ports and to send pings. */
const NETWORK_SYSCTLS: Readonly<Record<string, string>> = {
  'net.ipv4.ip_unprivileged_port_start': '0',
  'net.ipv4.ping_group_range': '0 2147483647',
}

const ownsNetwork = (container: Container): boolean => ['sandbox', 'none'].includes(networkKind(container))

export interface Prepared {
  readonly rootfs: string
  /** Architecture of the machine. */
  readonly architecture: string
  readonly cgroup: string
  /** Network namespace to join. Undefined means the host's, or a new one with `newNetwork`. */
  readonly netnsPath: string | undefined
  readonly newNetwork: boolean
  readonly remapping: Remapping | undefined
  readonly hostFiles: HostFilePaths
  /** Variables that describe linked containers. */
  readonly linkEnvironment: readonly string[]
  /** Volumes and binds with their host paths, and the files of a task. */
  readonly mounts: readonly PlannedMount[]
  /** Host path of a /dev/shm that other containers may join. */
  readonly shmSource: string | undefined
  /** Returns the pid of another container's first process, for `--pid` and `--ipc container:`. */
  readonly pidOf: (reference: string, namespace: string) => number
  readonly defaults: {
    readonly ulimits: readonly UlimitRequest[]
    readonly seccomp: string | undefined
    readonly noNewPrivileges: boolean
    readonly init: boolean
    readonly initPath: string | undefined
  }
}

/** @throws failed-precondition `no-init-program` if the container needs an init program and none is installed */
export function specInput(container: Container, prepared: Prepared): SpecInput {
  const { config, hostConfig } = container.facts
  const user = resolveUser(config.User, hostConfig.GroupAdd ?? [], withRoot(prepared.rootfs, readAccounts))
  // The runtime would only say "Invalid argument" about an id beyond the range.
  for (const gid of [user.gid, ...user.additionalGids]) prepared.remapping?.owner({ uid: user.uid, gid })
  const command = [container.facts.path, ...container.facts.args]
  const init =
    (hostConfig.Init ?? prepared.defaults.init) &&
    hostConfig.PidMode !== 'host' &&
    !hostConfig.PidMode.startsWith('container:')
  const security = securityOptions(hostConfig.SecurityOpt ?? [])
  const privileged = hostConfig.Privileged
  const devices = privileged
    ? devicesBelow('/dev').map((device) => ({ ...device, access: 'rwm' }))
    : hostConfig.Devices?.flatMap(grantedDevices)
  return {
    rootfs: prepared.rootfs,
    readOnlyRoot: hostConfig.ReadonlyRootfs,
    args: init ? [INIT_IN_CONTAINER, '--', ...command] : command,
    env: withoutRemoved(
      environment(mergeEnvironment(prepared.linkEnvironment, config.Env), config.Hostname, config.Tty, user.home),
      config.Env,
    ),
    cwd: config.WorkingDir || '/',
    user,
    terminal: config.Tty,
    consoleSize: hostConfig.ConsoleSize,
    hostname: config.Hostname,
    domainname: config.Domainname,
    privileged,
    capAdd: hostConfig.CapAdd ?? [],
    capDrop: hostConfig.CapDrop ?? [],
    seccomp: security.seccomp ?? (privileged ? 'unconfined' : prepared.defaults.seccomp),
    apparmor: security.apparmor,
    foreignPrograms: container.facts.architecture !== prepared.architecture || hasForeignLoader(prepared.rootfs),
    noNewPrivileges: security.noNewPrivileges ?? prepared.defaults.noNewPrivileges,
    maskedPaths: security.systemPathsUnconfined ? [] : (hostConfig.MaskedPaths ?? undefined),
    readonlyPaths: security.systemPathsUnconfined ? [] : (hostConfig.ReadonlyPaths ?? undefined),
    namespaces: namespaces(container, prepared),
    ...(prepared.remapping && { idMappings: idMappings(prepared.remapping) }),
    mounts: {
      writableCgroups: security.writableCgroups,
      shmBytes: hostConfig.IpcMode === 'none' ? undefined : hostConfig.ShmSize,
      ...(hostConfig.IpcMode === 'host'
        ? { shmSource: '/dev/shm' }
        : prepared.shmSource === undefined
          ? {}
          : { shmSource: prepared.shmSource }),
      mounts: [
        ...hostFileMounts(prepared, hostConfig.ReadonlyRootfs),
        ...(init ? [initMount(prepared.defaults.initPath)] : []),
        ...prepared.mounts,
      ],
    },
    devices: devices ?? [],
    deviceRules: hostConfig.DeviceCgroupRules ?? [],
    deviceNumbers,
    resources: hostConfig,
    cgroupsPath: prepared.cgroup,
    ulimits: hostConfig.Ulimits ?? [],
    defaultUlimits: prepared.defaults.ulimits,
    oomScoreAdj: hostConfig.OomScoreAdj,
    umask: hostConfig.Umask,
    sysctls: { ...(ownsNetwork(container) ? NETWORK_SYSCTLS : {}), ...hostConfig.Sysctls },
    annotations: hostConfig.Annotations ?? {},
  }
}

function hasForeignLoader(rootfs: string): boolean {
  return withRoot(rootfs, (rootFd) => FOREIGN_LOADERS.some((path) => statInRoot(rootFd, path) !== undefined))
}

/** Adds Docker's default variables (PATH, HOSTNAME, TERM, HOME), unless `own` sets them. */
export function environment(
  own: readonly string[],
  hostname: string,
  terminal: boolean,
  home: string,
): readonly string[] {
  const names = new Set(own.map((entry) => entry.split('=', 1)[0]))
  const base = [`PATH=${DEFAULT_PATH}`, `HOSTNAME=${hostname}`, ...(terminal ? ['TERM=xterm'] : []), `HOME=${home}`]
  return [...base.filter((entry) => !names.has(entry.split('=', 1)[0])), ...own]
}

/** As in Docker, `HOSTNAME` without a value removes that default. */
function withoutRemoved(env: readonly string[], own: readonly string[]): readonly string[] {
  return own.includes('HOSTNAME') ? env.filter((entry) => !entry.startsWith('HOSTNAME=')) : env
}

interface SecurityChoices {
  readonly seccomp: string | undefined
  readonly apparmor: string | undefined
  readonly noNewPrivileges: boolean | undefined
  readonly systemPathsUnconfined: boolean
  readonly writableCgroups: boolean
}

/** Parses the values of `--security-opt`. It does not validate them. */
export function securityOptions(options: readonly string[]): SecurityChoices {
  const values = new Map(
    options.map((option): [string, string] => {
      const cut = option.search(/[=:]/)
      return cut < 0 ? [option, ''] : [option.slice(0, cut), option.slice(cut + 1)]
    }),
  )
  const seccomp = values.get('seccomp')
  const noNewPrivileges = values.get('no-new-privileges')
  return {
    seccomp: seccomp === 'builtin' ? undefined : seccomp,
    apparmor: values.get('apparmor'),
    noNewPrivileges: noNewPrivileges === undefined ? undefined : noNewPrivileges !== 'false',
    systemPathsUnconfined: values.get('systempaths') === 'unconfined',
    writableCgroups: ['', 'true'].includes(values.get('writable-cgroups') ?? 'false'),
  }
}

/**
 * Returns the id mappings. The user namespace exists already, but the runtime needs them to make the container's root
 * user the owner of the standard streams.
 */
function idMappings({ uids, gids }: Remapping): NonNullable<SpecInput['idMappings']> {
  const mapping = ({ first, count }: IdRange): readonly OciIdMapping[] => [
    { containerID: 0, hostID: first, size: count },
  ]
  return { uidMappings: mapping(uids), gidMappings: mapping(gids) }
}

function namespaces(container: Container, prepared: Prepared): readonly OciNamespace[] {
  const { hostConfig } = container.facts
  const list: OciNamespace[] = [{ type: 'mount' }]
  const add = (type: OciNamespaceType, mode: string, procName: string): void => {
    if (mode === 'host') return
    const other = /^container:(.+)$/.exec(mode)?.[1]
    list.push(
      other === undefined
        ? { type }
        : { type, path: `/proc/${prepared.pidOf(other, type.toUpperCase())}/ns/${procName}` },
    )
  }
  add('uts', hostConfig.UTSMode, 'uts')
  add('ipc', hostConfig.IpcMode, 'ipc')
  add('pid', hostConfig.PidMode, 'pid')
  if (prepared.netnsPath !== undefined) list.push({ type: 'network', path: prepared.netnsPath })
  else if (prepared.newNetwork) list.push({ type: 'network' })
  if (hostConfig.CgroupnsMode === 'private') list.push({ type: 'cgroup' })
  if (prepared.remapping !== undefined) list.push({ type: 'user', path: prepared.remapping.namespacePath })
  return list
}

function hostFileMounts(prepared: Prepared, readOnly: boolean): readonly PlannedMount[] {
  const own = new Set(prepared.mounts.map((mount) => mount.destination))
  const files: readonly (readonly [string, string])[] = [
    ['/etc/resolv.conf', prepared.hostFiles.resolvConf],
    ['/etc/hostname', prepared.hostFiles.hostname],
    ['/etc/hosts', prepared.hostFiles.hosts],
  ]
  return files
    .filter(([destination]) => !own.has(destination))
    .map(([destination, source]) => ({ kind: 'file', source, destination, readOnly }))
}

/** @throws failed-precondition `no-init-program` */
function initMount(configured: string | undefined): PlannedMount {
  const program = configured ?? INIT_PROGRAMS.find((path) => pathExists(path))
  if (program === undefined) {
    throw failedPrecondition('no-init-program', 'exec: "docker-init": executable file not found in $PATH', {
      hint: 'install the package tini, or set --init-path',
    })
  }
  return { kind: 'file', source: program, destination: INIT_IN_CONTAINER, readOnly: true }
}
