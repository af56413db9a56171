/** Checks the invariants of managers and agents together. */
import { sameValue } from './same-value.ts'
import { NodeState, TaskState, type Node, type Task } from '../../proto/gen/objects.ts'
import type { Commit, ObjectKind, ReadView } from '../../src/manager/store/index.ts'
import { isEnded } from '../../src/manager/allocator/tasks.ts'
import { listKeptAddresses } from '../../src/manager/identity/index.ts'
import { mayRun } from '../../src/manager/task-rules/task-life.ts'
import type { RaftConfiguration } from '../../src/manager/raft/core/index.ts'
import type { SimManager } from './cluster-manager.ts'
import type { SimWorker } from './cluster-worker.ts'

const KINDS: readonly ObjectKind[] = [
  'cluster',
  'node',
  'service',
  'task',
  'network',
  'volume',
  'secret',
  'config',
  'release',
]

/** A task in the newest commit that any manager has applied. */
interface KnownTask {
  index: number
  desired: TaskState
  nodeId: string
  gone: boolean
}

export class ClusterCheckers {
  readonly violations: string[] = []
  readonly counts: Record<string, number> = { elections: 0, tasksStarted: 0, setsTaken: 0, looks: 0 }
  /** Nodes that have announced a restart to a manager and have not returned yet. */
  readonly away = new Set<string>()
  readonly #leaders = new Map<number, string>()
  /** The first commit that was applied at each index. */
  readonly #commits = new Map<number, Commit['changes']>()
  readonly #tasks = new Map<string, KnownTask>()
  readonly #startedOn = new Map<string, string>()
  readonly #seen = new Map<string, number>()
  readonly #raftIds = new Map<number, string>()

  found(text: string): void {
    if (this.violations.length < 20) this.violations.push(text)
  }

  /**
   * Call this when the cluster is recovered from one manager or a backup. Discards all later history, except what
   * agents have seen.
   */
  resetHistory(): void {
    for (const known of [this.#leaders, this.#commits, this.#tasks, this.#startedOn, this.#raftIds]) known.clear()
  }

  // ------------------------------------------------------------------------------------------------ managers

  /** Follows every commit of a manager until its process exits. */
  follow(manager: SimManager): void {
    const store = manager.manager?.store
    store?.onCommit((commit) => {
      // After a restored snapshot, the changes are a difference between states and not an entry.
      if (!manager.isRestoring) this.#sameEntry(manager, commit)
      for (const change of commit.changes) {
        if (change.kind === 'node' && change.type !== 'remove')
          this.#restarting(change.object as Node, change.previous as Node | undefined)
        if (change.kind === 'task') this.#noteTask(commit.index, change.object as Task, change.type === 'remove')
      }
    })
  }

  #restarting({ id, status }: Node, previous: Node | undefined): void {
    if (this.away.has(id) && status?.state === NodeState.DOWN && (previous?.status?.restartGraceMs ?? 0) > 0)
      this.found(`node ${id} was called down in its restart`)
  }

  #sameEntry(manager: SimManager, commit: Commit): void {
    const known = this.#commits.get(commit.index)
    if (known === undefined) this.#commits.set(commit.index, commit.changes)
    else if (!sameChanges(known, commit.changes))
      this.found(`manager ${manager.member.nodeId} made something else of entry ${commit.index}`)
  }

