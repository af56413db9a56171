/** Tests with real threads, disk and sockets, which the simulator does not cover. */
import assert from 'node:assert/strict'
import fs from 'node:fs/promises'
import os from 'node:os'
import path from 'node:path'
import { afterEach, test } from 'node:test'
import { hasCode } from '../../../../src/shared/base/errors.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import {
  createRaftNode,
  type Member,
  type RaftNode,
  type RaftStart,
  type RaftStatus,
} from '../../../../src/manager/raft/index.ts'
import { ListMachine } from '../../../sim/cluster.ts'
import { newTestCa, type TestCa } from '../../../unit/manager/raft/test-ca.ts'

interface Running {
  readonly node: RaftNode
  readonly machine: ListMachine
  readonly member: Member
}

const bytes = (text: string): Uint8Array => new TextEncoder().encode(text)
const running: Running[] = []
let directory: string | undefined

afterEach(async () => {
  for (const { node } of running.splice(0)) await node.stop()
  if (directory !== undefined) await fs.rm(directory, { recursive: true, force: true })
  directory = undefined
})

async function start(raftId: number, ca: TestCa, mode: RaftStart, keptEntries = 500): Promise<Running> {
  directory ??= await fs.mkdtemp(path.join(os.tmpdir(), 'essaim-raft-'))
  const machine = new ListMachine()
  const self = { raftId, nodeId: `node${raftId}`, address: '127.0.0.1:2377', raftPort: 0 }
  const node = createRaftNode({
    self,
    start: mode,
    dir: path.join(directory, `node${raftId}`),
    keys: { current: new Uint8Array(32).fill(3) },
    listen: { host: '127.0.0.1', port: 0 },
    credentials: await ca.issue(self.nodeId, 'swarm-manager'),
    peerPolicy: { clusterId: 'cluster' },
    tuning: { keptEntries },
    stateMachine: machine,
    logger: silentLogger,
    events: { onFatal: (error) => assert.fail(error), onRemoved: () => undefined },
  })
  await node.start()
  const started = { node, machine, member: { ...self, raftPort: node.raftPort } }
  running.push(started)
  return started
}

function until(node: RaftNode, holds: (status: RaftStatus) => boolean): Promise<void> {
  return new Promise((resolve) => {
    const stop = node.onStateChange(check)
    function check(status: RaftStatus): void {
      if (!holds(status)) return
      stop()
      resolve()
    }
    check(node.status())
  })
}

async function join(leader: Running, raftId: number, ca: TestCa): Promise<Running> {
  const joined = await start(raftId, ca, { mode: 'join', peers: [leader.member] })
  await leader.node.addLearner(joined.member)
  await leader.node.promote(raftId)
  return joined
}

test('three threads over mutual TLS agree, lose their leader, and continue', async () => {
  const ca = await newTestCa('cluster')
  const one = await start(1, ca, { mode: 'bootstrap' })
  await until(one.node, (status) => status.leaderReady)
  const two = await join(one, 2, ca)
  const three = await join(one, 3, ca)
  await Promise.all(Array.from({ length: 200 }, (_, n) => one.node.propose(bytes(`v${n}`))))
  await two.node.readIndex()
  assert.equal(two.machine.values.length, 200)
  await assert.rejects(
    two.node.propose(bytes('x')),
    (error) => hasCode(error, 'not-leader') && error.facts.leaderRaftId === 1,
  )
  await one.node.stop()
  await Promise.race([
    until(two.node, (status) => status.leaderReady),
    until(three.node, (status) => status.leaderReady),
  ])
  const leader = two.node.status().leaderReady ? two : three
  await leader.node.propose(bytes('after'))
  assert.equal(leader.machine.values.at(-1), 'after')
})

test('a node restarts from its snapshot and log, and a late one is sent the snapshot', async () => {
  const ca = await newTestCa('cluster')
  const first = await start(1, ca, { mode: 'bootstrap' }, 5)
  await until(first.node, (status) => status.leaderReady)
  for (let n = 0; n < 50; n += 1) await first.node.propose(bytes(`v${n}`))
  await first.node.snapshotNow()
  await first.node.propose(bytes('behind the snapshot'))
  await first.node.stop()
  const again = await start(1, ca, { mode: 'restart' }, 5)
  await until(again.node, (status) => status.leaderReady)
  assert.equal(again.machine.values.length, 51)
  assert.equal(again.machine.restores, 1)
  const late = await join(again, 2, ca)
  await late.node.readIndex()
  assert.deepEqual(late.machine.values, again.machine.values)
  assert.equal(late.machine.restores, 1)
})

test('a second bootstrap in the same directory is refused', async () => {
  const ca = await newTestCa('cluster')
  const first = await start(1, ca, { mode: 'bootstrap' })
  await first.node.stop()
  await assert.rejects(start(1, ca, { mode: 'bootstrap' }), (error) => hasCode(error, 'raft-state-exists'))
})
