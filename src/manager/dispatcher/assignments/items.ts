/**
 * Converts objects of the store to the items that nodes receive. Pure.
 *
 * A removed item contains only its ids. Keys are unique over all items of a node.
 */
import { hash } from 'node:crypto'
import { isDeepStrictEqual } from 'node:util'
import {
  OwnName,
  ServiceEndpoint,
  TaskEndpoint,
  type AssignmentChange,
  type NodePeer,
} from '../../../../proto/gen/dispatcher.ts'
import {
  Config,
  HandoverPhase,
  Network,
  NodeState,
  ProcessPhase,
  PublishMode,
  ResolutionMode,
  Secret,
  Task,
  TaskState,
  Volume,
  type ContainerSpec,
  type Node,
  type PortConfig,
  type Service,
} from '../../../../proto/gen/objects.ts'
import { CONFINED_LABEL, stackOf } from '../../../shared/base/stack-labels.ts'
import { Prefix } from '../../../shared/ipam/index.ts'
import { containerName } from '../../../shared/service-spec/templates.ts'
import { hostnamesOf } from '../../facts/hostnames.ts'
import { describeSlotAddresses, withHostname } from '../../identity/index.ts'
import { imagesOfMount } from '../../../shared/service-spec/mounts.ts'
import { countRevivals, hasProcess } from '../../../shared/service-spec/process.ts'
import { ESTIMATE_MARGIN, findEstimate } from '../../placement/index.ts'
import { effectiveMode, isOfPreview } from '../../facts/service-state.ts'
import { withRevokedGrace } from '../../task-rules/grants.ts'
import { findStopTimeout } from '../../task-rules/stop-timeout.ts'
import type { ReadView } from '../../store/contract.ts'
import { hasAnnouncedShutdown, hasStaleStatus } from '../../task-rules/shutdown.ts'

/** The objects that a task needs on its node while it may run. */
export interface TaskUses {
  readonly networks: readonly string[]
  readonly secrets: readonly string[]
  readonly configs: readonly string[]
  /** Digests of pinned images. */
  readonly images: readonly string[]
}

const NO_USES: TaskUses = { networks: [], secrets: [], configs: [], images: [] }

const stateOf = (task: Task): TaskState => task.status?.state ?? TaskState.NEW

/** Returns true if the task's node must know the task: from state ASSIGNED until the task is removed from the store. */
export function isAssigned(task: Task): boolean {
  return task.nodeId !== '' && stateOf(task) >= TaskState.ASSIGNED
}

/** Returns true if the task is assigned and has not ended. It then uses its networks and may read its secrets. */
function isLive(task: Task): boolean {
  return isAssigned(task) && stateOf(task) < TaskState.COMPLETE
}

/**
 * Returns the networks, secrets, configs and images of a task. Returns none after it has ended, so that a node keeps no
 * unnecessary secrets.
 */
export function usesOf(task: Task): TaskUses {
  if (!isLive(task)) return NO_USES
  const container = task.spec?.runtime?.$case === 'container' ? task.spec.runtime.value : undefined
  return {
    networks: [...new Set(task.networks.map((attachment) => attachment.networkId))],
    secrets: [...new Set((container?.secrets ?? []).map((reference) => reference.objectId))],
    configs: [...new Set((container?.configs ?? []).map((reference) => reference.objectId))],
    images: container === undefined ? [] : pinnedDigests(container),
  }
}

/** Returns the digests of the image and of mounted images. Those without a digest come only from their registry. */
function pinnedDigests({ image, mounts }: ContainerSpec): readonly string[] {
  const mounted = mounts.flatMap(imagesOfMount)
  return [...new Set([image, ...mounted].flatMap((reference) => reference.split('@')[1] ?? []))]
}

/**
 * Returns true if the agent must receive the change. Changes of the status are not sent, because the agent itself
 * reported them.
 */
export function concernsAgent(before: Task, after: Task): boolean {
  return (
    before.desiredState !== after.desiredState ||
    before.annotations?.name !== after.annotations?.name ||
    before.withdrawing !== after.withdrawing ||
    before.addressesWithheld !== after.addressesWithheld ||
    before.stop?.id !== after.stop?.id ||
    before.stopTimeoutSeconds !== after.stopTimeoutSeconds ||
    before.recordedOrder !== after.recordedOrder ||
    before.isRevivable !== after.isRevivable ||
    countRevivals(before.status) !== countRevivals(after.status) ||
    before.isMoveCandidate !== after.isMoveCandidate ||
    before.reportsSockets !== after.reportsSockets ||
    before.needsConfirmation !== after.needsConfirmation ||
    !isDeepStrictEqual(before.supervision, after.supervision) ||
    !isDeepStrictEqual(before.earlierDatabase, after.earlierDatabase) ||
    !isDeepStrictEqual(before.readyPorts, after.readyPorts) ||
    before.volumeIds.length !== after.volumeIds.length ||
    before.specVersion !== after.specVersion ||
    before.networks.length !== after.networks.length ||
    before.networks.some((attachment, at) => attachment.addresses.join() !== after.networks[at]?.addresses.join()) ||
    !samePorts(before.endpoint?.ports ?? [], after.endpoint?.ports ?? [])
  )
}

