/**
 * Measures what it costs a busy node to be looked at: following the log of a service, and `system df`.
 *
 *     npm run bench -- inspection [--json] [--rounds 3]
 *
 * Peer: dockerd 26.1, as a swarm of one node. CPU time is that of the engine's cgroup, without the client.
 *
 * This process writes the lines into the container's output, a few each millisecond, so that no engine pays for the
 * writer. The cost of following is the difference between two periods, with and without a reader.
 */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { closeSync, openSync, writeSync } from 'node:fs'
import { request, type IncomingMessage } from 'node:http'
import { setTimeout as delay } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { eventually } from '../kit/cluster.ts'
import { formSwarm, IMAGE, startPair, type BenchEngine } from './kit/engines.ts'
import { findProcesses } from './kit/memory-of.ts'
import { median, print, row, type Row } from './kit/rows.ts'

const { values: options } = parseArgs({
  options: { json: { type: 'boolean' }, rounds: { type: 'string', default: '3' } },
})
if (!/^[1-9]\d*$/.test(options.rounds)) throw new Error('--rounds must be a positive integer')

const LINES_PER_SECOND = 2_000
const PERIOD_SECONDS = 5
const LINE = `${'x'.repeat(99)}\n`
/** Each has a volume. */
const CONTAINERS = 600

async function startService(engine: BenchEngine): Promise<void> {
  await formSwarm([engine])
  await engine.docker('service', 'create', '--quiet', '--no-resolve-image', '--name=chatty', IMAGE, 'sleep', '86400')
}

/** Writes lines for one period. Returns the engine's CPU time, in milliseconds for each second. */
async function writeLines(engine: BenchEngine): Promise<number> {
  const [pid] = findProcesses(engine.host.pids(), /^sleep 86400/)
  assert.ok(pid !== undefined, 'the service does not run')
  using stack = new DisposableStack()
  const output = stack.adopt(openSync(`/proc/${pid}/fd/1`, 'w'), closeSync)
  const cpuBefore = engine.cpuSeconds()
  const startedMs = performance.now()
  for (let count = 0; count < LINES_PER_SECOND * PERIOD_SECONDS; count += 1) {
    if (performance.now() < startedMs + (count * 1_000) / LINES_PER_SECOND) await delay(1)
    writeSync(output, LINE)
  }
  return ((engine.cpuSeconds() - cpuBefore) * 1_000) / PERIOD_SECONDS
}

async function measureFollowing(engine: BenchEngine): Promise<number> {
  const withoutReader = await writeLines(engine)
  const path = '/services/chatty/logs?follow=1&stdout=1&details=1&tail=1'
  const call = request({ socketPath: engine.socket, path, agent: false }).end()
  const [response] = (await once(call, 'response')) as [IncomingMessage]
  let lines = 0
  response.on('data', (chunk: Buffer) => (lines += chunk.toString('latin1').split('x\n').length - 1))
  response.on('error', () => undefined)
  await eventually('the last line of the log', async () => lines > 0)
  const withReader = await writeLines(engine)
  await eventually('all lines', async () => lines >= LINES_PER_SECOND * PERIOD_SECONDS)
  call.destroy()
  return withReader - withoutReader
}

async function createContainers(engine: BenchEngine): Promise<void> {
  for (let index = 0; index < CONTAINERS; index += 1)
    await engine.docker('create', '--network=none', `--volume=data${index}:/data`, IMAGE)
}

/** Returns the engine's CPU time, in milliseconds. */
async function measureDiskUsage(engine: BenchEngine): Promise<number> {
  const cpuBefore = engine.cpuSeconds()
  assert.equal((await engine.api('GET', '/system/df')).status, 200)
  return (engine.cpuSeconds() - cpuBefore) * 1_000
}

await using pair = await startPair()

/** Lets the engines take turns. The first round only warms them up. */
async function compare(name: string, unit: string, measure: (engine: BenchEngine) => Promise<number>): Promise<Row> {
  const ours: number[] = []
  const peer: number[] = []
  for (let round = 0; round <= Number(options.rounds); round += 1) {
    ours.push(await measure(pair.ours))
    peer.push(await measure(pair.peer))
  }
  return row(name, median(ours.slice(1)), unit, median(peer.slice(1)))
}

await Promise.all([pair.ours, pair.peer].map(startService))
const following = await compare(`service logs -f, ${LINES_PER_SECOND} lines/s: CPU`, 'ms/s', measureFollowing)
await Promise.all([pair.ours, pair.peer].map(createContainers))
const usage = await compare(`system df, ${CONTAINERS} containers and volumes: CPU`, 'ms', measureDiskUsage)
print([following, usage])
