/** Handlers for networks. */
import type {
  CreateNetworkRequest,
  Empty,
  GetRequest,
  ListRequest,
  NetworkDriverReport,
  NetworkList,
  NetworkUsage,
  RemoveRequest,
} from '../../../proto/gen/control.ts'
import { Network, TaskState, type NetworkAttachment, type NetworkSpec } from '../../../proto/gen/objects.ts'
import { alreadyExists, failedPrecondition, invalidArgument } from '../../shared/base/errors.ts'
import { newClusterObjectId } from '../../shared/base/ids.ts'
import { hasPlugin, networkPluginOf } from '../../shared/service-spec/plugin-names.ts'
import { cidrTextsOverlap } from '../../shared/ipam/index.ts'
import { containerName } from '../../shared/service-spec/templates.ts'
import { findIngress, needsIngress } from '../allocator/index.ts'
import { PREDEFINED_LABEL } from '../../shared/networks/predefined.ts'
import type { ReadView, WriteView } from '../store/contract.ts'
import { ListFilters } from './filters.ts'
import type { ControlParts } from './parts.ts'
import { find } from './references.ts'
import { inUse, requireFreeName } from './refusals.ts'
import { badField } from '../../shared/validation/bad-field.ts'
import { isNodeLocal, validateNetworkSpec } from '../../shared/validation/network.ts'
import { listKeptAddresses } from '../identity/index.ts'

const FILTER_KEYS = ['id', 'name', 'label', 'driver', 'scope', 'type']
/** A plugin's error is copied into the status of each waiting task, so it is cut. */
const MAX_ERROR_LENGTH = 1_000

export function networkHandlers({ store, random }: ControlParts) {
  return {
    async createNetwork({ spec }: CreateNetworkRequest): Promise<Network> {
      const id = newClusterObjectId(random)
      await store.update((view) => addNetwork(view, id, spec))
      return store.view((view) => find(view, 'network', id))
    },

    async getNetwork({ reference }: GetRequest): Promise<Network> {
      return store.view((view) => find(view, 'network', reference))
    },

    async getNetworkUsage({ reference }: GetRequest): Promise<NetworkUsage> {
      return store.view((view) => usageOf(view, find(view, 'network', reference).id))
    },

    /**
     * Omits the predefined networks `bridge` and `host`, which are in the store only so that services can refer to
     * them.
     */
    async listNetworks(request: ListRequest): Promise<NetworkList> {
      const filters = new ListFilters(request, FILTER_KEYS)
      return store.view((view) => ({
        networks: [...view.list('network')].filter((network) => networkMatches(network, filters)),
      }))
    },

    async removeNetwork({ reference }: RemoveRequest): Promise<Empty> {
      await store.update((view) => {
        const network = find(view, 'network', reference)
        checkUnused(view, network)
        view.remove('network', network.id)
      })
      return {}
    },

    async reportNetworkDriver(report: NetworkDriverReport): Promise<Empty> {
      await store.update((view) => takeReport(view, report))
      return {}
    },
  }
}

/** @throws invalid-argument `bad-spec`, `subnet-overlaps`; already-exists `ingress-exists` */
export function addNetwork(view: WriteView, id: string, spec: NetworkSpec | undefined): void {
  validateNetworkSpec(spec)
  checkNew(view, spec)
  view.create('network', Network.fromPartial({ id, spec: withEncryption(view, spec), nodeLocal: isNodeLocal(spec) }))
}

/** Adds the option `encrypted` to an overlay that does not have it, if the cluster encrypts by default. */
export function withEncryption(view: ReadView, spec: NetworkSpec): NetworkSpec {
  const { name = '', options = {} } = spec.driver ?? {}
  if (view.cluster()?.spec?.encryptOverlays !== true || !['', 'overlay'].includes(name)) return spec
  // Compose files write both "" and "true".
  return { ...spec, driver: { name, options: { ...options, encrypted: options['encrypted'] || 'true' } } }
}

function takeReport(view: WriteView, { id, options, error }: NetworkDriverReport): void {
  const network = view.get('network', id)
  if (network?.spec?.globalPlugin !== true || network.driverState !== undefined) return
  const allocationError = error.slice(0, MAX_ERROR_LENGTH)
  const driverState = error === '' ? { name: network.spec.driver?.name ?? '', options } : undefined
  if (driverState !== undefined || allocationError !== network.allocationError)
    view.update('network', { ...network, driverState, allocationError })
}