/** Adds the fields of a task that are not stored. */
export function withDerivedFacts(view: ReadView, stored: Task): Task {
  const task = withRevokedGrace(view, stored)
  const estimate = findEstimate(view, task.serviceId)
  return {
    ...withIdentity(task),
    ...(task.desiredState > TaskState.COMPLETE && {
      stopTimeoutSeconds: task.stopTimeoutSeconds ?? findStopTimeout(view, task),
    }),
    ...(isOfPreview(view, task) && { isPreview: true }),
    ...(estimate && { expectedMemoryBytes: Math.round(estimate.memoryBytes / ESTIMATE_MARGIN) }),
  }
}

/** Expresses the task's identity in its spec and its desired state, so the worker needs no rules of its own for it. */
function withIdentity(task: Task): Task {
  const mustWait = task.addressesWithheld === true && task.desiredState === TaskState.RUNNING
  const desiredState = mustWait ? TaskState.READY : task.desiredState
  return { ...task, desiredState, spec: withHostname(task.spec, task.hostname) }
}

/** Only tasks with data are reported as idle, because the others have no use for one more change of their endpoints. */
function isIdle(task: Task): boolean {
  const hasData = task.exclusive || task.volumeIds.length > 0
  return hasData && (stateOf(task) < TaskState.STARTING || task.status?.process?.phase === ProcessPhase.DOWN)
}

const markConfined = (labels: Readonly<Record<string, string>> = {}) =>
  CONFINED_LABEL in labels ? { confined: true } : {}

/** Returns a task's endpoint on one network, or undefined if it has no address there. */
export function toEndpoint(
  task: Task,
  networkId: string,
  node: Node | undefined,
  ingress: boolean,
): TaskEndpoint | undefined {
  if (!isLive(task) || (task.addressesWithheld === true && !ingress)) return undefined
  const attachment = task.networks.find((candidate) => candidate.networkId === networkId)
  const address = attachment?.addresses[0]
  if (attachment === undefined || address === undefined) return undefined
  const isReplaced = task.stop?.isRestart ?? (task.withdrawing && task.afterWithdrawal === TaskState.SHUTDOWN)
  return {
    taskId: task.id,
    networkId,
    serviceId: task.serviceId,
    nodeId: task.nodeId,
    address,
    name: containerName(task),
    aliases: attachment.aliases,
    ...describeServing(task, node, ingress),
    ...(ingress && isReplaced && { isReplaced }),
    ...(ingress && { version: toVersion(task) }),
    ...(!ingress && isIdle(task) && { isIdle: true }),
    hostnames: hostnamesOf(task, node),
    stack: stackOf((task.serviceAnnotations ?? task.annotations)?.labels),
    ...markConfined(task.serviceAnnotations?.labels),
    otherSubnets: ingress ? otherSubnetsOf(task, networkId) : [],
  }
}

function describeServing(
  task: Task,
  node: Node | undefined,
  ingress: boolean,
): Pick<TaskEndpoint, 'serving' | 'isRunning' | 'isRestarting' | 'isLastResort'> {
  const mayStart = task.desiredState === TaskState.RUNNING || task.desiredState === TaskState.COMPLETE
  const isLeaving = task.withdrawing || task.stop !== undefined
  // The requests that are still running may have to open connections to it.
  const isStillNeeded = !ingress && task.handover?.phase === HandoverPhase.PAUSING
  if (!mayStart || (isLeaving && !isStillNeeded)) return { serving: false }
  if (!hasProcess(task.status) || hasStaleStatus(task, node)) {
    const isRestarting = !isLeaving && task.status?.process?.phase === ProcessPhase.DOWN
    return { serving: false, ...(isRestarting && { isRestarting }) }
  }
  if (stateOf(task) !== TaskState.RUNNING) return { serving: false, isRunning: true }
  // Standalone containers cannot stand in for each other.
  const isWithdrawn = hasAnnouncedShutdown(node) && task.serviceId !== ''
  return isWithdrawn ? { serving: false, isLastResort: true } : { serving: true }
}

