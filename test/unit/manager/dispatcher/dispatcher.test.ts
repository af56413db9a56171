import assert from 'node:assert/strict'
import { test } from 'node:test'
import type {
  AgentFrame,
  DispatcherFrame,
  HeartbeatReply,
  HeartbeatRequest,
  RelayDown,
  RelayUp,
} from '../../../../proto/gen/dispatcher.ts'
import {
  Cluster,
  Node,
  NodeDescription,
  NodeRole,
  NodeState,
  TaskState,
  TaskStatus,
} from '../../../../proto/gen/objects.ts'
import { FEATURE_LEVEL, OLDEST_LEVEL } from '../../../../src/shared/base/feature-level.ts'
import { seededRandom } from '../../../../src/shared/base/random.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import { meetsConstraints } from '../../../kit/constraints.ts'
import {
  channelPair,
  createDispatcher,
  type Channel,
  type Dispatcher,
} from '../../../../src/manager/dispatcher/index.ts'
import type { LeaderView } from '../../../../src/manager/rpc/leader-proxy.ts'
import { createStore, type Store, type WriteView } from '../../../../src/manager/store/index.ts'
import { assignedTask } from '../../../kit/manager-group.ts'
import { ManualClock, settle } from '../../../kit/manual-clock.ts'
import { MemoryProposer } from '../../../kit/memory-proposer.ts'

interface Manager {
  readonly dispatcher: Dispatcher
  readonly store: Store
  lead(leader: LeaderView): void
  /** Reports that the manager's Raft node has stalled for this time. */
  stall(stalledMs: number): void
}

interface Group {
  readonly clock: ManualClock
  readonly managers: readonly Manager[]
  write(change: (view: WriteView) => void): Promise<void>
  close(): Promise<void>
}

/** Creates managers with relays in one process. The first is the leader. */
async function setUp(count: number): Promise<Group> {
  const clock = new ManualClock()
  const proposer = new MemoryProposer()
  const managers: Manager[] = []
  const stalls = new Map<number, number>()
  for (let at = 0; at < count; at += 1) {
    const store = createStore({ proposer, clock })
    proposer.attach(store)
    let leader: LeaderView
    const listeners = new Set<() => void>()
    const dispatcher = createDispatcher(
      {
        store,
        clock,
        random: seededRandom(at + 1),
        logger: silentLogger,
        issueTicket: (nodeId, digest) => `${nodeId} ${digest}`,
        stalledMs: () => stalls.get(at) ?? 0,
        readIndex: () => new Promise(() => undefined),
        leadership: {
          leader: () => leader,
          onChange: (listener) => {
            listeners.add(listener)
            return () => void listeners.delete(listener)
          },
        },
        relay: {
          open: ({ nodeId }) => {
            const { near, far } = channelPair<RelayDown, RelayUp>()
            managers[Number(nodeId)]?.dispatcher.relay(far, { nodeId: String(at), role: NodeRole.MANAGER })
            return near
          },
        },
      },
      { nodeId: String(at) },
    )
    const lead = (next: LeaderView): void => {
      leader = next
      for (const listener of listeners) listener()
    }
    managers.push({ dispatcher, store, lead, stall: (stalledMs) => void stalls.set(at, stalledMs) })
  }
  const first = managers[0]
  if (first === undefined) throw new Error('no manager')
  const write = (change: (view: WriteView) => void): Promise<void> =>
    first.store.update((view) => {
      change(view)
    })
  await write((view) => {
    view.create('cluster', Cluster.fromPartial({ id: 'c1', spec: { annotations: { name: 'default' } } }))
    for (const id of ['w1', 'w2', 'w3', 'w4', 'w5']) view.create('node', Node.fromPartial({ id }))
  })
  for (const [at, manager] of managers.entries())
    manager.lead(at === 0 ? { here: true } : { here: false, nodeId: '0', address: 'm0' })
  for (const manager of managers) await manager.dispatcher.start()
  return {
    clock,
    managers,
    write,
    async close() {
      for (const manager of managers) await manager.dispatcher.stop()
    },
  }
}

interface TestSession {
  readonly frames: NonNullable<DispatcherFrame['frame']>[]
  readonly channel: Channel<DispatcherFrame, AgentFrame>
  closed: boolean
  id: string
  sequence: number
  tasks(): readonly string[]
  beat(): HeartbeatReply | undefined
  /** Returns the newest heartbeat reply, whether or not a heartbeat caused it. */
  heard(): HeartbeatReply | undefined
}

