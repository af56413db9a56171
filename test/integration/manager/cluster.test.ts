import assert from 'node:assert/strict'
import { existsSync, readFileSync } from 'node:fs'
import path from 'node:path'
import { Readable } from 'node:stream'
import { test } from 'node:test'
import { connect } from 'node:tls'
import { ControlService } from '../../../proto/gen/control.ts'
import { ManagerPhase } from '../../../proto/gen/local.ts'
import { NodeRole, Reachability, type Node } from '../../../proto/gen/objects.ts'
import { EssaimError } from '../../../src/shared/base/errors.ts'
import { identify } from '../../../src/shared/base/process-identity.ts'
import { encodeHello } from '../../../src/manager/raft/transport/link.ts'
import { framed } from '../../../src/manager/raft/transport/wire.ts'
import { openManagerChannel, serverStream } from '../../../src/manager/rpc/client.ts'
import { TestSwarm, until, type TestNode } from './swarm-nodes.ts'

const LIMIT = { timeout: 180_000 }

/** Returns each node's state: leader, reachable, unreachable or worker. */
function summary(nodes: readonly Node[]): Readonly<Record<string, string>> {
  return Object.fromEntries(
    nodes.map((node) => {
      if (!node.manager) return [node.id, 'worker']
      if (node.manager.leader) return [node.id, 'leader']
      return [node.id, node.manager.reachability === Reachability.REACHABLE ? 'reachable' : 'unreachable']
    }),
  )
}

function codeOf(error: unknown): string {
  return error instanceof EssaimError ? error.code : ''
}

async function threeManagers(swarm: TestSwarm): Promise<readonly [TestNode, TestNode, TestNode]> {
  const one = await swarm.add()
  const two = await swarm.add()
  const three = await swarm.add()
  await one.init()
  const { manager } = await one.tokens()
  await two.join(one, manager)
  // Join through a follower, which forwards the request.
  await three.join(two, manager)
  await until(
    'all vote',
    () => one.status(),
    ({ managerState }) => managerState?.managerCount === 3,
  )
  return [one, two, three]
}

test(
  'managers join by token, each responds for the cluster, and a killed leader is followed by another',
  LIMIT,
  async () => {
    await using swarm = new TestSwarm()
    const [one, two, three] = await threeManagers(swarm)
    assert.deepEqual(summary(await three.nodes()), {
      [one.id]: 'leader',
      [two.id]: 'reachable',
      [three.id]: 'reachable',
    })

    one.killManager()
    const cluster = await two.cluster()
    const written = await two.control.updateCluster({
      version: cluster.meta?.version ?? 0,
      spec: cluster.spec,
      rotateWorkerToken: true,
      rotateManagerToken: false,
      rotateUnlockKey: false,
    })
    assert.notEqual(written.rootCa?.joinTokens?.worker, cluster.rootCa?.joinTokens?.worker)

    // The manager restarts, and catches up with the writes that it missed.
    const back = await until(
      'the killed manager is back',
      () => one.tokens(),
      ({ worker }) => worker === written.rootCa?.joinTokens?.worker,
    )
    assert.equal(back.manager, cluster.rootCa?.joinTokens?.manager)
    await until(
      'all are reachable',
      () => three.nodes(),
      (nodes) => !Object.values(summary(nodes)).includes('unreachable'),
    )
  },
)

