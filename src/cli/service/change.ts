/** Applies the flags of `service update` to a service spec. Follows docker/cli, cli/command/service/update.go. */
import { invalidArgument } from '../../base/errors.ts'
import type { OptionValues } from '../command.ts'
import { securityOption } from '../parse/security-option.ts'
import { parseDevice } from '../container/devices.ts'
import { taggedImage } from '../image/reference.ts'
import { parseMount } from '../parse/mount.ts'
import { parseServicePort } from '../parse/ports.ts'
import { parseGenericResource, parseServiceNetwork, parseUlimit } from '../parse/references.ts'
import { splitWords } from '../parse/words.ts'
import type { PortConfig, ServiceSpec } from '../swarm-types.ts'
import { parsePairs } from '../values.ts'
import {
  changedRestartPolicy,
  changedUpdateConfig,
  checkEnv,
  envEntry,
  fileReferences,
  healthOf,
  hostEntry,
  ownOf,
  preferenceOf,
  privilegesOf,
  resourcesOf,
  restartOf,
  updateConfigOf,
  type Lookup,
} from './spec.ts'
import { givenOrNone, given, Flags, type Json } from '../parse/given-flags.ts'

interface Surround {
  readonly env: NodeJS.ProcessEnv
  readonly lookup: Lookup
  /** Returns the id of a network. Networks can be removed by name or id. */
  network(reference: string): Promise<string>
}

type List = readonly Json[]

/** Removes entries by key, and then adds new ones. An added entry replaces an existing one with the same key. */
function merged<T>(
  before: readonly T[] | undefined,
  added: readonly T[],
  removed: readonly string[],
  keyOf: (each: T) => string,
): readonly T[] | undefined {
  if (added.length === 0 && removed.length === 0) return before
  const gone = new Set([...removed, ...added.map(keyOf)])
  return [...(before ?? []).filter((each) => !gone.has(keyOf(each))), ...added]
}

function mergedPairs(
  before: Readonly<Record<string, string>> | undefined,
  flags: Flags,
  name: string,
): Readonly<Record<string, string>> | undefined {
  const added = flags.list(`${name}-add`)
  const removed = flags.list(`${name}-rm`) ?? []
  if (added === undefined && removed.length === 0) return before
  const pairs = { ...before, ...parsePairs(added) }
  return Object.fromEntries(Object.entries(pairs).filter(([key]) => !removed.includes(key)))
}

const mergedWords = (before: unknown, flags: Flags, name: string): readonly string[] | undefined =>
  merged(
    (before as readonly string[] | null | undefined) ?? undefined,
    flags.list(`${name}-add`) ?? [],
    flags.list(`${name}-rm`) ?? [],
    (each) => each,
  )

const portKey = (port: PortConfig): string => `${port.TargetPort ?? 0}/${port.Protocol ?? 'tcp'}`

/** Applies `--publish-add` and `--publish-rm`. The latter accepts `80`, `80/udp` or `8080:80`. */
function mergedPorts(before: readonly PortConfig[] | undefined, flags: Flags): readonly PortConfig[] | undefined {
  const added = (flags.list('publish-add') ?? []).flatMap((text) => parseServicePort(text, 'publish-add'))
  const removed = (flags.list('publish-rm') ?? []).flatMap((text) => parseServicePort(text, 'publish-rm')).map(portKey)
  const exact = (port: PortConfig): string => `${portKey(port)}:${port.PublishedPort ?? 0}`
  if (added.length === 0 && removed.length === 0) return before
  const kept = (before ?? []).filter(
    (port) => !removed.includes(portKey(port)) && !added.some((each) => exact(each) === exact(port)),
  )
  return [...kept, ...added]
}