function connect(
  manager: Manager | undefined,
  nodeId: string,
  seenStoreIndex = 0,
  featureLevel = FEATURE_LEVEL,
): TestSession {
  if (manager === undefined) throw new Error('no such manager')
  const { near, far } = channelPair<DispatcherFrame, AgentFrame>('192.0.2.9:4711')
  const heartbeats = channelPair<HeartbeatReply, HeartbeatRequest>()
  let reply: HeartbeatReply | undefined
  heartbeats.near.onFrame((frame) => {
    reply = frame
  })
  manager.dispatcher.session(far, { nodeId, role: NodeRole.WORKER })
  manager.dispatcher.heartbeat(heartbeats.far, { nodeId, role: NodeRole.WORKER })
  const held = new Set<string>()
  const session: TestSession = {
    frames: [],
    channel: near,
    closed: false,
    id: '',
    sequence: 0,
    tasks: () => [...held].sort(),
    heard: () => reply,
    beat() {
      reply = undefined
      heartbeats.near.send({ sessionId: session.id, programmedSequence: session.sequence })
      return reply
    },
  }
  near.onClosed(() => {
    session.closed = true
  })
  near.onFrame(({ frame }) => {
    if (frame === undefined) return
    session.frames.push(frame)
    if (frame.$case === 'welcome') session.id = frame.value.sessionId
    if (frame.$case !== 'assignments') return
    session.sequence = frame.value.sequence
    if (frame.value.complete) held.clear()
    for (const { removed, item } of frame.value.changes) {
      if (item?.$case !== 'task') continue
      if (removed) held.delete(item.value.id)
      else held.add(item.value.id)
    }
  })
  near.send({
    frame: {
      $case: 'hello',
      value: { description: undefined, seenStoreIndex, featureLevel },
    },
  })
  return session
}

const nodeState = (group: Group, id: string): NodeState | undefined =>
  group.managers[0]?.store.view((view) => view.get('node', id)?.status?.state)

/** Advances the time while these sessions send two heartbeats per second. */
async function live(group: Group, forMs: number, sessions: readonly TestSession[]): Promise<void> {
  for (let at = 0; at < forMs; at += 500) {
    for (const session of sessions) session.beat()
    await group.clock.advance(500)
  }
}

test('a session begins with a welcome and a complete set, and continues with numbered increments', async () => {
  const group = await setUp(1)
  await group.write((view) => view.create('task', assignedTask({ id: 't1', nodeId: 'w1' })))
  const session = connect(group.managers[0], 'w1')
  await settle()
  await group.write((view) => view.create('task', assignedTask({ id: 't2', nodeId: 'w1', slot: 2 })))
  await group.clock.advance(10)
  assert.deepEqual(
    session.frames.slice(0, 2).map((frame) => frame.$case),
    ['welcome', 'assignments'],
  )
  const sets = session.frames.flatMap((frame) => (frame.$case === 'assignments' ? [frame.value] : []))
  assert.deepEqual(
    sets.map((set) => [set.complete, set.sequence]),
    [
      [true, 1],
      [false, 2],
    ],
  )
  assert.ok((sets[1]?.storeIndex ?? 0) > (sets[0]?.storeIndex ?? 0))
  assert.deepEqual(session.tasks(), ['t1', 't2'])
  await group.close()
})

test('changes of a few milliseconds are merged into one frame', async () => {
  const group = await setUp(1)
  const session = connect(group.managers[0], 'w1')
  await settle()
  const before = session.frames.length
  for (let at = 0; at < 20; at += 1)
    await group.write((view) => view.create('task', assignedTask({ id: `t${at}`, nodeId: 'w1', slot: at + 1 })))
  await group.clock.advance(10)
  assert.equal(session.frames.slice(before).filter((frame) => frame.$case === 'assignments').length, 1)
  assert.equal(session.tasks().length, 20)
  await group.close()
})

