/**
 * Lists the small states of a slot: an old task in each phase on each kind of node, with or without a newer one, in
 * each situation of the service. It also plays the store for `decideSlot`.
 */
import assert from 'node:assert/strict'
import { Meta, Node, NodeState, RestartCondition, TaskState } from '../../../../proto/gen/objects.ts'
import type { DeepPartial, Task } from '../../../../proto/gen/objects.ts'
import type { SlotInput } from '../../../../src/manager/orchestrator/slot/index.ts'
import type { StoreStep } from '../../../../src/manager/orchestrator/steps.ts'
import type { DepartureReason } from '../../../../src/manager/task-rules/departure.ts'
import type { VolumeStanding } from '../../../../src/manager/volumes/index.ts'
import { node, NOW_MS, task } from './builders.ts'

const { NEW, PENDING, READY, STARTING, RUNNING, COMPLETE, SHUTDOWN, FAILED } = TaskState

/** The machine has announced its shutdown. Only the old task has no files of its own. */
const ANNOUNCED = { description: { shutdown: { disposableTaskIds: ['old'] } }, withdrawal: { atMs: NOW_MS } }
const ZONE = { zone: 'a' }

/** The id of a node is its kind. */
const NODES = {
  up: node('up', { labels: ZONE }),
  drained: node('drained', { labels: ZONE, drained: true }),
  down: node('down', { labels: ZONE, down: true }),
  hung: Node.create({
    ...node('hung', { labels: ZONE }),
    status: { state: NodeState.READY, conditions: { items: [{ kind: 'disk-hung' }] } },
  }),
  'shutting-down': Node.create({ ...node('shutting-down', { labels: ZONE }), ...ANNOUNCED }),
  'shut-down': Node.create({ ...node('shut-down', { labels: ZONE, down: true }), ...ANNOUNCED }),
  /** It has lost the label that the constraint asks for. */
  unsuitable: node('unsuitable'),
}
export type NodeKind = keyof typeof NODES | ''
const OLD_NODES = Object.keys(NODES) as readonly NodeKind[]
const NEW_NODES: readonly NodeKind[] = ['up', 'drained', 'down', 'hung', 'shutting-down']

export const nodeKindOf = ({ nodeId }: Task): NodeKind => nodeId as NodeKind

type Phases = Readonly<Record<string, readonly [TaskState, DeepPartial<Task>]>>
const HALTED: Phases = { halted: [READY, { desiredState: READY, stop: { id: 'stop' }, supervision: {} }] }
const UNSUPERVISED_PHASES: Phases = {
  starting: [STARTING, {}],
  running: [RUNNING, {}],
  terminating: [RUNNING, { desiredState: SHUTDOWN }],
  failed: [FAILED, {}],
}
const NEW_PHASES: Phases = {
  unplaced: [PENDING, { desiredState: READY, nodeId: '' }],
  refused: [PENDING, { desiredState: READY, nodeId: '', status: { error: 'no suitable node' } }],
  prepared: [READY, { desiredState: READY }],
  starting: [STARTING, {}],
  running: [RUNNING, {}],
  failed: [FAILED, {}],
}
const STANDINGS: readonly VolumeStanding[] = ['free', 'anchored', 'stranded', 'moving', 'without-data']
const OLD_SPEC = 1
const CURRENT_SPEC = 2

/** What holds for the whole service. */
interface Situation {
  readonly isJob: boolean
  readonly startFirst: boolean
  /** The order with which the newer task has begun. The service may have got the other one since. */
  readonly overlaps: boolean
  readonly restarts: boolean
  readonly isStopped: boolean
  readonly isUpdatePaused: boolean
  /** A release has replaced the old spec during a stop. */
  readonly hasOldCode: boolean
  /** Five minutes have passed, and with them every deadline of the tasks that the slot begins with. */
  readonly isLate: boolean
}

export interface SmallSlot extends Situation {
  readonly tasks: readonly Task[]
  /** Of the old task. */
  readonly standing: VolumeStanding
  readonly hasTurn: boolean
}

function* listSituations(): Generator<Situation> {
  for (let bits = 0; bits < 2 ** 8; bits += 1) {
    const isSet = (bit: number): boolean => (bits & (1 << bit)) !== 0
    const orders = { startFirst: isSet(0), overlaps: isSet(1) }
    const updates = { isUpdatePaused: isSet(2), hasOldCode: isSet(3) }
    const situation = { ...orders, ...updates, isJob: isSet(4), restarts: isSet(5), isStopped: isSet(6) }
    // A job has neither an order nor updates, and a stopped slot is always stop-first.
    if (situation.isJob && Object.values({ ...orders, ...updates }).includes(true)) continue
    if (situation.isStopped && situation.startFirst) continue
    yield { ...situation, isLate: isSet(7) }
  }
}

/** Rare situations are combined only with the phase that they concern, which keeps the test fast. */
function chooseOldPhases({ isJob, startFirst, overlaps, isStopped, isUpdatePaused, hasOldCode }: Situation): Phases {
  if (isJob) return { ...UNSUPERVISED_PHASES, complete: [COMPLETE, {}] }
  const isRare = startFirst !== overlaps || hasOldCode || (isStopped && isUpdatePaused)
  return isRare ? HALTED : { ...UNSUPERVISED_PHASES, ...HALTED }
}

