/** Describes the container of a managed plugin. It is confined like any container, plus the granted privileges. */
import { lstatSync, mkdirSync, statSync } from 'node:fs'
import { join, resolve } from 'node:path'
import { invalidArgument } from '../../../shared/base/errors.ts'
import { pathExists } from '../../../shared/base/read-state.ts'
import type { PluginConfig, PluginMount, PluginSettings } from '../../../shared/api-types/plugins.ts'
import { deviceNumbers, grantedDevices } from '../../lifecycle/devices.ts'
import type { OciNamespace } from '../../../runtime/oci/runtime-spec.ts'
import type { PlannedMount, SpecInput } from '../../../runtime/spec/index.ts'
import { isInSystemDirectory } from '../../../runtime/spec/mounts.ts'

const PATH = 'PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin'
const SHM_BYTES = 64 * 1024 * 1024
/** Many plugins keep their state here, and rely on dockerd to have created the directory. */
const DOCKER_STATE = '/var/lib/docker/plugins'

export interface PluginPaths {
  readonly root: string
  readonly sockets: string
  readonly propagated: string
  readonly cgroup: string
}

/** @throws invalid-argument `bad-plugin-setting`, `bad-plugin-mount`, `no-such-device` */
export function toSpecInput(config: PluginConfig, settings: PluginSettings, paths: PluginPaths): SpecInput {
  const { Linux, User } = config
  const devicePaths = settings.Devices.flatMap(({ Path }) => Path || [])
  const mounts = [...ownMounts(config, paths), ...settings.Mounts.flatMap(grantedMount)].map((mount) => ({
    ...mount,
    destination: resolve('/', mount.destination),
    ...(!canMount(config) && mount.propagation?.endsWith('shared') && { propagation: 'rprivate' }),
  }))
  checkSystemDirectories(paths.root, mounts)
  return {
    ...NO_OPTIONS,
    rootfs: paths.root,
    args: [...config.Entrypoint, ...settings.Args],
    env: settings.Env.some((entry) => entry.startsWith('PATH=')) ? settings.Env : [PATH, ...settings.Env],
    cwd: config.WorkDir || '/',
    user: { uid: User.UID, gid: User.GID, additionalGids: [], home: '/' },
    capAdd: Linux.Capabilities,
    // The default profile forbids mounting, which is what plugins need their capabilities for.
    apparmor: Linux.Capabilities.length > 0 ? 'unconfined' : undefined,
    namespaces: namespacesOf(config),
    mounts: { shmBytes: SHM_BYTES, mounts },
    devices: devicePaths.flatMap((path) =>
      grantedDevices({ PathOnHost: path, PathInContainer: path, CgroupPermissions: 'rwm' }),
    ),
    deviceRules: Linux.AllowAllDevices ? ['a *:* rwm'] : [],
    cgroupsPath: paths.cgroup,
  }
}

/**
 * Refuses a plugin that replaces `/dev`, `/proc` or `/sys`. The OCI runtime uses these directories while it sets up the
 * container, before it drops its privileges.
 */
function checkSystemDirectories(root: string, mounts: readonly PlannedMount[]): void {
  const replaced =
    ['/dev', '/proc', '/sys'].find(
      (path) => lstatSync(join(root, path), { throwIfNoEntry: false })?.isDirectory() === false,
    ) ??
    mounts.find(
      ({ kind, source, destination }) =>
        kind !== 'tmpfs' && isInSystemDirectory(destination) && !isInSystemDirectory(resolve(source)),
    )?.destination
  if (replaced !== undefined)
    throw invalidArgument(
      'bad-plugin-mount',
      `the plugin replaces ${replaced}, which belongs to a system directory, with other files`,
    )
}

/**
 * Returns whether the plugin may mount file systems. Only then do its mounts propagate to the host. Otherwise any
 * plugin could have the runtime add mounts to the host at each start.
 */
function canMount({ Linux }: PluginConfig): boolean {
  return Linux.Capabilities.some((name) => /^(CAP_)?(SYS_ADMIN|ALL)$/i.test(name.trim()))
}

/** Defaults for the options that plugins cannot set. */
const NO_OPTIONS = {
  readOnlyRoot: false,
  terminal: false,
  consoleSize: [0, 0] as const,
  hostname: '',
  domainname: '',
  privileged: false,
  capDrop: [],
  seccomp: undefined,
  foreignPrograms: false,
  noNewPrivileges: false,
  maskedPaths: undefined,
  readonlyPaths: undefined,
  deviceNumbers,
  resources: {},
  ulimits: [],
  defaultUlimits: [],
  oomScoreAdj: 0,
  sysctls: {},
  annotations: {},
}

function namespacesOf({ Network, PidHost, IpcHost }: PluginConfig): readonly OciNamespace[] {
  const ofHost = { mount: false, uts: false, network: Network.Type === 'host', pid: PidHost, ipc: IpcHost }
  return (['mount', 'uts', 'network', 'pid', 'ipc'] as const).filter((type) => !ofHost[type]).map((type) => ({ type }))
}

function ownMounts({ Network, PropagatedMount }: PluginConfig, paths: PluginPaths): readonly PlannedMount[] {
  const directory = (source: string, destination: string): PlannedMount => ({
    kind: 'bind',
    source,
    destination,
    readOnly: false,
  })
  const nameFiles = Network.Type === 'host' ? ['/etc/hosts', '/etc/resolv.conf'].filter(pathExists) : []
  return [
    directory(paths.sockets, '/run/docker/plugins'),
    ...(PropagatedMount === '' ? [] : [{ ...directory(paths.propagated, PropagatedMount), propagation: 'rshared' }]),
    ...nameFiles.map((path) => ({ kind: 'file', source: path, destination: path, readOnly: true }) as const),
  ]
}

/** An empty source marks an optional mount. */
function grantedMount({
  Name,
  Source: source,
  Destination: destination,
  Type,
  Options,
}: PluginMount): readonly PlannedMount[] {
  const readOnly = Options.includes('ro')
  if (Type === 'tmpfs')
    return [
      {
        kind: 'tmpfs',
        source: '',
        destination,
        readOnly,
        options: Options.filter((option) => /^(size=\w+|mode=\d+|exec)$/.test(option)),
      },
    ]
  if (source === '') return []
  if (source !== null && resolve(source) === DOCKER_STATE) mkdirSync(DOCKER_STATE, { recursive: true, mode: 0o700 })
  if (source?.startsWith('/') !== true || !pathExists(source))
    throw invalidArgument(
      'bad-plugin-setting',
      `${Name || destination}.source must be an existing absolute path, not "${source ?? ''}"`,
    )
  const propagation = Options.find((option) => /^r?(shared|slave|private)$/.test(option)) ?? 'rprivate'
  const kind = statSync(source).isDirectory() ? 'bind' : 'file'
  return [{ kind, source, destination, readOnly, propagation, nonRecursive: !Options.includes('rbind') }]
}
