import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  PortProtocol,
  NodeDescription,
  PublishMode,
  RestartCondition,
  TaskState,
  type DeepPartial,
  type Node,
  type Task,
  NodeState,
  NodeStatus,
} from '../../../../proto/gen/objects.ts'
import { decideSlot, type SlotInput } from '../../../../src/manager/orchestrator/slot/index.ts'
import type { StoreStep } from '../../../../src/manager/orchestrator/steps.ts'
import { refusalAmong } from '../../../../src/manager/placement/index.ts'
import { isDrained } from '../../../../src/manager/task-rules/task-life.ts'
import type { VolumeStanding } from '../../../../src/manager/volumes/index.ts'
import { findBlockingCondition } from '../../../../src/shared/causes/conditions.ts'
import { OLD_TASK_WAIT_MS } from '../../../../src/manager/task-rules/restart.ts'
import { node, NOW_MS, task } from './builders.ts'

const { NEW, PENDING, READY, RUNNING, COMPLETE, SHUTDOWN, FAILED, REMOVE } = TaskState
const served = { networks: [{ networkId: 'net' }] }
const newer = { meta: { createdAtMs: NOW_MS - 1_000, updatedAtMs: NOW_MS - 1_000 } }

const FULL = 'no suitable node (max replicas per node limit exceed)'
const PORT_IN_USE = 'no suitable node (1 node not available for new tasks, host-mode port already in use on 1 node)'
const publishing = {
  endpoint: { ports: [{ mode: PublishMode.HOST, protocol: PortProtocol.TCP, publishedPort: 80 }] },
}
const onePerNode = { spec: { placement: { maxReplicasPerNode: 1 } } }
const reserving = (gibibytes: number): DeepPartial<Task> => ({
  spec: { resources: { reservations: { memoryBytes: gibibytes * 2 ** 30 } } },
})
const SMALL_NODE: Node = {
  ...node('n1'),
  description: NodeDescription.fromPartial({ resources: { memoryBytes: 4 * 2 ** 30 } }),
}
/** A replacement that the scheduler refuses. */
const refused = (error: string, more: DeepPartial<Task> = {}): Task =>
  task('b', PENDING, { nodeId: '', status: { error }, ...newer, ...more })
const placedReplacement = (nodeId: string): Task =>
  task('b', TaskState.ASSIGNED, { nodeId, desiredState: READY, predecessor: { taskId: 'a' }, ...newer })

interface Case {
  readonly name: string
  readonly tasks: readonly Task[]
  /** Node n1 unless told otherwise. */
  readonly nodes?: readonly Node[]
  /** Tasks of other slots. */
  readonly neighbours?: readonly Task[]
  readonly startFirst?: boolean
  /** True unless told otherwise. */
  readonly hasTurn?: boolean
  /** The scheduler has refused the replacement only for a moment. */
  readonly expectsRoom?: boolean
  readonly graceMs?: number
  /** By task id. */
  readonly standings?: Readonly<Record<string, VolumeStanding>>
  /** Ids of tasks with an outdated spec. */
  readonly dirty?: readonly string[]
  /** Facts that few cases need. */
  readonly more?: Partial<SlotInput>
  readonly steps: readonly string[]
  readonly occupied?: boolean
  readonly outdated?: boolean
  readonly usesLimit?: boolean
  readonly wakeInMs?: number
}

const REBOOTING: Node = { ...node('n1'), plannedReboot: {} }

const HUNG: Node = {
  ...node('n1'),
  status: NodeStatus.fromPartial({ state: NodeState.READY, conditions: { items: [{ kind: 'disk-hung' }] } }),
}
const nodeFault = { status: { error: 'its node cannot write to its disk', cause: { code: 'node-fault' } } }
const runsOnce = { spec: { restart: { condition: RestartCondition.NONE } } }
const oneRestart = { spec: { restart: { maxAttempts: 1 } } }

const DRAINED = [node('n1', { drained: true }), node('n2')]
/** The replacement of task a, which has not served for so many seconds. */
const successor = (state: TaskState, seconds: number, more: DeepPartial<Task> = {}): Task =>
  task('b', state, {
    nodeId: 'n2',
    notServingSinceMs: NOW_MS - seconds * 1_000,
    predecessor: { taskId: 'a' },
    meta: { createdAtMs: NOW_MS - 10_000 },
    ...more,
  })
