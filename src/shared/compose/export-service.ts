/** Converts a ServiceSpec of the Engine API to the keys of a Compose file: the reverse of `service.ts`. */
import type { HealthConfig, Mount } from '../api-types/containers.ts'
import type {
  ContainerSpec,
  FileTarget,
  NetworkAttachmentConfig,
  Nullable,
  PortConfig,
  ResourceRequirements,
  ServiceMode,
  ServiceSpec,
  UpdateConfig,
  ComposeKeys,
} from '../api-types/swarm.ts'
import { ENDPOINT_MODE_LABEL } from '../base/stack-labels.ts'
import { formatDuration } from '../base/units.ts'
import { taggedImage } from '../syntax/image-reference.ts'
import { parsePairs } from './merge.ts'
import { IMAGE_LABEL, NAMESPACE_LABEL } from './names.ts'
import { routingOf } from './routes.ts'
import type {
  ComposeDeploy,
  ComposeResources,
  ComposeService,
  PayloadReference,
  ComposeDeviceRequest,
  ServiceNetwork,
  ServiceVolume,
} from './schema.ts'
import type { ServicePort } from './short-syntax.ts'
import { containerOf } from './specs.ts'
import { escapeTemplate } from './variables/expand.ts'
import { SERVICE_LABEL } from './unsupported.ts'
import { compact, given } from './values.ts'

/** A section as it is written in a file. It has the keys of the parsed section, but its values may have any form. */
export type Written<Section> = { readonly [Key in keyof NonNullable<Section>]?: unknown }

type Labels = Readonly<Record<string, string>>

/** The keys that `export-project.ts` adapts have exact types. */
export interface WrittenService extends Written<ComposeService> {
  readonly labels?: Labels
  readonly networks?: string[] | Readonly<Record<string, WrittenAttachment | null>>
  readonly secrets?: readonly WrittenReference[]
  readonly configs?: readonly WrittenReference[]
  readonly deploy?: WrittenDeploy
}

interface WrittenAttachment extends Written<ServiceNetwork> {
  readonly aliases?: readonly string[]
}

type WrittenReference = string | PayloadReference

interface WrittenDeploy extends Written<ComposeDeploy> {
  readonly placement?: Written<ComposeDeploy['placement']>
  readonly resources?: Written<ComposeDeploy['resources']>
  readonly restart_policy?: Written<ComposeDeploy['restart_policy']>
}

/** Each function declares an object at the top of the file, and returns its key there. */
export interface ExportDeclarations {
  network(name: string): string
  volume(name: string, options: Mount['VolumeOptions']): string
  file(kind: 'secrets' | 'configs', name: string): string
}

/** The file's labels do not have those that the converter adds. */
export const ownLabels = (labels: Nullable<Labels>): Labels =>
  Object.fromEntries(
    Object.entries(labels ?? {}).filter(([key]) => ![NAMESPACE_LABEL, IMAGE_LABEL, ENDPOINT_MODE_LABEL].includes(key)),
  )

const MIB = 2 ** 20

const duration = (ns: Nullable<number>): string | undefined => (typeof ns === 'number' ? formatDuration(ns) : undefined)
const cpus = (nanoCpus: number | undefined): string | undefined => (nanoCpus ? String(nanoCpus / 1e9) : undefined)
const size = (bytes: number | undefined): string | number | undefined =>
  bytes !== undefined && bytes % MIB === 0 ? `${bytes / MIB}M` : bytes

/** Leaves out a value that is the default. */
const unless = <T>(usual: T, value: T): T | undefined => (value === usual ? undefined : value)

