/** Converts the flags of `service create` and `service update` to the Engine API's ServiceSpec. */
import { readFileSync } from 'node:fs'
import { invalidArgument, systemErrorCode } from '../../base/errors.ts'
import type { OptionValues } from '../command.ts'
import { taggedImage } from '../image/reference.ts'
import { capabilitiesOf } from '../parse/capabilities.ts'
import { flagError } from '../parse/csv.ts'
import { parseMount } from '../parse/mount.ts'
import { parseServicePort } from '../parse/ports.ts'
import { parseFileReference, parseGenericResource, parseServiceNetwork, parseUlimit } from '../parse/references.ts'
import { securityOption } from '../parse/security-option.ts'
import { parseDevice, parseGpus } from '../container/devices.ts'
import { splitWords } from '../parse/words.ts'
import { parsePairs } from '../values.ts'
import { Flags, given, givenOrNone, type Json } from '../parse/given-flags.ts'

/** Finds the ids of secrets and configs by their names. */
export interface Lookup {
  secret(name: string): Promise<string>
  config(name: string): Promise<string>
}

const nanoCpus = (value: number | undefined): number | undefined =>
  value === undefined ? undefined : Math.round(value * 1e9)

export function readEnvFile(file: string, env: NodeJS.ProcessEnv): readonly string[] {
  let text: string
  try {
    text = readFileSync(file, 'utf8')
  } catch (error) {
    throw invalidArgument(
      'env-file',
      `open ${file}: ${systemErrorCode(error) === 'ENOENT' ? 'no such file or directory' : String(error)}`,
    )
  }
  return text
    .split(/\r?\n/)
    .map((line) => line.trimStart())
    .filter((line) => line !== '' && !line.startsWith('#'))
    .flatMap((line) => (line.includes('=') || env[line] !== undefined ? envEntry(line, env) : []))
}

/**
 * Converts an `--env` value. `NAME` without a value is read from the client's environment. If it is not set there,
 * `NAME` alone removes the image's variable.
 */
export function envEntry(entry: string, env: NodeJS.ProcessEnv): readonly string[] {
  if (entry.includes('=')) return [entry]
  const value = env[entry]
  return [value === undefined ? entry : `${entry}=${value}`]
}

/** Converts `host:1.2.3.4` or `host=1.2.3.4` to `1.2.3.4 host`, the format of /etc/hosts. */
export function hostEntry(entry: string): string {
  const found = /^([^:=]+)[:=](.+)$/.exec(entry)
  if (found?.[1] === undefined || found[2] === undefined)
    throw flagError('host', entry, `bad format for add-host: "${entry}"`)
  return `${found[2].replace(/^\[|\]$/g, '')} ${found[1]}`
}

export function healthOf(flags: Flags): Json | undefined {
  const test = flags.text('health-cmd')
  const timing = given({
    Interval: flags.duration('health-interval'),
    Timeout: flags.duration('health-timeout'),
    StartPeriod: flags.duration('health-start-period'),
    StartInterval: flags.duration('health-start-interval'),
    Retries: flags.integer('health-retries'),
  })
  if (flags.flag('healthcheck') === false) {
    if (test !== undefined || Object.keys(timing).length > 0)
      throw invalidArgument('flag', '--no-healthcheck conflicts with --health-* options')
    return { Test: ['NONE'] }
  }
  return test === undefined && Object.keys(timing).length === 0
    ? undefined
    : { ...(test !== undefined && { Test: ['CMD-SHELL', test] }), ...timing }
}

export function resourcesOf(flags: Flags): Json | undefined {
  const generic = flags.list('generic-resource')
  return givenOrNone({
    Limits: givenOrNone({
      NanoCPUs: nanoCpus(flags.decimal('limit-cpu')),
      MemoryBytes: flags.bytes('limit-memory'),
      Pids: flags.integer('limit-pids'),
    }),
    Reservations: givenOrNone({
      NanoCPUs: nanoCpus(flags.decimal('reserve-cpu')),
      MemoryBytes: flags.bytes('reserve-memory'),
      GenericResources: generic?.map(parseGenericResource),
      Devices: gpusOf(flags.text('gpus')),
    }),
    SwapBytes: flags.text('memory-swap') === '-1' ? -1 : flags.bytes('memory-swap'),
    MemorySwappiness: flags.integer('memory-swappiness'),
  })
}

function gpusOf(text: string | undefined): readonly object[] | undefined {
  if (text === undefined) return undefined
  return text === '0' ? [] : [parseGpus(text)]
}

/**
 * Swarm's defaults, for the settings that the flags omit. They must be sent, because the API reads a parallelism of 0
 * as "all tasks at once".
 */