test('changes are batched for longer after a broadcast to many nodes', async () => {
  const group = await setUp(1)
  const ids = Array.from({ length: 100 }, (_, at) => `x${at}`)
  await group.write((view) => {
    for (const id of ids) view.create('node', Node.fromPartial({ id }))
  })
  const sessions = ids.map((id) => connect(group.managers[0], id))
  await settle()
  await group.clock.advance(300)
  await group.write((view) => {
    for (const nodeId of ids) view.create('task', assignedTask({ id: `first-${nodeId}`, nodeId }))
  })
  await group.clock.advance(4)
  assert.ok(sessions.every((session) => session.tasks().length === 1))
  await group.write((view) => view.create('task', assignedTask({ id: 'second', nodeId: 'x0', slot: 2 })))
  await group.clock.advance(10)
  assert.deepEqual(sessions[0]?.tasks(), ['first-x0'])
  await group.clock.advance(20)
  assert.deepEqual(sessions[0]?.tasks(), ['first-x0', 'second'])
  await group.close()
})

test('a manager whose copy is behind what the agent saw serves it only once it has caught up', async () => {
  const group = await setUp(1)
  const session = connect(group.managers[0], 'w1', 3)
  await settle()
  assert.deepEqual(session.frames, [])
  await group.write((view) => view.create('task', assignedTask({ id: 't1', nodeId: 'w1' })))
  await group.write((view) => view.create('task', assignedTask({ id: 't2', nodeId: 'w1', slot: 2 })))
  await settle()
  assert.deepEqual(session.tasks(), ['t1', 't2'])
  const late = connect(group.managers[0], 'w2', 1_000)
  await group.clock.advance(2_100)
  assert.equal(late.closed, true)
  await group.close()
})

test("only a node's newest session counts, on whichever manager", async () => {
  const group = await setUp(2)
  const first = connect(group.managers[0], 'w1')
  await settle()
  const second = connect(group.managers[1], 'w1')
  await group.clock.advance(100)
  assert.equal(first.closed, true)
  assert.equal(second.closed, false)
  await group.close()
})

test('a node is READY with its session, DOWN after three silent seconds, and READY with its next beat', async () => {
  const group = await setUp(1)
  const sessions = ['w1', 'w2', 'w3', 'w4', 'w5'].map((id) => connect(group.managers[0], id))
  await live(group, 1_000, sessions)
  assert.equal(nodeState(group, 'w1'), NodeState.READY)
  await live(group, 2_500, sessions.slice(1))
  assert.equal(nodeState(group, 'w1'), NodeState.READY)
  await live(group, 1_500, sessions.slice(1))
  assert.equal(nodeState(group, 'w1'), NodeState.DOWN)
  assert.equal(nodeState(group, 'w2'), NodeState.READY)
  await live(group, 1_000, sessions)
  assert.equal(nodeState(group, 'w1'), NodeState.READY)
  await group.close()
})

test('session messages keep a node alive without heartbeats', async () => {
  const group = await setUp(2)
  const sessions = ['w1', 'w2', 'w3', 'w4', 'w5'].map((id, at) => connect(group.managers[at % 2], id))
  await live(group, 1_000, sessions)
  for (let at = 0; at < 10; at += 1) {
    for (const { channel, sequence } of sessions.slice(0, 2))
      channel.send({ frame: { $case: 'programmed', value: { assignmentSequence: sequence } } })
    await live(group, 1_000, sessions.slice(3))
  }
  assert.deepEqual(
    ['w1', 'w2', 'w3'].map((id) => nodeState(group, id)),
    [NodeState.READY, NodeState.READY, NodeState.DOWN],
  )
  await group.close()
})

test('heartbeats never enter the log', async () => {
  const group = await setUp(2)
  const sessions = ['w1', 'w2', 'w3', 'w4', 'w5'].map((id, at) => connect(group.managers[at % 2], id))
  await live(group, 1_000, sessions)
  const index = group.managers[0]?.store.view((view) => view.index)
  await live(group, 5_000, sessions)
  assert.equal(
    group.managers[0]?.store.view((view) => view.index),
    index,
  )
  await group.close()
})

test('a status is acknowledged once it is committed, through a follower too', async () => {
  const group = await setUp(2)
  await group.write((view) => view.create('task', assignedTask({ id: 't1', nodeId: 'w1' })))
  const session = connect(group.managers[1], 'w1')
  await settle()
  const status = TaskStatus.fromPartial({ state: TaskState.RUNNING, message: 'started' })
  session.channel.send({ frame: { $case: 'statuses', value: { sequence: 7, updates: [{ taskId: 't1', status }] } } })
  await group.clock.advance(60)
  assert.deepEqual(session.frames.at(-1), { $case: 'statusAck', value: { sequence: 7 } })
  assert.equal(
    group.managers[1]?.store.view((view) => view.get('task', 't1')?.status?.state),
    TaskState.RUNNING,
  )
  await group.close()
})