/** @param name of the service in the file. Its networks are given by their names */
export function toComposeService(name: string, spec: ServiceSpec, declare: ExportDeclarations): WrittenService {
  const { Networks, LogDriver } = spec.TaskTemplate ?? {}
  const container = containerOf(spec)
  const writtenImage = spec.Labels?.[IMAGE_LABEL]
  const runsWrittenImage = writtenImage !== undefined && taggedImage(writtenImage) === container.Image
  return {
    image: runsWrittenImage ? writtenImage : container.Image,
    ...toProcess(container, spec.Labels),
    ...compact<WrittenService>({
      ports: spec.EndpointSpec?.Ports?.map(toPort),
      networks: toNetworks(name, Networks ?? [], declare),
      volumes: container.Mounts?.map((mount) => toMount(mount, declare)),
      secrets: container.Secrets?.map(({ SecretName = '', File }) =>
        toReference(declare.file('secrets', SecretName), File),
      ),
      configs: container.Configs?.map(({ ConfigName = '', File }) =>
        toReference(declare.file('configs', ConfigName), File),
      ),
      healthcheck: toHealthCheck(container.Healthcheck ?? {}),
      logging: compact<Written<ComposeService['logging']>>({ driver: LogDriver?.Name, options: LogDriver?.Options }),
      deploy: toDeploy(spec),
    }),
  }
}

function toProcess(container: ContainerSpec, serviceLabels: Nullable<Labels>): WrittenService | undefined {
  const dns = container.DNSConfig ?? {}
  // Under `labels`, these would be refused, or be copied to the service.
  const routing = routingOf(serviceLabels).length > 0 ? [] : routingOf(container.Labels).map(([key]) => key)
  const labels = Object.entries(ownLabels(container.Labels)).filter(
    ([key]) => !SERVICE_LABEL.test(key) && !routing.includes(key),
  )
  const variables = Object.entries(parsePairs(container.Env))
  return compact({
    entrypoint: container.Command,
    command: container.Args,
    // A deployment would take a variable without a value from the admin's shell. Here, `compact` drops it.
    environment: compact(Object.fromEntries(variables.map(([key, value]) => [key, value && unescapeTemplate(value)]))),
    labels: Object.fromEntries(labels),
    hostname: container.Hostname,
    working_dir: container.Dir,
    user: container.User,
    group_add: container.Groups,
    stop_signal: container.StopSignal,
    tty: container.TTY,
    stdin_open: container.OpenStdin,
    read_only: container.ReadOnly,
    init: container.Init,
    sysctls: container.Sysctls,
    cap_add: container.CapabilityAdd,
    cap_drop: container.CapabilityDrop,
    oom_score_adj: container.OomScoreAdj,
    privileged: container.Privileged,
    pid: container.PidMode,
    ipc: container.IpcMode,
    userns_mode: container.UsernsMode,
    umask: container.Umask?.padStart(4, '0'),
    security_opt: container.SecurityOpt,
    stop_grace_period: duration(container.StopGracePeriod),
    shm_size: size(container.ShmSize),
    dns: dns.Nameservers,
    dns_search: dns.Search,
    dns_opt: dns.Options,
    extra_hosts: container.Hosts?.flatMap((line) => {
      const [address = '', ...names] = line.trim().split(/\s+/)
      return names.map((host) => `${host}:${address}`)
    }),
    ulimits: Object.fromEntries(
      (container.Ulimits ?? []).map(({ Name = '', Soft, Hard }) => [Name, { soft: Soft, hard: Hard }]),
    ),
    devices: container.Devices?.map((device) => ({
      source: device.PathOnHost,
      target: device.PathInContainer,
      permissions: device.CgroupPermissions,
    })),
  })
}

function unescapeTemplate(value: string): string {
  const plain = value.replaceAll(/\{\{"(\{\{+)"\}\}/g, '$1')
  return escapeTemplate(plain) === value ? plain : value
}

function toPort({
  Name,
  TargetPort,
  PublishedPort,
  Protocol,
  PublishMode,
  HostIP,
}: PortConfig): string | Written<ServicePort> | undefined {
  const protocol = unless('tcp', Protocol)
  const more = compact<Written<ServicePort>>({ name: Name, mode: unless('ingress', PublishMode), host_ip: HostIP })
  if (more !== undefined || !PublishedPort)
    return compact({ target: TargetPort, published: PublishedPort, protocol, ...more })
  return `${PublishedPort}:${Number(TargetPort)}${protocol === undefined ? '' : `/${protocol}`}`
}

