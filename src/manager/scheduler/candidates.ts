/**
 * The candidate nodes of one service version: refused with a reason, or sorted by preference. Small services with the
 * same requirements share one list, built as for a service without tasks. `bestFor` then considers the service's own
 * tasks.
 *
 * Building the list takes O(n) for n nodes. Afterwards each change in the node table's journal takes O(log n), however
 * many tasks use the list.
 */
import { listConditions, findBlockingCondition } from '../../shared/causes/conditions.ts'
import { nodeAttribute } from '../../shared/constraint/index.ts'
import { Branch } from './branches.ts'
import {
  checksFor,
  explainRefusals,
  firstRefusal,
  type ClusterFacts,
  type Footprint,
  type NodeCheck,
  type Requirement,
} from '../placement/index.ts'
import type { IndexedHeap } from './heap.ts'
import type { NodeEntry, NodeTable } from './node-table.ts'
import { scanNodes, type ScanQuery } from './scan.ts'
import { lacksMemory, type ServiceFacts, type Strategy } from './strategies.ts'
import { ACCEPTED, Verdicts } from './verdicts.ts'

/** If more than this share of the nodes changed, rebuilding is cheaper than applying the changes. */
const REBUILD_SHARE = 0.5
/** Extra space for nodes that join, as a share of the existing nodes. */
const SPARE_SHARE = 0.1

/**
 * Keeps nodes with a condition out of the list, whatever their rank or branch. It is the last check, so the nodes that
 * it refuses could run the task: see `lastResort`.
 */
const HEALTHY: NodeCheck = {
  kind: 'unavailable',
  passes: ({ node }) => listConditions(node).length === 0,
  explain: (nodes) => `${nodes} unhealthy`,
  skipsBoundTasks: true,
}

export interface CandidateOptions {
  readonly requirement: Requirement
  /** The room that each task looks for. */
  readonly footprint: Footprint
  readonly strategy: Strategy
  /** Desired number of tasks; 0 if unknown. */
  readonly replicas: number
  readonly cluster: ClusterFacts
  /** Returns the current failure count per node for this version; 0 below the limit. */
  readonly failures: () => (row: number) => number
}

/** A service and its desired number of tasks; 0 if unknown. */
export interface ServiceSize {
  readonly id: string
  readonly replicas: number
  /** Facts about one replacement, beyond the facts of its service. Only a scan considers this. */
  readonly own?: Pick<ServiceFacts, 'footprint' | 'maxTasks'>
}

interface Verdict {
  readonly tasks: number
  readonly refusedBy: number
  readonly failures: number
}

export class Candidates {
  readonly #table: NodeTable
  readonly #options: CandidateOptions
  readonly #checks: readonly NodeCheck[]
  readonly #facts: ServiceFacts
  #verdicts = new Verdicts(0)
  #root = new Branch(this.#verdicts)
  /** By row; undefined if there is no node. */
  #leaves: (Branch | undefined)[] = []
  /** Number of refused nodes, by check. */
  #refusals: number[] = []
  #sequence = -1
  /** Sequence of the node table at the last `scan`. */
  #scannedAt = -1
  #failing = new Set<number>()