test('a follower sends undelivered reports to the new leader', async () => {
  const group = await setUp(3)
  await group.write((view) => view.create('task', assignedTask({ id: 't1', nodeId: 'w1' })))
  const session = connect(group.managers[2], 'w1')
  await group.clock.advance(50)
  for (const manager of group.managers) manager.lead(undefined)
  const status = TaskStatus.fromPartial({ state: TaskState.FAILED, error: 'task: non-zero exit (1)' })
  session.channel.send({ frame: { $case: 'statuses', value: { sequence: 1, updates: [{ taskId: 't1', status }] } } })
  await group.clock.advance(500)
  assert.ok(!session.frames.some((frame) => frame.$case === 'statusAck'))
  for (const [at, manager] of group.managers.entries())
    manager.lead(at === 1 ? { here: true } : { here: false, nodeId: '1', address: 'm1' })
  await group.clock.advance(500)
  assert.ok(session.frames.some((frame) => frame.$case === 'statusAck'))
  assert.equal(session.closed, false)
  await group.close()
})

test('the observed state of a task never moves backwards', async () => {
  const group = await setUp(1)
  await group.write((view) => view.create('task', assignedTask({ id: 't1', nodeId: 'w1' })))
  const session = connect(group.managers[0], 'w1')
  await settle()
  for (const [sequence, state] of [TaskState.RUNNING, TaskState.PREPARING].entries()) {
    const status = TaskStatus.fromPartial({ state })
    session.channel.send({
      frame: { $case: 'statuses', value: { sequence: sequence + 1, updates: [{ taskId: 't1', status }] } },
    })
    await group.clock.advance(60)
  }
  assert.equal(
    group.managers[0]?.store.view((view) => view.get('task', 't1')?.status?.state),
    TaskState.RUNNING,
  )
  await group.close()
})

test('a manager without a leader for two seconds reports it with its heartbeats', async () => {
  const group = await setUp(2)
  const session = connect(group.managers[1], 'w1')
  await live(group, 1_000, [session])
  assert.equal(session.beat()?.healthy, true)
  group.managers[1]?.lead(undefined)
  await group.clock.advance(1_500)
  assert.equal(session.beat()?.healthy, true)
  await group.clock.advance(1_000)
  assert.deepEqual(session.beat(), { periodMs: 500, healthy: false, reason: 'no-leader' })
  await group.close()
})

test('a manager reports a stalled store in its heartbeat replies', async () => {
  const group = await setUp(2)
  const session = connect(group.managers[1], 'w1')
  await live(group, 1_000, [session])
  group.managers[1]?.stall(1_900)
  assert.equal(session.beat()?.healthy, true)
  group.managers[1]?.stall(2_100)
  assert.deepEqual(session.beat(), { periodMs: 500, healthy: false, reason: 'store-stands-still' })
  await group.close()
})

test('a new heartbeat period reaches all agents immediately and sets the timeout', async () => {
  const group = await setUp(2)
  const sessions = ['w1', 'w2', 'w3', 'w4', 'w5'].map((id, at) => connect(group.managers[at % 2], id))
  await live(group, 1_000, sessions)
  await setHeartbeat(group, 4)
  for (const session of sessions) assert.equal(session.heard()?.periodMs, 4_000)
  await live(group, 11_000, sessions.slice(1))
  assert.equal(nodeState(group, 'w1'), NodeState.READY)
  await live(group, 2_000, sessions.slice(1))
  assert.equal(nodeState(group, 'w1'), NodeState.DOWN)
  // After the period is shortened, a node that still uses the long period is not declared down.
  await group.clock.advance(2_900)
  await setHeartbeat(group, 0.5)
  assert.equal(sessions[1]?.heard()?.periodMs, 500)
  await group.clock.advance(1_000)
  assert.equal(nodeState(group, 'w2'), NodeState.READY)
  await live(group, 3_500, sessions.slice(2))
  assert.equal(nodeState(group, 'w2'), NodeState.DOWN)
  await group.close()
})

