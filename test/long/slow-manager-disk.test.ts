/**
 * One of three managers has a disk that is slower than an election. Writes take longer, but the leader does not change.
 */
import assert from 'node:assert/strict'
import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { after, before, test } from 'node:test'
import { TestCluster, eventually, type TestHost } from '../kit/cluster.ts'
import { ConfigWriter, configNames } from '../kit/config-writer.ts'
import { leaderAmong, managerState } from '../kit/manager-state.ts'
import { SlowDisk, noSlowDisk } from '../kit/slow-disk.ts'

const HOSTS = ['m1', 'm2', 'm3']
const WRITES_PER_SECOND = 1
const ELECTION_MS = 600
const skip = noSlowDisk()

let cluster: TestCluster
let images: string
const disks = new Map<TestHost, SlowDisk>()

before(async () => {
  if (skip !== false) return
  images = fs.mkdtempSync(path.join(os.tmpdir(), 'essaim-slow-'))
  cluster = await TestCluster.start({ name: 'lgslow', prefix: '198.18.93', hosts: HOSTS })
  for (const host of cluster.hosts)
    disks.set(host, await SlowDisk.under(host, `${host.dataRoot}/swarm/raft`, path.join(images, `${host.name}.img`)))
  await cluster.formSwarm(HOSTS)
})
after(async () => {
  if (skip !== false) return
  for (const disk of disks.values()) disk.letGo()
  await cluster[Symbol.asyncDispose]()
  for (const disk of disks.values()) disk[Symbol.dispose]()
  fs.rmSync(images, { recursive: true })
})

for (const [who, isLeader, writes] of [
  ['a follower', false, 20],
  ['the leader', true, 6],
] as const) {
  test(
    `the disk of ${who} takes a second for each write: the leader stays, and writes continue`,
    { skip },
    async () => {
      const leader = await leaderAmong(cluster.hosts)
      const [slow, ...quick] = [...cluster.hosts].sort(
        (a, b) => Number((b === leader) === isLeader) - Number((a === leader) === isLeader),
      )
      if (slow === undefined) throw new Error('there is no host')
      const { raftTerm, pid } = await managerState(leader)
      disks.get(slow)?.slowDown((await managerState(slow)).pid, WRITES_PER_SECOND)
      const writer = new ConfigWriter(quick[0] ?? slow, `${isLeader ? 'leader' : 'follower'}-`)
      const began = performance.now()
      await eventually(`${String(writes)} writes`, async () => writer.acknowledged.length >= writes)
      const writeMs = (performance.now() - began) / writes
      const acknowledged = await writer.stop()
      // Every write waits for the leader's disk. Otherwise the disk was not slow enough for the test to prove anything.
      if (isLeader) assert.ok(writeMs > ELECTION_MS, `a write took ${String(Math.round(writeMs))} ms`)
      const after = await managerState(leader)
      assert.deepEqual([after.leader, after.raftTerm, after.pid], [true, raftTerm, pid])
      disks.get(slow)?.letGo()
      await eventually('the slow one to have it all', async () => {
        const names = new Set(await configNames(slow))
        return acknowledged.every((name) => names.has(name))
      })
    },
  )
}
