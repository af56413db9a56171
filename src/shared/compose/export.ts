/**
 * Describes a running stack as a Compose file whose deployment changes nothing. Each service is converted back to check
 * that. Settings that Compose's keys cannot express go under `x-essaim`, which other programs ignore.
 */
import { Document, visit } from 'yaml'
import type { NetworkResource } from '../api-types/networks.ts'
import { toSlotVolumeSource } from '../api-types/slot-volumes.ts'
import { BUILT_PREFIX } from '../releases/built-images.ts'
import { compact, ownLabels, toComposeService, type ExportDeclarations } from './export-service.ts'
import { interpolateTree } from './interpolate.ts'
import { toComposeFile } from './load.ts'
import { listed, withoutDuplicates } from './merge.ts'
import { NAMESPACE_LABEL } from './names.ts'
import { parseProject } from './schema.ts'
import { compareSpecs } from './spec-changes.ts'
import { routes } from './routes.ts'
import { isRecord } from './shapes.ts'
import { PATCH_KEY, withPatch } from './spec-patch.ts'
import { toStack } from './stack.ts'
import { given, mapValues, parseLabels, tree, type Tree } from './values.ts'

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

/**
 * Returns the keys of each service, and the declarations at the top of the file.
 *
 * @param specs of the stack's services, as the Engine API shows them
 */
export function convertStack(stack: string, specs: readonly object[], networks: readonly NetworkResource[]) {
  const top: Record<Kind, Record<string, Tree>> = { networks: {}, volumes: {}, secrets: {}, configs: {} }
  const declare = createDeclarations(stack, networks, top)
  const keys = new Set<string>()
  const services = specs
    .map((spec) => withAnonymousVolumes(withoutDefaults(tree(spec), networks)))
    .sort((a, b) => (String(a['Name']) < String(b['Name']) ? -1 : 1))
    .map((spec) => {
      const key = toKey(stack, String(spec['Name']), (each) => keys.has(each))
      keys.add(key)
      return { key, spec, service: toComposeService(key, spec, declare) }
    })
  return { top, services }
}