function toNetworks(
  name: string,
  attachments: readonly NetworkAttachmentConfig[],
  declare: ExportDeclarations,
): WrittenService['networks'] {
  // Without any network, the service would get the stack's default one.
  const joined = attachments.length === 0 ? [{ Target: 'none' }] : attachments
  const entries = joined.map(({ Target = '', Aliases, DriverOpts }) => {
    const aliases = Aliases?.filter((alias) => alias !== name)
    const settings = compact<WrittenAttachment>({ aliases, driver_opts: DriverOpts })
    return [declare.network(Target), settings ?? null] as const
  })
  if (entries.some(([, settings]) => settings !== null)) return Object.fromEntries(entries)
  const keys = entries.map(([key]) => key)
  return keys.join() === 'default' ? undefined : keys
}

/** Uses the short form where that can express the mount. */
function toMount(mount: Mount, declare: ExportDeclarations): string | Written<ServiceVolume> | undefined {
  const { Type: type, Source, Target: target = '', ReadOnly, Consistency } = mount
  const source = type === 'volume' && Source ? declare.volume(Source, mount.VolumeOptions) : Source
  const options = compact<Written<ServiceVolume>>(toMountOptions(mount))
  const short = `${source ?? ''}:${target}`
  const hasShortForm = (type === 'bind' || type === 'volume') && /^[/\w][^:]*:[^:]+$/.test(short)
  if (hasShortForm && !options && !Consistency) return ReadOnly === true ? `${short}:ro` : short
  return compact({ type, source, target, read_only: ReadOnly, consistency: Consistency, ...options })
}

type MountOptions = {
  readonly [Type in 'bind' | 'volume' | 'tmpfs' | 'image']?:
    Partial<Record<keyof NonNullable<ServiceVolume[Type]>, unknown>> | undefined
}

function toMountOptions(mount: Mount): MountOptions {
  const { BindOptions: bind, VolumeOptions: volume, TmpfsOptions: tmpfs, ImageOptions: image } = mount
  switch (mount.Type) {
    case 'bind':
      return {
        bind: compact({
          propagation: bind?.Propagation,
          create_host_path: bind?.CreateMountpoint,
          recursive: toRecursive(bind),
        }),
      }
    case 'volume':
      return { volume: compact({ nocopy: volume?.NoCopy, subpath: volume?.Subpath }) }
    case 'tmpfs':
      return { tmpfs: compact({ size: size(tmpfs?.SizeBytes), mode: tmpfs?.Mode }) }
    case 'image':
      return { image: compact({ subpath: image?.Subpath }) }
    default:
      return {}
  }
}

function toRecursive(bind: Mount['BindOptions']): string | undefined {
  if (bind?.NonRecursive) return 'disabled'
  if (bind?.ReadOnlyNonRecursive) return 'writable'
  return bind?.ReadOnlyForceRecursive ? 'readonly' : undefined
}

function toReference(source: string, file: Nullable<FileTarget>): WrittenReference {
  const { Name, UID, GID, Mode } = file ?? {}
  const settings = compact<Omit<PayloadReference, 'source'>>({
    target: unless(source, Name),
    uid: unless('0', UID),
    gid: unless('0', GID),
    mode: unless(0o444, Mode),
  })
  return settings ? { source, ...settings } : source
}

function toHealthCheck(check: HealthConfig): Written<ComposeService['healthcheck']> | undefined {
  const { Test, Interval, Timeout, StartPeriod, StartInterval, Retries } = check
  return compact({
    test: Test,
    interval: duration(Interval),
    timeout: duration(Timeout),
    start_period: duration(StartPeriod),
    start_interval: duration(StartInterval),
    retries: Retries,
  })
}

/** Returns undefined for the default, which is `replicated`. */
function toModeName(mode: ServiceMode): string | undefined {
  if (mode.Global) return 'global'
  if (mode.ReplicatedJob) return 'replicated-job'
  return mode.GlobalJob ? 'global-job' : undefined
}