/** Returns a cluster whose only node is that of its manager, after a minute of slow heartbeats. */
async function startAlone(): Promise<{ readonly group: Group; readonly own: TestSession }> {
  const group = await setUp(1)
  await group.write((view) => {
    for (const { id } of [...view.list('node')]) view.remove('node', id)
    view.create('node', Node.fromPartial({ id: '0', role: NodeRole.MANAGER }))
  })
  const own = connect(group.managers[0], '0')
  await settle()
  for (let beat = 0; beat < 12; beat += 1) {
    own.beat()
    await group.clock.advance(5_000)
    assert.equal(nodeState(group, '0'), NodeState.READY)
  }
  return { group, own }
}

test('the only node sends slow heartbeats, except in a new session and while its manager has a problem', async () => {
  const { group, own } = await startAlone()
  const [welcome] = own.frames
  assert.equal(welcome?.$case === 'welcome' && welcome.value.heartbeatPeriodMs, 500)
  assert.equal(own.heard()?.periodMs, 5_000)
  assert.equal(group.managers[0]?.dispatcher.silenceMs('0'), 0)
  group.managers[0].stall(3_000)
  await live(group, 500, [own])
  assert.equal(own.heard()?.periodMs, 500)
  await group.close()
})

for (const [failed, survivor] of [
  ['0', 'second'],
  ['second', '0'],
] as const) {
  test(`node "${failed}" is down 3 s after its last heartbeat, also just after the second node has joined`, async () => {
    const { group, own } = await startAlone()
    await group.write((view) => view.create('node', Node.fromPartial({ id: 'second' })))
    const sessions = { '0': own, second: connect(group.managers[0], 'second') }
    await settle()
    assert.equal(own.heard()?.periodMs, 500)
    await live(group, 2_500, [sessions[survivor]])
    assert.equal(nodeState(group, failed), NodeState.READY)
    await live(group, 1_000, [sessions[survivor]])
    assert.deepEqual([nodeState(group, failed), nodeState(group, survivor)], [NodeState.DOWN, NodeState.READY])
    await group.close()
  })
}

async function setHeartbeat(group: Group, seconds: number): Promise<void> {
  await group.write((view) => {
    const cluster = view.cluster()
    if (cluster)
      view.update(
        'cluster',
        Cluster.fromPartial({ ...cluster, spec: { ...cluster.spec, heartbeatPeriodNs: seconds * 1e9 } }),
      )
  })
  await settle()
}

test('a withdrawal waits until every node with a session has programmed what concerns it, on all managers', async () => {
  const group = await setUp(2)
  const sessions = [
    connect(group.managers[0], 'w1'),
    connect(group.managers[1], 'w2'),
    ...['w3', 'w4', 'w5'].map((id) => connect(group.managers[0], id)),
  ]
  await live(group, 1_000, sessions)
  const tracker = group.managers[0]?.dispatcher.programmed
  assert.ok(tracker)
  const index = (): number => group.managers[0]?.store.view((view) => view.index) ?? 0
  assert.equal(tracker.allProgrammedSince(index()), true)
  await group.write((view) => view.create('task', assignedTask({ id: 't2', nodeId: 'w2' })))
  const targetIndex = index()
  await group.clock.advance(300)
  assert.equal(tracker.allProgrammedSince(targetIndex), false, 'w2 has not told yet')
  let changes = 0
  tracker.onChange(() => {
    changes += 1
  })
  const second = sessions[1]
  second?.channel.send({ frame: { $case: 'programmed', value: { assignmentSequence: second.sequence } } })
  await group.clock.advance(100)
  assert.equal(tracker.allProgrammedSince(targetIndex), true)
  assert.ok(changes > 0)
  assert.equal(group.managers[1]?.dispatcher.programmed.allProgrammedSince(0), false, 'a follower does not know')
  await group.close()
})

test('a withdrawal waits for a node that changes managers, and for none that is down', async () => {
  const group = await setUp(2)
  const held = [
    connect(group.managers[0], 'w1'),
    connect(group.managers[0], 'w3'),
    connect(group.managers[0], 'w4'),
    connect(group.managers[0], 'w5'),
  ]
  const roaming = connect(group.managers[1], 'w2')
  await live(group, 1_000, [...held, roaming])
  const tracker = group.managers[0]?.dispatcher.programmed
  assert.ok(tracker)
  const index = (): number => group.managers[0]?.store.view((view) => view.index) ?? 0
  assert.equal(tracker.allProgrammedSince(index()), true)
  roaming.channel.close()
  await live(group, 1_000, held)
  assert.equal(tracker.allProgrammedSince(index()), false, 'it goes on as it was last told')
  const again = connect(group.managers[0], 'w2')
  await live(group, 1_000, [...held, again])
  assert.equal(tracker.allProgrammedSince(index()), true)
  let changes = 0
  tracker.onChange(() => (changes += 1))
  again.channel.close()
  // Its earlier silence has given it more time.
  await live(group, 6_000, held)
  assert.equal(nodeState(group, 'w2'), NodeState.DOWN)
  assert.equal(tracker.allProgrammedSince(index()), true)
  assert.ok(changes > 0)
  await group.close()
})

