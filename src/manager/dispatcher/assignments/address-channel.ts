/** Tells each node where the other nodes are, so that it can close their unpublished ports to contained stacks. */
import { isDeepStrictEqual } from 'node:util'
import { NodeAddresses } from '../../../../proto/gen/dispatcher.ts'
import { PortConfig, PublishMode, TaskState, type Node, type Task } from '../../../../proto/gen/objects.ts'
import { listAddressesOf } from '../../facts/node-addresses.ts'
import type { Change, ReadView } from '../../store/contract.ts'
import type { KeyedChange } from './items.ts'

export class AddressChannel {
  readonly #known = new Map<string, NodeAddresses>()
  #isNeeded = false

  items(): readonly KeyedChange[] {
    return [...this.#known.values()].map((value) => toChange(value, false))
  }

  /** Reads all nodes, and returns the differences. */
  load(view: ReadView): readonly KeyedChange[] {
    // After `stack contain --off`, contained tasks run until they are replaced. So any settings count.
    this.#isNeeded = view.count('stackSettings') > 0
    const nodeIds = [...view.list('node')].map(({ id }) => id)
    return this.#refresh(view, [...nodeIds, ...this.#known.keys()])
  }

  /** Returns the changes to send to the nodes for a commit. */
  apply(view: ReadView, changes: readonly Change[]): readonly KeyedChange[] {
    if (changes.some(({ kind }) => kind === 'stackSettings')) return this.load(view)
    return this.#isNeeded ? this.#refresh(view, changes.flatMap(listAffectedNodes)) : []
  }

  #refresh(view: ReadView, nodeIds: readonly string[]): readonly KeyedChange[] {
    const changes: KeyedChange[] = []
    for (const nodeId of new Set(nodeIds)) {
      const node = this.#isNeeded ? view.get('node', nodeId) : undefined
      const value = node && describe(view, node)
      if (isDeepStrictEqual(value, this.#known.get(nodeId))) continue
      if (value === undefined) this.#known.delete(nodeId)
      else this.#known.set(nodeId, value)
      changes.push(toChange(value ?? NodeAddresses.create({ nodeId }), value === undefined))
    }
    return changes
  }
}

function toChange(value: NodeAddresses, removed: boolean): KeyedChange {
  return [`addresses:${value.nodeId}`, { removed, item: { $case: 'nodeAddresses', value } }]
}

function listAffectedNodes(change: Change): readonly string[] {
  if (change.kind === 'node') return [change.object.id]
  if (change.kind !== 'task') return []
  const { object, previous = object } = change as Change<'task'>
  return [object, previous].some((task) => listHostPorts(task).length > 0) ? [object.nodeId] : []
}

function listHostPorts({ status, endpoint }: Task): readonly PortConfig[] {
  if (status === undefined || status.state > TaskState.RUNNING) return []
  return status.ports
    .filter(({ mode, publishedPort }) => mode === PublishMode.HOST && isPort(publishedPort))
    .map(({ protocol, publishedPort, targetPort }) => {
      const hostAddress = endpoint?.ports.find((port) => port.targetPort === targetPort)?.hostAddress
      return PortConfig.create({ protocol, publishedPort, hostAddress })
    })
}

const isPort = (port: number): boolean => port >= 1 && port <= 65_535

function describe(view: ReadView, node: Node): NodeAddresses {
  const ports = [...view.tasks({ nodeId: node.id })].flatMap(listHostPorts)
  return { nodeId: node.id, addresses: listAddressesOf(node), ports }
}