function usageOf(view: ReadView, id: string): NetworkUsage {
  const here = (attachments: readonly NetworkAttachment[]): readonly string[] =>
    attachments.find(({ networkId }) => networkId === id)?.addresses ?? []
  const tasks = [...view.tasks({ networkId: id })].filter(
    ({ status }) => (status?.state ?? TaskState.NEW) <= TaskState.RUNNING,
  )
  const running = Map.groupBy(
    tasks.filter(({ status }) => status?.state === TaskState.RUNNING),
    ({ serviceId }) => serviceId,
  )
  const services = [...view.list('service')].flatMap(({ id: serviceId, spec, endpoint }) => {
    const virtualAddress = endpoint?.virtualIps.find(({ networkId }) => networkId === id)?.address ?? ''
    const own = (running.get(serviceId) ?? []).map((task) => ({
      id: task.id,
      name: containerName(task),
      address: here(task.networks)[0] ?? '',
      nodeAddress: view.get('node', task.nodeId)?.status?.address ?? '',
    }))
    if (virtualAddress === '' && own.length === 0) return []
    return { name: spec?.annotations?.name ?? '', virtualAddress, ports: endpoint?.ports ?? [], tasks: own }
  })
  const kept = [...view.list('service')].flatMap(listKeptAddresses)
  const addresses = [
    ...[...view.list('node')].flatMap((node) => here(node.attachments)),
    ...services.flatMap(({ virtualAddress }) => virtualAddress || []),
    ...tasks.flatMap((task) => here(task.networks)),
    ...kept.filter(({ networkId }) => networkId === id).map(({ address }) => address),
  ]
  return { addresses: [...new Set(addresses)], services }
}

function networkMatches({ id, spec }: Network, filters: ListFilters): boolean {
  const labels = spec?.annotations?.labels ?? {}
  return (
    !Object.hasOwn(labels, PREDEFINED_LABEL) &&
    filters.begins('id', id) &&
    (!filters.has('name') || filters.values('name').some((part) => (spec?.annotations?.name ?? '').includes(part))) &&
    filters.labels('label', labels) &&
    filters.matches(
      'driver',
      spec?.driver?.name === undefined || spec.driver.name === '' ? 'overlay' : spec.driver.name,
    ) &&
    filters.matches('scope', 'swarm')
  )
}

/** Refuses a driver that no node has, because its name is probably misspelled. */
function checkPlugin(view: ReadView, { driver }: NetworkSpec): void {
  const plugin = networkPluginOf(driver?.name)
  if (plugin === undefined) return
  if ([...view.list('node')].some(({ description }) => hasPlugin(description?.engine?.plugins, 'Network', plugin)))
    return
  throw badField(
    'Driver',
    `network driver '${plugin}' is not overlay, bridge, macvlan or ipvlan, and no node has such a plugin`,
  )
}

function checkNew(view: ReadView, spec: NetworkSpec): void {
  checkPlugin(view, spec)
  const name = spec.annotations?.name ?? ''
  requireFreeName(view, 'network', spec.annotations, `network with name ${name} already exists`)
  const ingress = spec.ingress ? findIngress(view) : undefined
  if (ingress !== undefined) throw alreadyExists('ingress-exists', `ingress network (${ingress.id}) is already present`)
  for (const { subnet } of spec.ipam?.configs ?? []) {
    for (const other of view.list('network')) {
      if (subnet === '' || !(other.ipam?.configs ?? []).some((config) => cidrTextsOverlap(config.subnet, subnet)))
        continue
      const message =
        'invalid pool request: Pool overlaps with other one on this address space: ' +
        `${subnet} with network ${other.spec?.annotations?.name ?? other.id}`
      throw invalidArgument('subnet-overlaps', message, { facts: { field: 'IPAM.Config.Subnet' } })
    }
  }
}

/** @throws failed-precondition `network-predefined` */
export function checkUnused(view: ReadView, network: Network): void {
  const name = network.spec?.annotations?.name ?? ''
  if (Object.hasOwn(network.spec?.annotations?.labels ?? {}, PREDEFINED_LABEL)) {
    throw failedPrecondition(
      'network-predefined',
      `network ${network.id} (${name}) is a swarm predefined network and cannot be removed`,
    )
  }
  if (network.spec?.ingress === true) {
    if (view.cluster()?.http?.enabled === true)
      throw inUse('network', 'ingress network cannot be removed because the HTTP ingress depends on it')
    for (const service of view.list('service')) {
      if (!needsIngress(service)) continue
      throw inUse('network', `ingress network cannot be removed because service ${service.id} depends on it`)
    }
    return
  }
  for (const service of view.servicesUsing('network', network.id))
    throw inUse('network', `network ${network.id} is in use by service ${service.id}${nameIfVisible(view, service.id)}`)
  for (const task of view.tasks({ networkId: network.id })) {
    const ends = task.desiredState > TaskState.COMPLETE || (task.status?.state ?? TaskState.NEW) > TaskState.RUNNING
    // A one-off task ends with its network, so that a forgotten console does not hold up `stack rm`.
    if (!ends && task.oneOff === undefined) throw inUse('network', `network ${network.id} is in use by task ${task.id}`)
  }
}

/** The view of a deployer lists all services, but finds only its own. */
function nameIfVisible(view: ReadView, serviceId: string): string {
  const name = view.get('service', serviceId)?.spec?.annotations?.name
  return name === undefined ? '' : ` (${name})`
}
