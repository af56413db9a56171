/** A real Raft node on its own thread, with its log on a small tmpfs that fills up. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { afterEach, beforeEach, test } from 'node:test'
import { hasCode, systemErrorCode } from '../../../../src/shared/base/errors.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import {
  createRaftNode,
  type Member,
  type RaftNode,
  type RaftStart,
  type RaftStatus,
} from '../../../../src/manager/raft/index.ts'
import { ListMachine } from '../../../sim/cluster.ts'
import { eventually } from '../../../kit/cluster.ts'

interface Running {
  readonly node: RaftNode
  readonly machine: ListMachine
  readonly member: Member
}

/** Room for the first two segments of a log, 1 and 16 MiB, and not for a third. */
const DISK_MIB = 40
const text = (value: string): Uint8Array => new TextEncoder().encode(value)
/** Eight fill the first segment. */
const LARGE = new Uint8Array(128 << 10).fill(65)
let directory: string
const running: Running[] = []

beforeEach(() => {
  directory = fs.mkdtempSync(path.join(os.tmpdir(), 'essaim-full-'))
  fs.mkdirSync(path.join(directory, 'node1'))
  execFileSync('mount', ['-t', 'tmpfs', '-o', `size=${DISK_MIB}m`, 'essaim-full', path.join(directory, 'node1')])
})
afterEach(async () => {
  for (const { node } of running.splice(0)) await node.stop()
  execFileSync('umount', [path.join(directory, 'node1')])
  fs.rmSync(directory, { recursive: true })
})

async function start(raftId: number, mode: RaftStart): Promise<Running> {
  const machine = new ListMachine()
  const self = { raftId, nodeId: `node${raftId}`, address: '127.0.0.1:2377', raftPort: 0 }
  const node = createRaftNode({
    self,
    start: mode,
    dir: path.join(directory, `node${raftId}`),
    keys: { current: new Uint8Array(32).fill(3) },
    listen: { host: '127.0.0.1', port: 0 },
    stateMachine: machine,
    logger: silentLogger,
    events: { onFatal: (error) => assert.fail(error), onRemoved: () => undefined },
  })
  await node.start()
  const started = { node, machine, member: { ...self, raftPort: node.raftPort } }
  running.push(started)
  return started
}

async function join(leader: Running, raftId: number): Promise<Running> {
  const joined = await start(raftId, { mode: 'join', peers: [leader.member] })
  await leader.node.addLearner(joined.member)
  await leader.node.promote(raftId)
  return joined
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

const ballast = (name = 'ballast'): string => path.join(directory, 'node1', name)

/** Fills the disk completely. */
function fillDisk(name?: string): void {
  const file = fs.openSync(ballast(name), 'w')
  try {
    for (let mib = 0; mib < DISK_MIB; mib += 1) fs.writeSync(file, Buffer.alloc(1 << 20))
    assert.fail('the disk is larger than it was made')
  } catch (error) {
    if (systemErrorCode(error) !== 'ENOSPC') throw error
  } finally {
    fs.closeSync(file)
  }
}

/** Writes until the log needs a segment for which there is no room. */
async function writeUntilFull({ node }: Running): Promise<void> {
  for (let count = 0; count < 256 && !node.status().diskFull; count += 1) {
    await node.propose(LARGE).catch((error: unknown) => {
      if (!['not-leader', 'disk-full', 'lost-leadership', 'proposal-dropped'].some((code) => hasCode(error, code)))
        throw error
    })
  }
  assert.equal(node.status().diskFull, true)
}

test('a leader whose disk is full hands over, loses nothing, and follows again once there is space', async () => {
  const one = await start(1, { mode: 'bootstrap' })
  await until(one.node, (status) => status.leaderReady)
  const others = [await join(one, 2), await join(one, 3)]
  await one.node.propose(text('before'))
  fillDisk()
  await writeUntilFull(one)
  await Promise.race(others.map(({ node }) => until(node, (status) => status.leaderReady)))
  const leader = others.find(({ node }) => node.status().leaderReady)
  assert.ok(leader)
  assert.equal(one.node.status().role, 'follower')
  await leader.node.propose(text('meanwhile'))
  await leader.node.readIndex()
  fs.rmSync(ballast())
  await until(one.node, (status) => !status.diskFull)
  while (one.machine.values.at(-1) !== 'meanwhile') await one.node.readIndex()
  assert.deepEqual(one.machine.values, leader.machine.values)
  assert.equal(one.machine.values[0], 'before')
})

test('the only manager serves reads while its disk is full, refuses writes, and takes them again once there is space', async () => {
  const one = await start(1, { mode: 'bootstrap' })
  await until(one.node, (status) => status.leaderReady)
  fillDisk()
  await writeUntilFull(one)
  await one.node.readIndex()
  await assert.rejects(one.node.propose(text('refused')), (error) => hasCode(error, 'disk-full'))
  fs.rmSync(ballast())
  await until(one.node, (status) => !status.diskFull)
  await one.node.propose(text('taken'))
  assert.equal(one.machine.values.at(-1), 'taken')
})

test('the only manager takes writes after restarts on a full disk, so that users can remove what fills it', async () => {
  let one = await start(1, { mode: 'bootstrap' })
  for (let boot = 1; boot <= 2; boot += 1) {
    await until(one.node, (status) => status.leaderReady)
    // The second boot has used two segments. The disk must not fill before the next one is prepared.
    await eventually(
      'a prepared segment',
      async () =>
        fs
          .readdirSync(path.join(directory, 'node1'), { recursive: true })
          .filter((name) => name.toString().endsWith('.seg')).length >=
        2 * boot,
    )
    fillDisk(`ballast-${boot}`)
    await one.node.stop()
    one = await start(1, { mode: 'restart' })
    await until(one.node, (status) => status.leaderReady)
    // More than the first segment holds.
    for (let count = 0; count < 24; count += 1) await one.node.propose(new Uint8Array(64 << 10).fill(97))
  }
})