/**
 * Returns a hash of the sources of the task's files. A forced update may have found another image under the same tag.
 * All nodes get the hash, so it must not depend on variables, which may be passwords.
 */
function toVersion({ spec }: Task): string {
  const { image, mounts = [], configs = [] } = spec?.runtime?.$case === 'container' ? spec.runtime.value : {}
  const sources = [
    image,
    spec?.forceUpdate,
    ...mounts.map(({ source }) => source),
    ...configs.map(({ objectId }) => objectId),
  ]
  return hash('sha256', sources.join()).slice(0, 8)
}

function otherSubnetsOf({ networks }: Task, networkId: string): readonly string[] {
  const addresses = networks.flatMap((attachment) => (attachment.networkId === networkId ? [] : attachment.addresses))
  return addresses.flatMap((address) => Prefix.parse(address)?.text ?? [])
}

/**
 * Returns the networks on which a service has a name. The ingress network is included only if the service publishes
 * ports there.
 */
export function networksOfService(service: Service): readonly string[] {
  const ids = new Set((service.endpoint?.virtualIps ?? []).map((virtual) => virtual.networkId))
  for (const network of service.spec?.task?.networks ?? []) ids.add(network.target)
  return [...ids]
}

export function meshPorts(service: Service): readonly PortConfig[] {
  return (service.endpoint?.ports ?? []).filter((port) => port.mode === PublishMode.INGRESS && port.publishedPort !== 0)
}

/** Returns a service's endpoint on one network, or undefined if it has neither an address nor tasks there. */
export function toServiceEndpoint(service: Service, networkId: string, ingress: boolean): ServiceEndpoint | undefined {
  const virtual = service.endpoint?.virtualIps.find((candidate) => candidate.networkId === networkId)
  const attachment = service.spec?.task?.networks.find((candidate) => candidate.target === networkId)
  const mode = service.endpoint?.spec?.mode ?? service.spec?.endpoint?.mode ?? ResolutionMode.VIP
  const ports = ingress ? meshPorts(service) : []
  // A service that is on the ingress network only for its HTTP routes needs no name there.
  if (ingress && ports.length === 0) return undefined
  if (virtual === undefined && attachment === undefined && ports.length === 0) return undefined
  return {
    serviceId: service.id,
    networkId,
    name: service.spec?.annotations?.name ?? '',
    aliases: attachment?.aliases ?? [],
    virtualAddress: mode === ResolutionMode.VIP ? (virtual?.address ?? '') : '',
    mode,
    ports,
    slotAddresses: describeSlotAddresses(service, networkId),
    stack: stackOf(service.spec?.annotations?.labels),
    ...markConfined(service.spec?.annotations?.labels),
    ...(service.behavesAsInCompose === true && { ownName: chooseOwnName(service) }),
  }
}

/** As in Compose, a task can check its own name, or bind to it. Several replicas share the name once they serve. */
function chooseOwnName(service: Service): OwnName {
  const mode = effectiveMode(service)
  return mode?.$case === 'replicated' && mode.value.replicas <= 1 ? OwnName.ALWAYS : OwnName.UNTIL_SERVING
}

/** Returns the information about a node that the other nodes' data planes need. */
export function toPeer(node: Node, ingressNetworkId: string | undefined): NodePeer {
  const ingress = node.attachments.find((attachment) => attachment.networkId === ingressNetworkId)
  return {
    nodeId: node.id,
    vtepAddress: node.description?.dataPathAddress ?? '',
    ordinal: node.ordinal,
    ingressAddress: ingress?.addresses[0] ?? '',
    hostname: node.description?.hostname ?? '',
    peerAddress: node.description?.peerAddress ?? '',
    tunnelKey: node.description?.tunnelKey ?? '',
  }
}

export function isDown(node: Node | undefined): boolean {
  return node?.status?.state === NodeState.DOWN
}

/** Returns true if a change of a node affects the endpoints of its tasks. */
export function concernsEndpoints(before: Node | undefined, after: Node | undefined): boolean {
  return (
    isDown(before) !== isDown(after) ||
    hasAnnouncedShutdown(before) !== hasAnnouncedShutdown(after) ||
    !isDeepStrictEqual(before?.description?.staleTasks, after?.description?.staleTasks)
  )
}

export function sameEndpoint(a: TaskEndpoint | undefined, b: TaskEndpoint | undefined): boolean {
  if (a === undefined || b === undefined) return a === b
  return (
    a.serving === b.serving &&
    a.isRunning === b.isRunning &&
    a.isLastResort === b.isLastResort &&
    a.isRestarting === b.isRestarting &&
    a.isReplaced === b.isReplaced &&
    a.address === b.address &&
    a.isIdle === b.isIdle &&
    a.nodeId === b.nodeId &&
    a.name === b.name &&
    a.aliases.join() === b.aliases.join() &&
    a.hostnames.join() === b.hostnames.join() &&
    a.otherSubnets.join() === b.otherSubnets.join()
  )
}

