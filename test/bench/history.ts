/**
 * What history costs, and how fast it responds.
 *
 * - `cost`: a manager runs idle tasks, first with the previous build and then with this one. Each daemon is started
 *   again before it is measured. The peer is the previous build.
 * - `metrics`: a node gets the files of 30 days with busy tasks, and responds through its API.
 * - `logs`: see kit/log-search.ts.
 * - `crashes`: see kit/crash-loop.ts. It has a peer only with `--previous`.
 *
 *     npm run bench -- history [--json] [--only cost,metrics,logs,crashes] [--tasks 100] [--seconds 120] [--log-mb 1000] [--previous DIRECTORY]
 */
import assert from 'node:assert/strict'
import { existsSync, readdirSync, statSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import type { MetricsHistory } from '../../src/shared/api-types/metrics.ts'
import { MetricsDatabase } from '../../src/monitoring/history/metrics/database.ts'
import { NODE, toAmounts, type Sample } from '../../src/monitoring/history/metrics/samples.ts'
import { DAY_MS, MINUTE_MS, RETENTION_MS } from '../../src/monitoring/history/metrics/tiers.ts'
import { eventually, PRODUCT, TestCluster, type TestHost } from '../kit/cluster.ts'
import { buildPrevious } from '../kit/previous-build.ts'
import { measureCrashLoop } from './kit/crash-loop.ts'
import { measureLogSearch } from './kit/log-search.ts'
import { memoryOf, readSpent } from './kit/memory-of.ts'
import { median, print, row, type Row } from './kit/rows.ts'

const { values: options } = parseArgs({
  options: {
    json: { type: 'boolean' },
    only: { type: 'string', default: 'cost,metrics,logs,crashes' },
    previous: { type: 'string' },
    tasks: { type: 'string', default: '100' },
    seconds: { type: 'string', default: '120' },
    'log-mb': { type: 'string', default: '1000' },
  },
})
const TASKS = Number(options.tasks)
const SETTLE_MS = 16_000

async function measureIdle(host: TestHost, product: string) {
  await host.killDaemon('SIGTERM')
  host.product = product
  await host.startDaemon()
  await delay(SETTLE_MS)
  // Creating the files writes more than a usual minute.
  if (product === PRODUCT)
    await eventually('files', async () => existsSync(join(host.dataRoot, 'metrics/copy-1h.sqlite')), 150_000)
  await delay(SETTLE_MS / 4)
  const pid = await host.daemonPid()
  const before = readSpent(pid)
  const startedMs = performance.now()
  const megabytes: number[] = []
  while (performance.now() - startedMs < Number(options.seconds) * 1_000) {
    await delay(2_000)
    megabytes.push(memoryOf([pid]))
  }
  const after = readSpent(pid)
  const seconds = (performance.now() - startedMs) / 1_000
  return {
    cpu: (100 * (after.cpuSeconds - before.cpuSeconds)) / seconds,
    memory: median(megabytes),
    peak: Math.max(...megabytes),
    written: ((after.writtenBytes - before.writtenBytes) / 1e6) * (3_600 / seconds),
  }
}

async function measureCost(): Promise<readonly Row[]> {
  const product = options.previous ?? buildPrevious()
  await using cluster = await TestCluster.start({ name: 'bhis', prefix: '198.18.153', hosts: ['m1'], product })
  const host = cluster.host('m1')
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('demo:1')])
  await host.docker(
    'service',
    'create',
    '--detach',
    '--no-healthcheck',
    `--replicas=${TASKS}`,
    'demo:1',
    'sleep',
    '9999',
  )
  await eventually('the tasks', async () => (await host.docker('ps', '-q')).split('\n').length === TASKS, 300_000)
  const peer = await measureIdle(host, product)
  const ours = await measureIdle(host, PRODUCT)
  const what = `essaimd with ${TASKS} idle tasks`
  return [
    row(`${what}: CPU`, ours.cpu, '% core', peer.cpu),
    row(`${what}: memory, median`, ours.memory, 'MB', peer.memory),
    row(`${what}: memory, highest`, ours.peak, 'MB', peer.peak),
    row(`${what}: written`, ours.written, 'MB/h', peer.written),
  ]
}

/** The samples cover 5 minutes. The file for 10 s gets as many as in a day, with larger numbers than real ones. */
function createDay(nodeId: string, dayMs: number): readonly Sample[] {
  const ms = 5 * MINUTE_MS
  const use = () => {
    const [cpuUs, memoryKibSeconds, ...bytes] = [3e8, 3e8, 1e7, 1e8, 1e8, 1e9].map((most) => Math.random() * most)
    const [readBytes = 0, writtenBytes = 0, receivedBytes = 0, sentBytes = 0] = bytes
    return toAmounts({
      ms,
      cpuUs: cpuUs!,
      memoryKibSeconds: memoryKibSeconds!,
      readBytes,
      writtenBytes,
      receivedBytes,
      sentBytes,
    })
  }
  return Array.from({ length: DAY_MS / ms }, (_, step) => {
    const tasks = Array.from({ length: TASKS }, (_, index) => {
      const service = `web${Math.floor(index / 4)}`
      return {
        kind: 'task' as const,
        name: `${service}.${index % 4}`,
        service,
        serviceId: service,
        stack: '',
        amounts: use(),
      }
    })
    return { nodeId, startMs: dayMs + step * ms, measurements: [{ ...NODE, amounts: use() }, ...tasks] }
  })
}

async function measureMetrics(): Promise<readonly Row[]> {
  await using cluster = await TestCluster.start({ name: 'bhis', prefix: '198.18.153', hosts: ['m1'] })
  const host = cluster.host('m1')
  await cluster.formSwarm(['m1'])
  const nodeId = await host.docker('info', '--format', '{{.Swarm.NodeID}}')
  await host.killDaemon('SIGTERM')
  const directory = join(host.dataRoot, 'metrics')
  const database = new MetricsDatabase(directory)
  for (let agoMs = RETENTION_MS; agoMs > 0; agoMs -= DAY_MS)
    database.add('own', createDay(nodeId, Date.now() - agoMs), 'enough')
  const megabytes = readdirSync(directory).reduce((sum, file) => sum + statSync(join(directory, file)).size, 0) / 1e6
  await host.startDaemon()
  await eventually('the manager', () => host.docker('node', 'ls'))
  const time = async (since: string): Promise<number> => {
    const startedMs = performance.now()
    const { body } = await host.api('GET', `/metrics/series?service=web0&since=${since}`)
    assert.ok(((body as MetricsHistory).Series[0]?.Values.Cpu?.filter(Boolean).length ?? 0) > 250, JSON.stringify(body))
    return performance.now() - startedMs
  }
  const rows = [
    row(`30 days of ${TASKS} tasks: disk`, megabytes, 'MB'),
    row('30d of one service, first query', await time('30d'), 'ms'),
  ]
  for (const since of ['30d', '7d', '24h']) {
    const times: number[] = []
    while (times.length < 21) times.push(await time(since))
    rows.push(row(`${since} of one service, median`, median(times), 'ms'))
  }
  return rows
}

const PARTS = {
  cost: measureCost,
  metrics: measureMetrics,
  logs: () => measureLogSearch(Number(options['log-mb']) * 1e6),
  crashes: () => measureCrashLoop(Number(options.seconds), options.previous),
}
const rows: Row[] = []
for (const [name, measure] of Object.entries(PARTS))
  if (options.only.split(',').includes(name)) rows.push(...(await measure()))
print(rows)
