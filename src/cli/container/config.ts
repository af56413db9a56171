/**
 * Converts the flags of `create` and `run` to the body of `POST /containers/create`. Follows docker/cli,
 * cli/command/container/opts.go.
 */
import { isIP } from 'node:net'
import { resolve } from 'node:path'
import { isDeviceName } from '../../shared/base/device-requests.ts'
import { invalidArgument, messageOf } from '../../shared/base/errors.ts'
import type { OptionValues } from '../command.ts'
import { flagError } from '../../shared/syntax/csv.ts'
import { parseMount } from '../parse/mount.ts'
import { capabilities } from '../../shared/syntax/capabilities.ts'
import { parseContainerPorts, publishedShort } from '../../shared/syntax/ports.ts'
import { parseUlimit } from '../parse/references.ts'
import { checkEnv, parseHealth, readEnvFile } from '../service/values.ts'
import { envEntry, listEntries } from '../../shared/syntax/entries.ts'
import { given, Flags, type Json } from '../parse/given-flags.ts'
import { readTextFile } from '../text-files.ts'
import { parsePairs } from '../values.ts'
import { deviceRequests, parseDevice, throttled, weighted } from './devices.ts'
import { networkOf } from './network.ts'
import { securityOption } from '../parse/security-option.ts'

export interface Streams {
  readonly stdin: boolean
  readonly stdout: boolean
  readonly stderr: boolean
}

/**
 * Returns which of the three streams to attach, as given by `-a`, or as implied by `-i` and `-d`.
 *
 * @throws invalid-argument `flag-value` for an unknown stream
 */
export function streamsOf(flags: Flags, detached: boolean): Streams {
  const named = flags.list('attach')?.map((name) => name.toLowerCase())
  const wrong = named?.find((name) => !['stdin', 'stdout', 'stderr'].includes(name))
  if (wrong !== undefined) throw flagError('attach', wrong, 'valid streams are STDIN, STDOUT and STDERR')
  if (named !== undefined)
    return { stdin: named.includes('stdin'), stdout: named.includes('stdout'), stderr: named.includes('stderr') }
  return { stdin: !detached && flags.flag('interactive') === true, stdout: !detached, stderr: !detached }
}

/** @throws invalid-argument if a flag is malformed or conflicts with another flag */
export function toCreateBody(
  image: string,
  command: readonly string[],
  values: OptionValues,
  env: NodeJS.ProcessEnv,
  detached: boolean,
): Json {
  const flags = new Flags(values)
  checkConflicts(flags)
  const ports = parseContainerPorts((flags.list('publish') ?? []).map(publishedShort), flags.list('expose') ?? [])
  const network = networkOf(flags)
  return {
    ...toConfig(image, command, flags, env, detached),
    ...(Object.keys(ports.ExposedPorts).length > 0 && { ExposedPorts: ports.ExposedPorts }),
    HostConfig: given({
      ...toHostConfig(flags),
      ...isolationOf(flags),
      ...resourcesOf(flags),
      PortBindings: ports.PortBindings,
      NetworkMode: network.mode,
      Links: flags.list('link'),
    }),
    NetworkingConfig: { EndpointsConfig: network.endpoints },
  }
}

const isPrivate = (mode: string): boolean => ['', 'private', 'host'].includes(mode)

/**
 * Flags with a mode that Docker's client checks itself: the mode's name in errors, and a function that accepts valid
 * modes.
 */
const MODES: Readonly<Record<string, readonly [name: string, allowed: (mode: string) => boolean]>> = {
  pid: ['PID', (mode) => ['', 'host'].includes(mode) || /^container:./.test(mode)],
  uts: ['UTS', (mode) => ['', 'host'].includes(mode)],
  userns: ['USER', (mode) => ['', 'host'].includes(mode)],
  cgroupns: ['CGROUP', isPrivate],
}

function checkConflicts(flags: Flags): void {
  for (const [flag, [name, allowed]] of Object.entries(MODES)) {
    if (!allowed(flags.text(flag) ?? '')) throw invalidArgument('mode', `--${flag}: invalid ${name} mode`)
  }
  if ((flags.list('volume') ?? []).includes('')) throw invalidArgument('volume', 'invalid empty volume spec')
  const option = (flags.list('storage-opt') ?? []).find((each) => !each.includes('='))
  if (option !== undefined) throw invalidArgument('storage-opt', 'invalid storage option')
  checkNames(flags)

  const restart = flags.text('restart')
  if (flags.flag('rm') === true && restart !== undefined && restart !== 'no' && restart !== '')
    throw invalidArgument('conflict', 'conflicting options: cannot specify both --restart and --rm')
  const swappiness = flags.integer('memory-swappiness') ?? -1
  if (swappiness < -1 || swappiness > 100)
    throw invalidArgument('swappiness', `invalid value: ${swappiness}. Valid memory swappiness range is 0-100`)
}

