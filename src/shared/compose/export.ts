/**
 * Describes a running stack as a Compose file whose deployment changes nothing. Each service is converted back to check
 * that. Settings that Compose's keys cannot express go under `x-essaim`, which other programs ignore.
 */
import { Document, visit } from 'yaml'
import type { Mount } from '../api-types/containers.ts'
import type { NetworkCreateRequest, NetworkResource } from '../api-types/networks.ts'
import { toSlotVolumeSource } from '../api-types/slot-volumes.ts'
import type { ServiceSpec, ComposeKeys } from '../api-types/swarm.ts'
import { BUILT_PREFIX } from '../releases/built-images.ts'
import {
  ownLabels,
  toComposeService,
  type ExportDeclarations,
  type Written,
  type WrittenService,
  withComposeKeys,
} from './export-service.ts'
import { interpolateTree } from './interpolate.ts'
import { toComposeFile } from './load.ts'
import { withoutDuplicates } from './merge.ts'
import { NAMESPACE_LABEL } from './names.ts'
import { findNetworkName } from './running.ts'
import { parseProject, type ComposeNetwork, type ResourceKind } from './schema.ts'
import { compareSpecs } from './spec-changes.ts'
import { routes } from './routes.ts'
import { isRecord } from './shapes.ts'
import { PATCH_KEY } from './spec-patch.ts'
import { containerOf, isJob, withMounts } from './specs.ts'
import { toStack } from './stack.ts'
import { compact, given, mapValues, parseLabels, sortByName, type Tree } from './values.ts'

/** Without a profile, each deployment would run a job again. */
const JOB_PROFILE = 'jobs'
/** Readers of YAML differ in which plain words are numbers or booleans, so all values are quoted. */
const YAML_STYLE = {
  defaultStringType: 'QUOTE_DOUBLE',
  defaultKeyType: 'PLAIN',
  doubleQuotedAsJSON: true,
  compat: 'yaml-1.1',
  aliasDuplicateObjects: false,
} as const
/** Docker's parser refuses these, or takes them for line breaks, after which a deployer's text would be new keys. */
const MISREAD = /[\x7f-\x9f\u2028\u2029\ufeff\ufffe\uffff]/g

/** A network, volume, secret or config at the top of the file. A network has all the keys that the others use. */
export interface WrittenDeclaration extends Written<ComposeNetwork> {
  readonly name?: string
}

type Declarations = Record<ResourceKind, Record<string, WrittenDeclaration>>

/**
 * Returns the keys of each service, and the declarations at the top of the file.
 *
 * @param specs of the stack's services, as the Engine API shows them
 */
export function convertStack(stack: string, specs: readonly ServiceSpec[], networks: readonly NetworkResource[]) {
  const top: Declarations = { networks: {}, volumes: {}, secrets: {}, configs: {} }
  const declare = createDeclarations(stack, networks, top)
  const keys = new Set<string>()
  const services = sortByName(specs, ({ Name = '' }) => Name).map((running) => {
    const spec = withAnonymousVolumes(withoutDefaults(running, networks))
    const key = toKey(stack, spec.Name ?? '', (each) => keys.has(each))
    keys.add(key)
    return { key, spec, service: toComposeService(key, spec, declare) }
  })
  return { top, services }
}

/**
 * Returns the text of the file. The first parameters are those of `convertStack`.
 * @param keysByName of the services that have them
 */
export function formatStack(
  stack: string,
  specs: readonly ServiceSpec[],
  networks: readonly NetworkResource[],
  keysByName: ReadonlyMap<string, ComposeKeys | undefined> = new Map(),
): string {
  const { top, services } = convertStack(stack, specs, networks)
  const entries = services.map(({ key, spec, service }) => {
    const project = parseProject({ ...top, services: { [key]: withoutDuplicates(service) } })
    // A deployment would give the service the routes of its container labels, so the patch must remove them.
    const routed = mapValues(project.services, (each) => ({
      ...each,
      ...routes(each, key, { stack, services: new Map() }),
    }))
    const file = toComposeFile({ ...project, services: routed })
    const patch = findPatch(spec, toStack(file, { namespace: stack }).services[0], toComparable)
    const profiles = runsOnce(spec) ? [JOB_PROFILE] : undefined
    const keys = keysByName.get(spec.Name ?? '')
    // `spec` has lost its defaults, and so a policy that always restarts.
    const stored = specs.find(({ Name }) => Name === spec.Name) ?? spec
    const written = keys ? withComposeKeys(service, stored, keys) : service
    const container_name = keys?.ContainerName
    return [key, given<WrittenService>({ ...written, container_name, profiles, [PATCH_KEY]: patch })] as const
  })
  const notes = [`The stack ${stack}, as it runs. Its variables may contain passwords.`, ...listNotes(entries, top)]
  return formatComposeFile({ services: Object.fromEntries(entries), ...compact(top) }, notes)
}