function listTasks(id: string, phases: Phases, nodes: readonly NodeKind[], situation: Situation): readonly Task[] {
  const spec = {
    restart: { condition: situation.restarts ? RestartCondition.ANY : RestartCondition.NONE, delayNs: 0 },
    placement: { constraints: ['node.labels.zone==a'] },
  }
  const asSuccessor = {
    meta: { createdAtMs: NOW_MS - 10_000, updatedAtMs: NOW_MS },
    notServingSinceMs: NOW_MS - 10_000,
    predecessor: { taskId: 'old', overlaps: situation.overlaps },
  }
  const common = { spec, desiredState: situation.isJob ? COMPLETE : RUNNING, ...(id === 'new' && asSuccessor) }
  const specVersions = situation.isJob ? [CURRENT_SPEC] : [OLD_SPEC, CURRENT_SPEC]
  return Object.values(phases).flatMap(([state, more]) =>
    (more.nodeId === '' ? [''] : nodes).flatMap((nodeId) =>
      specVersions.map((specVersion) => task(id, state, { ...common, ...more, nodeId, specVersion })),
    ),
  )
}

export function* listSmallSlots(): Generator<SmallSlot> {
  for (const situation of listSituations()) {
    const successors = listTasks('new', NEW_PHASES, NEW_NODES, situation)
    for (const stateless of listTasks('old', chooseOldPhases(situation), OLD_NODES, situation)) {
      // Only an outdated task can be old code.
      if (situation.hasOldCode && !isOutdated(stateless)) continue
      for (const standing of STANDINGS) {
        const old = { ...stateless, exclusive: standing !== 'free' && !situation.overlaps }
        const slot = { ...situation, standing, hasTurn: false, tasks: [old] }
        yield slot
        yield { ...slot, hasTurn: true }
        for (const successor of successors) {
          yield { ...slot, tasks: [old, successor] }
          // A slot with a living successor has had its turn, and gets no other.
          if (successor.status?.state === FAILED) yield { ...slot, tasks: [old, successor], hasTurn: true }
        }
      }
    }
  }
}

export const isOutdated = ({ specVersion }: Task): boolean => specVersion !== CURRENT_SPEC
export const standingIn = (slot: SmallSlot, { id }: Task): VolumeStanding => (id === 'old' ? slot.standing : 'free')

function findDeparture(slot: SmallSlot, each: Task): DepartureReason | undefined {
  const kind = nodeKindOf(each)
  if (kind === 'drained') return 'drain'
  if (standingIn(slot, each) !== 'free') return undefined
  if (kind === 'shutting-down' && each.id === 'old' && slot.restarts && !slot.isJob && !slot.isUpdatePaused)
    return 'shutdown'
  return kind === 'unsuitable' ? 'constraint' : undefined
}

const nodeOf = ({ nodeId }: Task): Node | undefined => (NODES as Readonly<Record<string, Node>>)[nodeId]
export const nowMsOf = ({ isLate }: SmallSlot): number => NOW_MS + (isLate ? 5 * 60_000 : 0)
const STOP = { order: { id: 'stop', isRestart: false }, isDue: true }
const BLANK = task('made', NEW, { nodeId: '', specVersion: CURRENT_SPEC })

export function toInput(slot: SmallSlot, tasks: readonly Task[]): SlotInput {
  const nowMs = nowMsOf(slot)
  const stop = slot.isStopped ? STOP : undefined
  return {
    tasks,
    nowMs,
    stop,
    startFirst: slot.startFirst,
    hasTurn: slot.hasTurn,
    job: slot.isJob,
    nodeOf,
    isDirty: isOutdated,
    isUpdatePaused: slot.isUpdatePaused,
    isOldCode: (each) => slot.hasOldCode && each.stop !== undefined && isOutdated(each),
    departureOf: (each) => findDeparture(slot, each),
    awaitsNode: (each) => nodeKindOf(each) === 'shut-down' && !slot.isLate,
    standingOf: (each) => standingIn(slot, each),
    graceMsOf: () => 10_000,
    refusal: () => undefined,
    fitsElsewhere: () => true,
    expectsRoom: () => false,
    make: (desiredState, startAfterMs) => ({
      ...BLANK,
      id: `made-${tasks.length}`,
      meta: Meta.create({ createdAtMs: nowMs, updatedAtMs: nowMs }),
      startAfterMs,
      desiredState: stop ? READY : desiredState,
      stop: stop?.order,
    }),
  }
}

export function applyStep(slot: SmallSlot, tasks: readonly Task[], step: StoreStep): readonly Task[] {
  if (step.type === 'create') return [...tasks, step.task]
  const change = (id: string, fields: Partial<Task>) =>
    tasks.map((each) => (each.id === id ? { ...each, ...fields } : each))
  const terminatingSinceMs = nowMsOf(slot)
  if (step.type === 'desire') return change(step.taskId, { desiredState: step.state, terminatingSinceMs })
  if (step.type === 'displace')
    return change(step.taskId, { desiredState: SHUTDOWN, terminatingSinceMs, isDisplaced: true })
  if (step.type === 'start') return change(step.taskId, { desiredState: step.state, stop: undefined })
  if (step.type === 'halt') return change(step.taskId, { desiredState: READY, stop: step.order })
  return assert.fail(`these tasks have no network, so the step ${step.type} is wrong`)
}

/** Describes a state for a failure report. */
export function describeSlot({ tasks, standing, ...flags }: SmallSlot): string {
  const nameOf = (state: TaskState | undefined) => Object.entries(TaskState).find(([, each]) => each === state)?.[0]
  const describeTask = (each: Task): string =>
    `${each.id} of spec ${each.specVersion} is ${nameOf(each.status?.state)} on "${each.nodeId}"` +
    `, desired ${nameOf(each.desiredState)}${each.status?.error ? ', refused' : ''}`
  const setFlags = Object.entries(flags).flatMap(([name, isSet]) => (isSet ? name : []))
  return [...tasks.map(describeTask), `${standing} volumes`, setFlags.join(', ')].join('; ')
}
