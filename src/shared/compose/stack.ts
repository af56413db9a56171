/**
 * Converts a compose file to the objects of a stack. Follows docker/cli, cli/compose/convert. `release.ts` first
 * rewrites the keys that only Docker Compose understands.
 */
import { readBytes } from './files.ts'
import { valueOf } from './interpolate.ts'
import type { ComposeFile } from './load.ts'
import { hostPath } from './mounts.ts'
import { isEnabled } from './profiles.ts'
import { errorAt } from './errors.ts'
import { serviceSpec } from './service.ts'
import { parseBool, filled, given, parseLabels, parseList, parseText, tree, type Tree } from './values.ts'
import { nameOf, NAMESPACE_LABEL, type StackFile, type StackNetwork } from './names.ts'
import { EnvFiles } from './variables/env-files.ts'

/** An entry of `depends_on`. */
export interface Dependency {
  /** Name of the service in the swarm, which starts with the stack's name. */
  readonly service: string
  /** `in-order` stands for a `depends_on` that is a list of names. It only sets the order of deployment. */
  readonly condition: 'in-order' | 'service_started' | 'service_healthy' | 'service_completed_successfully'
  /** When false, the service is deployed even if the dependency is missing or fails. */
  readonly required: boolean
}

export interface Stack {
  readonly networks: readonly StackNetwork[]
  readonly secrets: readonly StackFile[]
  readonly configs: readonly StackFile[]
  /** Service specs. They refer to secrets and configs by name. The ids are filled in once the objects exist. */
  readonly services: readonly Record<string, unknown>[]
  /** Dependencies by the service's name in the swarm. Services without dependencies are omitted. */
  readonly dependencies: ReadonlyMap<string, readonly Dependency[]>
  /** Warnings about settings that do not do what their author expects. */
  readonly warnings: readonly string[]
}

interface ConvertOptions {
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
  const { tree: compose, environment } = file
  const warnings: string[] = []
  const secrets = new Map(
    Object.entries(tree(compose['secrets'])).map(([key, value]) => [
      key,
      fileObject('secrets', key, tree(value), file, options),
    ]),
  )
  const configs = new Map(
    Object.entries(tree(compose['configs'])).map(([key, value]) => [
      key,
      fileObject('configs', key, tree(value), file, options),
    ]),
  )
  const all = tree(compose['services'])
  const services = Object.entries(all)
    .filter(([, service]) => isEnabled(tree(service), environment))
    .sort(([a], [b]) => (a < b ? -1 : 1))
  const networks = stackNetworks(compose, services, options)
  const context = {
    namespace: options.namespace,
    envFiles: options.envFiles ?? new EnvFiles(file, new Map()),
    directory: file.directory,
    networks,
    secrets,
    configs,
    volumes: tree(compose['volumes']),
    warn: (text: string) => void warnings.push(text),
  }
  return {
    networks: [...networks.values()],
    secrets: [...secrets.values()],
    configs: [...configs.values()],
    services: services.map(([name, service]) => serviceSpec(name, tree(service), context)),
    dependencies: new Map(
      services.flatMap(([name, service]) => {
        const found = parseDependencies(name, tree(service)['depends_on'], {
          all,
          enabled: new Set(services.map(([each]) => each)),
          namespace: options.namespace,
        })
        return found.length === 0 ? [] : [[`${options.namespace}_${name}`, found] as const]
      }),
    ),
    warnings,
  }
}

const CONDITIONS: readonly string[] = ['service_started', 'service_healthy', 'service_completed_successfully']

function parseDependencies(
  name: string,
  value: unknown,
  {
    all,
    enabled,
    namespace,
  }: { readonly all: Tree; readonly enabled: ReadonlySet<string>; readonly namespace: string },
): readonly Dependency[] {
  const entries = Array.isArray(value)
    ? value.map((each): [string, Tree | undefined] => [String(each), undefined])
    : Object.entries(tree(value)).map(([key, each]): [string, Tree] => [key, tree(each)])
  return entries.flatMap(([other, settings]) => {
    const required = parseBool(settings?.['required']) !== false
    if (!enabled.has(other)) {
      if (!required) return []
      const why =
        other in all
          ? `depends on "${other}", which is only in the profiles ${(parseList(tree(all[other])['profiles']) ?? []).join(', ')}`
          : `depends on undefined service "${other}"`
      throw errorAt(`services.${name}.depends_on`, `service "${name}" ${why}: invalid compose project`)
    }
    const condition = settings === undefined ? 'in-order' : (parseText(settings['condition']) ?? 'service_started')
    if (condition !== 'in-order' && !CONDITIONS.includes(condition))
      throw errorAt(
        `services.${name}.depends_on`,
        `services.${name}.depends_on.${other}.condition must be one of ${CONDITIONS.join(', ')}`,
      )
    return [{ service: `${namespace}_${other}`, condition: condition as Dependency['condition'], required }]
  })
}