test('nodes, including the leader, can be promoted and demoted, except the last manager', LIMIT, async () => {
  await using swarm = new TestSwarm()
  const one = await swarm.add()
  const two = await swarm.add()
  await one.init()
  await two.join(one, (await one.tokens()).worker)
  assert.equal(two.swarm.status().state, 'active')
  await assert.rejects(two.nodes(), {
    code: 'not-a-manager',
    message: /Worker nodes can't be used to view or modify cluster state/,
  })

  await one.setRole(two.id, NodeRole.MANAGER)
  await until(
    'the role is in the store',
    () => one.control.getNode({ reference: two.id }),
    ({ role }) => role === NodeRole.MANAGER,
  )
  two.noticeRole(NodeRole.MANAGER)
  await until(
    'it votes',
    () => one.status(),
    ({ managerState }) => managerState?.managerCount === 2,
  )
  await until(
    'it serves',
    () => two.nodes(),
    (nodes) => nodes.length === 2,
  )

  await two.setRole(one.id, NodeRole.WORKER)
  await until(
    'the leader has become a worker',
    () => one.status(),
    ({ state, manager, managerState }) =>
      state === 'active' && !manager && managerState === undefined && one.swarm.identity()?.role === 'worker',
  )
  assert.equal(existsSync(path.join(one.dataRoot, 'swarm/raft')), false, 'nothing of the log is left')
  assert.deepEqual(summary(await two.nodes()), { [one.id]: 'worker', [two.id]: 'leader' })

  await assert.rejects(two.setRole(two.id, NodeRole.WORKER), {
    code: 'last-manager',
    message: /attempting to demote the last manager of the swarm/,
  })
})

test('joins that must not succeed leave no swarm behind', LIMIT, async () => {
  await using swarm = new TestSwarm()
  const one = await swarm.add()
  const other = await swarm.add()
  const joiner = await swarm.add()
  await one.init()
  await other.init()
  const { worker } = await one.tokens()
  const { worker: othersToken } = await other.tokens()
  const wrongSecret = `${worker.slice(0, -3)}000`
  await assert.rejects(joiner.join(one, 'SWMTKN-1-nonsense'), { code: 'invalid-join-token' })
  await assert.rejects(joiner.join(one, wrongSecret), {
    code: 'join-token-refused',
    message: 'A valid join token is necessary to join this cluster',
  })
  await assert.rejects(joiner.join(one, othersToken), { code: 'root-ca-mismatch' })
  await assert.rejects(joiner.joinAt(`${joiner.address}:1`, worker), { code: 'no-manager-answers' })
  assert.equal(joiner.swarm.status().state, 'inactive')
  assert.match(readFileSync(path.join(one.dataRoot, 'manager.log'), 'utf8'), /certificate refused/)

  await joiner.join(one, worker)
  await assert.rejects(joiner.join(other, othersToken), { code: 'swarm-exists' })
  await assert.rejects(joiner.init(), { code: 'swarm-exists' })
})

test('a rotated token is refused', LIMIT, async () => {
  await using swarm = new TestSwarm()
  const one = await swarm.add()
  const joiner = await swarm.add()
  await one.init()
  const before = await one.cluster()
  await one.control.updateCluster({
    version: before.meta?.version ?? 0,
    spec: before.spec,
    rotateWorkerToken: true,
    rotateManagerToken: false,
    rotateUnlockKey: false,
  })
  await assert.rejects(joiner.join(one, before.rootCa?.joinTokens?.worker ?? ''), { code: 'join-token-refused' })
  await joiner.join(one, (await one.tokens()).worker)
})

test(
  'a restarted essaimd adopts its manager, a stopped one ends it, and calls wait until it is ready',
  LIMIT,
  async () => {
    await using swarm = new TestSwarm()
    const one = await swarm.add()
    const id = await one.init()
    const pid = one.swarm.manager.pid
    await one.restartDaemon()
    assert.equal((await one.nodes()).length, 1)
    assert.equal(one.swarm.manager.pid, pid)
    assert.equal(one.id, id)

    await one.stopDaemon()
    assert.equal(identify(pid ?? 0), undefined)
    await one.start()
    await until(
      'it serves again',
      () => one.nodes(),
      (nodes) => nodes.length === 1,
    )
    assert.notEqual(one.swarm.manager.pid, pid)
    assert.equal(one.id, id)
  },
)

