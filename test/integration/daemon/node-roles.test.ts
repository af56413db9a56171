/** How nodes follow the role that the cluster has for them: real managers and agents, with a fake executor. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { closeSync, globSync, openSync, readdirSync, renameSync, rmSync, writeFileSync, writeSync } from 'node:fs'
import { readFile } from 'node:fs/promises'
import { createServer } from 'node:net'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { ClusterSpec, NodeRole, NodeState } from '../../../proto/gen/objects.ts'
import { WIREGUARD_LINK } from '../../../src/overlay/index.ts'
import { flipBit } from '../../kit/bit-rot.ts'
import { TestSwarm, until, type TestNode } from '../manager/swarm-nodes.ts'

const LIMIT = { timeout: 180_000 }

let swarm: TestSwarm
let one: TestNode
let two: TestNode

before(async () => {
  swarm = new TestSwarm({ agents: true })
  one = await swarm.add()
  two = await swarm.add()
  await one.init()
  await two.join(one, (await one.tokens()).worker)
  await isReady(two)
}, LIMIT)
after(() => swarm[Symbol.asyncDispose](), LIMIT)

async function isReady(node: TestNode): Promise<void> {
  await until(
    `${node.address} is ready`,
    () => one.control.getNode({ reference: node.id }),
    ({ status }) => status?.state === NodeState.READY,
  )
}

async function hasRole(id: string, role: NodeRole): Promise<void> {
  await until(
    'the role is in the store',
    () => one.control.getNode({ reference: id }),
    (node) => node.role === role,
  )
}

async function serves(node: TestNode, managers: number): Promise<void> {
  await until(
    `${node.address} is one of ${String(managers)} managers`,
    () => node.status(),
    ({ managerState }) => managerState?.managerCount === managers,
  )
  await until(
    'it responds for the cluster',
    () => node.nodes(),
    (nodes) => nodes.some(({ id }) => id === node.id),
  )
  assert.equal(node.swarm.identity()?.role, 'manager')
}

async function isDown(id: string): Promise<void> {
  await until(
    'it is missed',
    () => one.control.getNode({ reference: id }),
    ({ status }) => status?.state === NodeState.DOWN,
  )
}

test('a node whose agent finds its database corrupt gets everything from the managers again', LIMIT, async () => {
  const { id } = two
  await two.stopDaemon()
  await isDown(id)
  writeFileSync(join(two.dataRoot, 'worker/CURRENT'), '')
  await two.start()
  await isReady(two)
})

test('a node whose agent cannot open its database reports it, and continues once it can', LIMIT, async () => {
  const { id } = two
  const directory = join(two.dataRoot, 'worker')
  await two.stopDaemon()
  await isDown(id)
  rmSync(directory, { recursive: true })
  writeFileSync(directory, 'in the way')
  await two.start()
  await until(
    'it says so',
    () => Promise.resolve(two.agentFailure),
    (failure) => failure.startsWith(`cannot open the database of the agent in ${directory}: `),
  )
  rmSync(directory)
  await isReady(two)
  assert.equal(two.agentFailure, '')
})

test('a node stays active while it is promoted and demoted', LIMIT, async () => {
  const states = new Set<string>()
  const watch = setInterval(() => states.add(two.swarm.status().state), 1)
  try {
    await one.setRole(two.id, NodeRole.MANAGER)
    await serves(two, 2)
    await one.setRole(two.id, NodeRole.WORKER)
    await until(
      'it is a worker',
      () => Promise.resolve(two.swarm.identity()?.role),
      (role) => role === 'worker',
    )
  } finally {
    clearInterval(watch)
  }
  assert.deepEqual([...states], ['active'])
})

test('a node that is promoted while it is stopped becomes a manager when it starts', LIMIT, async () => {
  const { id } = two
  await two.stopDaemon()
  await one.setRole(id, NodeRole.MANAGER)
  await hasRole(id, NodeRole.MANAGER)
  await two.start()
  await serves(two, 2)
})

test('a node that is promoted as soon as it has joined becomes a manager', LIMIT, async () => {
  const three = await swarm.add()
  await three.join(one, (await one.tokens()).worker)
  await one.setRole(three.id, NodeRole.MANAGER)
  await serves(three, 3)
})

test('a manager with a corrupt log says what to do, and a demotion and a promotion repair it', LIMIT, async () => {
  const { id } = two
  await two.stopDaemon()
  corruptLog(join(two.dataRoot, 'swarm/raft'))
  await two.start()
  const { error } = await until(
    'it has failed',
    () => two.status(),
    (status) => status.state === 'error',
  )
  assert.match(
    error,
    /^raft log .* is corrupt at offset \d+: .* run "essaim node demote" and then "essaim node promote"/,
  )

  await one.setRole(id, NodeRole.WORKER)
  await until(
    'it is a worker',
    () => two.status(),
    (status) =>
      status.state === 'active' && status.managerState === undefined && two.swarm.identity()?.role === 'worker',
  )
  await one.setRole(id, NodeRole.MANAGER)
  await serves(two, 3)
})

test('a manager without a log, as after a crash during its join, joins again by itself', LIMIT, async () => {
  await two.stopDaemon()
  rmSync(join(two.dataRoot, 'swarm/raft'), { recursive: true })
  await two.start()
  await serves(two, 3)
})

test('a manager whose port is taken says so, and starts once the port is free', LIMIT, async () => {
  await two.stopDaemon()
  const squatter = createServer((socket) => socket.destroy()).unref()
  await once(squatter.listen(2377, two.address), 'listening')
  await two.start()
  await until(
    'it says so',
    () => two.status(),
    ({ error }) => error.endsWith('address already in use'),
  )
  squatter.close()
  await serves(two, 3)
})

test('a manager repairs flipped bits in its record, certificates and keys', LIMIT, async () => {
  await two.stopDaemon()
  for (const file of globSync(join(two.dataRoot, 'swarm/**/*.{json,crt,key}'))) flipBit(file, 80)
  await two.start()
  await serves(two, 3)
})