const UPDATE_DEFAULTS: Json = {
  Parallelism: 1,
  FailureAction: 'pause',
  Monitor: 5e9,
  MaxFailureRatio: 0,
  Order: 'stop-first',
}

const RESTART_DEFAULTS: Json = { Condition: 'any', Delay: 5e9 }

/**
 * Merges a change over the previous value, or over the defaults if there is none. Returns the previous value when there
 * is no change.
 */
export function overDefaults(defaults: Json, before: Json | undefined, change: Json | undefined): Json | undefined {
  return change === undefined ? before : { ...(before ?? defaults), ...change }
}

export const changedUpdateConfig = (before: Json | undefined, change: Json | undefined): Json | undefined =>
  overDefaults(UPDATE_DEFAULTS, before, change)
export const changedRestartPolicy = (before: Json | undefined, change: Json | undefined): Json | undefined =>
  overDefaults(RESTART_DEFAULTS, before, change)

export function restartOf(flags: Flags): Json | undefined {
  return givenOrNone({
    Condition: flags.text('restart-condition'),
    Delay: flags.duration('restart-delay'),
    MaxAttempts: flags.integer('restart-max-attempts'),
    Window: flags.duration('restart-window'),
  })
}

export function updateConfigOf(flags: Flags, what: 'update' | 'rollback'): Json | undefined {
  return givenOrNone({
    Parallelism: flags.integer(`${what}-parallelism`),
    Delay: flags.duration(`${what}-delay`),
    FailureAction: flags.text(`${what}-failure-action`),
    Monitor: flags.duration(`${what}-monitor`),
    MaxFailureRatio: flags.decimal(`${what}-max-failure-ratio`),
    Order: flags.text(`${what}-order`),
  })
}

export function preferenceOf(text: string): Json {
  const [strategy, descriptor = ''] = text.split(/=(.*)/s)
  if (strategy !== 'spread' || descriptor === '')
    throw flagError(
      'placement-pref',
      text,
      text.includes('=')
        ? `unsupported placement preference ${String(strategy)} (only spread is supported)`
        : 'placement preference must be of the format "<strategy>=<arg>"',
    )
  return { Spread: { SpreadDescriptor: descriptor } }
}

function modeOf(flags: Flags): Json {
  const mode = flags.text('mode') ?? 'replicated'
  const replicas = flags.integer('replicas')
  const concurrent = flags.integer('max-concurrent')
  if (replicas !== undefined && mode.startsWith('global'))
    throw invalidArgument('flag', 'replicas can only be used with replicated or replicated-job mode')
  if (concurrent !== undefined && mode !== 'replicated-job')
    throw invalidArgument('flag', 'max-concurrent can only be used with replicated-job mode')
  switch (mode) {
    case 'global':
      return { Global: {} }
    case 'global-job':
      return { GlobalJob: {} }
    case 'replicated-job':
      return { ReplicatedJob: given({ MaxConcurrent: concurrent ?? replicas, TotalCompletions: replicas }) }
    case 'replicated':
      return { Replicated: given({ Replicas: replicas ?? 1 }) }
    default:
      throw invalidArgument('flag', `Unknown mode: ${mode}, only replicated and global supported`)
  }
}

export async function fileReferences(
  flag: 'secret' | 'config',
  texts: readonly string[],
  lookup: Lookup,
): Promise<readonly Json[]> {
  return Promise.all(
    texts.map(async (text) => {
      const { source, File } = parseFileReference(flag, text)
      const kind = flag === 'secret' ? 'Secret' : 'Config'
      return { File, [`${kind}ID`]: await lookup[flag](source), [`${kind}Name`]: source }
    }),
  )
}

const CREDENTIAL_SOURCES = { 'config://': 'Config', 'file://': 'File', 'registry://': 'Registry' } as const

/** Returns the credential spec. Only Windows supports it, and the engine refuses it with an error. */
export function privilegesOf(flags: Flags): Json | undefined {
  const text = flags.text('credential-spec')
  if (text === undefined) return undefined
  const found = Object.entries(CREDENTIAL_SOURCES).find(([prefix]) => text.startsWith(prefix))
  if (found === undefined)
    throw flagError(
      'credential-spec',
      text,
      'invalid credential spec: value must be prefixed with "config://", "file://", or "registry://"',
    )
  return { CredentialSpec: { [found[1]]: text.slice(found[0].length) } }
}

export function checkEnv(flags: Flags, name: string): void {
  const bad = (flags.list(name) ?? []).find((entry) => entry === '' || entry.startsWith('='))
  if (bad !== undefined) throw flagError(name, bad, `invalid environment variable: ${bad}`)
}

