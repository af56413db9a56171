/** Rejects the tasks whose reservations no longer fit on their node, because the machine has become smaller. */
import { NodeState, TaskState, type Node, type Resources, type Task } from '../../../proto/gen/objects.ts'
import type { LeaderLoop } from '../store/index.ts'
import { isRelevant } from './eligibility.ts'
import { createKeyedLoop } from './keyed-loop.ts'
import type { LoopComponents } from './service-loop.ts'
import type { StoreStep } from './steps.ts'
import { isDrained, shouldRun, mayRun } from '../task-rules/task-life.ts'

/** Returns the steps that reject tasks on `node`. The orchestrators replace rejected tasks on other nodes. */
export function decideRejections(node: Node, tasks: readonly Task[], nowMs: number): readonly StoreStep[] {
  if (node.status?.state === NodeState.DOWN || isDrained(node)) return []
  const left = { ...(node.description?.resources ?? NOTHING_KNOWN) }
  const rejections: StoreStep[] = []
  for (const task of tasks) {
    if (!shouldRun(task) || !mayRun(task)) continue
    const needs = task.spec?.resources?.reservations
    if (!hasRoom(left, needs)) rejections.push(reject(task, nowMs))
    else {
      left.nanoCpus -= needs?.nanoCpus ?? 0
      left.memoryBytes -= needs?.memoryBytes ?? 0
    }
  }
  return rejections
}

const NOTHING_KNOWN: Pick<Resources, 'nanoCpus' | 'memoryBytes'> = {
  nanoCpus: Number.MAX_SAFE_INTEGER,
  memoryBytes: Number.MAX_SAFE_INTEGER,
}

type Room = { nanoCpus: number; memoryBytes: number }

function hasRoom(left: Room, needs: Resources | undefined): boolean {
  return (needs?.nanoCpus ?? 0) <= left.nanoCpus && (needs?.memoryBytes ?? 0) <= left.memoryBytes
}

function reject(task: Task, nowMs: number): StoreStep {
  return {
    type: 'declare',
    taskId: task.id,
    state: TaskState.REJECTED,
    message: 'task rejected by constraint enforcer',
    error: 'assigned node no longer meets constraints',
    cause: { code: 'node-unsuitable' },
    nowMs,
  }
}

export function createReservationEnforcer(components: LoopComponents): LeaderLoop {
  return createKeyedLoop(components, {
    name: 'reservation-enforcer',
    keyType: 'node',
    follow({ kind, type, object, previous }, _view, mark) {
      if (kind !== 'node' || type === 'remove') return
      if (previous === undefined || isRelevant(object as Node, previous as Node)) mark(object.id)
    },
    decide(view, key, nowMs) {
      const node = view.get('node', key)
      // A task of a global service has no other node to go to.
      const tasks = [...view.tasks({ nodeId: key })].filter(({ slot, serviceId }) => slot > 0 || serviceId === '')
      return { steps: node === undefined ? [] : decideRejections(node, tasks, nowMs) }
    },
  })
}
