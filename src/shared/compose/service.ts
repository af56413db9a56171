/**
 * Converts a service of a compose file to the Engine API's ServiceSpec. Follows docker/cli,
 * cli/compose/convert/service.go.
 */
import type { HealthConfig } from '../api-types/containers.ts'
import type {
  ConfigReference,
  ContainerSpec,
  FileTarget,
  NetworkAttachmentConfig,
  PortConfig,
  Privileges,
  SecretReference,
  ServiceDevice,
  ServiceSpec,
} from '../api-types/swarm.ts'
import { ENDPOINT_MODE_LABEL } from '../base/stack-labels.ts'
import { capabilities } from '../syntax/capabilities.ts'
import { hostEntry } from '../syntax/entries.ts'
import { taggedImage } from '../syntax/image-reference.ts'
import { toHostIp } from '../syntax/ports.ts'
import { toWords } from './commands.ts'
import { toMode, toPlacement, toResources, toRestartPolicy, toUpdateConfig } from './deploy.ts'
import { errorAt } from './errors.ts'
import { toMounts, type MountContext } from './mounts.ts'
import { IMAGE_LABEL, NAMESPACE_LABEL, networksOf, NODE_NETWORKS, type StackFile, type StackNetwork } from './names.ts'
import type { ComposeService, PayloadReference } from './schema.ts'
import { filled, formatUmask, given, sortByName } from './values.ts'
import type { EnvFiles } from './variables/env-files.ts'
import { formatEntry } from './variables/expand.ts'

export interface ServiceContext extends MountContext {
  readonly envFiles: EnvFiles
  readonly networks: ReadonlyMap<string, StackNetwork>
  readonly secrets: ReadonlyMap<string, StackFile>
  readonly configs: ReadonlyMap<string, StackFile>
  warn(text: string): void
  /** See `Conversion`. */
  isNew(place: string): boolean
}

/** @throws invalid-argument `compose-file` if the service is invalid */
export function toServiceSpec(name: string, service: ComposeService, context: ServiceContext): ServiceSpec {
  const place = `services.${name}`
  const { image, logging, deploy = {} } = service
  if (!image) throw errorAt(place, `${place} needs image or build`)
  for (const [key, text] of listSurprises(service))
    if (context.isNew(`${place}.${key}`)) context.warn(`service ${name}: ${text}`)
  return given({
    Name: `${context.namespace}_${name}`,
    Labels: {
      ...deploy.labels,
      ...(deploy.endpoint_mode === 'vip' && { [ENDPOINT_MODE_LABEL]: 'vip' }),
      [NAMESPACE_LABEL]: context.namespace,
      [IMAGE_LABEL]: image,
    },
    TaskTemplate: given({
      ContainerSpec: toContainerSpec(place, image, service, context),
      LogDriver: filled({ Name: logging?.driver, Options: logging?.options }),
      Resources: toResources(place, service),
      RestartPolicy: toRestartPolicy(place, service),
      Placement: toPlacement(deploy.placement),
      Networks: toAttachments(name, service, context),
      ForceUpdate: 0,
    }),
    Mode: toMode(place, service),
    UpdateConfig: toUpdateConfig(deploy.update_config),
    RollbackConfig: toUpdateConfig(deploy.rollback_config),
    EndpointSpec: given({ Mode: deploy.endpoint_mode, Ports: toPorts(service) }),
  })
}

function toContainerSpec(
  place: string,
  image: string,
  service: ComposeService,
  context: ServiceContext,
): ContainerSpec {
  const { CapAdd, CapDrop } = capabilities(service.cap_add, service.cap_drop)
  const secrets = service.secrets && resolveFiles(place, 'secret', service.secrets, context.secrets)
  const configs = service.configs && resolveFiles(place, 'config', service.configs, context.configs)
  return given({
    Image: taggedImage(image),
    Command: toWords(service.entrypoint, `${place}.entrypoint`),
    Args: toWords(service.command, `${place}.command`),
    Hostname: service.hostname,
    Hosts: service.extra_hosts?.map(hostEntry),
    DNSConfig: filled({ Nameservers: service.dns, Search: service.dns_search, Options: service.dns_opt }),
    Healthcheck: toHealthConfig(service),
    Env: toEnvironment(place, service, context),
    Labels: { ...service.labels, [NAMESPACE_LABEL]: context.namespace },
    Dir: service.working_dir,
    User: service.user,
    Groups: service.group_add,
    Mounts: toMounts(place, service, context),
    StopGracePeriod: service.stop_grace_period,
    StopSignal: service.stop_signal,
    TTY: service.tty,
    OpenStdin: service.stdin_open,
    ReadOnly: service.read_only,
    Init: service.init,
    Isolation: service.isolation,
    Sysctls: service.sysctls,
    CapabilityAdd: CapAdd,
    CapabilityDrop: CapDrop,
    Privileges: toPrivileges(service),
    Ulimits: toUlimits(service),
    OomScoreAdj: service.oom_score_adj,
    Secrets: secrets?.map(({ name, target }): SecretReference => ({ SecretName: name, File: target })),
    Configs: configs?.map(({ name, target }): ConfigReference => ({ ConfigName: name, File: target })),
    // Fields that Docker's swarm mode does not have.
    Privileged: service.privileged,
    ShmSize: service.shm_size,
    PidMode: service.pid,
    IpcMode: service.ipc,
    UsernsMode: service.userns_mode === 'host' ? 'host' : undefined,
    Umask: formatUmask(service.umask),
    SecurityOpt: service.security_opt,
    Devices: toDevices(service),
  })
}