async function containerSpecOf(
  image: string,
  args: readonly string[],
  flags: Flags,
  env: NodeJS.ProcessEnv,
  lookup: Lookup,
): Promise<Json> {
  checkEnv(flags, 'env')
  const entrypoint = flags.text('entrypoint')
  const environment = [
    ...(flags.list('env-file') ?? []).flatMap((file) => readEnvFile(file, env)),
    ...(flags.list('env') ?? []).flatMap((entry) => envEntry(entry, env)),
  ]
  const dns = givenOrNone({
    Nameservers: flags.list('dns'),
    Search: flags.list('dns-search'),
    Options: flags.list('dns-option'),
  })
  const labels = flags.list('container-label')
  const sysctls = flags.list('sysctl')
  const secrets = flags.list('secret')
  const configs = flags.list('config')
  return given({
    Image: taggedImage(image),
    Args: args.length > 0 ? args : undefined,
    Command: entrypoint === undefined ? undefined : splitWords(entrypoint, 'entrypoint'),
    Env: environment.length > 0 ? environment : undefined,
    Hostname: flags.text('hostname'),
    Labels: labels === undefined ? undefined : parsePairs(labels),
    Dir: flags.text('workdir'),
    User: flags.text('user'),
    Groups: flags.list('group'),
    StopSignal: flags.text('stop-signal'),
    TTY: flags.flag('tty'),
    ReadOnly: flags.flag('read-only'),
    Mounts: flags.list('mount')?.map((text) => parseMount(text)),
    DNSConfig: dns,
    Hosts: flags.list('host')?.map(hostEntry),
    StopGracePeriod: flags.duration('stop-grace-period'),
    Healthcheck: healthOf(flags),
    Isolation: flags.text('isolation'),
    Privileges: privilegesOf(flags),
    Init: flags.flag('init'),
    Sysctls: sysctls === undefined ? undefined : parsePairs(sysctls),
    CapabilityAdd: capabilitiesOf(flags).CapAdd,
    CapabilityDrop: capabilitiesOf(flags).CapDrop,
    Ulimits: flags
      .list('ulimit')
      ?.map(parseUlimit)
      .sort((a, b) => (a.Name < b.Name ? -1 : 1)),
    OomScoreAdj: flags.integer('oom-score-adj'),
    Secrets: secrets === undefined ? undefined : await fileReferences('secret', secrets, lookup),
    Configs: configs === undefined ? undefined : await fileReferences('config', configs, lookup),
    ...ownOf(flags),
    Devices: flags.list('device')?.map(parseDevice),
    SecurityOpt: flags.list('security-opt')?.map(securityOption),
  })
}

/** Returns the settings that Docker's swarm mode does not have. Each is undefined when its flag is not given. */
export function ownOf(flags: Flags): Json {
  return {
    Privileged: flags.flag('privileged'),
    ShmSize: flags.bytes('shm-size'),
    PidMode: flags.text('pid'),
    IpcMode: flags.text('ipc'),
  }
}

export async function specOfFlags(
  image: string,
  args: readonly string[],
  values: OptionValues,
  env: NodeJS.ProcessEnv,
  lookup: Lookup,
): Promise<Json> {
  const flags = new Flags(values)
  const labels = flags.list('label')
  const logOptions = flags.list('log-opt')
  return given({
    Name: flags.text('name') ?? '',
    Labels: labels === undefined ? {} : parsePairs(labels),
    TaskTemplate: given({
      ContainerSpec: await containerSpecOf(image, args, flags, env, lookup),
      Resources: resourcesOf(flags),
      RestartPolicy: changedRestartPolicy(undefined, restartOf(flags)),
      Placement: givenOrNone({
        Constraints: flags.list('constraint'),
        Preferences: flags.list('placement-pref')?.map(preferenceOf),
        MaxReplicas: flags.integer('replicas-max-per-node'),
        Strategy: flags.text('placement-strategy'),
      }),
      LogDriver: givenOrNone({
        Name: flags.text('log-driver'),
        Options: logOptions === undefined ? undefined : parsePairs(logOptions),
      }),
      Networks: flags.list('network')?.map(parseServiceNetwork),
      ForceUpdate: 0,
    }),
    Mode: modeOf(flags),
    Rebalance: flags.flag('rebalance'),
    UpdateConfig: changedUpdateConfig(undefined, updateConfigOf(flags, 'update')),
    RollbackConfig: changedUpdateConfig(undefined, updateConfigOf(flags, 'rollback')),
    EndpointSpec: givenOrNone({
      Mode: flags.text('endpoint-mode') ?? 'vip',
      Ports: flags.list('publish')?.flatMap((text) => parseServicePort(text)),
    }),
  })
}
