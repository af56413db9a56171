/**
 * Three Raft nodes on their own threads, each with its log on a loop device that the kernel limits to a few writes per
 * second.
 */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { after, before, test } from 'node:test'
import { silentLogger } from '../../src/shared/base/logger.ts'
import {
  createRaftNode,
  type Member,
  type RaftNode,
  type RaftStart,
  type RaftStatus,
} from '../../src/manager/raft/index.ts'
import { ListMachine } from '../sim/cluster.ts'

/** Limit for each device. A synced write to a preallocated file counts as one or two writes. */
const WRITES_PER_SECOND = 1
const THROTTLE = '/sys/fs/cgroup/blkio/blkio.throttle.write_iops_device'
const DISK_MIB = 24
const ELECTION_MS = 600

interface Running {
  readonly node: RaftNode
  readonly machine: ListMachine
  readonly member: Member
}

interface SlowDisk {
  readonly directory: string
  readonly device: string
  /** `major:minor`. */
  readonly number: string
}

const run = (file: string, ...args: readonly string[]): string => execFileSync(file, args, { encoding: 'utf8' }).trim()
const skip = canThrottle() ? false : 'no loop devices, or no control of their speed (cgroup 1 blkio)'
const disks: SlowDisk[] = []
const running: Running[] = []
let directory: string

function canThrottle(): boolean {
  try {
    fs.accessSync(THROTTLE, fs.constants.W_OK)
    fs.accessSync('/dev/loop-control', fs.constants.W_OK)
    return true
  } catch {
    return false
  }
}

function throttle({ number }: SlowDisk, writesPerSecond: number): void {
  fs.writeFileSync(THROTTLE, `${number} ${writesPerSecond}`)
}

function makeDisk(name: string): SlowDisk {
  const image = path.join(directory, `${name}.img`)
  const mountPoint = path.join(directory, name)
  fs.mkdirSync(mountPoint)
  fs.writeFileSync(image, '')
  fs.truncateSync(image, DISK_MIB << 20)
  const device = run('losetup', '--find', '--show', image)
  const { rdev } = fs.statSync(device)
  const disk = { directory: mountPoint, device, number: `${rdev >> 8}:${rdev & 255}` }
  disks.push(disk)
  run('mkfs.ext4', '-q', '-O', '^has_journal', device)
  run('mount', device, mountPoint)
  return disk
}

before(() => {
  directory = fs.mkdtempSync(path.join(os.tmpdir(), 'essaim-slow-'))
})
after(async () => {
  for (const disk of disks) throttle(disk, 0)
  for (const { node } of running) await node.stop()
  for (const disk of disks) {
    if (fs.readFileSync('/proc/mounts', 'utf8').includes(` ${disk.directory} `)) run('umount', disk.directory)
    run('losetup', '--detach', disk.device)
  }
  fs.rmSync(directory, { recursive: true })
})

async function start(raftId: number, mode: RaftStart): Promise<Running> {
  const disk = makeDisk(`node${raftId}`)
  const machine = new ListMachine()
  const self = { raftId, nodeId: `node${raftId}`, address: '127.0.0.1:2377', raftPort: 0 }
  const node = createRaftNode({
    self,
    start: mode,
    dir: path.join(disk.directory, 'raft'),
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

test(
  'the leader stays and acknowledges writes when all disks are slower than the election timeout',
  { skip },
  async () => {
    const one = await start(1, { mode: 'bootstrap' })
    await until(one.node, (status) => status.leaderReady)
    for (const raftId of [2, 3]) {
      const joined = await start(raftId, { mode: 'join', peers: [one.member] })
      await one.node.addLearner(joined.member)
      await one.node.promote(raftId)
    }
    await one.node.propose(new TextEncoder().encode('quick'))
    const { term } = one.node.status()
    for (const disk of disks) throttle(disk, WRITES_PER_SECOND)
    let slowestMs = 0
    for (let round = 0; round < 4; round += 1) {
      const began = performance.now()
      await Promise.all(
        Array.from({ length: 16 }, (_, at) => one.node.propose(new TextEncoder().encode(`${round}.${at}`))),
      )
      slowestMs = Math.max(slowestMs, performance.now() - began)
    }
    // Otherwise the disk was not slow enough for the test to prove anything.
    assert.ok(slowestMs > ELECTION_MS, `the slowest write took ${Math.round(slowestMs)} ms`)
    assert.deepEqual([one.node.status().role, one.node.status().term], ['leader', term])
    await one.node.readIndex()
    assert.equal(one.machine.values.length, 65)
  },
)