async function changedContainer(before: Json, flags: Flags, around: Surround): Promise<Json> {
  const args = flags.text('args')
  const image = flags.text('image')
  const entrypoint = flags.text('entrypoint')
  const dns = (before['DNSConfig'] ?? {}) as Json
  checkEnv(flags, 'env-add')
  const secrets = flags.list('secret-add')
  const configs = flags.list('config-add')
  const health = healthOf(flags)
  return given({
    ...before,
    Image: image === undefined ? before['Image'] : taggedImage(image),
    Privileges:
      flags.text('credential-spec') === undefined
        ? before['Privileges']
        : { ...(before['Privileges'] as Json | undefined), ...privilegesOf(flags) },
    Args: args === undefined ? before['Args'] : splitWords(args, 'args'),
    Command: entrypoint === undefined ? before['Command'] : splitWords(entrypoint, 'entrypoint'),
    Env: merged(
      (before['Env'] as string[] | null) ?? undefined,
      (flags.list('env-add') ?? []).flatMap((entry) => envEntry(entry, around.env)),
      flags.list('env-rm') ?? [],
      (each) => each.split('=', 1)[0] ?? '',
    ),
    Labels: mergedPairs(before['Labels'] as Record<string, string> | undefined, flags, 'container-label'),
    Hostname: flags.text('hostname') ?? before['Hostname'],
    Dir: flags.text('workdir') ?? before['Dir'],
    User: flags.text('user') ?? before['User'],
    Groups: mergedWords(before['Groups'], flags, 'group'),
    StopSignal: flags.text('stop-signal') ?? before['StopSignal'],
    TTY: flags.flag('tty') ?? before['TTY'],
    ReadOnly: flags.flag('read-only') ?? before['ReadOnly'],
    Init: flags.flag('init') ?? before['Init'],
    Isolation: flags.text('isolation') ?? before['Isolation'],
    OomScoreAdj: flags.integer('oom-score-adj') ?? before['OomScoreAdj'],
    StopGracePeriod: flags.duration('stop-grace-period') ?? before['StopGracePeriod'],
    Healthcheck:
      health === undefined
        ? before['Healthcheck']
        : 'Test' in health
          ? health
          : { ...(before['Healthcheck'] as Json | undefined), ...health },
    Mounts: merged(
      before['Mounts'] as List | undefined,
      (flags.list('mount-add') ?? []).map((text) => ({ ...parseMount(text, 'mount-add') })),
      flags.list('mount-rm') ?? [],
      (each) => String(each['Target']),
    ),
    Hosts: merged(
      (before['Hosts'] as string[] | null) ?? undefined,
      (flags.list('host-add') ?? []).map(hostEntry),
      (flags.list('host-rm') ?? []).map((text) => (/[:=]/.test(text) ? hostEntry(text) : text)),
      (each) => each,
    ),
    Sysctls: mergedPairs(before['Sysctls'] as Record<string, string> | undefined, flags, 'sysctl'),
    Ulimits: merged(
      before['Ulimits'] as List | undefined,
      (flags.list('ulimit-add') ?? []).map((text) => ({ ...parseUlimit(text) })),
      flags.list('ulimit-rm') ?? [],
      (each) => String(each['Name']),
    ),
    CapabilityAdd: flags.list('cap-add') ?? before['CapabilityAdd'],
    CapabilityDrop: flags.list('cap-drop') ?? before['CapabilityDrop'],
    DNSConfig: givenOrNone({
      Nameservers: mergedWords(dns['Nameservers'], flags, 'dns'),
      Search: mergedWords(dns['Search'], flags, 'dns-search'),
      Options: mergedWords(dns['Options'], flags, 'dns-option'),
    }),
    Secrets: merged(
      before['Secrets'] as List | undefined,
      secrets === undefined ? [] : await fileReferences('secret', secrets, around.lookup),
      flags.list('secret-rm') ?? [],
      (each) => String(each['SecretName']),
    ),
    Configs: merged(
      before['Configs'] as List | undefined,
      configs === undefined ? [] : await fileReferences('config', configs, around.lookup),
      flags.list('config-rm') ?? [],
      (each) => String(each['ConfigName']),
    ),
    ...given(ownOf(flags)),
    Devices: merged(
      before['Devices'] as List | undefined,
      (flags.list('device-add') ?? []).map((text) => ({ ...parseDevice(text) })),
      flags.list('device-rm') ?? [],
      (each) => String(each['PathInContainer']),
    ),
    SecurityOpt: merged(
      (before['SecurityOpt'] as string[] | null) ?? undefined,
      (flags.list('security-opt-add') ?? []).map(securityOption),
      flags.list('security-opt-rm') ?? [],
      (each) => each,
    ),
  })
}

function changedPlacement(before: Json | undefined, flags: Flags): Json | undefined {
  const preferences = (before?.['Preferences'] ?? undefined) as List | undefined
  const key = (each: Json): string => JSON.stringify(each)
  return givenOrNone({
    ...before,
    Constraints: mergedWords(before?.['Constraints'], flags, 'constraint'),
    Preferences: merged(
      preferences,
      (flags.list('placement-pref-add') ?? []).map(preferenceOf),
      (flags.list('placement-pref-rm') ?? []).map((text) => key(preferenceOf(text))),
      key,
    ),
    MaxReplicas: flags.integer('replicas-max-per-node') ?? before?.['MaxReplicas'],
    Strategy: flags.text('placement-strategy') ?? before?.['Strategy'],
  })
}