/** Corrupts the first entry. Because other entries follow it, this cannot be mistaken for a torn write. */
function corruptLog(directory: string): void {
  const [first = ''] = readdirSync(directory)
    .filter((name) => name.endsWith('.seg'))
    .sort()
  const file = openSync(join(directory, first), 'r+')
  writeSync(file, 'damage', 100)
  closeSync(file)
}

/** An interface of this test's own network namespace. */
function setAddress(device: string, address: string): void {
  execFileSync('ip', ['address', 'flush', 'dev', device])
  if (address !== '') execFileSync('ip', ['address', 'add', `${address}/24`, 'dev', device])
}

test('a manager that cannot reach its own advertised address runs tasks anyway', LIMIT, async () => {
  const behindNat = await swarm.add()
  await behindNat.init({ advertiseAddr: '198.18.91.1:12377' })
  const { status } = await until(
    'it is ready',
    () => behindNat.control.getNode({ reference: behindNat.id }),
    (node) => node.status?.state === NodeState.READY,
  )
  assert.equal(status?.address, '198.18.91.1')
})

test('a node uses and reports a changed address, although an encrypted network keeps the old one', LIMIT, async () => {
  const device = 'essaimtest0'
  const peer = WIREGUARD_LINK
  execFileSync('ip', ['link', 'add', device, 'type', 'veth', 'peer', 'name', peer])
  for (const each of [device, peer]) execFileSync('ip', ['link', 'set', each, 'up'])
  try {
    setAddress(device, '198.18.90.1')
    execFileSync('ip', ['address', 'add', '198.18.90.1/32', 'dev', peer])
    const found = await swarm.add()
    const given = await swarm.add()
    const { worker } = await one.tokens()
    await found.joinAt(`${one.address}:2377`, worker, device)
    await given.joinAt(`${one.address}:2377`, worker, '198.18.90.1')
    await isReady(found)
    await isReady(given)

    setAddress(device, '198.18.90.2')
    await until(
      'the managers know the new address',
      () => one.control.getNode({ reference: found.id }),
      ({ description }) => description?.dataPathAddress === '198.18.90.2',
    )
    await until(
      'its tunnels use it',
      () => Promise.resolve(found.plane.state?.dataPathAddress),
      (address) => address === '198.18.90.2',
    )
    assert.equal(found.swarm.status().error, '')
    const { error } = await until(
      'the other says that its address is gone',
      () => given.status(),
      (status) => status.error !== '',
    )
    assert.match(error, /^this machine no longer has the address 198\.18\.90\.1 that the node advertises: /)
    // The old address is still local, so no route shows its successor.
    const flags = `--advertise-addr ADDRESS --listen-addr ${given.address}:2377`
    const commands = one.swarm.status().remoteManagers.map(({ address }) => `"essaim swarm join ${flags} ${address}"`)
    assert.ok(
      commands.some((command) => error.includes(command)),
      error,
    )
    setAddress(device, '198.18.90.1')
    await until(
      'it has its address again',
      () => given.status(),
      (status) => status.error === '',
    )
  } finally {
    execFileSync('ip', ['link', 'del', device])
  }
})

test('an unlocked manager with autolock recovers its cluster without asking for the key', LIMIT, async () => {
  const alone = await swarm.add()
  await alone.init({ spec: ClusterSpec.fromPartial({ autoLockManagers: true }) })
  const key = await alone.swarm.manager.unlockKey()
  assert.notEqual(key, '')
  await alone.init({ forceNewCluster: true })
  assert.equal(await alone.swarm.manager.unlockKey(), key)
})

test('a manager that stops right after a rotation of the unlock key needs the new key', LIMIT, async () => {
  const alone = await swarm.add()
  await alone.init({ spec: ClusterSpec.fromPartial({ autoLockManagers: true }) })
  const oldKey = await alone.swarm.manager.unlockKey()
  // The first attempt to encrypt the files with the new key fails. So the work is not done when the manager stops.
  const directory = join(alone.dataRoot, 'swarm/certificates')
  renameSync(directory, `${directory}.away`)
  writeFileSync(directory, 'in the way')
  const { meta, spec } = await alone.cluster()
  const rotation = { rotateWorkerToken: false, rotateManagerToken: false, rotateUnlockKey: true }
  await alone.control.updateCluster({ version: meta?.version ?? 0, spec, ...rotation })
  const newKey = await alone.swarm.manager.unlockKey()
  await until(
    'the attempt has failed',
    () => readFile(join(alone.dataRoot, 'manager.log'), 'utf8'),
    (log) => log.includes("cannot update the manager's keys"),
  )
  rmSync(directory)
  renameSync(`${directory}.away`, directory)
  await alone.stopDaemon()
  await alone.start()
  await alone.swarm.manager.ready()
  await assert.rejects(alone.swarm.manager.unlock(oldKey), { code: 'invalid-unlock-key' })
  await alone.swarm.manager.unlock(newKey)
})
