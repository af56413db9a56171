/**
 * Moves tasks away from nodes that stay short of memory, and spreads the services that ask for it. Each node and
 * each service has one move at a time. `moves.ts` chooses them.
 *
 * A task is first marked as a candidate, and its node reports whether it would lose files. The move is a replacement in
 * the same slot, created for the target node, and the slot terminates the old task. If the new task cannot start, it is
 * removed and the old one stays. Without pressure or such a service, this loop reads no tasks.
 */
import { TaskState, type Node, type Service, type Task } from '../../../proto/gen/objects.ts'
import type { NodeSample } from '../../../proto/gen/usage.ts'
import { findTaskContainment } from '../../shared/access/index.ts'
import { computeBalance, memoryForTasks, type MemoryBalance, type SamplesByNode } from '../placement/index.ts'
import { RoundLoop, type Cleanup } from '../loop/round-loop.ts'
import { mayRelievePressure } from '../facts/service-state.ts'
import type { Change, ReadView, WriteView } from '../store/index.ts'
import { needsRoom } from '../task-rules/predecessor.ts'
import { createdAtMs, isDead, isLost, isStuck, shouldRun, stateOf, lackedRoom } from '../task-rules/task-life.ts'
import { findMoveCheck, type ClusterUsage } from '../loop/usage.ts'
import { findSocketProof, isUnderPressure, listRebalances, listReliefs, wantsSpread } from './optional-moves.ts'
import type { BalanceOf, OptionalMove } from './optional-moves.ts'
import type { LoopComponents } from './service-loop.ts'
import { applySteps, type StoreStep } from './steps.ts'
import { newTask } from './task-factory.ts'
import { startsFirstInOptionalMove } from '../task-rules/start-first.ts'

interface MoveComponents extends LoopComponents {
  readonly usage: ClusterUsage
}

/** A shorter shortage, such as a migration or the overlap in an update, moves nothing. */
const LASTING_MS = 60_000
/** Each round sees a new sample of every node. */
const ROUND_MS = 10_000
/** The time for a node to examine a candidate, and to report that. */
const CHECK_MS = 2_500
/** The time for a moved task to pull its image and begin to serve. */
const MOVE_TIMEOUT_MS = 10 * 60_000
/** A task whose move has failed is left alone for this long. */
const RETRY_MS = 3_600_000
/** The replacement of a killed task has found room if it runs for this long. */
const SETTLED_MS = 30_000
/** A node that was down gets replicas back only after this time, so that one which keeps failing causes no churn. */
const STEADY_MS = 3 * 60_000
/** Further moves and cancellations wait for the next round. */
const MAX_STEPS = 20

export class OptionalMoveLoop extends RoundLoop {
  readonly #components: MoveComponents
  /** By node id: when its present shortage began, on the monotonic clock. */
  readonly #shortSinceMs = new Map<string, number>()
  /** The ids of tasks that replace a moved or killed task, until they have settled. */
  readonly #replacements = new Set<string>()
  /** By the id of the old task: when its move began, on the monotonic clock. */
  readonly #triedAtMs = new Map<string, number>()
  /** By node id: when it last ceased to be down, on the monotonic clock. */
  readonly #returnedAtMs = new Map<string, number>()
  /** The ids of the services that want to be spread. */
  readonly #rebalanced = new Set<string>()
  /** The ids of the tasks with `isMoveCandidate`. */
  readonly #candidates = new Set<string>()
  /** When this manager became the leader, on the monotonic clock. */
  #electedAtMs = 0

  constructor(components: MoveComponents) {
    super(components, { name: 'moves' })
    this.#components = components
  }