function toDevices({ devices = [] }: ComposeService): ContainerSpec['Devices'] {
  if (devices.length === 0) return undefined
  return devices.map(({ source = '', target = source, permissions = 'rwm' }): ServiceDevice => ({
    PathOnHost: source,
    PathInContainer: target,
    CgroupPermissions: permissions,
  }))
}

/** Only Windows has credential specs. The engine refuses them with an error. */
function toPrivileges({ credential_spec: credentials = {} }: ComposeService): Privileges {
  return {
    CredentialSpec:
      filled({ Config: credentials.config, File: credentials.file, Registry: credentials.registry }) ?? null,
    SELinuxContext: null,
    NoNewPrivileges: false,
  }
}

/** Returns the variables sorted by name. A name without a value removes the image's variable. */
function toEnvironment(place: string, service: ComposeService, context: ServiceContext): readonly string[] | undefined {
  const variables = context.envFiles.readEnvironment(place, service, context.warn)
  return variables.size === 0 ? undefined : [...variables].map(([name, value]) => formatEntry(name, value)).sort()
}

function toHealthConfig({ healthcheck }: ComposeService): HealthConfig | undefined {
  if (healthcheck === undefined) return undefined
  // The test may come from another file, or from `extends`.
  if (healthcheck.disable) return { Test: ['NONE'] }
  return given({
    Test: healthcheck.test,
    Interval: healthcheck.interval,
    Timeout: healthcheck.timeout,
    StartPeriod: healthcheck.start_period,
    StartInterval: healthcheck.start_interval,
    Retries: healthcheck.retries,
  })
}

function toUlimits({ ulimits }: ComposeService): ContainerSpec['Ulimits'] {
  if (ulimits === undefined) return undefined
  const sorted = sortByName(ulimits, ([name]) => name)
  return sorted.map(([name, { soft, hard }]) => given({ Name: name, Soft: soft, Hard: hard }))
}

/** Usual permissions without their leading 0. As decimal numbers they are valid, but make no sense. */
const MISTYPED_MODES = [400, 440, 444, 500, 550, 555, 600, 640, 644, 660, 664, 700, 750, 755, 777]

/** Returns a sentence for each setting that is valid, but does not do what its author expects. */
function listSurprises(service: ComposeService): readonly (readonly [key: string, text: string])[] {
  const ofModes = (['secrets', 'configs'] as const).flatMap((key) => {
    const modes = new Set(service[key]?.flatMap(({ mode }) => mode ?? []))
    const describe = (mode: number): string =>
      `mode: ${mode} is a decimal number, and gives the permissions 0${mode.toString(8)}: write 0${mode}`
    return [...modes].filter((mode) => MISTYPED_MODES.includes(mode)).map((mode) => [key, describe(mode)] as const)
  })
  const aliases = [...networksOf(service).values()].flatMap((network) => network.aliases ?? [])
  const advice = 'put the template into hostname, which other tasks can resolve'
  const ofAliases = aliases
    .filter((alias) => alias.includes('{{'))
    .map((alias) => ['networks', `the alias ${alias} is not a template: ${advice}`] as const)
  return [...ofModes, ...ofAliases]
}

/**
 * Returns the name in the cluster of each secret or config, and the file that the container gets. They are sorted by
 * name, so that a different order in the Compose file does not change the service.
 */
function resolveFiles(
  place: string,
  kind: 'secret' | 'config',
  references: readonly PayloadReference[],
  declared: ReadonlyMap<string, StackFile>,
): readonly { readonly name: string; readonly target: FileTarget }[] {
  const files = references.map(({ source, target = source, uid = '0', gid = '0', mode = 0o444 }) => {
    const name = declared.get(source)?.name
    if (name === undefined) throw errorAt(place, `${place}: undefined ${kind} "${source}": invalid compose project`)
    const file: FileTarget = { Name: target, UID: uid, GID: gid, Mode: mode }
    return { name, target: file }
  })
  return sortByName(files, ({ name }) => name)
}

/** Returns the networks in Docker's order, which is by name. */
function toAttachments(
  name: string,
  service: ComposeService,
  context: ServiceContext,
): readonly NetworkAttachmentConfig[] {
  const attachments = [...networksOf(service)].map(([key, settings]): NetworkAttachmentConfig => {
    const { aliases = [], driver_opts, use_service_name_alias: usesName = true } = settings
    const network = context.networks.get(key)?.name ?? key
    const hasDns = !NODE_NETWORKS.includes(network)
    return given({
      Target: network,
      Aliases: hasDns && usesName ? [...aliases, name] : aliases,
      DriverOpts: driver_opts,
    })
  })
  return sortByName(attachments, ({ Target = '' }) => Target)
}

function toPorts({ ports = [] }: ComposeService): readonly PortConfig[] {
  const sorted = ports.toSorted((a, b) => (a.published ?? 0) - (b.published ?? 0))
  return sorted.map((port): PortConfig =>
    given({
      Name: port.name,
      Protocol: port.protocol,
      TargetPort: port.target,
      PublishedPort: port.published,
      PublishMode: port.mode,
      ...toHostIp(port.host_ip),
    }),
  )
}