test('a removed node joins again with a token that was not rotated', LIMIT, async () => {
  await using swarm = new TestSwarm()
  const one = await swarm.add()
  const two = await swarm.add()
  await one.init()
  const { worker } = await one.tokens()
  await two.join(one, worker)
  await one.control.removeNode({ reference: two.id, force: true })
  await two.swarm.leave({ force: true })
  await two.join(one, worker)
  assert.equal(summary(await one.nodes())[two.id], 'worker')
})

test('a demoted manager loses the streams that it has opened before', LIMIT, async (t) => {
  await using swarm = new TestSwarm()
  const one = await swarm.add()
  const two = await swarm.add()
  await one.init()
  await two.join(one, (await one.tokens()).manager)
  const { manager } = await one.control.getNode({ reference: one.id })
  const channel = openManagerChannel(manager!.address, two.swarm.identity()!.credentials)
  t.after(() => channel.close())
  const events = serverStream(channel, ControlService.watch, { kinds: [], afterStoreIndex: 0 }, t.signal)
  await events.next()
  await until(
    'it votes',
    () => one.status(),
    ({ managerState }) => managerState?.managerCount === 2,
  )
  await one.setRole(two.id, NodeRole.WORKER)
  await assert.rejects(Readable.from(events).toArray(), { code: 'rpc-failed' })
})

test('a demoted manager is refused on the Raft port until it is promoted again', LIMIT, async (t) => {
  await using swarm = new TestSwarm()
  const one = await swarm.add()
  const two = await swarm.add()
  const managersAre = (count: number): Promise<unknown> =>
    until(
      `${count} managers vote`,
      () => one.status(),
      ({ managerState }) => managerState?.managerCount === count,
    )
  await one.init()
  await two.join(one, (await one.tokens()).manager)
  await managersAre(2)
  const { id } = two
  const { certificate: cert, privateKey: key } = two.swarm.identity()!.credentials
  await one.setRole(id, NodeRole.WORKER)
  await until(
    'it is a worker',
    () => one.control.getNode({ reference: id }),
    ({ role }) => role === NodeRole.WORKER,
  )
  // It claims a member id that the other manager has never heard of, as a manager that joined later would.
  const socket = connect({ host: one.address, port: 7946, cert, key, rejectUnauthorized: false })
  t.after(() => socket.destroy())
  socket.write(framed(encodeHello({ raftId: 99, nodeId: id, address: 'x:1', raftPort: 1 }, 1, 'messages', 0)))
  const response = await new Promise((resolve) => socket.on('error', resolve).on('close', resolve).on('data', resolve))
  assert.ok(!Buffer.isBuffer(response))
  await one.setRole(id, NodeRole.MANAGER)
  await until(
    'the demotion is forgotten',
    () => one.cluster(),
    ({ demotedNodes }) => !(id in demotedNodes),
  )
})

test('a manager that was demoted while it was down learns of it when it comes back', LIMIT, async () => {
  await using swarm = new TestSwarm()
  const [one, two, three] = await threeManagers(swarm)
  const id = three.id
  await three.stopDaemon()
  await until(
    'it is missed',
    () => one.nodes(),
    (nodes) => summary(nodes)[id] === 'unreachable',
  )
  await two.setRole(id, NodeRole.WORKER)
  await until(
    'the group is smaller',
    () => one.status(),
    ({ managerState }) => managerState?.managerCount === 2,
  )
  await three.start()
  await until(
    'it is a worker',
    () => three.status(),
    ({ state, managerState }) =>
      state === 'active' && managerState === undefined && three.swarm.identity()?.role === 'worker',
  )
  assert.equal(three.id, id)
})

test('a cluster that lost its quorum is recovered from one manager', LIMIT, async () => {
  await using swarm = new TestSwarm()
  const [one, two, three] = await threeManagers(swarm)
  const tokens = await one.tokens()
  await two.stopDaemon()
  await three.stopDaemon()
  await until(
    'the quorum is lost',
    () => one.cluster().then(() => '', codeOf),
    (code) => code === 'no-leader' || code === 'no-quorum',
  )

  assert.equal(await one.init({ forceNewCluster: true }), one.id)
  assert.deepEqual(await one.tokens(), tokens, 'what was stored is still there')
  const nodes = await until(
    'the others are workers',
    () => one.nodes(),
    (all) => Object.values(summary(all)).filter((each) => each === 'worker').length === 2,
  )
  assert.equal(nodes.find((node) => node.id === one.id)?.manager?.leader, true)
})

