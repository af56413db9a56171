/** The kinds of objects in the store, and the names by which each can be found. */
import type { FaultObject } from '../../shared/base/faults.ts'
import type { ObjectKind, ObjectKinds } from './contract.ts'

export interface Kind<K extends ObjectKind> {
  readonly kind: K
  /** The name used in messages, for example `service`. */
  readonly noun: string
  /** Returns the names by which the object can be found. */
  names(object: ObjectKinds[K]): readonly string[]
  /** The first name must be unique among all objects of the kind. */
  readonly uniqueName: boolean
}

/** Any object in the store. */
export type StoredObject = ObjectKinds[ObjectKind]

function nameOf(object: {
  readonly spec?: { readonly annotations?: { readonly name: string } | undefined } | undefined
}): string {
  return object.spec?.annotations?.name ?? ''
}

export const named = (name: string): readonly string[] => (name === '' ? [] : [name])

const specName = (object: Parameters<typeof nameOf>[0]): readonly string[] => named(nameOf(object))

/** A node can be found by its name and by its hostname. */
function nodeNames(node: ObjectKinds['node']): readonly string[] {
  const name = nameOf(node)
  const hostname = node.description?.hostname ?? ''
  return hostname === name ? named(name) : [...named(name), ...named(hostname)]
}

/** Keys for `byName`. They cannot be names of volumes, which start with a letter or digit. */
export const volumeKeys = {
  /** Finds the volumes that a node owns, works on, or has former data or a replica of. */
  node: (nodeId: string): string => `@${nodeId}`,
  /** Finds the volumes that slots of the service claim. */
  service: (serviceName: string): string => `#${serviceName}`,
  operation: (operationId: string): string => `!${operationId}`,
}

/** Returns the nodes that receive the volume as an assignment. */
export function concernedNodes({ nodeId, operation, former, replication }: ObjectKinds['volume']): readonly string[] {
  const others = [...former, ...(replication?.copies ?? [])].map((data) => data.nodeId)
  return [...new Set([nodeId, operation?.nodeId ?? nodeId, ...others])]
}

function volumeNames(volume: ObjectKinds['volume']): readonly string[] {
  const { name, claims, operation } = volume
  return [
    name,
    ...concernedNodes(volume).map(volumeKeys.node),
    ...claims.map(({ serviceName }) => volumeKeys.service(serviceName)),
    ...(operation ? [volumeKeys.operation(operation.id)] : []),
  ]
}

/** The rows are in the order of a snapshot: objects come after those that they refer to. */
export const KINDS: { readonly [K in ObjectKind]: Kind<K> } = {
  cluster: { kind: 'cluster', noun: 'cluster', names: specName, uniqueName: false },
  node: { kind: 'node', noun: 'node', names: nodeNames, uniqueName: false },
  network: { kind: 'network', noun: 'network', names: specName, uniqueName: true },
  secret: { kind: 'secret', noun: 'secret', names: specName, uniqueName: true },
  config: { kind: 'config', noun: 'config', names: specName, uniqueName: true },
  volume: { kind: 'volume', noun: 'volume', names: volumeNames, uniqueName: false },
  backupRepository: { kind: 'backupRepository', noun: 'backup repository', names: () => [], uniqueName: false },
  user: { kind: 'user', noun: 'user', names: specName, uniqueName: true },
  acmeAccount: { kind: 'acmeAccount', noun: 'ACME account', names: () => [], uniqueName: false },
  acmeCertificate: { kind: 'acmeCertificate', noun: 'certificate', names: () => [], uniqueName: false },
  service: { kind: 'service', noun: 'service', names: specName, uniqueName: true },
  serviceVersions: { kind: 'serviceVersions', noun: 'versions of service', names: () => [], uniqueName: false },
  estimate: { kind: 'estimate', noun: 'estimate of service', names: () => [], uniqueName: false },
  // `byName` finds the releases of a stack.
  release: { kind: 'release', noun: 'release', names: ({ stack }) => named(stack), uniqueName: false },
  releaseContent: { kind: 'releaseContent', noun: 'content of release', names: () => [], uniqueName: false },
  releaseImages: {
    kind: 'releaseImages',
    noun: 'images of release',
    names: ({ stack }) => named(stack),
    uniqueName: false,
  },
  stackSettings: { kind: 'stackSettings', noun: 'settings of stack', names: () => [], uniqueName: false },
  stackTags: { kind: 'stackTags', noun: 'tags of stack', names: () => [], uniqueName: false },
  stackVariables: { kind: 'stackVariables', noun: 'variables of stack', names: () => [], uniqueName: false },
  // `byName` finds it by the name of a preview, and by the id of its webhook after a slash.
  gitSource: {
    kind: 'gitSource',
    noun: 'repository of stack',
    names: ({ id, webhookId, branches }) => [
      `/${webhookId}`,
      ...branches.flatMap(({ stack }) => (stack === id ? [] : named(stack))),
    ],
    uniqueName: false,
  },
  task: { kind: 'task', noun: 'task', names: () => [], uniqueName: false },
}

export const KIND_ORDER: readonly ObjectKind[] = Object.values(KINDS).map(({ kind }) => kind)

/** Returns undefined for the kinds that `essaim status` cannot name. */
export function toFaultObject(kind: ObjectKind, id: string): FaultObject | undefined {
  const isNamed = kind === 'service' || kind === 'task' || kind === 'network' || kind === 'volume' || kind === 'node'
  return isNamed ? { type: kind, id } : undefined
}