/** Checks the addresses of name servers and the search domains. */
function checkNames(flags: Flags): void {
  const server = (flags.list('dns') ?? []).find((address) => isIP(address) === 0)
  if (server !== undefined) throw flagError('dns', server, `IP address is not correctly formatted: ${server}`)
  const domain = (flags.list('dns-search') ?? []).find(
    (name) =>
      name.trim() !== '.' &&
      !/^(:?(?:[a-zA-Z0-9]|(?:[a-zA-Z0-9][a-zA-Z0-9-]*[a-zA-Z0-9]))(?:\.(?:[a-zA-Z0-9]|(?:[a-zA-Z0-9][a-zA-Z0-9-]*[a-zA-Z0-9])))*)\.?\s*$/.test(
        name,
      ),
  )
  if (domain !== undefined) throw flagError('dns-search', domain, `${domain} is not a valid domain`)
}

function toConfig(
  image: string,
  command: readonly string[],
  flags: Flags,
  env: NodeJS.ProcessEnv,
  detached: boolean,
): Json {
  checkEnv(flags, 'env')
  const streams = streamsOf(flags, detached)
  const interactive = flags.flag('interactive') === true
  const entrypoint = flags.text('entrypoint')
  const environment = [
    ...(flags.list('env-file') ?? []).flatMap((file) => readEnvFile(file, env)),
    ...(flags.list('env') ?? []).flatMap((entry) => envEntry(entry, env)),
  ]
  const labels = [...(flags.list('label-file') ?? []).flatMap(readLabelFile), ...(flags.list('label') ?? [])]
  return given({
    Hostname: flags.text('hostname'),
    Domainname: flags.text('domainname'),
    User: flags.text('user'),
    AttachStdin: streams.stdin,
    AttachStdout: streams.stdout,
    AttachStderr: streams.stderr,
    Tty: flags.flag('tty') === true,
    OpenStdin: interactive,
    StdinOnce: interactive && streams.stdin,
    Env: environment.length > 0 ? environment : undefined,
    Cmd: command.length > 0 ? command : undefined,
    Healthcheck: parseHealthcheck(flags),
    Image: image,
    Volumes: anonymousVolumes(flags.list('volume') ?? []),
    WorkingDir: flags.text('workdir'),
    Entrypoint: entrypoint === undefined ? undefined : [entrypoint],
    Labels: parsePairs(labels),
    StopSignal: flags.text('stop-signal'),
    StopTimeout: flags.integer('stop-timeout'),
  })
}

/** Returns the health check. Negative retries are refused here, because the engine's error would name another field. */
function parseHealthcheck(flags: Flags): Json | undefined {
  const health = parseHealth(flags)
  const retries = Number(health?.['Retries'] ?? 0)
  if (retries < 0) throw invalidArgument('health', '--health-retries cannot be negative')
  return health
}

function readLabelFile(file: string): readonly string[] {
  try {
    return listEntries(readTextFile(file), file)
  } catch (error) {
    throw invalidArgument('label-file', messageOf(error))
  }
}

const isBind = (volume: string): boolean => volume.includes(':')

function anonymousVolumes(volumes: readonly string[]): Json {
  return Object.fromEntries(volumes.filter((volume) => !isBind(volume)).map((volume) => [volume, {}]))
}

/** Makes a bind source that starts with a dot absolute. The engine has a different working directory. */
function bindOf(volume: string): string {
  const [source = '', ...rest] = volume.split(':')
  return source.startsWith('.') ? [resolve(source), ...rest].join(':') : volume
}

function toHostConfig(flags: Flags): Json {
  const binds = (flags.list('volume') ?? []).filter(isBind).map(bindOf)
  const storage = flags.list('storage-opt')
  const annotations = flags.list('annotation')
  const tmpfs = flags.list('tmpfs')
  return {
    Binds: binds.length > 0 ? binds : undefined,
    ContainerIDFile: flags.text('cidfile'),
    LogConfig: toLogConfig(flags),
    RestartPolicy: parseRestartPolicy(flags.text('restart') ?? 'no'),
    AutoRemove: flags.flag('rm') === true ? true : undefined,
    VolumeDriver: flags.text('volume-driver'),
    VolumesFrom: flags.list('volumes-from'),
    Mounts: flags.list('mount')?.map((text) => parseMount(text)),
    Dns: flags.list('dns'),
    DnsOptions: flags.list('dns-option') ?? flags.list('dns-opt'),
    DnsSearch: flags.list('dns-search'),
    ExtraHosts: flags.list('add-host')?.map(extraHost),
    PublishAllPorts: flags.flag('publish-all'),
    ReadonlyRootfs: flags.flag('read-only'),
    StorageOpt: storage === undefined ? undefined : parsePairs(storage),
    Annotations: annotations === undefined ? undefined : parsePairs(annotations),
    Tmpfs:
      tmpfs === undefined
        ? undefined
        : Object.fromEntries(
            tmpfs.map((text) => text.split(/:(.*)/s)).map(([path = '', options = '']) => [path, options]),
          ),
    ShmSize: flags.bytes('shm-size'),
    Runtime: flags.text('runtime'),
    Init: flags.flag('init'),
  }
}

function toLogConfig(flags: Flags): Json {
  const driver = flags.text('log-driver') ?? ''
  const options = flags.list('log-opt') ?? []
  if (driver === 'none' && options.length > 0) throw invalidArgument('log-opt', 'invalid logging opts for driver none')
  return { Type: driver, Config: parsePairs(options) }
}