test('an autolocked manager waits for its key, and reports it', LIMIT, async () => {
  await using swarm = new TestSwarm()
  const one = await swarm.add()
  await one.init({ spec: { autoLockManagers: true } })
  const key = await one.swarm.manager.unlockKey()
  assert.match(key, /^SWMKEY-1-/)
  assert.match(readFileSync(path.join(one.dataRoot, 'swarm/certificates/swarm-node.key'), 'utf8'), /ENCRYPTED/)

  await one.stopDaemon()
  await one.start()
  await until(
    'it is locked',
    () => one.status(),
    ({ state }) => state === 'locked',
  )
  await assert.rejects(one.nodes(), { code: 'swarm-locked', message: /Swarm is encrypted and needs to be unlocked/ })
  await assert.rejects(one.swarm.leave({ force: false }), { message: /Swarm is encrypted and locked/ })
  await assert.rejects(one.swarm.manager.unlock('SWMKEY-1-AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA'), {
    code: 'invalid-unlock-key',
  })
  await one.swarm.manager.unlock(key)
  assert.equal((await one.nodes()).length, 1)
  await assert.rejects(one.swarm.manager.unlock(key), { code: 'not-locked' })
})

test('a worker can leave, a manager needs --force, and no cluster data stays on disk', LIMIT, async () => {
  await using swarm = new TestSwarm()
  const one = await swarm.add()
  const two = await swarm.add()
  const three = await swarm.add()
  await assert.rejects(one.swarm.leave({ force: false }), { code: 'no-swarm' })
  await one.init()
  const { worker, manager } = await one.tokens()
  await two.join(one, manager)
  await three.join(one, worker)
  const twoId = two.id
  const threeId = three.id
  await three.swarm.leave({ force: false })
  assert.equal(three.swarm.status().state, 'inactive')
  assert.equal(existsSync(path.join(three.dataRoot, 'swarm')), false)
  await one.control.removeNode({ reference: threeId, force: true })

  await until(
    'two votes',
    () => one.status(),
    ({ managerState }) => managerState?.managerCount === 2,
  )
  await assert.rejects(two.swarm.leave({ force: false }), {
    code: 'manager-leaves',
    message: /participating as a manager/,
  })
  await two.swarm.leave({ force: true })
  await until(
    'the group is smaller',
    () => one.status(),
    ({ managerState }) => managerState?.managerCount === 1,
  )
  assert.equal(existsSync(path.join(two.dataRoot, 'swarm')), false)
  await one.control.removeNode({ reference: twoId, force: true })
  assert.equal((await one.nodes()).length, 1)

  await assert.rejects(one.swarm.leave({ force: false }), {
    message: /Removing the last manager erases all current state of the swarm/,
  })
  await one.swarm.leave({ force: true })
  assert.equal(one.swarm.status().state, 'inactive')
})

test('a port that is taken fails the init and is named', LIMIT, async () => {
  await using swarm = new TestSwarm()
  const one = await swarm.add()
  const { createServer } = await import('node:net')
  // A node may dial this address, and an open connection would keep the server from closing.
  const holder = createServer((socket) => socket.destroy())
  await new Promise<void>((resolve) => holder.listen(2377, one.address, resolve))
  try {
    await assert.rejects(one.init(), {
      code: 'port-not-available',
      message: new RegExp(`listen tcp ${one.address}:2377: bind: address already in use`),
    })
    assert.equal(one.swarm.status().state, 'inactive')
  } finally {
    await new Promise((resolve) => holder.close(resolve))
  }
  await one.init()
  assert.equal(one.swarm.status().managerState?.phase, ManagerPhase.RUNNING)
})