const overlapping = { predecessor: { taskId: 'a', overlaps: true } }
const unplaceable = { nodeId: '', desiredState: READY, status: { error: 'no suitable node' } }

const cases: readonly Case[] = [
  {
    name: 'a stopped task is not discarded because its predecessor has finished',
    tasks: [
      task('a', COMPLETE, { desiredState: SHUTDOWN, supervision: {}, ...runsOnce }),
      task('b', READY, { desiredState: READY, stop: { id: 'stop' }, supervision: {}, predecessor: { taskId: 'a' } }),
    ],
    more: { stop: { order: { id: 'stop', isRestart: false }, isDue: true } },
    steps: [],
  },
  {
    name: 'a replacement that may have started is not removed when the old task turns out to be fit',
    tasks: [task('a', RUNNING), task('b', TaskState.ASSIGNED, { predecessor: { taskId: 'a' }, ...newer })],
    steps: [],
    wakeInMs: 299_000,
  },
  {
    name: 'a task of a stop-first service waits for a predecessor that it was to overlap, once that is stopping',
    tasks: [
      task('a', RUNNING, { desiredState: SHUTDOWN, terminatingSinceMs: NOW_MS }),
      task('b', READY, { desiredState: READY, ...overlapping, ...newer }),
    ],
    steps: [],
    wakeInMs: OLD_TASK_WAIT_MS,
  },
  {
    name: 'a serving task on a drained node waits for its turn',
    tasks: [task('a', RUNNING)],
    nodes: DRAINED,
    hasTurn: false,
    steps: [],
    usesLimit: false,
  },
  {
    name: 'a task that is not serving leaves without a turn, and its replacement uses the limit',
    tasks: [task('a', TaskState.STARTING)],
    nodes: DRAINED,
    hasTurn: false,
    steps: ['new READY'],
    usesLimit: true,
  },
  {
    name: 'a task whose volumes move needs no turn',
    tasks: [task('a', RUNNING)],
    nodes: DRAINED,
    standings: { a: 'moving' },
    hasTurn: false,
    steps: ['new READY'],
  },
  {
    name: 'a server is asked for its sockets before it moves, even with start-first',
    tasks: [task('a', RUNNING, served)],
    nodes: DRAINED,
    startFirst: true,
    steps: ['count-sockets', 'new READY'],
  },
  {
    name: 'a server keeps running for fifteen seconds while its sockets are counted',
    tasks: [task('a', RUNNING, { reportsSockets: true }), successor(READY, 1, { desiredState: READY, ...newer })],
    nodes: DRAINED,
    steps: [],
    wakeInMs: 14_000,
  },
  {
    name: 'a start-first move waits five minutes for its replacement',
    tasks: [task('a', RUNNING), successor(TaskState.STARTING, 299, overlapping)],
    nodes: DRAINED,
    steps: [],
    usesLimit: true,
    wakeInMs: 1_000,
  },
  {
    name: 'after five minutes the old task leaves anyway, and so may the next one',
    tasks: [task('a', RUNNING), successor(TaskState.STARTING, 300, overlapping)],
    nodes: DRAINED,
    steps: ['a → SHUTDOWN'],
    usesLimit: false,
  },
  {
    name: 'an optional move has no deadline for its old task',
    tasks: [
      task('a', RUNNING),
      successor(TaskState.STARTING, 400, { predecessor: { ...overlapping.predecessor, isOptionalMove: true } }),
    ],
    nodes: [node('n1'), node('n2')],
    steps: [],
  },
  {
    name: 'with stop-first, the five minutes begin when the old task has exited',
    tasks: [task('a', SHUTDOWN, { desiredState: SHUTDOWN }), successor(TaskState.STARTING, 600)],
    nodes: DRAINED,
    steps: [],
    usesLimit: true,
    wakeInMs: 300_000,
  },
  {
    name: 'replacements that keep failing share one deadline',
    tasks: [successor(FAILED, 300)],
    nodes: DRAINED,
    steps: ['b → SHUTDOWN', 'new READY in 5000'],
    usesLimit: false,
  },
  {
    name: 'a replacement with nowhere to go holds up no other replica',
    tasks: [task('a', RUNNING), successor(PENDING, 1, unplaceable)],
    nodes: DRAINED,
    steps: ['a → SHUTDOWN'],
    usesLimit: false,
  },
  {
    name: 'a task stays on a drained node while the other nodes are only silent',
    tasks: [task('a', RUNNING), successor(PENDING, 1, unplaceable)],
    nodes: DRAINED,
    expectsRoom: true,
    steps: [],
    usesLimit: true,
    wakeInMs: 5_000,
  },
  {
    name: 'the replacement waits for the whole grace period of the old task',
    tasks: [task('a', RUNNING, { desiredState: SHUTDOWN }), task('b', READY, { desiredState: READY, ...newer })],
    graceMs: 600_000,
    steps: [],
    wakeInMs: 600_000,
  },
  {
    name: 'a running task stays on an unhealthy node',
    tasks: [task('a', RUNNING)],
    nodes: [HUNG, node('n2')],
    steps: [],
  },
  {
    name: 'a task that an unhealthy node has not started goes elsewhere',
    tasks: [task('a', TaskState.ASSIGNED)],
    nodes: [HUNG, node('n2')],
    steps: ['displace', 'new READY'],
  },
  {
    name: 'a task waits on an unhealthy node while no other one fits',
    tasks: [task('a', TaskState.ASSIGNED)],
    nodes: [HUNG],
    steps: [],
    wakeInMs: 5_000,
  },
  {
    name: 'a task without restarts stays on an unhealthy node that may have started it',
    tasks: [task('a', TaskState.ASSIGNED, runsOnce)],
    nodes: [HUNG, node('n2')],
    steps: [],
    wakeInMs: 5_000,
  },
  {
    name: 'a task without restarts leaves a node that says it cannot start it',
    tasks: [task('a', TaskState.PREPARING, { ...runsOnce, ...nodeFault })],
    nodes: [HUNG, node('n2')],
    steps: ['displace', 'new READY'],
  },
  {
    name: 'an old task keeps serving while its node cannot start the new one',
    tasks: [task('a', RUNNING), task('b', READY, { desiredState: READY, ...newer })],
    dirty: ['a'],
    nodes: [HUNG],
    steps: [],
    wakeInMs: 5_000,
  },
  {
    name: 'an old task stops if it holds the only room on a healthy node',
    tasks: [
      task('a', RUNNING, { nodeId: 'n2', ...onePerNode }),
      task('b', TaskState.ASSIGNED, { desiredState: READY, ...onePerNode, ...newer }),
    ],
    dirty: ['a'],
    nodes: [HUNG, node('n2')],
    steps: ['a → SHUTDOWN'],
    wakeInMs: 5_000,
  },
  {
    name: 'faults of nodes use up no restart attempt',
    tasks: [
      task('a', FAILED, { ...oneRestart, ...newer }),
      task('crashed', FAILED, { desiredState: SHUTDOWN, ...nodeFault }),
      task('displaced', SHUTDOWN, { desiredState: SHUTDOWN, isDisplaced: true }),
    ],
    steps: ['a → SHUTDOWN', 'new READY in 5000'],
  },
  {
    name: 'a task that leaves for a reboot is replaced, even if it has used up its restarts',
    tasks: [
      task('a', RUNNING, { spec: { restart: { maxAttempts: 1 } }, ...newer }),
      task('first', FAILED, { desiredState: SHUTDOWN }),
    ],
    nodes: [REBOOTING],
    steps: ['new READY'],
  },
  {
    name: 'a task whose data stays stops for a reboot, although its replacement has no place',
    tasks: [task('a', RUNNING), refused('1 node not available for new tasks', { volumeNodeId: 'n1' })],
    nodes: [REBOOTING],
    standings: { a: 'anchored' },
    startFirst: true,
    steps: ['a → SHUTDOWN'],
  },
  {
    name: 'a young task that loses its node, as its predecessor did, is replaced after a delay',
    tasks: [task('a', RUNNING, { lostNodes: 1 })],
    nodes: [node('n1', { down: true })],
    steps: ['new READY in 15000'],
  },
  {
    name: 'the delay doubles with each node that is lost under a task',
    tasks: [task('a', RUNNING, { lostNodes: 3 })],
    nodes: [node('n1', { down: true })],
    steps: ['new READY in 60000'],
  },
  {
    name: 'a task that ran for long is replaced immediately, although its predecessors lost their nodes',
    tasks: [task('a', RUNNING, { lostNodes: 3, meta: { createdAtMs: NOW_MS - 600_000 } })],
    nodes: [node('n1', { down: true })],
    steps: ['new READY'],
  },
  {
    name: 'a task that was allowed to leave its data is given up when its replacement has another node',
    tasks: [task('a', RUNNING), placedReplacement('n2')],
    nodes: [node('n1', { down: true }), node('n2')],
    standings: { a: 'anchored', b: 'anchored' },
    steps: ['a → SHUTDOWN', 'b → RUNNING'],
    wakeInMs: 299_000,
  },
  {
    name: 'a replacement that was placed on the node that has returned is removed',
    tasks: [task('a', RUNNING), placedReplacement('n1')],
    steps: ['b → REMOVE'],
  },
  { name: 'an empty slot is free', tasks: [], steps: [], occupied: false },
  { name: 'a running task is left alone', tasks: [task('a', RUNNING)], steps: [] },
  {
    name: 'a task is kept while the node with its data is down',
    tasks: [task('a', RUNNING)],
    nodes: [node('n1', { down: true })],
    standings: { a: 'anchored' },
    steps: [],
  },
  {
    name: 'a task keeps running on a drained node until it is known whether its data can move',
    tasks: [task('a', RUNNING), refused('volume', { volumeNodeId: 'n1', desiredState: READY })],
    nodes: [node('n1', { drained: true })],
    standings: { a: 'anchored' },
    steps: [],
  },
  {
    name: 'start-first: a task stops on a drained node if its data cannot move',
    tasks: [task('a', RUNNING), refused('volume', { volumeNodeId: 'n1' })],
    nodes: [node('n1', { drained: true })],
    standings: { a: 'stranded' },
    startFirst: true,
    steps: ['a → SHUTDOWN'],
  },
  {
    name: 'a task keeps running while its data is copied, although its replacement is prepared',
    tasks: [task('a', RUNNING), task('b', READY, { nodeId: 'n2', desiredState: READY, ...newer })],
    nodes: [node('n1'), node('n2')],
    standings: { a: 'moving', b: 'anchored' },
    steps: [],
    wakeInMs: 299_000,
  },
  {
    name: 'a task whose data is replaced stops and gets a replacement, even if its policy is not to restart',
    tasks: [task('a', RUNNING, { spec: { restart: { condition: RestartCondition.NONE } } })],
    standings: { a: 'without-data' },
    steps: ['a → SHUTDOWN', 'new READY'],
  },
  {
    name: 'a task whose data is copied gets a replacement, although nothing makes it leave its node',
    tasks: [task('a', RUNNING)],
    standings: { a: 'moving' },
    steps: ['new READY'],
  },
  {
    name: 'a task that breaks a constraint keeps running until it is known whether its data can move',
    tasks: [
      task('a', RUNNING),
      refused('volume', {
        volumeNodeId: 'n1',
        desiredState: READY,
        spec: { placement: { constraints: ['node.id==n2'] } },
      }),
    ],
    dirty: ['a'],
    standings: { a: 'anchored' },
    steps: [],
  },
  {
    name: 'a task with data outlasts the deadline of a drain while it is not known whether that data can move',
    tasks: [task('a', RUNNING), successor(PENDING, 301, { ...unplaceable, volumeNodeId: 'n1' })],
    nodes: DRAINED,
    standings: { a: 'anchored' },
    steps: [],
  },
  {
    name: 'a task does not make room for a replacement that waits for data on another node',
    tasks: [task('a', RUNNING), refused('volume', { volumeNodeId: 'n2', desiredState: READY })],
    dirty: ['a'],
    steps: [],
  },
  {
    name: 'a task that writes files never starts beside the old one, although its service has become start-first',
    tasks: [task('a', RUNNING), task('b', READY, { desiredState: READY, exclusive: true, ...newer })],
    dirty: ['a'],
    startFirst: true,
    steps: ['a → SHUTDOWN'],
    wakeInMs: 299_000,
  },
  {
    name: 'start-first: the old server stops if the new one waits for its database',
    tasks: [
      task('a', RUNNING),
      task('b', TaskState.STARTING, {
        status: { error: 'database in use', cause: { code: 'database-in-use' } },
        ...newer,
      }),
    ],
    dirty: ['a'],
    startFirst: true,
    steps: ['a → SHUTDOWN'],
    wakeInMs: 299_000,
  },
  {
    name: 'a task that writes files holds its replacement back, although its unhealthy node may never confirm the exit',
    tasks: [
      task('a', RUNNING, { desiredState: SHUTDOWN, exclusive: true, terminatingSinceMs: NOW_MS }),
      placedReplacement('n2'),
    ],
    nodes: [HUNG, node('n2')],
    steps: [],
    wakeInMs: 60_000,
  },
  {
    name: 'a task on an unhealthy node does not hold its replacement back once its data has left that node',
    tasks: [
      task('a', RUNNING, { desiredState: SHUTDOWN, exclusive: true, terminatingSinceMs: NOW_MS }),
      placedReplacement('n2'),
    ],
    nodes: [HUNG, node('n2')],
    standings: { a: 'without-data' },
    steps: ['b → RUNNING'],
  },
  {
    name: 'a task whose node is down is not given up for a replacement that lacks its data',
    tasks: [task('a', RUNNING), placedReplacement('n2')],
    nodes: [node('n1', { down: true }), node('n2')],
    standings: { a: 'anchored', b: 'without-data' },
    steps: ['b → SHUTDOWN'],
  },
  {
    name: 'a halted task does not resume during the copy of its data while an earlier task may still write',
    tasks: [
      task('earlier', RUNNING, { desiredState: SHUTDOWN, terminatingSinceMs: NOW_MS }),
      task('a', READY, { desiredState: READY, stop: {} }),
      task('b', READY, { nodeId: 'n2', desiredState: READY, ...newer }),
    ],
    nodes: [node('n1'), node('n2')],
    standings: { a: 'moving', b: 'anchored' },
    steps: [],
    wakeInMs: 60_000,
  },
  {
    name: 'halted old code does not resume during the copy of its data, although its update is paused',
    tasks: [
      task('a', READY, { desiredState: READY, stop: {} }),
      task('b', READY, { nodeId: 'n2', desiredState: READY, ...newer }),
    ],
    nodes: [node('n1'), node('n2')],
    standings: { a: 'moving', b: 'anchored' },
    dirty: ['a'],
    more: { isUpdatePaused: true, isOldCode: ({ id }) => id === 'a' },
    steps: [],
    wakeInMs: 299_000,
  },
  {
    name: 'the run of a job holds its replacement back, although its unhealthy node may never confirm the exit',
    tasks: [task('a', RUNNING, { desiredState: SHUTDOWN, terminatingSinceMs: NOW_MS }), placedReplacement('n2')],
    nodes: [HUNG, node('n2')],
    more: { job: true },
    steps: [],
    wakeInMs: 60_000,
  },
  {
    name: 'a replacement that has got other volumes stays, although the node of the old task has returned',
    tasks: [task('a', RUNNING), placedReplacement('n2')],
    nodes: [node('n1'), node('n2')],
    standings: { a: 'anchored', b: 'anchored' },
    steps: [],
    wakeInMs: 299_000,
  },
  {
    name: 'a failed task is replaced after the delay',
    tasks: [task('a', FAILED)],
    steps: ['a → SHUTDOWN', 'new READY in 5000'],
  },
  {
    name: 'a task that exited with status 0 is replaced after the delay too',
    tasks: [task('a', COMPLETE)],
    steps: ['a → SHUTDOWN', 'new READY in 5000'],
  },
  {
    name: 'without a delay the replacement runs immediately',
    tasks: [task('a', FAILED, { spec: { restart: { delayNs: 0 } } })],
    steps: ['a → SHUTDOWN', 'new RUNNING'],
  },
  {
    name: 'a task that may not be restarted keeps its slot',
    tasks: [task('a', FAILED, { spec: { restart: { condition: RestartCondition.NONE } } })],
    steps: ['a → SHUTDOWN'],
  },
  {
    name: 'a task that may not be restarted is outdated once its service has changed',
    tasks: [task('a', FAILED, { desiredState: SHUTDOWN, spec: { restart: { condition: RestartCondition.NONE } } })],
    dirty: ['a'],
    steps: [],
    outdated: true,
  },
  {
    name: 'a slot that is being removed is free',
    tasks: [task('a', RUNNING, { desiredState: REMOVE })],
    steps: [],
    occupied: false,
  },
  {
    name: 'the task of a node that is down gets a replacement, but is not given up yet',
    tasks: [task('a', RUNNING)],
    nodes: [node('n1', { down: true })],
    steps: ['new READY'],
  },
  {
    name: 'the task of a removed node is replaced immediately',
    tasks: [task('a', RUNNING)],
    nodes: [],
    steps: ['a → SHUTDOWN', 'new RUNNING'],
  },
  {
    name: 'a drained node keeps its task until the replacement is prepared',
    tasks: [task('a', RUNNING)],
    nodes: [node('n1', { drained: true })],
    steps: ['new READY'],
  },
  {
    name: 'the task of a drained node stops when its replacement is prepared, and is withdrawn first if it serves',
    tasks: [task('a', RUNNING, served), task('b', READY, { nodeId: 'n2', desiredState: READY, ...newer })],
    nodes: [node('n1', { drained: true }), node('n2')],
    steps: ['a withdraws to SHUTDOWN'],
    wakeInMs: 299_000,
  },
  {
    name: 'the replacement waits for the old task to stop',
    tasks: [
      task('a', RUNNING, { desiredState: SHUTDOWN, ...newer }),
      task('b', READY, { desiredState: READY, ...newer }),
    ],
    steps: [],
    wakeInMs: 59_000,
  },
  {
    name: 'the replacement waits at most a minute longer than the grace period',
    tasks: [task('a', RUNNING, { desiredState: SHUTDOWN }), task('b', READY, { desiredState: READY, ...newer })],
    steps: ['b → RUNNING'],
  },
  {
    name: 'the replacement does not wait for an old task on a node that is down',
    tasks: [
      task('a', RUNNING, { nodeId: 'n2', desiredState: SHUTDOWN, ...newer }),
      task('b', READY, { desiredState: READY, ...newer }),
    ],
    nodes: [node('n1'), node('n2', { down: true })],
    steps: ['b → RUNNING'],
  },
  {
    name: 'the replacement waits for the restart delay',
    tasks: [
      task('a', FAILED, { desiredState: SHUTDOWN }),
      task('b', READY, { desiredState: READY, startAfterMs: NOW_MS + 300 }),
    ],
    steps: [],
    wakeInMs: 300,
  },
  {
    name: 'a replacement that fails before its turn is replaced no sooner',
    tasks: [task('b', TaskState.REJECTED, { desiredState: READY, startAfterMs: NOW_MS + 300 })],
    steps: [],
    wakeInMs: 300,
  },
  {
    name: 'while the replacement is prepared the outdated task runs on',
    tasks: [task('a', RUNNING), task('b', TaskState.PREPARING, { desiredState: READY, ...newer })],
    dirty: ['a'],
    steps: [],
    wakeInMs: 299_000,
  },
  {
    name: 'the outdated task stops when its replacement is prepared',
    tasks: [task('a', RUNNING), task('b', READY, { desiredState: READY, ...newer })],
    dirty: ['a'],
    steps: ['a → SHUTDOWN'],
    wakeInMs: 299_000,
  },
  {
    name: 'a replacement that was made for another node, and is refused there, costs the old task nothing',
    tasks: [
      task('a', RUNNING),
      task('b', PENDING, { nodeId: 'n2', desiredState: READY, status: { error: 'no suitable node' }, ...newer }),
    ],
    nodes: [node('n1'), node('n2')],
    steps: [],
  },
  {
    name: 'the outdated task stops when its replacement cannot be placed beside it',
    tasks: [
      task('a', RUNNING),
      task('b', PENDING, { nodeId: '', desiredState: READY, status: { error: 'no suitable node' }, ...newer }),
    ],
    dirty: ['a'],
    steps: ['a → SHUTDOWN'],
  },
  {
    name: "the outdated task keeps running when its replacement is refused because the node's disk is nearly full",
    tasks: [task('a', RUNNING), refused('no suitable node (disk nearly full on 1 node)')],
    nodes: [node('n1', { diskNearlyFull: true })],
    dirty: ['a'],
    steps: [],
  },
  {
    name: 'the outdated task keeps running while one refused replacement follows another',
    tasks: [
      task('a', RUNNING),
      refused('no suitable node (disk nearly full on 1 node)'),
      task('c', PENDING, { nodeId: '', status: { error: 'no suitable node (disk nearly full on 1 node)' } }),
    ],
    nodes: [node('n1', { diskNearlyFull: true })],
    dirty: ['a', 'c'],
    steps: ['c → SHUTDOWN'],
  },
  {
    name: 'the outdated task stops on a nearly full disk when its replacement needs the data there',
    tasks: [task('a', RUNNING), refused('insufficient memory', { volumeNodeId: 'n1' })],
    nodes: [node('n1', { diskNearlyFull: true })],
    dirty: ['a'],
    steps: ['a → SHUTDOWN'],
  },
  {
    name: 'the outdated task keeps running when its replacement needs the data of its node, which is paused',
    tasks: [task('a', RUNNING), refused('1 node not available for new tasks', { volumeNodeId: 'n1' })],
    nodes: [node('n1', { paused: true })],
    dirty: ['a'],
    steps: [],
  },
  {
    name: 'the task of a global service runs on when its node was paused during the update',
    tasks: [task('a', RUNNING, { slot: 0 }), refused('1 node not available for new tasks', { slot: 0, nodeId: 'n1' })],
    nodes: [node('n1', { paused: true })],
    dirty: ['a'],
    steps: [],
  },
  {
    name: 'a drained node loses its task even if the replacement has no place',
    tasks: [task('a', RUNNING), refused('1 node not available for new tasks')],
    nodes: [node('n1', { drained: true })],
    steps: ['a → SHUTDOWN'],
  },
  {
    name: 'the outdated task keeps running when its replacement has failed, and the replacement is tried again',
    tasks: [task('a', RUNNING), task('b', FAILED, { desiredState: READY, ...newer })],
    dirty: ['a'],
    steps: ['b → SHUTDOWN', 'new READY in 5000'],
  },
  {
    name: 'start-first: the replacement does not wait',
    tasks: [task('a', RUNNING), task('b', READY, { desiredState: READY, ...newer })],
    dirty: ['a'],
    startFirst: true,
    steps: ['b → RUNNING'],
    wakeInMs: 299_000,
  },
  {
    name: 'start-first: the old task goes first when it holds the only place',
    tasks: [task('a', RUNNING), refused(FULL, onePerNode)],
    dirty: ['a'],
    startFirst: true,
    steps: ['a → SHUTDOWN'],
  },
  {
    name: 'start-first: the old task stops first when its memory reservation fits only once',
    tasks: [task('a', RUNNING, reserving(3)), refused('no suitable node', reserving(3))],
    nodes: [SMALL_NODE],
    dirty: ['a'],
    startFirst: true,
    steps: ['a → SHUTDOWN'],
  },
  {
    name: 'start-first: the old task keeps running when the new one would not fit without it either',
    tasks: [task('a', RUNNING, reserving(1)), refused('no suitable node', reserving(3))],
    neighbours: [task('other', RUNNING, reserving(2))],
    nodes: [SMALL_NODE],
    dirty: ['a'],
    startFirst: true,
    steps: [],
    wakeInMs: 5_000,
  },
  {
    name: 'start-first: the old task keeps running when a stopping task is about to make room',
    tasks: [task('a', RUNNING, reserving(2)), refused('no suitable node', reserving(2))],
    neighbours: [task('other', RUNNING, { ...reserving(2), desiredState: SHUTDOWN })],
    nodes: [SMALL_NODE],
    dirty: ['a'],
    startFirst: true,
    steps: [],
    wakeInMs: 5_000,
  },
  {
    name: 'start-first: the old task leaves a drained node even if the new one has no place',
    tasks: [task('a', RUNNING), refused('no suitable node')],
    nodes: [node('n1', { drained: true })],
    startFirst: true,
    steps: ['a → SHUTDOWN'],
  },
  {
    name: 'start-first: the old task stays when the new one has no place for other reasons',
    tasks: [task('a', RUNNING), task('b', PENDING, { ...newer, nodeId: '', status: { error: 'no suitable node' } })],
    dirty: ['a'],
    startFirst: true,
    steps: [],
    wakeInMs: 5_000,
  },
  {
    name: 'start-first: the old task goes first when it holds the port',
    tasks: [task('a', RUNNING, publishing), refused(PORT_IN_USE, publishing)],
    dirty: ['a'],
    startFirst: true,
    steps: ['a withdraws to SHUTDOWN'],
  },
  {
    name: 'start-first: the old task stays when the port is in use on the only node that the new one may use',
    tasks: [
      task('a', RUNNING, publishing),
      refused(PORT_IN_USE, { ...publishing, spec: { placement: { constraints: ['node.hostname==n2'] } } }),
    ],
    nodes: [node('n1'), node('n2')],
    dirty: ['a'],
    startFirst: true,
    steps: [],
    wakeInMs: 5_000,
  },
  {
    name: 'start-first: the old task stays when the new one was made for another node and is refused there',
    tasks: [task('a', RUNNING), refused(FULL, { nodeId: 'n2' })],
    nodes: [node('n1'), node('n2')],
    startFirst: true,
    steps: [],
    wakeInMs: 5_000,
  },
  {
    name: 'start-first: the old task stays on a paused node, which refuses the new one anyway',
    tasks: [task('a', RUNNING, publishing), refused(PORT_IN_USE, publishing)],
    nodes: [node('n1', { paused: true }), node('n2')],
    dirty: ['a'],
    startFirst: true,
    steps: [],
    wakeInMs: 5_000,
  },
  {
    name: 'start-first: the old task goes when the new one runs',
    tasks: [task('a', RUNNING), task('b', RUNNING, newer)],
    dirty: ['a'],
    startFirst: true,
    steps: ['a → SHUTDOWN'],
  },
  {
    name: 'after a rollback the task that fits stays and the newer one goes',
    tasks: [task('a', RUNNING), task('b', NEW, { nodeId: '', desiredState: READY, ...newer })],
    dirty: ['b'],
    steps: ['b → SHUTDOWN'],
  },
  {
    name: 'of two tasks in a slot that match the spec, the newer one stays',
    tasks: [task('a', RUNNING), task('b', RUNNING, newer)],
    steps: ['a → SHUTDOWN'],
  },
  {
    name: 'an outdated task that ended is replaced without a delay',
    tasks: [task('a', FAILED)],
    dirty: ['a'],
    steps: ['a → SHUTDOWN', 'new RUNNING'],
  },
  {
    name: 'a withdrawing task no longer occupies its slot',
    tasks: [task('a', RUNNING, { withdrawing: true, afterWithdrawal: REMOVE })],
    steps: [],
    occupied: false,
  },
]