test('a withdrawal waits for the nodes of a manager that is silent', async () => {
  const group = await setUp(2)
  const held = ['w1', 'w3', 'w4', 'w5'].map((id) => connect(group.managers[0], id))
  const lost = connect(group.managers[1], 'w2')
  await live(group, 1_000, [...held, lost])
  const tracker = group.managers[0]?.dispatcher.programmed
  assert.ok(tracker)
  assert.equal(tracker.allProgrammedSince(group.managers[0]?.store.view((view) => view.index) ?? 0), true)
  await group.managers[1]?.dispatcher.stop()
  await group.write((view) => view.create('task', assignedTask({ id: 't2', nodeId: 'w2' })))
  const targetIndex = group.managers[0]?.store.view((view) => view.index) ?? 0
  await live(group, 1_500, held)
  assert.equal(tracker.allProgrammedSince(targetIndex), false)
  await live(group, 2_500, held)
  assert.equal(tracker.allProgrammedSince(targetIndex), true, 'w2 is down')
  await group.close()
})

test('when a follower vanishes, its nodes have a whole detection period', async () => {
  const group = await setUp(2)
  const held = [
    connect(group.managers[0], 'w1'),
    connect(group.managers[0], 'w2'),
    connect(group.managers[0], 'w3'),
    connect(group.managers[0], 'w4'),
  ]
  const lost = connect(group.managers[1], 'w5')
  await live(group, 1_000, [...held, lost])
  await group.managers[1]?.dispatcher.stop()
  await live(group, 2_500, held)
  assert.equal(nodeState(group, 'w5'), NodeState.UNKNOWN)
  await live(group, 1_500, held)
  assert.equal(nodeState(group, 'w5'), NodeState.DOWN)
  assert.equal(nodeState(group, 'w1'), NodeState.READY)
  await group.close()
})

test('a node that was silent before its manager vanished is given no new period', async () => {
  const group = await setUp(2)
  const held = [
    connect(group.managers[0], 'w1'),
    connect(group.managers[0], 'w2'),
    connect(group.managers[0], 'w3'),
    connect(group.managers[0], 'w4'),
  ]
  const lost = connect(group.managers[1], 'w5')
  await live(group, 1_000, [...held, lost])
  await live(group, 2_000, held)
  await group.managers[1]?.dispatcher.stop()
  await live(group, 1_500, held)
  assert.equal(nodeState(group, 'w5'), NodeState.DOWN)
  await group.close()
})

test('a session without a hello is ended', async () => {
  const group = await setUp(1)
  const { near, far } = channelPair<DispatcherFrame, AgentFrame>()
  let closed = false
  near.onClosed(() => {
    closed = true
  })
  group.managers[0]?.dispatcher.session(far, { nodeId: 'w1', role: NodeRole.WORKER })
  await group.clock.advance(10_100)
  assert.equal(closed, true)
  await group.close()
})

test('a node that is not in the cluster is refused', async () => {
  const group = await setUp(1)
  const session = connect(group.managers[0], 'stranger')
  await group.clock.advance(2_100)
  assert.equal(session.closed, true)
  assert.deepEqual(session.frames, [])
  await group.close()
})

const statusOf = (group: Group, id: string): TaskStatus | undefined =>
  group.managers[0]?.store.view((view) => view.get('task', id)?.status)

function statuses(taskIds: readonly string[], parts: Partial<TaskStatus>): AgentFrame {
  const status = { ...TaskStatus.fromPartial({ state: TaskState.RUNNING }), ...parts }
  return {
    frame: { $case: 'statuses', value: { sequence: 1, updates: taskIds.map((taskId) => ({ taskId, status })) } },
  }
}

const described = (parts: Partial<NodeDescription>): AgentFrame => ({
  frame: { $case: 'description', value: { ...NodeDescription.fromPartial({}), ...parts } },
})

