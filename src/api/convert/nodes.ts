/** Converts nodes between the Engine API and the cluster's objects. */
import { createdDateOf, updatedDateOf } from '../../shared/base/dates.ts'
import { invalidArgument } from '../../shared/base/errors.ts'
import type { Node as ApiNode, NodeSpec as ApiNodeSpec, TlsInfo } from '../../shared/api-types/cluster.ts'
import type { GenericResource as ApiGenericResource } from '../../shared/api-types/swarm.ts'
import {
  NodeAvailability,
  NodeRole,
  NodeSpec,
  NodeState,
  Reachability,
  type GenericResource,
  type Node,
  type NodeDescription,
} from '../../../proto/gen/objects.ts'
import { CONDITIONS, listConditions } from '../../shared/causes/conditions.ts'

const ROLES: ReadonlyMap<string, NodeRole> = new Map<string, NodeRole>([
  ['worker', NodeRole.WORKER],
  ['manager', NodeRole.MANAGER],
])
const AVAILABILITIES: ReadonlyMap<string, NodeAvailability> = new Map<string, NodeAvailability>([
  ['active', NodeAvailability.ACTIVE],
  ['pause', NodeAvailability.PAUSE],
  ['drain', NodeAvailability.DRAIN],
])
const STATES: ReadonlyMap<NodeState, string> = new Map<NodeState, string>([
  [NodeState.UNKNOWN, 'unknown'],
  [NodeState.DOWN, 'down'],
  [NodeState.READY, 'ready'],
  [NodeState.DISCONNECTED, 'disconnected'],
])
const REACHABILITIES: ReadonlyMap<Reachability, string> = new Map<Reachability, string>([
  [Reachability.UNKNOWN, 'unknown'],
  [Reachability.UNREACHABLE, 'unreachable'],
  [Reachability.REACHABLE, 'reachable'],
])

function nameOf<T>(names: ReadonlyMap<string, T>, value: T): string {
  return [...names].find(([, other]) => other === value)?.[0] ?? ''
}

/**
 * Parses an availability. An empty or missing value means active.
 * @throws invalid-argument `bad-availability`
 */
export function parseAvailability(text: string | undefined): NodeAvailability {
  if (text === undefined || text === '') return NodeAvailability.ACTIVE
  const availability = AVAILABILITIES.get(text.toLowerCase())
  if (availability === undefined)
    throw invalidArgument('bad-availability', `invalid Availability: "${text}"; use active, pause or drain`)
  return availability
}

/** @throws invalid-argument `bad-role`, `bad-availability` */
export function toNodeSpec(spec: ApiNodeSpec): NodeSpec {
  const role = ROLES.get((spec.Role ?? '').toLowerCase())
  if (role === undefined) throw invalidArgument('bad-role', `invalid Role: "${spec.Role ?? ''}"; use manager or worker`)
  const availability = AVAILABILITIES.get((spec.Availability ?? '').toLowerCase())
  if (availability === undefined)
    throw invalidArgument(
      'bad-availability',
      `invalid Availability: "${spec.Availability ?? ''}"; use active, pause or drain`,
    )
  return NodeSpec.fromPartial({
    annotations: { name: spec.Name ?? '', labels: { ...spec.Labels } },
    desiredRole: role,
    availability,
  })
}

function describeShutdown(node: Node): string {
  if (node.description?.shutdown === undefined) return ''
  return node.status?.state === NodeState.DOWN ? 'shut down' : 'shutting down'
}

export function apiNode(node: Node): ApiNode {
  const problems = node.status?.state === NodeState.READY ? node.description?.networkProblems : undefined
  const current = node.status?.state === NodeState.DOWN ? [] : listConditions(node)
  const conditions = current.map(({ kind }) => ({ Kind: kind, Message: CONDITIONS[kind].text }))
  // Docker's client shows only the message.
  const sentences = conditions.map(({ Message }) => `${node.description?.hostname ?? node.id} ${Message}`)
  const message = describeShutdown(node) || node.status?.message || [...sentences, ...(problems ?? [])].join('. ')
  return {
    ID: node.id,
    Version: { Index: node.meta?.version ?? 0 },
    CreatedAt: instant(createdDateOf(node.meta)),
    UpdatedAt: instant(updatedDateOf(node.meta)),
    Spec: {
      ...(node.spec?.annotations?.name ? { Name: node.spec.annotations.name } : {}),
      Labels: { ...node.spec?.annotations?.labels },
      Role: nameOf(ROLES, node.spec?.desiredRole ?? NodeRole.WORKER),
      Availability: nameOf(AVAILABILITIES, node.spec?.availability ?? NodeAvailability.ACTIVE),
    },
    Description: description(node.description),
    Status: {
      State: STATES.get(node.status?.state ?? NodeState.UNKNOWN) ?? 'unknown',
      ...(message === '' ? {} : { Message: message }),
      ...(node.status?.address ? { Addr: node.status.address } : {}),
      ...(conditions.length > 0 ? { Conditions: conditions } : {}),
    },
    ...managerStatus(node),
  }
}

function description(given: NodeDescription | undefined): ApiNode['Description'] {
  const { engine, resources, platform, tls } = given ?? {}
  return {
    ...(given?.hostname ? { Hostname: given.hostname } : {}),
    Platform: {
      ...(platform?.architecture ? { Architecture: platform.architecture } : {}),
      ...(platform?.os ? { OS: platform.os } : {}),
    },
    Resources: {
      ...(resources?.nanoCpus ? { NanoCPUs: resources.nanoCpus } : {}),
      ...(resources?.memoryBytes ? { MemoryBytes: resources.memoryBytes } : {}),
      ...(resources && resources.generic.length > 0
        ? { GenericResources: resources.generic.map(genericResource) }
        : {}),
    },
    Engine: {
      ...(engine?.version ? { EngineVersion: engine.version } : {}),
      ...(engine && Object.keys(engine.labels).length > 0 ? { Labels: { ...engine.labels } } : {}),
      ...(engine && engine.plugins.length > 0
        ? { Plugins: engine.plugins.map(({ type, name }) => ({ Type: type, Name: name })) }
        : {}),
    },
    TLSInfo: nodeTls(tls),
  }
}

function nodeTls(tls: NodeDescription['tls']): TlsInfo {
  if (!tls) return {}
  return {
    TrustRoot: tls.trustRootPem,
    CertIssuerSubject: Buffer.from(tls.certIssuerSubject).toString('base64'),
    CertIssuerPublicKey: Buffer.from(tls.certIssuerPublicKey).toString('base64'),
  }
}

function genericResource(resource: GenericResource): ApiGenericResource {
  return resource.named === undefined
    ? { DiscreteResourceSpec: { Kind: resource.kind, Value: resource.discrete ?? 0 } }
    : { NamedResourceSpec: { Kind: resource.kind, Value: resource.named } }
}

function managerStatus(node: Node): Pick<ApiNode, 'ManagerStatus'> {
  if (!node.manager) return {}
  return {
    ManagerStatus: {
      ...(node.manager.leader ? { Leader: true } : {}),
      Reachability: REACHABILITIES.get(node.manager.reachability) ?? 'unknown',
      Addr: node.manager.address,
    },
  }
}

/** Formats a time as RFC 3339 in UTC. */
export function instant(ms: number): string {
  return new Date(ms).toISOString()
}
