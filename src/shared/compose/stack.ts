/**
 * Converts a compose file to the objects of a stack. Follows docker/cli, cli/compose/convert. `release.ts` first
 * rewrites the keys that only Docker Compose understands.
 */
import type { NetworkCreateRequest } from '../api-types/networks.ts'
import type { Driver, ServiceSpec } from '../api-types/swarm.ts'
import { readBytes, resolveFilePath } from './files.ts'
import { valueOf } from './interpolate.ts'
import type { ComposeFile } from './load.ts'
import { selectEnabled } from './profiles.ts'
import { errorAt } from './errors.ts'
import type { ComposeNetwork, ComposePayload, ComposeProject, ComposeService, ServiceDependency } from './schema.ts'
import { toServiceSpec } from './service.ts'
import { filled, given, mapValues, sortByName } from './values.ts'
import { nameOf, NAMESPACE_LABEL, networksOf, type StackFile, type StackNetwork } from './names.ts'
import { EnvFiles } from './variables/env-files.ts'

/** An entry of `depends_on`. */
export interface Dependency extends ServiceDependency {
  /** Name of the service in the swarm, which starts with the stack's name. */
  readonly service: string
}

export interface Stack {
  readonly networks: readonly StackNetwork[]
  readonly secrets: readonly StackFile[]
  readonly configs: readonly StackFile[]
  /** Service specs. They refer to secrets and configs by name. The ids are filled in once the objects exist. */
  readonly services: readonly ServiceSpec[]
  /** Dependencies by the service's name in the swarm. Services without dependencies are omitted. */
  readonly dependencies: ReadonlyMap<string, readonly Dependency[]>
  /** Warnings about settings that do not do what their author expects. */
  readonly warnings: readonly string[]
}

interface ConvertOptions {
  /** See `Conversion`. By default, every place is new. */
  readonly isNew?: (place: string) => boolean
  readonly namespace: string
  /** Whether a secret or config whose file is missing has no `data`, instead of being an error. */
  readonly keepsMissingFiles?: boolean
  /** The secrets for which that holds in any case, by their names in the cluster. */
  readonly keptSecrets?: ReadonlySet<string>
  /** The env files of the project before its services were rewritten. */
  readonly envFiles?: EnvFiles
}

/**
 * @throws invalid-argument `compose-file` if the project is invalid, such as when a service uses an undefined network
 */
export function toStack(file: ComposeFile, options: ConvertOptions): Stack {
  const { project, directory, environment } = file
  const { namespace } = options
  const warnings: string[] = []
  const secrets = mapValues(project.secrets, (secret, key) => toStackFile('secrets', key, secret, file, options))
  const configs = mapValues(project.configs, (config, key) => toStackFile('configs', key, config, file, options))
  const services = new Map(sortByName(selectEnabled(project, environment), ([name]) => name))
  const networks = toUsedNetworks(project, services, namespace)
  const context = {
    namespace,
    envFiles: options.envFiles ?? new EnvFiles(file, new Map()),
    directory,
    networks,
    secrets,
    configs,
    volumes: project.volumes,
    warn: (text: string) => void warnings.push(text),
    isNew: options.isNew ?? (() => true),
  }
  return {
    networks: [...networks.values()],
    secrets: [...secrets.values()],
    configs: [...configs.values()],
    services: [...services].map(([name, service]) => toServiceSpec(name, service, context)),
    dependencies: toDependencies(project, services, namespace),
    warnings,
  }
}

type Services = ReadonlyMap<string, ComposeService>

function toDependencies(project: ComposeProject, enabled: Services, namespace: string): Stack['dependencies'] {
  const byService = new Map<string, readonly Dependency[]>()
  for (const [name, service] of enabled) {
    const dependencies: Dependency[] = []
    for (const [other, settings] of service.depends_on ?? []) {
      if (enabled.has(other)) dependencies.push({ service: `${namespace}_${other}`, ...settings })
      else if (settings.required) throw missingDependency(project, name, other)
    }
    if (dependencies.length > 0) byService.set(`${namespace}_${name}`, dependencies)
  }
  return byService
}

