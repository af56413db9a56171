/** Finds the services whose new task cannot run beside the old one, because no node has the memory. */
import type { Service, Task } from '../../../proto/gen/objects.ts'
import { computeBalance, ESTIMATE_MARGIN, findFootprint, refusalOn, type SamplesByNode } from '../placement/index.ts'
import { isOfPreview } from '../facts/service-state.ts'
import type { ReadView } from '../store/index.ts'
import { shouldRun, mayRun } from './task-life.ts'

/** This share of a node's memory stays free during the overlap, because the node kills a process before it is full. */
const SPARE_SHARE = 0.05

/** The memory that the nodes have available now. The services of a release start together, so they share it. */
export class OverlapBudget {
  readonly #view: ReadView
  readonly #samples: SamplesByNode
  /** Bytes by node id, for the nodes that were considered so far. */
  readonly #available = new Map<string, number>()

  constructor(view: ReadView, samples: SamplesByNode) {
    this.#view = view
    this.#samples = samples
  }

  /**
   * Takes the memory for the second tasks of a start-first update, based on the current use of the running tasks, or
   * else on their estimate. If there is not enough, it takes nothing, and returns what a node would need.
   */
  claim(service: Service): { readonly neededBytes: number } | undefined {
    const tasks = [...this.#view.tasks({ serviceId: service.id })].filter((task) => shouldRun(task) && mayRun(task))
    const byNode = Map.groupBy(tasks, ({ nodeId }) => nodeId)
    const isForPreview = tasks.some((task) => isOfPreview(this.#view, task))
    const parallelism = service.spec?.update?.parallelism ?? 1
    const claims = new Map<string, number>()
    for (const own of byNode.values()) {
      const bytes = this.#measure(own, parallelism)
      if (bytes === 0) continue
      const [anyTarget] = this.#listTargets(service, own, byNode)
      // If every node refuses the new task, memory is not the obstacle, and the old task must keep running.
      if (anyTarget === undefined) return undefined
      // With one slot at a time, each overlap can use the memory of the previous one.
      const total = (nodeId: string): number =>
        parallelism === 1 ? Math.max(claims.get(nodeId) ?? 0, bytes) : (claims.get(nodeId) ?? 0) + bytes
      const nodeId = this.#listTargets(service, own, byNode).find(
        (id) => this.#availableOn(id, isForPreview) >= total(id),
      )
      if (nodeId === undefined) return { neededBytes: bytes }
      claims.set(nodeId, total(nodeId))
    }
    for (const [nodeId, bytes] of claims) this.#available.set(nodeId, this.#availableOn(nodeId, isForPreview) - bytes)
    return undefined
  }

  /** Returns the bytes for the second tasks that these tasks of one node can have at the same time; 0 if unknown. */
  #measure(tasks: readonly Task[], parallelism: number): number {
    const sizes = tasks.map((task) => {
      const measured = this.#samples.get(task.nodeId)?.tasks.find(({ taskId }) => taskId === task.id)
      return measured ? measured.memoryBytes * ESTIMATE_MARGIN : findFootprint(this.#view, task).currentMemory
    })
    return Math.max(...sizes) * Math.min(tasks.length, parallelism || Infinity)
  }

  /** Yields the nodes that could take a replacement for one of `own`, without making the service less spread. */
  *#listTargets(service: Service, own: readonly Task[], byNode: ReadonlyMap<string, readonly Task[]>) {
    const [task] = own
    if (task === undefined) return
    const replacement = { ...task, spec: service.spec?.task, nodeId: '' }
    const isTied = task.slot === 0 || task.volumeIds.length > 0
    const home = this.#view.get('node', task.nodeId)
    const mustLeave = !isTied && (home === undefined || refusalOn(this.#view, replacement, home) !== undefined)
    if (!mustLeave) yield task.nodeId
    if (isTied) return
    for (const node of this.#view.list('node')) {
      const keepsSpread = mustLeave || (byNode.get(node.id)?.length ?? 0) < own.length
      if (keepsSpread && refusalOn(this.#view, replacement, node) === undefined) yield node.id
    }
  }

  #availableOn(nodeId: string, isForPreview: boolean): number {
    const known = this.#available.get(nodeId)
    const node = this.#view.get('node', nodeId)
    if (known !== undefined || node === undefined) return known ?? 0
    const { available, capacity, tasks } = computeBalance(this.#view, node, this.#samples)
    // Previews are killed first, so their memory is available to production.
    const previews = [...tasks].filter(([task]) => !isForPreview && isOfPreview(this.#view, task))
    const bytes = previews.reduce(
      (sum, [, { currentMemory }]) => sum + currentMemory,
      available - capacity * SPARE_SHARE,
    )
    this.#available.set(nodeId, bytes)
    return bytes
  }
}
