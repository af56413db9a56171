/** Rejects tasks on nodes that no longer satisfy their constraints or have too few resources for their reservations. */
import {
  NodeState,
  TaskState,
  type Node,
  type Resources,
  type Service,
  type Task,
  type TaskSpec,
} from '../../../proto/gen/objects.ts'
import { belongsOn } from '../placement/index.ts'
import type { LeaderLoop, ReadView } from '../store/index.ts'
import { standingOf } from '../volumes/index.ts'
import { isRelevant } from './eligibility.ts'
import { createKeyedLoop } from './keyed-loop.ts'
import type { LoopComponents } from './service-loop.ts'
import type { StoreStep } from './steps.ts'
import { isDrained, shouldRun, mayRun } from '../task-rules/task-life.ts'

export interface PlacedTask {
  readonly task: Task
  readonly service: Service | undefined
  /** The task leaves a node that breaks its constraints together with its volumes, so it is not rejected for that. */
  readonly followsVolumes?: boolean
}

/** Returns the steps that reject tasks on `node`. The orchestrators replace rejected tasks on other nodes. */
export function decideEviction(node: Node, tasks: readonly PlacedTask[], nowMs: number): readonly StoreStep[] {
  if (node.status?.state === NodeState.DOWN || isDrained(node)) return []
  const left = { ...(node.description?.resources ?? NOTHING_KNOWN) }
  const evicted: StoreStep[] = []
  for (const { task, service, followsVolumes = false } of tasks) {
    if (!shouldRun(task) || !mayRun(task)) continue
    const needs = task.spec?.resources?.reservations
    const fits = (followsVolumes || belongsOn(currentSpec(task, service), node)) && hasRoom(left, needs)
    if (!fits) evicted.push(reject(task, nowMs))
    else {
      left.nanoCpus -= needs?.nanoCpus ?? 0
      left.memoryBytes -= needs?.memoryBytes ?? 0
    }
  }
  return evicted
}

const NOTHING_KNOWN: Pick<Resources, 'nanoCpus' | 'memoryBytes'> = {
  nanoCpus: Number.MAX_SAFE_INTEGER,
  memoryBytes: Number.MAX_SAFE_INTEGER,
}

type Room = { nanoCpus: number; memoryBytes: number }

function hasRoom(left: Room, needs: Resources | undefined): boolean {
  return (needs?.nanoCpus ?? 0) <= left.nanoCpus && (needs?.memoryBytes ?? 0) <= left.memoryBytes
}

/** Returns the service's current spec. A task that was kept when the placement changed still has the old one. */
function currentSpec(task: Task, service: Service | undefined): TaskSpec | undefined {
  return service === undefined ? task.spec : service.spec?.task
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

export function createConstraintEnforcer(components: LoopComponents): LeaderLoop {
  return createKeyedLoop(components, {
    name: 'constraint-enforcer',
    *initial(view) {
      for (const node of view.list('node')) yield node.id
    },
    follow({ kind, type, object, previous }, _view, mark) {
      if (kind === 'node' && type === 'update' && isRelevant(object as Node, previous as Node | undefined))
        mark(object.id)
    },
    decide(view, key, nowMs) {
      const node = view.get('node', key)
      return { steps: node === undefined ? [] : decideEviction(node, placedOn(view, key), nowMs) }
    },
  })
}

/**
 * Returns the node's tasks except tasks of global services, because the global orchestrators remove such tasks
 * themselves.
 */
function placedOn(view: ReadView, nodeId: string): readonly PlacedTask[] {
  const placed = [...view.tasks({ nodeId })].map((task) => ({
    task,
    service: view.get('service', task.serviceId),
    followsVolumes: standingOf(view, task) !== 'free',
  }))
  return placed.filter(({ service }) => !['global', 'globalJob'].includes(service?.spec?.mode?.mode?.$case ?? ''))
}