function missingDependency({ services }: ComposeProject, name: string, missing: string): Error {
  const profiles = services.get(missing)?.profiles
  const problem = profiles
    ? `depends on "${missing}", which is only in the profiles ${profiles.join(', ')}`
    : `depends on undefined service "${missing}"`
  return errorAt(`services.${name}.depends_on`, `service "${name}" ${problem}: invalid compose project`)
}

/** Returns the networks that the enabled services use, by their keys in the file. */
function toUsedNetworks(
  { networks }: ComposeProject,
  enabled: Services,
  namespace: string,
): ReadonlyMap<string, StackNetwork> {
  const used = new Set<string>()
  for (const [name, service] of enabled) {
    for (const key of networksOf(service).keys()) {
      if (key !== 'default' && !networks.has(key))
        throw errorAt(
          `services.${name}.networks`,
          `service "${name}" refers to undefined network ${key}: invalid compose project`,
        )
      used.add(key)
    }
  }
  return new Map([...used].sort().map((key) => [key, toStackNetwork(key, networks.get(key) ?? {}, namespace)]))
}

function toStackNetwork(key: string, network: ComposeNetwork, namespace: string): StackNetwork {
  const { name, external } = nameOf('networks', key, network, namespace)
  const request: NetworkCreateRequest = given({
    Name: name,
    Driver: network.driver ?? 'overlay',
    Options: network.driver_opts,
    Internal: network.internal || undefined,
    Attachable: network.attachable || undefined,
    EnableIPv6: network.enable_ipv6 || undefined,
    Labels: { ...network.labels, [NAMESPACE_LABEL]: namespace },
    IPAM: filled({
      Driver: network.ipam?.driver,
      Config: network.ipam?.config?.map((pool) =>
        given({
          Subnet: pool.subnet,
          IPRange: pool.ip_range,
          Gateway: pool.gateway,
          AuxiliaryAddresses: pool.aux_addresses,
        }),
      ),
    }),
  })
  return { name, external, request }
}

function toStackFile(
  kind: 'secrets' | 'configs',
  key: string,
  payload: ComposePayload,
  file: ComposeFile,
  options: ConvertOptions,
): StackFile {
  const { name, external } = nameOf(kind, key, payload, options.namespace)
  const labels = { ...payload.labels, [NAMESPACE_LABEL]: options.namespace }
  if (external) return { name, external, labels }
  const templating = payload.template_driver === undefined ? undefined : { Name: payload.template_driver }
  const driver = filled<Driver>({ Name: payload.driver, Options: payload.driver_opts })
  const mayBeMissing = options.keepsMissingFiles === true || (kind === 'secrets' && options.keptSecrets?.has(name))
  const data = driver === undefined ? readPayload(`${kind}.${key}`, payload, file, mayBeMissing) : ''
  return given({ name, external, labels, data, templating, driver })
}

/**
 * Returns the content of a secret or config in base64. Returns undefined for a file that is missing, and may be.
 *
 * @throws invalid-argument `compose-file` if no source is given, or its environment variable is not set
 */
export function readPayload(
  place: string,
  { file, content, environment: variable }: ComposePayload,
  { directory, environment }: ComposeFile,
  mayBeMissing = false,
): string | undefined {
  if (content !== undefined) return toBase64(new TextEncoder().encode(content))
  if (variable !== undefined) {
    const found = valueOf(environment, variable)
    if (found === undefined) throw errorAt(place, `${place}: the environment variable ${variable} is not set`)
    return toBase64(new TextEncoder().encode(found))
  }
  if (file === undefined) throw errorAt(place, `${place} needs one of file, content, environment or external`)
  const path = resolveFilePath(directory, file)
  return mayBeMissing && directory.read(path) === undefined ? undefined : toBase64(readBytes(directory, path, place))
}

function toBase64(bytes: Uint8Array): string {
  return btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(''))
}