export function sameService(a: ServiceEndpoint | undefined, b: ServiceEndpoint | undefined): boolean {
  if (a === undefined || b === undefined) return a === b
  return (
    a.name === b.name &&
    a.virtualAddress === b.virtualAddress &&
    a.mode === b.mode &&
    a.stack === b.stack &&
    a.confined === b.confined &&
    a.ownName === b.ownName &&
    isDeepStrictEqual(a.slotAddresses, b.slotAddresses) &&
    a.aliases.join() === b.aliases.join() &&
    samePorts(a.ports, b.ports)
  )
}

export function samePeer(a: NodePeer | undefined, b: NodePeer): boolean {
  return (
    a !== undefined &&
    a.vtepAddress === b.vtepAddress &&
    a.ordinal === b.ordinal &&
    a.ingressAddress === b.ingressAddress &&
    a.hostname === b.hostname &&
    a.peerAddress === b.peerAddress &&
    a.tunnelKey === b.tunnelKey
  )
}

function samePorts(a: readonly PortConfig[], b: readonly PortConfig[]): boolean {
  return a === b || portsText(a) === portsText(b)
}

function portsText(ports: readonly PortConfig[]): string {
  return ports
    .map((port) => [port.protocol, port.hostAddress, port.publishedPort, port.targetPort, port.mode].join('/'))
    .join()
}

/** Returns the subnets of the network, if the managers assign its addresses. */
export function overlaySubnetsOf({ nodeLocal, ipam }: Network): readonly string[] {
  return nodeLocal ? [] : (ipam?.configs ?? []).map(({ subnet }) => subnet)
}

export const toSubnetsItem = (subnets: readonly string[]): AssignmentChange =>
  upsert({ $case: 'overlaySubnets', value: { subnets } })

/** A change with the key of its item. A later change of the same key replaces it. */
export type KeyedChange = readonly [key: string, change: AssignmentChange]

export const SUBNETS_KEY = 'subnets'
export const taskKey = (id: string): string => `t:${id}`
export const secretKey = (id: string): string => `s:${id}`
export const configKey = (id: string): string => `c:${id}`
export const volumeKey = (id: string): string => `d:${id}`
export const imageKey = (digest: string): string => `i:${digest}`
export const networkKey = (id: string): string => `n:${id}`
/** A separate key, so that the removal comes before the items of a new subscription: see NodeFeed.#unsubscribe. */
export const networkRemovalKey = (id: string): string => `x:${id}`
export const peerKey = (id: string): string => `p:${id}`
export const serviceKey = (serviceId: string, networkId: string): string => `v:${serviceId}/${networkId}`
export const endpointKey = (taskId: string, networkId: string): string => `e:${taskId}/${networkId}`

type Item = NonNullable<AssignmentChange['item']>

export const upsert = (item: Item): AssignmentChange => ({ removed: false, item })
const removal = (item: Item): AssignmentChange => ({ removed: true, item })

export const removedTask = (id: string): AssignmentChange => removal({ $case: 'task', value: Task.fromPartial({ id }) })
export const removedSecret = (id: string): AssignmentChange =>
  removal({ $case: 'secret', value: Secret.fromPartial({ id }) })
export const removedConfig = (id: string): AssignmentChange =>
  removal({ $case: 'config', value: Config.fromPartial({ id }) })
export const removedVolume = (id: string): AssignmentChange =>
  removal({ $case: 'volume', value: Volume.fromPartial({ id }) })
export const removedImage = (digest: string): AssignmentChange =>
  removal({ $case: 'image', value: { digest, ticket: '' } })
export const removedNetwork = (id: string): AssignmentChange =>
  removal({ $case: 'network', value: Network.fromPartial({ id }) })
export const removedPeer = (nodeId: string): AssignmentChange =>
  removal({
    $case: 'peer',
    value: { nodeId, vtepAddress: '', ordinal: 0, ingressAddress: '', hostname: '', peerAddress: '', tunnelKey: '' },
  })
export const removedService = (serviceId: string, networkId: string): AssignmentChange =>
  removal({
    $case: 'service',
    value: ServiceEndpoint.fromPartial({ serviceId, networkId }),
  })
export const removedEndpoint = (taskId: string, networkId: string): AssignmentChange =>
  removal({
    $case: 'endpoint',
    value: TaskEndpoint.fromPartial({ taskId, networkId }),
  })
