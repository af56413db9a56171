/**
 * Stops draining tasks. Their endpoints have already left the load balancers. When every node with a session has
 * applied that, or after two seconds, the task gets the desired state that stops it.
 */
import { TaskState, type Task } from '../../../proto/gen/objects.ts'
import type { LeaderLoop } from '../store/index.ts'
import { createKeyedLoop, type KeyedDecision } from './keyed-loop.ts'
import type { LoopComponents } from './service-loop.ts'
import { isDead, isLost } from '../task-rules/task-life.ts'

/** Time limit for the nodes to apply the change. A node that does not answer must not keep the task from stopping. */
const DRAIN_LIMIT_MS = 2_000

/** Tracks which network changes the nodes have applied. */
export interface DrainTracker {
  /**
   * Returns true when every node with a session has applied all network changes that concern it up to this store index.
   */
  allProgrammedSince(storeIndex: number): boolean
  onChange(listener: () => void): () => void
}

export interface DrainInput {
  readonly task: Task
  readonly nodeLost: boolean
  readonly programmed: boolean
  readonly nowMs: number
}

function isDraining(task: Task): boolean {
  return task.draining && task.desiredState <= TaskState.COMPLETE
}

export function decideDrain({ task, nodeLost, programmed, nowMs }: DrainInput): KeyedDecision {
  if (!isDraining(task)) return { steps: [] }
  const limitMs = task.drainingSinceMs + DRAIN_LIMIT_MS
  if (!programmed && !nodeLost && !isDead(task) && nowMs < limitMs) return { steps: [], wakeAtMs: limitMs }
  const state = task.drainTo > TaskState.COMPLETE ? task.drainTo : TaskState.SHUTDOWN
  return { steps: [{ type: 'desire', taskId: task.id, state }] }
}

export function createDrainLoop(components: LoopComponents & { readonly programmed: DrainTracker }): LeaderLoop {
  const { programmed } = components
  /** Draining tasks, in the order of the store index at which each left the load balancers. */
  const draining = new Map<string, number>()
  return createKeyedLoop(components, {
    name: 'drain',
    *initial(view) {
      draining.clear()
      const tasks = [...view.list('task')].filter(isDraining).sort((left, right) => indexOf(left) - indexOf(right))
      for (const task of tasks) {
        draining.set(task.id, indexOf(task))
        yield task.id
      }
    },
    follow({ kind, type, object }, _view, mark) {
      if (kind !== 'task') return
      const task = object as Task
      if (type === 'remove' || !isDraining(task)) {
        draining.delete(task.id)
        return
      }
      if (!draining.has(task.id)) draining.set(task.id, indexOf(task))
      mark(task.id)
    },
    decide(view, key, nowMs) {
      const task = view.get('task', key)
      if (task === undefined) return { steps: [] }
      const nodeLost = isLost(view.get('node', task.nodeId))
      const index = draining.get(key) ?? indexOf(task)
      // A negative index is a provisional version: the change that set `draining` is not committed yet, so no node can
      // have applied it.
      return decideDrain({ task, nodeLost, programmed: index >= 0 && programmed.allProgrammedSince(index), nowMs })
    },
    also: (mark) =>
      programmed.onChange(() => {
        for (const [taskId, index] of draining) {
          if (!programmed.allProgrammedSince(index)) return
          mark(taskId)
        }
      }),
  })
}

function indexOf(task: Task): number {
  return task.meta?.version ?? 0
}