/** Returns YAML in which Compose expands no variable. @param comments each must be one line */
export function formatComposeFile(file: Tree, comments: readonly string[]): string {
  const escaped = interpolateTree(file, (text) => text.replaceAll('$', () => '$$'))
  const document = new Document(escaped, YAML_STYLE)
  visit(document, {
    Scalar(_, scalar) {
      // Escapes work only in double quotes.
      if (String(scalar.value).search(MISREAD) >= 0) scalar.type = 'QUOTE_DOUBLE'
    },
  })
  return comments.map((comment) => `# ${comment}\n`).join('') + document.toString(YAML_STYLE).replace(MISREAD, toEscape)
}

const toEscape = (character: string): string => `\\u${character.charCodeAt(0).toString(16).padStart(4, '0')}`

/** Writes slot volumes as Compose knows them. A deployment gives them the same names again. */
function withAnonymousVolumes(spec: ServiceSpec): ServiceSpec {
  const mounts = containerOf(spec).Mounts?.map((mount): Mount => {
    const { Type, Source, Target = '', VolumeOptions } = mount
    if (Source !== toSlotVolumeSource(spec.Name ?? '', Target)) return mount
    return given({ Type, Target, VolumeOptions: VolumeOptions?.NoCopy ? { NoCopy: true } : undefined })
  })
  return mounts === undefined ? spec : withMounts(spec, mounts)
}

function toKey(stack: string, name: string, isTaken: (key: string) => boolean): string {
  const short = name.startsWith(`${stack}_`) ? name.slice(stack.length + 1) : name
  let key = short.replaceAll(/[^\w.-]+/g, '-').replace(/^(?![a-z\d])|^(?=x-)/i, 'the-')
  while (isTaken(key)) key += '-2'
  return key
}

function createDeclarations(
  stack: string,
  networks: readonly NetworkResource[],
  top: Declarations,
): ExportDeclarations {
  const keys = new Map<string, string>()
  /** @param settings undefined for an object that the file does not create */
  const add = (kind: ResourceKind, name: string, settings: WrittenDeclaration | undefined): string => {
    const key = keys.get(`${kind} ${name}`) ?? toKey(stack, name, (each) => Object.hasOwn(top[kind], each))
    if (keys.has(`${kind} ${name}`)) return key
    keys.set(`${kind} ${name}`, key)
    const usual = settings ? `${stack}_${key}` : key
    top[kind][key] = compact({ name: name === usual ? undefined : name, ...(settings ?? { external: true }) }) ?? {}
    return key
  }
  const isOwn = (labels: ServiceSpec['Labels']): boolean => labels?.[NAMESPACE_LABEL] === stack
  return {
    network(name) {
      const found = networks.find(({ Name, Labels }) => Name === name && isOwn(Labels))
      return add('networks', name, found && toNetwork(toNetworkRequest(found)))
    },
    volume(name, options) {
      const { Labels, DriverConfig } = options ?? {}
      const settings = { driver: DriverConfig?.Name, driver_opts: DriverConfig?.Options, labels: ownLabels(Labels) }
      return add('volumes', name, isOwn(Labels) || DriverConfig ? settings : undefined)
    },
    file: (kind, name) => add(kind, name, undefined),
  }
}

/** The size of the subnets that a cluster hands out by default. Another cluster may have given them to others. */
const CHOSEN_BY_CLUSTER = /^10\.\d+\.\d+\.0\/24$|:/

/** Returns the request that creates such a network, without the values that its cluster has allocated for it. */
export function toNetworkRequest(network: NetworkResource): NetworkCreateRequest {
  const { Name, Driver, Internal, Attachable, EnableIPv6, Labels, Options, IPAM } = network
  const options = Object.entries(parseLabels(Options)).filter(([key]) => !key.endsWith('.vxlanid_list'))
  const configs = (IPAM.Config ?? []).filter(({ Subnet = '' }) => !CHOSEN_BY_CLUSTER.test(Subnet))
  return {
    ...{ Name, Driver, Internal, Attachable, EnableIPv6, Labels },
    Options: Object.fromEntries(options),
    IPAM: given({ Driver: IPAM.Driver, Config: configs }),
  }
}