  #noteTask(index: number, task: Task, gone: boolean): void {
    const known = this.#tasks.get(task.id)
    if (known !== undefined && known.index >= index) return
    // An object that a snapshot removes is reported in this manager's last version.
    if (!gone && known !== undefined && known.nodeId !== '' && task.nodeId !== known.nodeId) {
      this.found(`task ${task.id} moved from ${known.nodeId} to ${task.nodeId}`)
    }
    this.#tasks.set(task.id, {
      index,
      desired: task.desiredState,
      nodeId: gone ? (known?.nodeId ?? task.nodeId) : task.nodeId,
      gone,
    })
  }

  /** Checks that each term has one leader, and that member ids are not reused. */
  leadership(manager: SimManager): void {
    const core = manager.driver?.core
    if (core === undefined) return
    if (manager.seenMembers !== core.configuration) this.#membersOf(manager, core.configuration)
    if (core.role !== 'leader') return
    const known = this.#leaders.get(core.term)
    if (known === manager.member.nodeId) return
    if (known !== undefined) this.found(`term ${core.term} has two leaders: ${known} and ${manager.member.nodeId}`)
    this.#leaders.set(core.term, manager.member.nodeId)
    this.counts['elections'] = (this.counts['elections'] ?? 0) + 1
  }

  #membersOf(manager: SimManager, members: RaftConfiguration): void {
    manager.seenMembers = members
    for (const member of members) {
      const known = this.#raftIds.get(member.raftId)
      if (known === undefined) this.#raftIds.set(member.raftId, member.nodeId)
      else if (known !== member.nodeId)
        this.found(`raft id ${member.raftId} was given to ${known} and to ${member.nodeId}`)
    }
  }

  /** Managers at the same index hold the same objects. */
  sameState(managers: readonly SimManager[]): void {
    const byIndex = new Map<number, { readonly manager: SimManager; readonly state: string }>()
    for (const manager of managers) {
      const store = manager.manager?.store
      if (store === undefined) continue
      const { index, state } = store.view((view) => ({ index: view.index, state: stateOf(view) }))
      const other = byIndex.get(index)
      if (other !== undefined && other.state !== state) {
        this.found(
          `managers ${manager.member.nodeId} and ${other.manager.member.nodeId} differ at index ${index}: ${difference(state, other.state)}`,
        )
      }
      byIndex.set(index, { manager, state })
    }
    this.counts['looks'] = (this.counts['looks'] ?? 0) + 1
  }

  /** Checks that no address, port or VNI is allocated twice. */
  unique(view: ReadView): void {
    const held = new Map<string, string>()
    const take = (what: string, owner: string): void => {
      const other = held.get(what)
      if (other !== undefined && other !== owner)
        this.found(`${what} belongs to ${other} and to ${owner} at index ${view.index}`)
      held.set(what, owner)
    }
    const address = (networkId: string, cidr: string, owner: string): void =>
      take(`address ${cidr.split('/')[0] ?? ''} of network ${networkId}`, owner)
    for (const service of view.list('service')) {
      for (const vip of service.endpoint?.virtualIps ?? [])
        if (vip.address !== '') address(vip.networkId, vip.address, `service ${service.id}`)
      for (const { networkId, address: cidr } of listKeptAddresses(service)) {
        const stranger = [...view.tasks({ networkId })].find(
          (task) => task.serviceId !== service.id && mayRun(task) && addressesOf(task).includes(cidr),
        )
        if (stranger) this.found(`address ${cidr} of service ${service.id} was given to task ${stranger.id}`)
      }
      for (const port of service.endpoint?.ports ?? []) {
        if (port.publishedPort !== 0) take(`port ${port.publishedPort}/${port.protocol}`, `service ${service.id}`)
      }
    }
    for (const task of view.list('task')) {
      if (task.addressesWithheld === true) continue
      if (isEnded(task) || (task.status?.state ?? 0) > TaskState.RUNNING) continue
      for (const network of task.networks)
        for (const cidr of network.addresses) address(network.networkId, cidr, `task ${task.id}`)
    }
    for (const network of view.list('network')) {
      if (network.vni !== 0) take(`network number ${network.vni}`, `network ${network.id}`)
    }
  }

  // ------------------------------------------------------------------------------------------------ agents

  started(worker: SimWorker, taskId: string): void {
    this.counts['tasksStarted'] = (this.counts['tasksStarted'] ?? 0) + 1
    const before = this.#startedOn.get(taskId)
    if (before !== undefined && before !== worker.nodeId)
      this.found(`task ${taskId} ran on ${before} and is started on ${worker.nodeId}`)
    this.#startedOn.set(taskId, worker.nodeId)
    const known = this.#tasks.get(taskId)
    if (known === undefined) this.found(`task ${taskId} is started on ${worker.nodeId} and was never committed`)
    else if (known.nodeId !== worker.nodeId)
      this.found(`task ${taskId} of ${known.nodeId} is started on ${worker.nodeId}`)
  }

  /** Checks that no other container runs with an address of a task that starts, even on a node that is cut off. */
  aloneAtAddresses(worker: SimWorker, taskId: string, workers: readonly SimWorker[]): void {
    const own = addressesOf(worker.startedTasks.get(taskId))
    for (const other of workers) {
      // A recovered cluster may not know all the containers that still run.
      for (const otherId of other.running().filter((id) => id !== taskId && this.#startedOn.has(id))) {
        const shared = addressesOf(other.startedTasks.get(otherId)).find((address) => own.includes(address))
        if (shared !== undefined)
          this.found(`${shared} leads to ${taskId} on ${worker.nodeId} and to ${otherId} on ${other.nodeId}`)
      }
    }
  }

  /**
   * Reports a stopped task that should run. This happens if the agent follows assignments that are older than the task.
   */
  stopped(worker: SimWorker, taskId: string): void {
    const known = this.#tasks.get(taskId)
    if (known === undefined || known.gone || known.desired > TaskState.RUNNING) return
    // The backup is older than the task's placement, so the task was placed again.
    if (known.nodeId !== worker.nodeId) return
    this.found(`${worker.nodeId} stops task ${taskId}, which nobody wants stopped: an older assignment set was obeyed`)
  }

  seen(worker: SimWorker, storeIndex: number): void {
    this.counts['setsTaken'] = (this.counts['setsTaken'] ?? 0) + 1
    const before = this.#seen.get(worker.nodeId) ?? 0
    if (storeIndex < before) this.found(`${worker.nodeId} took a set cut at ${storeIndex} after one cut at ${before}`)
    this.#seen.set(worker.nodeId, storeIndex)
  }

  /** Returns why the cluster does not yet match its services, or undefined if it does. */
  whyUnsettled(view: ReadView, workers: readonly SimWorker[]): string | undefined {
    const expected = new Map<string, string>()
    for (const service of view.list('service')) {
      const mode = service.spec?.mode?.mode
      const replicas = mode?.$case === 'replicated' ? mode.value.replicas : 0
      const live = [...view.tasks({ serviceId: service.id })].filter((task) => task.desiredState <= TaskState.RUNNING)
      const running = live.filter((task) => task.status?.state === TaskState.RUNNING)
      for (const task of running) expected.set(task.id, task.nodeId)
      if (live.length !== replicas || running.length !== replicas) {
        const states = live.map(
          (task) =>
            `${task.status?.state ?? 0}/${task.desiredState}@${task.nodeId} ${task.status?.message ?? ''}${task.status?.error ?? ''}`,
        )
        return `service ${service.spec?.annotations?.name ?? ''} wants ${replicas} and has ${running.length} running of ${live.length}: ${states.join('; ')}`
      }
    }
    for (const worker of workers) {
      for (const taskId of worker.running()) {
        if (expected.get(taskId) !== worker.nodeId)
          return `${worker.nodeId} runs task ${taskId}, which is not to run there`
        expected.delete(taskId)
      }
    }
    const [missing] = expected
    return missing === undefined ? undefined : `task ${missing[0]} does not run on ${missing[1]}`
  }
}

const addressesOf = (task: Task | undefined): readonly string[] =>
  task?.networks.flatMap(({ addresses }) => addresses) ?? []

function sameChanges(a: Commit['changes'], b: Commit['changes']): boolean {
  return (
    a.length === b.length &&
    a.every((change, at) => {
      const other = b[at]
      return change.kind === other?.kind && change.type === other.type && sameValue(change.object, other.object)
    })
  )
}

function stateOf(view: ReadView): string {
  return KINDS.map((kind) => `${kind} ${JSON.stringify([...view.list(kind)])}`).join('\n')
}

function difference(a: string, b: string): string {
  let at = 0
  while (at < a.length && a[at] === b[at]) at += 1
  return `${a.slice(Math.max(0, at - 80), at + 80)} | ${b.slice(Math.max(0, at - 80), at + 80)}`
}