/**
 * Parses a restart policy such as `on-failure:3`.
 *
 * @throws invalid-argument `restart` if the text is malformed
 */
export function parseRestartPolicy(text: string): Json {
  const [Name = '', count] = text.split(':', 2)
  if (text.split(':').length > 2 || Name === '' || (count !== undefined && !/^-?\d+$/.test(count)))
    throw invalidArgument(
      'restart',
      count !== undefined && /\D/.test(count)
        ? 'invalid restart policy format: maximum retry count must be an integer'
        : 'invalid restart policy format: no policy provided before colon',
    )
  return { Name, MaximumRetryCount: Number(count ?? 0) }
}

/**
 * Converts `host:ip` and `host=ip` to `host:ip`.
 * @throws invalid-argument `flag-value`
 */
export function extraHost(text: string): string {
  const found = /^([^:=]+)[:=](.+)$/.exec(text)
  if (found?.[1] === undefined || found[2] === undefined)
    throw flagError('add-host', text, `bad format for add-host: ${JSON.stringify(text)}`)
  return `${found[1]}:${found[2].replace(/^\[|\]$/g, '')}`
}

function isolationOf(flags: Flags): Json {
  const security = flags.list('security-opt')
  const unmasked = security?.includes('systempaths=unconfined') === true
  const sysctls = flags.list('sysctl')
  return {
    ...capabilities(flags.list('cap-add'), flags.list('cap-drop')),
    CgroupParent: flags.text('cgroup-parent'),
    CgroupnsMode: flags.text('cgroupns'),
    GroupAdd: flags.list('group-add'),
    IpcMode: flags.text('ipc'),
    Isolation: flags.text('isolation'),
    PidMode: flags.text('pid'),
    Privileged: flags.flag('privileged'),
    SecurityOpt: security?.filter((option) => option !== 'systempaths=unconfined').map(securityOption),
    ...(unmasked && { MaskedPaths: [], ReadonlyPaths: [] }),
    Sysctls: sysctls === undefined ? undefined : parsePairs(sysctls),
    UTSMode: flags.text('uts'),
    UsernsMode: flags.text('userns'),
  }
}

/** @throws invalid-argument `flag-value` if `--cpus` is not a number */
export function limitsOf(flags: Flags): Json {
  const cpus = flags.text('cpus')
  if (cpus !== undefined && !/^\d+(\.\d+)?$/.test(cpus))
    throw flagError('cpus', cpus, `failed to parse ${cpus} as a rational number`)
  const swap = flags.text('memory-swap')
  return {
    BlkioWeight: flags.integer('blkio-weight'),
    CpuPeriod: flags.integer('cpu-period'),
    CpuQuota: flags.integer('cpu-quota'),
    CpuRealtimePeriod: flags.integer('cpu-rt-period'),
    CpuRealtimeRuntime: flags.integer('cpu-rt-runtime'),
    CpuShares: flags.integer('cpu-shares'),
    NanoCpus: cpus === undefined ? undefined : Math.round(Number(cpus) * 1e9),
    CpusetCpus: flags.text('cpuset-cpus'),
    CpusetMems: flags.text('cpuset-mems'),
    KernelMemory: flags.bytes('kernel-memory'),
    Memory: flags.bytes('memory'),
    MemoryReservation: flags.bytes('memory-reservation'),
    MemorySwap: swap === '-1' ? -1 : flags.bytes('memory-swap'),
    PidsLimit: flags.integer('pids-limit'),
  }
}

function resourcesOf(flags: Flags): Json {
  const devices = flags.list('device') ?? []
  // A qualified name (vendor/class=name) requests a device of the Container Device Interface.
  const qualified = devices.filter(isDeviceName)
  const requests = deviceRequests(flags.list('gpus') ?? [], qualified)
  return {
    ...limitsOf(flags),
    BlkioWeightDevice: flags.list('blkio-weight-device')?.map(weighted),
    BlkioDeviceReadBps: flags.list('device-read-bps')?.map((text) => throttled('device-read-bps', text)),
    BlkioDeviceWriteBps: flags.list('device-write-bps')?.map((text) => throttled('device-write-bps', text)),
    BlkioDeviceReadIOps: flags.list('device-read-iops')?.map((text) => throttled('device-read-iops', text)),
    BlkioDeviceWriteIOps: flags.list('device-write-iops')?.map((text) => throttled('device-write-iops', text)),
    Devices:
      devices.length > qualified.length
        ? devices.filter((text) => !qualified.includes(text)).map(parseDevice)
        : undefined,
    DeviceCgroupRules: flags.list('device-cgroup-rule'),
    DeviceRequests: requests.length > 0 ? requests : undefined,
    MemorySwappiness: flags.integer('memory-swappiness') ?? -1,
    OomKillDisable: flags.flag('oom-kill-disable'),
    OomScoreAdj: flags.integer('oom-score-adj'),
    Ulimits: flags
      .list('ulimit')
      ?.map(parseUlimit)
      .sort((a, b) => (a.Name < b.Name ? -1 : 1)),
  }
}