  constructor(table: NodeTable, options: CandidateOptions) {
    this.#table = table
    this.#options = options
    this.#checks = [...checksFor(options.requirement, options.cluster), HEALTHY]
    const { cpu, memory, hasVolumes } = options.requirement
    this.#facts = {
      footprint: options.footprint,
      hasReservation: cpu > 0 || memory > 0,
      hasVolumes,
      replicas: options.replicas,
      nodesInUse: Number.MAX_SAFE_INTEGER,
      maxTasks: Infinity,
    }
  }

  get size(): number {
    return this.#verdicts.length
  }

  /**
   * Returns true when `scan` is faster for a single task. The list would have to be rebuilt, and it is used so rarely
   * that it would be out of date again next time.
   */
  get prefersScan(): boolean {
    return this.#changesSince(this.#sequence) === undefined && this.#changesSince(this.#scannedAt) === undefined
  }

  /**
   * Finds the node for one task with a single pass over the nodes, without building the list. Returns undefined when
   * every node is refused.
   */
  scan(service: ServiceSize): NodeEntry | undefined {
    this.#scannedAt = this.#table.sequence
    return this.#scanFor(service, (entry, tasks) => this.#refusedBy(entry, tasks) === ACCEPTED)
  }

  /** Like `scan`, but only among the nodes that have the memory for the task now. */
  scanForRoom(service: ServiceSize): NodeEntry | undefined {
    const { footprint } = this.#factsOf(service)
    return this.#scanFor(
      service,
      (entry, tasks) => !lacksMemory(entry, footprint) && this.#refusedBy(entry, tasks) === ACCEPTED,
    )
  }

  /** Like `scanForRoom`, but only among the nodes that `isWanted` accepts, and on which the version does not fail. */
  scanAmong(service: ServiceSize, isWanted: (entry: NodeEntry) => boolean): NodeEntry | undefined {
    const { footprint } = this.#factsOf(service)
    const failuresOn = this.#options.failures()
    const isSound = (entry: NodeEntry): boolean => !lacksMemory(entry, footprint) && failuresOn(entry.row) === 0
    return this.#scanFor(
      service,
      (entry, tasks) => isWanted(entry) && isSound(entry) && this.#refusedBy(entry, tasks) === ACCEPTED,
    )
  }

  /** Returns the best node with a condition, for a task that no healthy node can take. */
  lastResort(service: ServiceSize): NodeEntry | undefined {
    const check = this.#checks.indexOf(HEALTHY)
    if (this.#refusals[check] === 0) return undefined
    const fits: ScanQuery['accepts'] = (entry, tasks) => this.#refusedBy(entry, tasks) === check
    const starts: ScanQuery['accepts'] = (entry, tasks) => fits(entry, tasks) && !findBlockingCondition(entry.node)
    return this.#scanFor(service, starts) ?? this.#scanFor(service, fits)
  }

  #scanFor(service: ServiceSize, accepts: ScanQuery['accepts']): NodeEntry | undefined {
    const { requirement, strategy, failures } = this.#options
    const facts = this.#factsOf(service)
    return scanNodes(this.#table, {
      serviceId: service.id,
      spreadOver: requirement.spreadOver,
      accepts,
      score: (entry, tasks) => strategy(entry, tasks, facts),
      failures: failures(),
    })
  }

  /** Applies the changes of the nodes since the last call, and forgets expired failures. */
  catchUp(): void {
    const changed = this.#changesSince(this.#sequence)
    if (changed === undefined || this.#table.rowLimit > this.#verdicts.length) this.#rebuild()
    else for (const row of changed) this.#refresh(row)
    for (const row of [...this.#failing]) this.#refresh(row)
    this.#sequence = this.#table.sequence
  }

  /** Applies the few changes that the caller has made since `catchUp`. */
  refresh(): void {
    for (; this.#sequence < this.#table.sequence; this.#sequence += 1)
      this.#refresh(this.#table.changedAt(this.#sequence))
  }

  /** Returns the node for the next task; undefined when every node is refused. */
  best(): NodeEntry | undefined {
    const leaf = this.#root.nextLeaf()
    if (leaf === undefined) return undefined
    const unused = leaf.unused.first()
    const used = leaf.used.first()
    const row =
      unused === undefined || used === undefined ? (unused ?? used) : this.#usedWins(used, unused) ? used : unused
    return row === undefined ? undefined : this.#table.at(row)
  }

  /**
   * Returns the node for the next task of a service that shares this list. Such services have no spread preferences.
   * Returns undefined when every node is refused.
   */
  bestFor(service: ServiceSize): NodeEntry | undefined {
    const tally = this.#table.tallyOf(service.id)
    const facts = this.#factsOf(service)
    let best = this.#root.unused.firstWhere((row) => tally?.has(row) !== true)
    let bestScore = best === undefined ? 0 : this.#scoreOf(best, facts)
    for (const [row, tasks] of tally ?? []) {
      const entry = this.#table.at(row)
      if (entry === undefined || this.#refusedBy(entry, tasks) !== ACCEPTED) continue
      const score = this.#options.strategy(entry, tasks, facts)
      if (best !== undefined && (score > bestScore || (score === bestScore && row > best))) continue
      best = row
      bestScore = score
    }
    return best === undefined ? undefined : this.#table.at(best)
  }

  #factsOf({ id, replicas, own = this.#facts }: ServiceSize): ServiceFacts {
    const { hasReservation, hasVolumes } = this.#facts
    const nodesInUse = this.#table.nodesInUse(id)
    return { footprint: own.footprint, hasReservation, hasVolumes, replicas, nodesInUse, maxTasks: own.maxTasks }
  }

  /**
   * Compares the best node of each heap with the current number of nodes in use. Scores inside the heaps ignore that
   * number: see `Strategy`.
   */
  #usedWins(used: number, unused: number): boolean {
    const facts = this.#factsOf({ id: this.#options.requirement.serviceId, replicas: this.#options.replicas })
    return this.#verdicts.ranksBefore(used, this.#scoreOf(used, facts), unused, this.#scoreOf(unused, facts))
  }

  #scoreOf(row: number, facts: ServiceFacts): number {
    return this.#options.strategy(this.#table.at(row) as NodeEntry, this.#verdicts.tasks[row] as number, facts)
  }

  /** Returns why `best` found no node. */
  explain(): string {
    return explainRefusals(this.#checks, this.#refusals)
  }

  /** Returns why `bestFor` found no node. */
  explainFor(service: ServiceSize): string {
    const refusals = [...this.#refusals]
    const count = (check: number, change: number): void => {
      if (check !== ACCEPTED) refusals[check] = (refusals[check] ?? 0) + change
    }
    for (const [row, tasks] of this.#table.tallyOf(service.id) ?? []) {
      const entry = this.#table.at(row)
      if (entry === undefined) continue
      count(this.#verdicts.refusedBy[row] as number, -1)
      count(this.#refusedBy(entry, tasks), 1)
    }
    return explainRefusals(this.#checks, refusals)
  }

  /** Returns why a node that was already chosen is refused; undefined if it can run the task. */
  explainNode(entry: NodeEntry): string | undefined {
    const tasks = this.#tasksOn(entry)
    const refusedBy = this.#refusedBy(entry, tasks, true)
    if (refusedBy === -1) return undefined
    return explainRefusals(
      this.#checks,
      this.#checks.map((_, index) => (index === refusedBy ? 1 : 0)),
    )
  }

  /** Returns the changed rows; undefined if there are so many that a rebuild is cheaper. */
  #changesSince(sequence: number): readonly number[] | undefined {
    if (sequence < 0 || this.#table.sequence - sequence > this.#table.size * REBUILD_SHARE + 16) return undefined
    return this.#table.changedSince(sequence)
  }

  #rebuild(): void {
    const { rowLimit } = this.#table
    this.#verdicts = new Verdicts(Math.ceil(rowLimit * (1 + SPARE_SHARE)))
    this.#root = new Branch(this.#verdicts)
    this.#leaves = new Array<Branch | undefined>(this.#verdicts.length)
    this.#refusals = this.#checks.map(() => 0)
    this.#failing = new Set()
    const tally = this.#table.tallyOf(this.#options.requirement.serviceId)
    const failuresOn = this.#options.failures()
    const open: Branch[] = []
    for (const entry of this.#table.entries()) {
      const { row } = entry
      const tasks = tally?.get(row) ?? 0
      const leaf = this.#leafOf(entry)
      leaf.addTasks(tasks)
      this.#recordVerdict(entry, leaf, { tasks, refusedBy: this.#refusedBy(entry, tasks), failures: failuresOn(row) })
      if (this.#countRefusal(row, 1)) continue
      if (!leaf.hasCandidate) open.push(leaf)
      this.#heapOf(row, leaf).append(row)
    }
    for (const leaf of open) {
      leaf.unused.sort()
      leaf.used.sort()
      leaf.announce()
    }
  }

  #refresh(row: number): void {
    const entry = this.#table.at(row)
    const known = this.#leaves[row]
    if (entry === undefined) {
      if (known !== undefined) this.#drop(row, known)
      return
    }
    const before = this.#verdicts.tasks[row] as number
    const tasks = this.#tasksOn(entry)
    const refusedBy = this.#refusedBy(entry, tasks)
    const leaf = this.#leafOf(entry)
    const stays = leaf === known && refusedBy === this.#verdicts.refusedBy[row] && (tasks === 0) === (before === 0)
    if (!stays && known !== undefined) this.#unlist(row, known)
    if (leaf === known) leaf.addTasks(tasks - before)
    else {
      known?.addTasks(-before)
      leaf.addTasks(tasks)
    }
    this.#recordVerdict(entry, leaf, { tasks, refusedBy, failures: this.#options.failures()(row) })
    if (!stays) this.#list(row, leaf)
    else if (refusedBy === ACCEPTED) this.#heapOf(row, leaf).update(row)
  }

  #drop(row: number, leaf: Branch): void {
    this.#unlist(row, leaf)
    leaf.addTasks(-(this.#verdicts.tasks[row] as number))
    this.#leaves[row] = undefined
    this.#failing.delete(row)
  }

  /** Stores the node's tasks, refusal, failures and score. */
  #recordVerdict(entry: NodeEntry, leaf: Branch, { tasks, refusedBy, failures }: Verdict): void {
    const { row } = entry
    this.#leaves[row] = leaf
    this.#verdicts.tasks[row] = tasks
    this.#verdicts.refusedBy[row] = refusedBy
    this.#verdicts.failures[row] = failures
    this.#verdicts.scores[row] = this.#options.strategy(entry, tasks, this.#facts)
    if (failures > 0) this.#failing.add(row)
    else if (this.#failing.size > 0) this.#failing.delete(row)
  }

  #list(row: number, leaf: Branch): void {
    if (this.#countRefusal(row, 1)) return
    this.#heapOf(row, leaf).push(row)
    leaf.announce()
  }

  #unlist(row: number, leaf: Branch): void {
    if (this.#countRefusal(row, -1)) return
    this.#heapOf(row, leaf).remove(row)
    leaf.announce()
  }

  #heapOf(row: number, leaf: Branch): IndexedHeap {
    return this.#verdicts.tasks[row] === 0 ? leaf.unused : leaf.used
  }

  /** Counts a refused node. Returns false if the node is not refused. */
  #countRefusal(row: number, change: 1 | -1): boolean {
    const check = this.#verdicts.refusedBy[row] as number
    if (check === ACCEPTED) return false
    this.#refusals[check] = (this.#refusals[check] ?? 0) + change
    return true
  }

  #tasksOn(entry: NodeEntry): number {
    return this.#table.tasksOf(this.#options.requirement.serviceId, entry.row)
  }

  #refusedBy(entry: NodeEntry, tasks: number, isBound = false): number {
    // A task that is being replaced still runs, and so counts against the limit of replicas per node.
    const { serviceId, maxReplicasPerNode } = this.#options.requirement
    const replaced = maxReplicasPerNode > 0 ? this.#table.replacedTasksOf(serviceId, entry.row) : 0
    return firstRefusal(this.#checks, entry, tasks + replaced, isBound)
  }

  #leafOf(entry: NodeEntry): Branch {
    let branch = this.#root
    for (const key of this.#options.requirement.spreadOver) branch = branch.child(nodeAttribute(key, entry.node) ?? '')
    return branch
  }
}
