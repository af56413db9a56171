/** Converts the parameters of `POST /build` to a request for the builder. */
import { invalidArgument, unlessMalformed } from '../../shared/base/errors.ts'
import { parseContextAddress } from '../../engine/build/context.ts'
import type { BuildRequest, NamedContext } from '../../engine/build/contract.ts'
import type { HostConfig } from '../../shared/api-types/containers.ts'
import type { AuthConfig } from '../../shared/api-types/images.ts'
import type { Field } from '../../shared/api-types/field.ts'
import type { Query } from '../route.ts'

/**
 * Converts query parameters to the same form as a JSON body, so that the table of fields can read them.
 * @throws invalid-argument `bad-parameter`
 */
export function parametersOf(query: Query, fields: readonly Field[]): Readonly<Record<string, unknown>> {
  return Object.fromEntries(
    fields.flatMap(({ path, kind }) => (query.has(path) ? [[path, parseValue(query, path, kind)]] : [])),
  )
}

function parseValue(query: Query, name: string, kind: Field['kind']): unknown {
  const text = query.text(name) ?? ''
  if (kind === 'flag') return query.flag(name)
  if (kind === 'integer') return query.integer(name)
  if (kind === 'text' || text === '') return kind === 'text' ? text : undefined
  // Lists are sent as JSON, or by repeating the parameter.
  if (kind === 'texts' && !text.startsWith('[') && text !== 'null') return query.all(name)
  try {
    return JSON.parse(text)
  } catch {
    throw invalidArgument('bad-parameter', `invalid value for parameter "${name}": JSON is expected`)
  }
}

type Parameters = Readonly<Record<string, unknown>>

const textIn = (parameters: Parameters, name: string): string => (parameters[name] as string | undefined) ?? ''
const listIn = (parameters: Parameters, name: string): readonly string[] =>
  (parameters[name] as readonly string[] | undefined) ?? []

/** @throws invalid-argument `bad-parameter` */
export function toBuildRequest(
  parameters: Parameters,
  context: BuildRequest['context'],
  credentials: Readonly<Record<string, AuthConfig>>,
): BuildRequest {
  if (!['', 'default'].includes(textIn(parameters, 'isolation')))
    throw invalidArgument('bad-parameter', `invalid isolation: ${textIn(parameters, 'isolation')} (allowed: default)`)
  const remote = textIn(parameters, 'remote')
  const forceRemove = parameters['forcerm'] === true
  return {
    context: remote === '' ? context : remote,
    dockerfile: textIn(parameters, 'dockerfile') || 'Dockerfile',
    tags: listIn(parameters, 't').filter((tag) => tag !== ''),
    target: textIn(parameters, 'target'),
    ...toContexts(parameters),
    arguments: parseArguments(parameters['buildargs']),
    labels: (parameters['labels'] as Record<string, string> | undefined) ?? {},
    cacheFrom: listIn(parameters, 'cachefrom'),
    noCache: parameters['nocache'] === true,
    pull: parameters['pull'] === true,
    ...(parameters['squash'] === true && { squash: true }),
    remove: forceRemove || parameters['rm'] !== false,
    forceRemove,
    platform: textIn(parameters, 'platform').toLowerCase(),
    container: toContainer(parameters),
    allowsHostNetwork: false,
    credentials: async (registry) => credentialsIn(credentials, registry),
  }
}

/** With named contexts, the archive has a directory for each context. */
function toContexts(parameters: Parameters): Pick<BuildRequest, 'contexts' | 'contextDirectory'> {
  const addresses = Object.entries((parameters['contexts'] as Record<string, string> | undefined) ?? {})
  if (addresses.length === 0) return {}
  const contexts = addresses.map(([name, address]): [string, NamedContext] => [
    name,
    address.startsWith('./') ? { kind: 'packed', directory: address } : parseContextAddress(name, address),
  ])
  return { contexts: Object.fromEntries(contexts), contextDirectory: 'context' }
}

/**
 * Returns the credentials for a registry. The keys of `credentials` are the addresses from `docker login`, which may be
 * URLs. Docker Hub's key is `https://index.docker.io/v1/`.
 */
function credentialsIn(credentials: Readonly<Record<string, AuthConfig>>, registry: string): AuthConfig {
  const bare = (name: string): string =>
    name
      .replace(/^https?:\/\//, '')
      .replace(/\/.*$/, '')
      .replace(/^index\.docker\.io$/, 'docker.io')
  return Object.entries(credentials).find(([name]) => bare(name) === registry)?.[1] ?? {}
}

function parseArguments(value: unknown): BuildRequest['arguments'] {
  const given = value ?? {}
  const isValid =
    typeof given === 'object' &&
    !Array.isArray(given) &&
    Object.values(given).every((each) => each === null || typeof each === 'string')
  if (!isValid)
    throw invalidArgument('bad-parameter', 'invalid value for parameter "buildargs": an object of strings is expected')
  return given as BuildRequest['arguments']
}

const CONTAINER = {
  networkmode: 'NetworkMode',
  extrahosts: 'ExtraHosts',
  shmsize: 'ShmSize',
  ulimits: 'Ulimits',
  memory: 'Memory',
  memswap: 'MemorySwap',
  cpushares: 'CpuShares',
  cpuperiod: 'CpuPeriod',
  cpuquota: 'CpuQuota',
  cpusetcpus: 'CpusetCpus',
  cpusetmems: 'CpusetMems',
  cgroupparent: 'CgroupParent',
  securityopt: 'SecurityOpt',
} as const satisfies Readonly<Record<string, keyof HostConfig>>

/**
 * Returns the settings for the build's containers. Clients send all parameters, so 0 and empty values mean "not set".
 */
function toContainer(parameters: Parameters): Partial<HostConfig> {
  const set = Object.entries(CONTAINER).flatMap(([name, field]) => {
    const value = parameters[name]
    const isUnset = value === undefined || value === 0 || value === '' || (Array.isArray(value) && value.length === 0)
    return isUnset ? [] : [[field, value] as const]
  })
  return Object.fromEntries(set)
}

/**
 * Parses the header `X-Registry-Config`: credentials by registry, as JSON in base64url.
 * @throws invalid-argument `bad-credentials`
 */
export function parseRegistryConfig(
  header: string | readonly string[] | undefined,
): Readonly<Record<string, AuthConfig>> {
  if (typeof header !== 'string' || header === '') return {}
  const value = unlessMalformed((): unknown => JSON.parse(Buffer.from(header, 'base64url').toString('utf8')))
  // Go's client sends null for an empty map.
  if (value === null) return {}
  if (typeof value === 'object' && !Array.isArray(value)) return value as Record<string, AuthConfig>
  throw invalidArgument('bad-credentials', 'invalid X-Registry-Config header: base64url of a JSON object is expected')
}
