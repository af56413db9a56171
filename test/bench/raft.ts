/**
 * Measures Raft and its log: commits per second and latency for 1, 64 and 512 concurrent proposers. Three members run
 * in separate threads and connect over loopback. Each entry has 1 KiB and is synced.
 *
 *     npm run bench -- raft [--json] [--seconds S] [--tls]
 */
import fs from 'node:fs/promises'
import os from 'node:os'
import path from 'node:path'
import { parseArgs } from 'node:util'
import { createLogger } from '../../src/shared/base/logger.ts'
import { createRaftNode, type Member, type RaftNode, type StateMachine } from '../../src/manager/raft/index.ts'
import { newTestCa } from '../unit/manager/raft/test-ca.ts'

const { values } = parseArgs({
  options: {
    json: { type: 'boolean' },
    tls: { type: 'boolean' },
    seconds: { type: 'string', default: '4' },
    dir: { type: 'string' },
  },
})
const seconds = Number(values.seconds)

const nothing: StateMachine = {
  apply: () => undefined,
  snapshot: async () =>
    (async function* () {
      yield new Uint8Array(1)
    })(),
  restore: async (chunks) => {
    const seen: number[] = []
    for await (const chunk of chunks) seen.push(chunk.length)
  },
}

interface Row {
  readonly name: string
  readonly value: number
  readonly unit: string
}

async function start(
  directory: string,
  raftId: number,
  leader: { node: RaftNode; member: Member } | undefined,
): Promise<{ node: RaftNode; member: Member }> {
  const self = { raftId, nodeId: `node${raftId}`, address: '127.0.0.1:2377', raftPort: 0 }
  const node = createRaftNode({
    self,
    start: leader === undefined ? { mode: 'bootstrap' } : { mode: 'join', peers: [leader.member] },
    dir: path.join(directory, `node${raftId}`),
    keys: { current: new Uint8Array(32).fill(1) },
    listen: { host: '127.0.0.1', port: 0 },
    ...(values.tls === true ? { credentials: await (await authority).issue(self.nodeId, 'swarm-manager') } : {}),
    stateMachine: nothing,
    logger: createLogger({ level: 'warn' }),
    events: {
      onFatal: (error) => {
        throw error
      },
      onRemoved: () => undefined,
    },
  })
  await node.start()
  const member = { ...self, raftPort: node.raftPort }
  if (leader !== undefined) {
    await leader.node.addLearner(member)
    await leader.node.promote(raftId)
  }
  return { node, member }
}

const authority = newTestCa('bench')

async function load(node: RaftNode, proposers: number): Promise<readonly Row[]> {
  const data = new Uint8Array(1024).fill(120)
  const latencies: number[] = []
  const startMs = performance.now()
  const endMs = startMs + seconds * 1000
  await Promise.all(
    Array.from({ length: proposers }, async () => {
      while (performance.now() < endMs) {
        const before = performance.now()
        await node.propose(data)
        latencies.push(performance.now() - before)
      }
    }),
  )
  const elapsed = (performance.now() - startMs) / 1000
  latencies.sort((a, b) => a - b)
  const at = (part: number): number => latencies[Math.floor(part * (latencies.length - 1))] ?? 0
  const label = `raft ${proposers} proposers`
  return [
    { name: `${label}, commits`, value: Math.round(latencies.length / elapsed), unit: '1/s' },
    { name: `${label}, latency median`, value: Number(at(0.5).toFixed(3)), unit: 'ms' },
    { name: `${label}, latency p99`, value: Number(at(0.99).toFixed(3)), unit: 'ms' },
  ]
}

/** Measures the lower bound: synced writes of 1 KiB, one after another, to a preallocated file. */
async function syncFloor(directory: string): Promise<Row> {
  const file = await fs.open(path.join(directory, 'floor'), 'w')
  await file.write(Buffer.alloc(4 << 20))
  await file.sync()
  const times: number[] = []
  for (let n = 0; n < 500; n += 1) {
    const before = performance.now()
    await file.write(Buffer.alloc(1024, 1), 0, 1024, n * 1024)
    await file.datasync()
    times.push(performance.now() - before)
  }
  await file.close()
  times.sort((a, b) => a - b)
  return { name: 'one synced write, median', value: Number((times[250] ?? 0).toFixed(3)), unit: 'ms' }
}

const directory = await fs.mkdtemp(path.join(values.dir ?? os.tmpdir(), 'essaim-bench-raft-'))
const rows: Row[] = []
const nodes: RaftNode[] = []
try {
  rows.push(await syncFloor(directory))
  const leader = await start(directory, 1, undefined)
  nodes.push(leader.node)
  while (!leader.node.status().leaderReady)
    await new Promise<void>((resolve) => leader.node.onStateChange(() => resolve()))
  for (const raftId of [2, 3]) nodes.push((await start(directory, raftId, leader)).node)
  for (const proposers of [1, 64, 512]) rows.push(...(await load(leader.node, proposers)))
} finally {
  for (const node of nodes) await node.stop()
  await fs.rm(directory, { recursive: true, force: true })
}
for (const row of rows) {
  if (values.json === true) process.stdout.write(`${JSON.stringify({ ...row, peer: null, ratio: null })}\n`)
  else process.stdout.write(`${row.name.padEnd(40)} ${String(row.value).padStart(10)} ${row.unit}\n`)
}
