/**
 * Checks after each commit that a service gives up no more serving replicas than its limit allows.
 *
 * It knows only what a user could observe: the states of tasks and nodes, and the time. So it shares no rule with the
 * orchestrator. Where it cannot know whether a slot still counts, it does not count it.
 */
import { NodeState, TaskState, type Service, type Task } from '../../proto/gen/objects.ts'
import type { Commit, ReadView } from '../../src/manager/store/index.ts'

/** A slot that has been in trouble for this long no longer holds up the others. The margin is for the agents' delay. */
const DEADLINE_MS = 5 * 60_000 - 1_000
/** Trouble has ended when the slot has been serving for this long. */
const STEADY_MS = 61_000

interface SlotHistory {
  /** When it ceased to have exactly one task, which is serving. */
  troubleSinceMs: number | undefined
  steadySinceMs: number | undefined
}

const isActive = (task: Task): boolean =>
  task.desiredState <= TaskState.RUNNING && !task.withdrawing && (task.status?.state ?? 0) <= TaskState.RUNNING

export class MovesChecker {
  readonly violations = new Set<string>()
  /** How often a serving replica began to be replaced. */
  turns = 0
  /** By service id and slot. A slot has an entry once it has been serving. */
  readonly #slots = new Map<string, SlotHistory>()

  check(view: ReadView, { changes, index }: Commit, nowMs: number): void {
    const created = changes.flatMap(({ kind, type, object }) =>
      kind === 'task' && type === 'create' ? [object as Task] : [],
    )
    for (const service of view.list('service')) {
      const slots = Map.groupBy(view.tasks({ serviceId: service.id }), ({ slot }) => slot)
      const isServing = (task: Task): boolean =>
        isActive(task) && task.status?.state === TaskState.RUNNING && isUp(view, task)
      const isTurn = (tasks: readonly Task[]): boolean => {
        const older = tasks.filter((task) => !created.some(({ id }) => id === task.id))
        const hasFailure = changes.some(({ object }) => older.some((task) => task.id === object.id && !isActive(task)))
        return (
          older.length < tasks.length && !hasFailure && older.filter(isActive).length === 1 && older.some(isServing)
        )
      }
      const turns = [...slots.values()].filter(isTurn).length
      // The orchestrator cannot have seen what the scheduler has written in the same commit.
      const isJustPlaced = (task: Task): boolean =>
        task.status?.state === TaskState.ASSIGNED && task.meta?.version === index
      const others = [...slots].filter(
        ([slot, tasks]) =>
          !isTurn(tasks) && !tasks.some(isJustPlaced) && this.#isRecovering(view, service, slot, tasks, nowMs),
      )
      this.turns += turns
      const limit = Math.max(1, service.spec?.update?.parallelism ?? 1)
      if (turns > 0 && turns + others.length > limit)
        this.violations.add(
          `at index ${index}, ${service.spec?.annotations?.name} gave up ${turns} replicas while the slots ${others.map(([slot]) => slot).join()} were not serving; its limit is ${limit}`,
        )
      for (const [slot, tasks] of slots) this.#record(`${service.id}/${slot}`, tasks, isServing, nowMs)
    }
  }

  /** Returns true if the slot has been serving before, and its next task is on a node but not serving yet. */
  #isRecovering(view: ReadView, service: Service, slot: number, tasks: readonly Task[], nowMs: number): boolean {
    const history = this.#slots.get(`${service.id}/${slot}`)
    if (history === undefined || nowMs - (history.troubleSinceMs ?? nowMs) >= DEADLINE_MS) return false
    const [newest] = tasks.filter(isActive).toSorted((a, b) => (b.meta?.createdAtMs ?? 0) - (a.meta?.createdAtMs ?? 0))
    const state = newest?.status?.state ?? TaskState.NEW
    return newest !== undefined && state >= TaskState.ASSIGNED && state < TaskState.RUNNING && isUp(view, newest)
  }

  #record(key: string, tasks: readonly Task[], isServing: (task: Task) => boolean, nowMs: number): void {
    if (
      tasks.every(({ desiredState, afterWithdrawal }) => [desiredState, afterWithdrawal].includes(TaskState.REMOVE))
    ) {
      this.#slots.delete(key)
      return
    }
    const active = tasks.filter(isActive)
    const isSteady = active.length === 1 && active.every(isServing)
    const history = this.#slots.get(key) ?? (isSteady ? { troubleSinceMs: undefined, steadySinceMs: nowMs } : undefined)
    if (history === undefined) return
    this.#slots.set(key, history)
    if (nowMs - (history.steadySinceMs ?? nowMs) >= STEADY_MS) history.troubleSinceMs = undefined
    history.steadySinceMs = isSteady ? (history.steadySinceMs ?? nowMs) : undefined
    if (!isSteady) history.troubleSinceMs ??= nowMs
  }
}

function isUp(view: ReadView, { nodeId }: Task): boolean {
  const node = view.get('node', nodeId)
  return (node?.status?.state ?? NodeState.DOWN) !== NodeState.DOWN && node?.description?.shutdown === undefined
}