function toNetwork(request: NetworkCreateRequest): WrittenDeclaration {
  const { Driver, Options, Internal, Attachable, EnableIPv6, Labels, IPAM } = request
  const { Driver: ipamDriver, Config: configs } = IPAM ?? {}
  return {
    driver: Driver === 'overlay' ? undefined : Driver,
    driver_opts: Options,
    internal: Internal || undefined,
    attachable: Attachable || undefined,
    enable_ipv6: EnableIPv6 || undefined,
    labels: ownLabels(Labels),
    ipam: compact({
      driver: ipamDriver === 'default' ? undefined : ipamDriver,
      config: configs?.map(({ Subnet, IPRange, Gateway }) =>
        compact({ subnet: Subnet, ip_range: IPRange, gateway: Gateway }),
      ),
    }),
  }
}

/** Removes the defaults that the cluster fills in, and names the networks. */
function withoutDefaults(spec: ServiceSpec, networks: readonly NetworkResource[]): ServiceSpec {
  const { Runtime: _runtime, ForceUpdate: _forceUpdate, Networks, ...task } = spec.TaskTemplate ?? {}
  const { Isolation: _isolation, Secrets, Configs, ...container } = containerOf(spec)
  const withoutPause = (config: ServiceSpec['UpdateConfig']): ServiceSpec['UpdateConfig'] =>
    config?.FailureAction === 'pause' ? given({ ...config, FailureAction: undefined }) : config
  const endpoint = spec.EndpointSpec
  return given({
    ...spec,
    UpdateConfig: withoutPause(spec.UpdateConfig),
    RollbackConfig: withoutPause(spec.RollbackConfig),
    EndpointSpec: endpoint?.Mode === 'vip' ? given({ ...endpoint, Mode: undefined }) : endpoint,
    TaskTemplate: {
      ...task,
      ContainerSpec: {
        ...container,
        Secrets: (Secrets ?? []).map(({ SecretID: _id, ...reference }) => reference),
        Configs: (Configs ?? []).map(({ ConfigID: _id, ...reference }) => reference),
      },
      Networks: (Networks ?? []).map((each) => ({ ...each, Target: findNetworkName(networks, each.Target) })),
    },
  })
}

/** `compareSpecs` skips the stack's label. But a mount that gains it gets new tasks. */
const toComparable = (spec: unknown): object =>
  JSON.parse(JSON.stringify(spec).replaceAll(NAMESPACE_LABEL, 'stack')) as object

/**
 * Returns the merge patch that gives `found` the meaning of `desired`.
 * @param toSpec puts a value at its place in a spec
 */
function findPatch(desired: unknown, found: unknown, toSpec: (value: unknown) => object): unknown {
  if (compareSpecs(toSpec(desired), toSpec(found), new Map()).length === 0) return undefined
  if (!isRecord(desired) || !isRecord(found)) return desired ?? null
  const keys = [...new Set([...Object.keys(desired), ...Object.keys(found)])]
  return given(
    Object.fromEntries(
      keys.map((key) => [key, findPatch(desired[key], found[key], (value) => toSpec({ [key]: value }))]),
    ),
  )
}

const runsOnce = (spec: ServiceSpec): boolean => isJob(spec) && spec.Labels?.['essaim.schedule'] === undefined

function listNotes(services: readonly (readonly [string, WrittenService])[], top: Declarations): readonly string[] {
  const note = (applies: (service: WrittenService) => unknown, text: string): readonly string[] => {
    const names = services.flatMap(([name, service]) => (applies(service) ? name : []))
    return names.length === 0 ? [] : [`${names.join(', ')}: ${text}`]
  }
  const hasFiles = compact({ secrets: top.secrets, configs: top.configs }) !== undefined
  return [
    ...(hasFiles ? ['The secrets and configs are not in this file. Another cluster needs them first.'] : []),
    ...note(
      (service) => JSON.stringify(service).includes(BUILT_PREFIX),
      `only this cluster has the images ${BUILT_PREFIX}…, which it has built.`,
    ),
    ...note(
      ({ image }) => !String(image).includes('@'),
      'the image has no digest. Deploy with --resolve-image never to keep the running tasks.',
    ),
    ...note(({ profiles }) => profiles, `a job runs only if you deploy with COMPOSE_PROFILES=${JOB_PROFILE}.`),
    ...note(
      (service) => service[PATCH_KEY],
      `${PATCH_KEY} has fields of the API that Compose cannot express. They override the other keys.`,
    ),
  ]
}