const HOSTILE_FRAMES: Readonly<Record<string, AgentFrame>> = {
  'a status that is too large for the store': statuses(['w1', 'w2', 'w3'], { error: 'x'.repeat(1_100_000) }),
  'a time that is no date': statuses(['w1'], { timestampMs: Number.MAX_SAFE_INTEGER }),
  'a state that does not exist': statuses(['w1'], { state: 9_999 as TaskState }),
  'a description that is too large for the store': described({ localSubnets: ['x'.repeat(1_100_000)] }),
  'descriptions that are too large together': described({ localSubnets: ['x'.repeat(400_000)] }),
}

for (const [name, frame] of Object.entries(HOSTILE_FRAMES))
  test(`workers do not hold up the reports of others with ${name}`, async () => {
    const group = await setUp(2)
    const ids = ['w1', 'w2', 'w3', 'w4']
    for (const id of ids) await group.write((view) => view.create('task', assignedTask({ id, nodeId: id })))
    const sessions = ids.map((id) => connect(group.managers[1], id))
    await group.clock.advance(50)
    for (const session of sessions.slice(0, 3)) session.channel.send(frame)
    sessions[3]?.channel.send(statuses(['w4'], {}))
    await group.clock.advance(150)
    assert.equal(statusOf(group, 'w4')?.state, TaskState.RUNNING)
    const { state = Infinity, timestampMs = NaN } = statusOf(group, 'w1') ?? {}
    assert.ok(state <= TaskState.RUNNING)
    assert.match(new Date(timestampMs).toISOString(), /^\d{4}-/)
    await group.close()
  })

test("a node's name cannot send escape sequences to the terminals of users", async () => {
  const group = await setUp(2)
  const session = connect(group.managers[1], 'w1')
  const hostname = () => group.managers[1]?.store.view((view) => view.get('node', 'w1')?.description?.hostname)
  for (const name of ['plain', '\u001b[2Jhostile']) {
    await group.clock.advance(50)
    session.channel.send(described({ hostname: name }))
    await group.clock.advance(150)
    assert.equal(hostname(), 'plain')
  }
  await group.close()
})

test("a worker is believed about its hostname, engine labels, resources and addresses, but sets no node's labels", async () => {
  const group = await setUp(2)
  const session = connect(group.managers[1], 'w1')
  const claims = {
    hostname: 'vault',
    engine: { labels: { safe: 'yes' } },
    resources: { memoryBytes: 2 ** 50 },
    dataPathAddress: '192.0.2.2',
    localSubnets: ['10.0.0.0/9'],
  }
  await group.clock.advance(50)
  session.channel.send(described(NodeDescription.fromPartial(claims)))
  await group.clock.advance(150)
  const node = group.managers[1]!.store.view((view) => view.get('node', 'w1'))!
  assert.partialDeepStrictEqual(node.description, claims)
  const constraints = ['node.hostname==vault', 'engine.labels.safe==yes', 'node.labels.safe==yes']
  assert.deepEqual(
    constraints.map((each) => meetsConstraints([each], node)),
    [true, true, false],
  )
  await group.close()
})

test('a large batch is acknowledged when all its parts are written', async () => {
  const group = await setUp(2)
  const ids = Array.from({ length: 600 }, (_, at) => `t${at}`)
  for (const id of ids) await group.write((view) => view.create('task', assignedTask({ id, nodeId: 'w1' })))
  const session = connect(group.managers[1], 'w1')
  await group.clock.advance(50)
  session.channel.send(statuses(ids, { error: 'x'.repeat(4_000) }))
  const acks = (): readonly number[] =>
    session.frames.flatMap((frame) => (frame.$case === 'statusAck' ? [frame.value.sequence] : []))
  for (let round = 0; round < 200 && !acks().includes(1); round += 1) await group.clock.advance(1)
  assert.deepEqual(acks(), [0, 0, 1])
  assert.ok(ids.every((id) => statusOf(group, id)?.state === TaskState.RUNNING))
  await group.close()
})

test('a node that is too old for this build gets no session, and one of the oldest supported build does', async () => {
  const group = await setUp(1)
  const tooOld = connect(group.managers[0], 'w1', 0, OLDEST_LEVEL - 1)
  const oldest = connect(group.managers[0], 'w2', 0, OLDEST_LEVEL)
  await settle()
  assert.deepEqual([tooOld.closed, tooOld.frames, oldest.frames[0]?.$case], [true, [], 'welcome'])
})
