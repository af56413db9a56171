/**
 * Decides on every small state of a slot: an old task in each phase on each kind of node, with or without a newer one.
 * `decideSlot` asserts the invariants of single decisions. This file adds those of a series. See docs/design/slots.md.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Meta, NodeStatus, NodeState, RestartCondition, TaskState } from '../../../../proto/gen/objects.ts'
import type { DeepPartial, Node, Task } from '../../../../proto/gen/objects.ts'
import { decideSlot, type SlotDecision, type SlotInput } from '../../../../src/manager/orchestrator/slot/index.ts'
import type { StoreStep } from '../../../../src/manager/orchestrator/steps.ts'
import { SERVING_TIMEOUT_MS } from '../../../../src/manager/task-rules/departure.ts'
import { isDead, isDrained, isLost, shouldRun, stateOf } from '../../../../src/manager/task-rules/task-life.ts'
import type { VolumeStanding } from '../../../../src/manager/volumes/index.ts'
import { messageOf } from '../../../../src/shared/base/errors.ts'
import { node, NOW_MS, task } from './builders.ts'

const { NEW, PENDING, READY, STARTING, RUNNING, SHUTDOWN, FAILED } = TaskState

const NODES: readonly Node[] = [
  node('up'),
  node('drained', { drained: true }),
  node('down', { down: true }),
  {
    ...node('hung'),
    status: NodeStatus.create({ state: NodeState.READY, conditions: { items: [{ kind: 'disk-hung' }] } }),
  },
]
const nodeOf = ({ nodeId }: Task): Node | undefined => NODES.find(({ id }) => id === nodeId)

type Phase = readonly [TaskState, DeepPartial<Task>]
const STOPPED: Phase = [READY, { desiredState: READY, stop: { id: 'stop' }, supervision: {} }]
const OLD_PHASES: Readonly<Record<string, Phase>> = {
  starting: [STARTING, {}],
  ready: [RUNNING, {}],
  stopping: [RUNNING, { desiredState: SHUTDOWN }],
  stopped: STOPPED,
  failed: [FAILED, {}],
}
const NEW_PHASES: Readonly<Record<string, Phase>> = {
  unplaced: [PENDING, { desiredState: READY, nodeId: '' }],
  refused: [PENDING, { desiredState: READY, nodeId: '', status: { error: 'no suitable node' } }],
  prepared: [READY, { desiredState: READY }],
  starting: [STARTING, {}],
  ready: [RUNNING, {}],
  failed: [FAILED, {}],
}
const STANDINGS: readonly VolumeStanding[] = ['free', 'anchored', 'stranded', 'moving', 'without-data']
const OLD_SPEC = 1
const CURRENT_SPEC = 2

interface Variant {
  readonly name: string
  readonly task: Task
}

function listVariants(id: string, phases: Readonly<Record<string, Phase>>, common: DeepPartial<Task>): Variant[] {
  return Object.entries(phases).flatMap(([phase, [state, more]]) =>
    (more.nodeId === '' ? [''] : NODES.map((each) => each.id)).flatMap((nodeId) =>
      [OLD_SPEC, CURRENT_SPEC].map((specVersion) => ({
        name: `${id} of spec ${specVersion} is ${phase} on "${nodeId}"`,
        task: task(id, state, { ...common, ...more, nodeId, specVersion }),
      })),
    ),
  )
}

interface Slot {
  readonly name: string
  readonly tasks: readonly Task[]
  /** Of the old task. */
  readonly standing: VolumeStanding
  readonly startFirst: boolean
  readonly hasTurn: boolean
  readonly isStopped: boolean
  readonly restarts: boolean
  /** The newer task has missed its deadline. */
  readonly isLate: boolean
  /** The order with which the newer task has begun. The service may have got the other one since. */
  readonly overlaps: boolean
  readonly isUpdatePaused: boolean
  /** A release has replaced the old spec during a stop. */
  readonly hasOldCode: boolean
}

function* listSlots(): Generator<Slot> {
  const created = { meta: { createdAtMs: NOW_MS - 10_000, updatedAtMs: NOW_MS }, notServingSinceMs: NOW_MS - 10_000 }
  for (let bits = 0; bits < 2 ** 8; bits += 1) {
    const isSet = (bit: number): boolean => (bits & (1 << bit)) !== 0
    const flags = { startFirst: isSet(0), hasTurn: isSet(1), isStopped: isSet(2), restarts: isSet(3), isLate: isSet(4) }
    const afterStop = { overlaps: flags.startFirst !== isSet(5), isUpdatePaused: isSet(6), hasOldCode: isSet(7) }
    const oldPhases = bits < 2 ** 5 ? OLD_PHASES : { stopped: STOPPED }
    const spec = { restart: { condition: flags.restarts ? RestartCondition.ANY : RestartCondition.NONE, delayNs: 0 } }
    const predecessor = { taskId: 'old', overlaps: afterStop.overlaps }
    const successors = listVariants('new', NEW_PHASES, { ...created, spec, predecessor })
    for (const old of listVariants('old', oldPhases, { spec }))
      for (const successor of [undefined, ...successors])
        for (const standing of STANDINGS) {
          const name = `${old.name} with ${standing} volumes; ${successor?.name ?? 'no other task'}`
          const tasks = successor ? [old.task, successor.task] : [old.task]
          yield { name, tasks, standing, ...flags, ...afterStop }
        }
  }
}