/** Merges resource limits key by key, so that `--limit-cpu` does not change the memory limit. */
function changedResources(before: Json | undefined, flags: Flags): Json | undefined {
  const change = resourcesOf(flags) ?? {}
  const part = (name: string): Json | undefined =>
    givenOrNone({ ...(before?.[name] as Json | undefined), ...(change[name] as Json | undefined) })
  const reservations = (before?.['Reservations'] ?? {}) as Json
  const kindOf = (each: Json): string =>
    String(((each['DiscreteResourceSpec'] ?? each['NamedResourceSpec']) as Json)['Kind'])
  const generic = merged(
    reservations['GenericResources'] as List | undefined,
    (flags.list('generic-resource-add') ?? []).map(parseGenericResource),
    flags.list('generic-resource-rm') ?? [],
    kindOf,
  )
  return givenOrNone({
    ...before,
    ...change,
    Limits: part('Limits'),
    Reservations: givenOrNone({ ...part('Reservations'), GenericResources: generic }),
  })
}

async function changedNetworks(before: List | undefined, flags: Flags, around: Surround): Promise<List | undefined> {
  const added = await Promise.all(
    (flags.list('network-add') ?? [])
      .map(parseServiceNetwork)
      .map(async (each) => ({ ...each, Target: await around.network(each.Target) })),
  )
  const removed = await Promise.all((flags.list('network-rm') ?? []).map((name) => around.network(name)))
  return merged(before, added, removed, (each) => String(each['Target']))
}

function changedMode(before: ServiceSpec['Mode'], flags: Flags): ServiceSpec['Mode'] {
  const replicas = flags.integer('replicas')
  const concurrent = flags.integer('max-concurrent')
  if (replicas === undefined && concurrent === undefined) return before
  if (before?.Replicated !== undefined && concurrent === undefined) return { Replicated: { Replicas: replicas ?? 0 } }
  if (before?.ReplicatedJob !== undefined) {
    return {
      ReplicatedJob: {
        ...before.ReplicatedJob,
        ...(replicas !== undefined && { TotalCompletions: replicas }),
        ...(concurrent !== undefined && { MaxConcurrent: concurrent }),
      },
    }
  }
  throw invalidArgument(
    'flag',
    replicas === undefined
      ? 'max-concurrent can only be used with replicated-job mode'
      : 'replicas can only be used with replicated mode',
  )
}

export async function changedSpec(spec: ServiceSpec, values: OptionValues, around: Surround): Promise<Json> {
  const flags = new Flags(values)
  const template = spec.TaskTemplate as Json
  const logOptions = flags.list('log-opt')
  const logDriver = flags.text('log-driver')
  const ports = mergedPorts(spec.EndpointSpec?.Ports, flags)
  return given({
    ...spec,
    Labels: mergedPairs(spec.Labels, flags, 'label'),
    TaskTemplate: given({
      ...template,
      ContainerSpec: await changedContainer((template['ContainerSpec'] ?? {}) as Json, flags, around),
      Resources: changedResources(template['Resources'] as Json | undefined, flags),
      RestartPolicy: changedRestartPolicy(template['RestartPolicy'] as Json | undefined, restartOf(flags)),
      Placement: changedPlacement(template['Placement'] as Json | undefined, flags),
      LogDriver:
        logDriver === undefined && logOptions === undefined
          ? template['LogDriver']
          : { Name: logDriver ?? '', Options: parsePairs(logOptions) },
      Networks: await changedNetworks(template['Networks'] as List | undefined, flags, around),
      ForceUpdate: Number(template['ForceUpdate'] ?? 0) + (flags.flag('force') === true ? 1 : 0),
    }),
    Mode: changedMode(spec.Mode, flags),
    Rebalance: flags.flag('rebalance') ?? (spec as Json)['Rebalance'],
    UpdateConfig: changedUpdateConfig(spec['UpdateConfig'] as Json | undefined, updateConfigOf(flags, 'update')),
    RollbackConfig: changedUpdateConfig(spec['RollbackConfig'] as Json | undefined, updateConfigOf(flags, 'rollback')),
    EndpointSpec: givenOrNone({
      ...spec.EndpointSpec,
      Mode: flags.text('endpoint-mode') ?? spec.EndpointSpec?.Mode,
      Ports: ports,
    }),
  })
}