  protected follow(): readonly Cleanup[] {
    const { store, usage, clock } = this.#components
    this.#electedAtMs = clock.monotonicMs()
    for (const each of [this.#shortSinceMs, this.#replacements, this.#rebalanced, this.#candidates]) each.clear()
    this.onChange((change) => {
      const { kind, type, object } = change
      if (kind === 'node') this.#trackNode(change as Change<'node'>)
      if (kind === 'task') this.#trackTask(object as Task, type === 'create')
      if (kind === 'service') this.#trackService(object as Service)
    }).replay('task', 'service')
    return [usage.onSample((nodeId, sample) => store.view((view) => this.#onSample(view, nodeId, sample)))]
  }

  #trackTask(task: Task, isNew: boolean): void {
    if (task.isMoveCandidate) this.#candidates.add(task.id)
    if (!isNew || (task.predecessor?.isOptionalMove !== true && !needsRoom(task))) return
    this.#replacements.add(task.id)
    this.wakeWithin(ROUND_MS)
  }

  #trackNode({ type, object: node, previous }: Change<'node'>): void {
    if (type === 'remove') this.#returnedAtMs.delete(node.id)
    else if (previous !== undefined && isLost(previous) && !isLost(node))
      this.#returnedAtMs.set(node.id, this.#components.clock.monotonicMs())
  }

  #trackService(service: Service): void {
    if (!wantsSpread(service)) return
    this.#rebalanced.add(service.id)
    this.wakeWithin(ROUND_MS)
  }

  #onSample(view: ReadView, nodeId: string, sample: NodeSample): void {
    const node = view.get('node', nodeId)
    if (node === undefined) return
    const capacity = memoryForTasks(node)
    const used = sample.tasks.reduce((sum, { memoryBytes }) => sum + memoryBytes, sample.otherMemoryBytes)
    const findMeasured = ({ id }: Task) => sample.tasks.find(({ taskId }) => taskId === id)?.memoryBytes
    const available = capacity - used - this.#sumMissingBytes(view, nodeId, findMeasured)
    if (!isUnderPressure({ capacity, available })) {
      this.#shortSinceMs.delete(nodeId)
      return
    }
    if (!this.#shortSinceMs.has(nodeId)) this.#shortSinceMs.set(nodeId, this.#components.clock.monotonicMs())
    this.wakeWithin(ROUND_MS)
  }

  /**
   * Returns the memory that the tasks killed on this node still need there, because no other node has taken them.
   *
   * @param findCounted returns the bytes that the caller has already counted for a task
   */
  #sumMissingBytes(view: ReadView, nodeId: string, findCounted: (task: Task) => number | undefined): number {
    let bytes = 0
    for (const task of this.#listReplacements(view)) {
      const staysHere = task.nodeId === '' || task.nodeId === nodeId
      if (task.predecessor?.nodeId !== nodeId || !staysHere || isDead(task)) continue
      // After a start-first replacement was killed, the old task still runs. Another node may have reported that size.
      const old = view.get('task', task.predecessor.taskId)
      if (old !== undefined && !lackedRoom(old)) continue
      bytes += Math.max(0, task.predecessor.usedBytes - (findCounted(task) ?? 0))
    }
    return bytes
  }

  #listReplacements(view: ReadView): readonly Task[] {
    return [...this.#replacements].flatMap((id) => view.get('task', id) ?? [])
  }

  protected async round(signal: AbortSignal): Promise<void> {
    await this.#components.store.update((view) => {
      this.#forgetFinished(view)
      const moving = this.#listReplacements(view).filter(({ predecessor }) => predecessor?.isOptionalMove)
      const failed = moving.filter((task) => this.#hasFailedToMove(view, task)).slice(0, MAX_STEPS)
      applySteps(view, failed.map(toRemoval))
      this.#move(view, moving)
    }, signal)
    if (this.#replacements.size + this.#rebalanced.size + this.#candidates.size > 0) this.wakeWithin(ROUND_MS)
  }

  #forgetFinished(view: ReadView): void {
    const { clock, usage } = this.#components
    for (const id of this.#replacements)
      if (hasSettled(view, view.get('task', id), clock.wallMs())) this.#replacements.delete(id)
    for (const [id, atMs] of this.#triedAtMs) if (clock.monotonicMs() - atMs > RETRY_MS) this.#triedAtMs.delete(id)
    for (const id of this.#rebalanced) {
      const service = view.get('service', id)
      if (service === undefined || !wantsSpread(service)) this.#rebalanced.delete(id)
    }
    for (const id of this.#candidates) if (!view.get('task', id)?.isMoveCandidate) this.#candidates.delete(id)
    const samples = usage.samples()
    for (const nodeId of this.#shortSinceMs.keys()) if (!samples.has(nodeId)) this.#shortSinceMs.delete(nodeId)
  }

  #hasFailedToMove(view: ReadView, task: Task): boolean {
    if (isStuck(task)) return true
    const old = view.get('task', task.predecessor?.taskId ?? '')
    if (old === undefined || !shouldRun(old)) return false
    const { clock, usage } = this.#components
    return clock.wallMs() - createdAtMs(task) > MOVE_TIMEOUT_MS || findMoveCheck(usage, old)?.hasKeptFiles === true
  }

  #move(view: WriteView, moving: readonly Task[]): void {
    const { usage } = this.#components
    const samples = usage.samples()
    const wanted = new Set(moving.map(({ predecessor }) => predecessor?.taskId ?? ''))
    const balances = new Map<string, MemoryBalance | undefined>()
    const balanceOf: BalanceOf = (node) => {
      if (!balances.has(node.id)) balances.set(node.id, this.#computeBalance(view, node, samples))
      return balances.get(node.id)
    }
    let started = 0
    for (const options of this.#listOptions(view, moving, balanceOf)) {
      const move = options.find(({ task }) => {
        if (this.#triedAtMs.has(task.id)) return false
        wanted.add(task.id)
        return findMoveCheck(usage, task)?.hasKeptFiles !== true
      })
      if (move === undefined || move.awaitsSocketCount === true || findMoveCheck(usage, move.task) === undefined)
        continue
      this.#start(view, move)
      balances.set(move.target.id, undefined)
      started += 1
      if (started === MAX_STEPS) break
    }
    this.#markCandidates(view, wanted)
  }

  /** Yields the possible moves for each node and each service that needs one. */
  *#listOptions(view: ReadView, moving: readonly Task[], balanceOf: BalanceOf): Generator<Generator<OptionalMove>> {
    const { clock } = this.#components
    const busy = new Set(moving.map(({ predecessor }) => predecessor?.nodeId))
    for (const [nodeId, sinceMs] of mayRelievePressure(view) ? this.#shortSinceMs : []) {
      const node = view.get('node', nodeId)
      const source = node && clock.monotonicMs() - sinceMs >= LASTING_MS && !busy.has(nodeId) && balanceOf(node)
      if (source && isUnderPressure(source)) yield listReliefs(view, source, balanceOf, clock.wallMs())
    }
    const isSteady = ({ id }: Node): boolean =>
      clock.monotonicMs() - (this.#returnedAtMs.get(id) ?? -Infinity) >= STEADY_MS
    // A new leader does not know which nodes have just returned, so it waits before it moves anything unasked.
    const knowsNodes = clock.monotonicMs() - this.#electedAtMs >= STEADY_MS
    for (const id of this.#rebalanced) {
      const service = view.get('service', id)
      if (service && (knowsNodes || service.spec?.rebalance === true))
        yield listRebalances(view, service, balanceOf, isSteady)
    }
  }

  /** A task that is withdrawing keeps its mark, because its node must report when it is idle. */
  #markCandidates(view: WriteView, wanted: ReadonlySet<string>): void {
    const changed = [...wanted.symmetricDifference(this.#candidates)]
      .flatMap((id) => view.get('task', id) ?? [])
      .filter((task) => !task.withdrawing || task.desiredState > TaskState.COMPLETE)
      .slice(0, MAX_STEPS)
    for (const task of changed) view.update('task', { ...task, isMoveCandidate: wanted.has(task.id) || undefined })
    if (changed.length > 0) this.wakeWithin(CHECK_MS)
  }

  /** Counts the tasks that the node has had no room for. Returns undefined for a node without a sample. */
  #computeBalance(view: ReadView, node: Node, samples: SamplesByNode): MemoryBalance | undefined {
    if (!samples.has(node.id)) return undefined
    const balance = computeBalance(view, node, samples)
    const missingBytes = this.#sumMissingBytes(view, node.id, (task) => balance.tasks.get(task)?.currentMemory)
    return { ...balance, available: balance.available - missingBytes }
  }

  #start(view: WriteView, { task, service, target, isRebalance }: OptionalMove): void {
    const { clock, random } = this.#components
    const overlaps = startsFirstInOptionalMove(view, service)
    const replacement = newTask({
      service,
      cluster: view.cluster(),
      containment: findTaskContainment(view, service.spec),
      slot: task.slot,
      nodeId: target.id,
      desiredState: overlaps ? TaskState.RUNNING : TaskState.READY,
      startAfterMs: 0,
      nowMs: clock.wallMs(),
      random,
    })
    const predecessor = {
      taskId: task.id,
      nodeId: task.nodeId,
      kills: 0,
      usedBytes: 0,
      isOptionalMove: true,
      isRebalance,
      overlaps,
    }
    // As in a release, the old task serves until the new one listens.
    const proof = overlaps ? findSocketProof(service, task) : undefined
    const successor = { ...replacement, ...proof, predecessor, notServingSinceMs: clock.wallMs() }
    applySteps(view, [{ type: 'create', task: successor }])
    this.#triedAtMs.set(task.id, clock.monotonicMs())
  }
}

const toRemoval = ({ id }: Task): StoreStep => ({ type: 'desire', taskId: id, state: TaskState.REMOVE })

/** Returns true if a replacement has ended, or has taken over from its predecessor. */
function hasSettled(view: ReadView, task: Task | undefined, nowMs: number): boolean {
  if (task === undefined || isDead(task) || !shouldRun(task)) return true
  if (stateOf(task) !== TaskState.RUNNING) return false
  if (needsRoom(task)) return nowMs - (task.status?.appliedAtMs ?? 0) >= SETTLED_MS
  const old = view.get('task', task.predecessor?.taskId ?? '')
  return old === undefined || !shouldRun(old)
}