const isDirty = ({ specVersion }: Task): boolean => specVersion !== CURRENT_SPEC
const BLANK = task('made', NEW, { nodeId: '', specVersion: CURRENT_SPEC })

function toInput(slot: Slot, tasks: readonly Task[]): SlotInput {
  const nowMs = NOW_MS + (slot.isLate ? SERVING_TIMEOUT_MS : 0)
  const stop = slot.isStopped ? { order: { id: 'stop', isRestart: false }, isDue: true } : undefined
  const meta = Meta.create({ createdAtMs: nowMs, updatedAtMs: nowMs })
  return {
    tasks,
    nowMs,
    stop,
    startFirst: slot.startFirst && !slot.isStopped,
    hasTurn: slot.hasTurn,
    job: false,
    nodeOf,
    isDirty,
    isUpdatePaused: slot.isUpdatePaused,
    isOldCode: (each) => slot.hasOldCode && each.stop !== undefined && isDirty(each),
    departureOf: (each) => (isDrained(nodeOf(each)) ? 'drain' : undefined),
    standingOf: ({ id }) => (id === 'old' ? slot.standing : 'free'),
    graceMsOf: () => 10_000,
    refusal: () => undefined,
    fitsElsewhere: () => true,
    expectsRoom: () => false,
    make: (desiredState, startAfterMs) => ({
      ...BLANK,
      id: `made-${tasks.length}`,
      meta,
      startAfterMs,
      desiredState: stop ? READY : desiredState,
      stop: stop?.order,
    }),
  }
}

function applyStep(tasks: readonly Task[], step: StoreStep): readonly Task[] {
  if (step.type === 'create') return [...tasks, step.task]
  const change = (id: string, fields: Partial<Task>) =>
    tasks.map((each) => (each.id === id ? { ...each, ...fields } : each))
  if (step.type === 'desire') return change(step.taskId, { desiredState: step.state })
  if (step.type === 'start') return change(step.taskId, { desiredState: step.state, stop: undefined })
  if (step.type === 'displace') return change(step.taskId, { desiredState: SHUTDOWN, isDisplaced: true })
  if (step.type === 'halt') return change(step.taskId, { desiredState: READY, stop: step.order })
  return assert.fail(`these tasks have no network, so the step ${step.type} is wrong`)
}

/** A replacement, the end of the old tasks and a start need one decision each. */
const MAX_DECISIONS = 5

/** Applies decisions until they change nothing. No node or scheduler acts meanwhile. */
function settle(slot: Slot): { readonly tasks: readonly Task[]; readonly decision: SlotDecision } {
  let { tasks } = slot
  for (let count = 0; count < MAX_DECISIONS; count += 1) {
    const decision = decideSlot(toInput(slot, tasks))
    if (decision.steps.length === 0) return { tasks, decision }
    tasks = decision.steps.reduce(applyStep, tasks)
  }
  return assert.fail('6: the decisions come to rest')
}

function checkSeries(slot: Slot): void {
  const { tasks, decision } = settle(slot)
  const active = tasks.filter(shouldRun)
  assert.ok(tasks.length <= 2 * slot.tasks.length, '6: a task is replaced at most once')
  assert.ok(!active.some(isDead), '6: no task that has ended is still meant to run')

  const [old] = slot.tasks
  const isAloneAndReady = slot.tasks.length === 1 && old !== undefined && shouldRun(old) && stateOf(old) === RUNNING
  const isHealthy = isAloneAndReady && !isLost(nodeOf(old)) && slot.standing === 'free'
  if (isHealthy && slot.restarts && !slot.isStopped && !slot.hasTurn)
    assert.deepEqual(tasks, slot.tasks, '7: a serving task is left alone until its turn')

  const isMovable = (each: Task): boolean => each.id !== 'old' || slot.standing === 'free'
  const staysOnDrained = active.some((each) => isDrained(nodeOf(each)) && isMovable(each))
  if (staysOnDrained && decision.awaitsTurn !== true)
    assert.ok(decision.wakeAtMs !== undefined || slot.isStopped, '8: a drain waits only for a turn or until a deadline')
}

test('every small state of a slot satisfies the invariants', () => {
  /** One example for each invariant that does not hold. */
  const violations = new Map<string, object>()
  let count = 0
  for (const slot of listSlots()) {
    count += 1
    try {
      checkSeries(slot)
    } catch (error) {
      violations.set(messageOf(error), { ...slot, tasks: undefined })
    }
  }
  assert.deepEqual([...violations], [])
  assert.equal(count, 568_320)
})