function toDeploy(spec: ServiceSpec): WrittenDeploy | undefined {
  const mode = spec.Mode ?? {}
  const placement = spec.TaskTemplate?.Placement ?? {}
  const restart = spec.TaskTemplate?.RestartPolicy ?? {}
  const { Limits, Reservations } = spec.TaskTemplate?.Resources ?? {}
  return compact({
    mode: toModeName(mode),
    replicas: unless(1, mode.Replicated?.Replicas) ?? mode.ReplicatedJob?.TotalCompletions,
    endpoint_mode: unless('vip', spec.EndpointSpec?.Mode) ?? spec.Labels?.[ENDPOINT_MODE_LABEL],
    labels: ownLabels(spec.Labels),
    placement: compact({
      constraints: placement.Constraints,
      preferences: placement.Preferences?.map(({ Spread }) => ({ spread: Spread?.SpreadDescriptor })),
      max_replicas_per_node: placement.MaxReplicas,
    }),
    resources: compact({ limits: toResources(Limits ?? {}), reservations: toResources(Reservations ?? {}) }),
    restart_policy: compact({
      condition: restart.Condition,
      delay: duration(restart.Delay),
      max_attempts: unless(0, restart.MaxAttempts),
      window: duration(restart.Window),
    }),
    update_config: toUpdate(spec.UpdateConfig),
    rollback_config: toUpdate(spec.RollbackConfig),
  })
}

type Amounts = NonNullable<ResourceRequirements['Limits'] & ResourceRequirements['Reservations']>

function toResources(amounts: Amounts): Written<ComposeResources> | undefined {
  const { NanoCPUs, MemoryBytes, Pids, GenericResources, Devices } = amounts
  return compact({
    cpus: cpus(NanoCPUs),
    memory: size(MemoryBytes),
    pids: Pids,
    generic_resources: GenericResources?.map(({ DiscreteResourceSpec: spec }) => ({
      discrete_resource_spec: { kind: spec?.Kind, value: spec?.Value },
    })),
    devices: Devices?.map(({ Driver, Count, DeviceIDs, Capabilities }) =>
      compact<Written<ComposeDeviceRequest>>({
        driver: Driver,
        count: Count,
        device_ids: DeviceIDs,
        capabilities: Capabilities?.flat(),
      }),
    ),
  })
}

function toUpdate(config: Nullable<UpdateConfig>): Written<ComposeDeploy['update_config']> | undefined {
  if (!config) return undefined
  return compact({
    parallelism: config.Parallelism,
    delay: duration(config.Delay),
    // Written out, this default would keep a failed release from rolling back.
    failure_action: unless('pause', config.FailureAction),
    monitor: duration(config.Monitor),
    max_failure_ratio: unless(0, config.MaxFailureRatio),
    order: config.Order,
  })
}

/** Writes the restart keys as the deployed file had them, because keys with the same spec differ in their meaning. */
export function withComposeKeys(service: WrittenService, spec: ServiceSpec, keys: ComposeKeys): WrittenService {
  const policy = spec.TaskTemplate?.RestartPolicy
  const { Condition = 'any', MaxAttempts, Delay, Window } = policy ?? {}
  const fitsRestart = Condition === 'on-failure' || (Condition === 'any' && !MaxAttempts)
  const needsPolicy = keys.HasRestartPolicy || !fitsRestart || Delay !== undefined || Window !== undefined
  const deploy = compact({
    ...service.deploy,
    ...(keys.HasReplicas && { replicas: spec.Mode?.Replicated?.Replicas }),
    restart_policy: needsPolicy ? { ...service.deploy?.restart_policy, condition: Condition } : undefined,
  })
  if (needsPolicy) return given<WrittenService>({ ...service, deploy })
  const onFailure = MaxAttempts ? `on-failure:${MaxAttempts}` : 'on-failure'
  const afterAnyExit = keys.RestartsUnlessStopped === true ? 'unless-stopped' : 'always'
  const ofPolicy = Condition === 'any' ? afterAnyExit : onFailure
  const withoutPolicy = keys.NeverRestarts ? 'no' : undefined
  return given<WrittenService>({ ...service, deploy, restart: policy ? ofPolicy : withoutPolicy })
}