/** Returns the networks that the services use. A service that names no network uses `default`. */
function stackNetworks(
  compose: Tree,
  services: readonly (readonly [string, unknown])[],
  { namespace }: ConvertOptions,
): ReadonlyMap<string, StackNetwork> {
  const declared = tree(compose['networks'])
  const used = new Set<string>()
  for (const [name, service] of services) {
    const { networks } = tree(service)
    const names = Array.isArray(networks) ? networks.map(String) : Object.keys(tree(networks))
    if (names.length === 0) used.add('default')
    for (const each of names) {
      if (each !== 'default' && !(each in declared))
        throw errorAt(
          `services.${name}.networks`,
          `service "${name}" refers to undefined network ${each}: invalid compose project`,
        )
      used.add(each)
    }
  }
  return new Map([...used].sort().map((key) => [key, stackNetwork(key, tree(declared[key]), namespace)]))
}

function stackNetwork(key: string, value: Tree, namespace: string): StackNetwork {
  const { name, external } = nameOf('networks', key, value, namespace)
  const ipam = tree(value['ipam'])
  const configs = Array.isArray(ipam['config']) ? ipam['config'].map((each) => tree(each)) : undefined
  return {
    name,
    external,
    request: given({
      Name: name,
      Driver: parseText(value['driver']) ?? 'overlay',
      Options: value['driver_opts'] === undefined ? undefined : parseLabels(value['driver_opts']),
      Internal: parseBool(value['internal']) === true ? true : undefined,
      Attachable: parseBool(value['attachable']) === true ? true : undefined,
      EnableIPv6: parseBool(value['enable_ipv6']) === true ? true : undefined,
      Labels: { ...parseLabels(value['labels']), [NAMESPACE_LABEL]: namespace },
      IPAM: filled({
        Driver: parseText(ipam['driver']),
        Config: configs?.map((each) =>
          given({
            Subnet: each['subnet'],
            IPRange: each['ip_range'],
            Gateway: each['gateway'],
            AuxiliaryAddresses: each['aux_addresses'],
          }),
        ),
      }),
    }),
  }
}

function fileObject(
  kind: 'secrets' | 'configs',
  key: string,
  value: Tree,
  file: ComposeFile,
  options: ConvertOptions,
): StackFile {
  const { name, external } = nameOf(kind, key, value, options.namespace)
  const labels = { ...parseLabels(value['labels']), [NAMESPACE_LABEL]: options.namespace }
  if (external) return { name, external, labels }
  const template = parseText(value['template_driver'])
  const driver = filled({
    Name: parseText(value['driver']),
    Options: value['driver_opts'] === undefined ? undefined : parseLabels(value['driver_opts']),
  })
  const mayBeMissing = options.keepsMissingFiles === true || (kind === 'secrets' && options.keptSecrets?.has(name))
  const data = driver === undefined ? readPayload(`${kind}.${key}`, value, file, mayBeMissing) : ''
  return {
    name,
    external,
    labels,
    ...(data !== undefined && { data }),
    ...(template !== undefined && { templating: { Name: template } }),
    ...(driver !== undefined && { driver }),
  }
}

/**
 * Returns the content of a secret or config in base64. Returns undefined for a file that is missing, and may be.
 *
 * @throws invalid-argument `compose-file` if no source is given, or its environment variable is not set
 */
export function readPayload(
  place: string,
  { file, content, environment: variable }: Tree,
  { directory, environment }: ComposeFile,
  mayBeMissing = false,
): string | undefined {
  if (typeof content === 'string') return toBase64(new TextEncoder().encode(content))
  if (typeof variable === 'string') {
    const found = valueOf(environment, variable)
    if (found === undefined) throw errorAt(place, `${place}: the environment variable ${variable} is not set`)
    return toBase64(new TextEncoder().encode(found))
  }
  if (typeof file !== 'string') throw errorAt(place, `${place} needs one of file, content, environment or external`)
  const path = hostPath(file, directory)
  return mayBeMissing && directory.read(path) === undefined ? undefined : toBase64(readBytes(directory, path, place))
}

function toBase64(bytes: Uint8Array): string {
  return btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(''))
}