const stateName = (state: number): string =>
  Object.entries(TaskState).find(([, value]) => value === state)?.[0] ?? String(state)

function told(step: StoreStep): string {
  if (step.type === 'desire' || step.type === 'start') return `${step.taskId} → ${stateName(step.state)}`
  if (step.type === 'withdraw') return `${step.taskId} withdraws to ${stateName(step.to)}`
  if (step.type !== 'create') return step.type
  const delayMs = step.task.startAfterMs
  return `new ${stateName(step.task.desiredState)}${delayMs === 0 ? '' : ` in ${String(delayMs - NOW_MS)}`}`
}

for (const {
  name,
  tasks,
  nodes = [node('n1')],
  startFirst = false,
  hasTurn = true,
  expectsRoom = false,
  graceMs = 0,
  usesLimit,
  dirty = [],
  neighbours = [],
  standings = {},
  more,
  steps,
  occupied = true,
  outdated,
  wakeInMs,
} of cases) {
  test(name, () => {
    const input: SlotInput = {
      tasks,
      nowMs: NOW_MS,
      startFirst,
      hasTurn,
      job: false,
      departureOf(each) {
        const home = input.nodeOf(each)
        return isDrained(home) ? 'drain' : home?.plannedReboot && 'reboot'
      },
      graceMsOf: () => graceMs,
      expectsRoom: () => expectsRoom,
      nodeOf: ({ nodeId }) => nodes.find(({ id }) => id === nodeId),
      standingOf: ({ id }) => standings[id] ?? 'free',
      isDirty: ({ id }) => dirty.includes(id),
      refusal(candidate, on, without) {
        const others = [...tasks, ...neighbours].filter((other) => other.nodeId === on.id && other !== without)
        return refusalAmong(others, candidate, on, { subnetsOf: () => [], pluginOf: () => undefined })
      },
      fitsElsewhere: (candidate, without) =>
        nodes.some((each) => !findBlockingCondition(each) && !input.refusal(candidate, each, without)),
      make: (desiredState, startAfterMs) => task('new', NEW, { desiredState, startAfterMs }),
      ...more,
    }
    const decision = decideSlot(input)
    assert.deepEqual(decision.steps.map(told), steps)
    assert.equal(decision.occupied, occupied)
    if (outdated !== undefined) assert.equal(decision.outdated, outdated)
    if (usesLimit !== undefined) assert.equal(decision.usesLimit === true, usesLimit)
    assert.equal(decision.awaitsTurn === true, !hasTurn && steps.length === 0)
    // Each replacement also has a deadline, which the cases about moves check.
    const isCreated = decision.steps.some(({ type }) => type === 'create')
    if (!isCreated) assert.equal(decision.wakeAtMs, wakeInMs === undefined ? undefined : NOW_MS + wakeInMs)
  })
}