/** Returns the text of the file. The parameters are those of `convertStack`. */
export function formatStack(stack: string, specs: readonly object[], networks: readonly NetworkResource[]): string {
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
    return [
      key,
      given({ ...service, profiles: runsOnce(spec) ? [JOB_PROFILE] : undefined, [PATCH_KEY]: patch }),
    ] as const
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
function withAnonymousVolumes(spec: Tree): Tree {
  const task = tree(spec['TaskTemplate'])
  const container = tree(task['ContainerSpec'])
  if (container['Mounts'] === undefined) return spec
  const Mounts = listed(container['Mounts']).map((mount) => {
    const { Type, Source, Target, VolumeOptions } = tree(mount)
    if (Source !== toSlotVolumeSource(String(spec['Name']), String(Target))) return mount
    return { Type, Target, ...(tree(VolumeOptions)['NoCopy'] === true && { VolumeOptions: { NoCopy: true } }) }
  })
  return { ...spec, TaskTemplate: { ...task, ContainerSpec: { ...container, Mounts } } }
}

type Kind = 'networks' | 'volumes' | 'secrets' | 'configs'

function toKey(stack: string, name: string, isTaken: (key: string) => boolean): string {
  const short = name.startsWith(`${stack}_`) ? name.slice(stack.length + 1) : name
  let key = short.replaceAll(/[^\w.-]+/g, '-').replace(/^(?![a-z\d])|^(?=x-)/i, 'the-')
  while (isTaken(key)) key += '-2'
  return key
}

function createDeclarations(
  stack: string,
  networks: readonly NetworkResource[],
  top: Record<Kind, Record<string, Tree>>,
): ExportDeclarations {
  const keys = new Map<string, string>()
  /** @param settings undefined for an object that the file does not create */
  const add = (kind: Kind, name: string, settings: Tree | undefined): string => {
    const key = keys.get(`${kind} ${name}`) ?? toKey(stack, name, (each) => Object.hasOwn(top[kind], each))
    if (keys.has(`${kind} ${name}`)) return key
    keys.set(`${kind} ${name}`, key)
    const usual = settings ? `${stack}_${key}` : key
    top[kind][key] = compact({ name: name === usual ? undefined : name, ...(settings ?? { external: true }) }) ?? {}
    return key
  }
  const isOwn = (labels: unknown): boolean => parseLabels(labels)[NAMESPACE_LABEL] === stack
  return {
    network(name) {
      const found = networks.find(({ Name, Labels }) => Name === name && isOwn(Labels))
      return add('networks', name, found && toNetwork(toNetworkRequest(found)))
    },
    volume(name, { Labels, DriverConfig }) {
      const { Name: driver, Options: options } = tree(DriverConfig)
      const settings = { driver, driver_opts: options, labels: ownLabels(Labels) }
      return add('volumes', name, isOwn(Labels) || DriverConfig ? settings : undefined)
    },
    file: (kind, name) => add(kind, name, undefined),
  }
}

/** The size of the subnets that a cluster hands out by default. Another cluster may have given them to others. */
const CHOSEN_BY_CLUSTER = /^10\.\d+\.\d+\.0\/24$|:/

/** Returns the request that creates such a network, without the values that its cluster has allocated for it. */
export function toNetworkRequest(network: NetworkResource): Tree {
  const { Name, Driver, Internal, Attachable, EnableIPv6, Labels, Options, IPAM } = network
  const options = Object.entries(tree(Options)).filter(([key]) => !key.endsWith('.vxlanid_list'))
  const configs = listed(tree(IPAM)['Config']).filter((each) => !CHOSEN_BY_CLUSTER.test(String(tree(each)['Subnet'])))
  return {
    ...{ Name, Driver, Internal, Attachable, EnableIPv6, Labels },
    Options: Object.fromEntries(options),
    IPAM: { Driver: tree(IPAM)['Driver'], Config: configs },
  }
}

function toNetwork({ Driver, Options, Internal, Attachable, EnableIPv6, Labels, IPAM }: Tree): Tree {
  const { Driver: ipamDriver, Config: configs } = tree(IPAM)
  return {
    driver: Driver === 'overlay' ? undefined : Driver,
    driver_opts: Options,
    internal: Internal || undefined,
    attachable: Attachable || undefined,
    enable_ipv6: EnableIPv6 || undefined,
    labels: ownLabels(Labels),
    ipam: compact({
      driver: ipamDriver === 'default' ? undefined : ipamDriver,
      config: listed(configs)
        .map(tree)
        .map(({ Subnet, IPRange, Gateway }) => ({ subnet: Subnet, ip_range: IPRange, gateway: Gateway }))
        .map(compact),
    }),
  }
}

/** Removes the defaults that the cluster fills in, and names the networks. */
function withoutDefaults(spec: Tree, networks: readonly NetworkResource[]): Tree {
  const task = tree(spec['TaskTemplate'])
  const container = tree(task['ContainerSpec'])
  const withoutIds = (list: unknown): readonly Tree[] =>
    listed(list).map((each) => given({ ...tree(each), SecretID: undefined, ConfigID: undefined }))
  const update = (key: string): Tree =>
    tree(spec[key])['FailureAction'] === 'pause' ? { [key]: { FailureAction: null } } : {}
  return withPatch(spec, {
    ...update('UpdateConfig'),
    ...update('RollbackConfig'),
    ...(tree(spec['EndpointSpec'])['Mode'] === 'vip' && { EndpointSpec: { Mode: null } }),
    TaskTemplate: {
      Runtime: null,
      ForceUpdate: null,
      ContainerSpec: {
        Isolation: null,
        Secrets: withoutIds(container['Secrets']),
        Configs: withoutIds(container['Configs']),
      },
      Networks: listed(task['Networks'])
        .map(tree)
        .map((each) => ({ ...each, Target: networks.find(({ Id }) => Id === each['Target'])?.Name ?? each['Target'] })),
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

const runsOnce = ({ Mode, Labels }: Tree): boolean =>
  Object.keys(tree(Mode)).some((mode) => mode.endsWith('Job')) && !('essaim.schedule' in tree(Labels))

function listNotes(services: readonly (readonly [string, Tree])[], top: Record<Kind, Tree>): readonly string[] {
  const note = (applies: (service: Tree) => unknown, text: string): readonly string[] => {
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
