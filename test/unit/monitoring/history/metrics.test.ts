import assert from 'node:assert/strict'
import { existsSync, mkdtempSync, readdirSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { METRIC_NAMES, type SeriesKind } from '../../../../src/shared/api-types/metrics.ts'
import { NodeSamples } from '../../../../src/monitoring/history/metrics/node-samples.ts'
import type { ResourceCounters } from '../../../../src/shared/base/resource-counters.ts'
import { MetricsDatabase } from '../../../../src/monitoring/history/metrics/database.ts'
import { readMachine } from '../../../../src/monitoring/history/metrics/machine.ts'
import { Sampler, type NodeReading } from '../../../../src/monitoring/history/metrics/sampler.ts'
import {
  NODE,
  toAmounts,
  toUsage,
  type Sample,
  type Subject,
} from '../../../../src/monitoring/history/metrics/samples.ts'
import { combineSeries, countPoints, planRange } from '../../../../src/monitoring/history/metrics/series.ts'
import {
  DAY_MS,
  HOUR_MS,
  MINUTE_MS,
  type SeriesQuery,
  type Source,
} from '../../../../src/monitoring/history/metrics/tiers.ts'
import { parseReply } from '../../../../src/shared/peer/calls/index.ts'
import { toJumpedDate, YEAR_MS } from '../../../kit/wrong-date.ts'

const T0 = Date.UTC(2026, 0, 1)
const root = mkdtempSync(join(tmpdir(), 'metrics-'))
after(() => rmSync(root, { recursive: true }))

function createDatabase(): { directory: string; database: MetricsDatabase } {
  const directory = mkdtempSync(join(root, 'node'))
  return { directory, database: new MetricsDatabase(directory) }
}

function toTask(name: string): Subject {
  const service = name.replace(/\..*/, '')
  return { kind: 'task', name, service, serviceId: `id-${service}`, stack: service.replace(/_.*/, '') }
}

/** @param cpus the CPU usage that each task uses */
function toSample(
  startMs: number,
  cpus: Readonly<Record<string, number>>,
  { ms = 10_000, nodeId = 'n1' } = {},
): Sample {
  const tasks = Object.entries(cpus).map(([name, share]) => ({
    ...toTask(name),
    amounts: toAmounts({ ms, cpuUs: share * ms * 1_000 }),
  }))
  return { nodeId, startMs, measurements: [{ ...NODE, amounts: toAmounts({ ms }) }, ...tasks] }
}

const repeat = (count: number, create: (index: number) => Sample): readonly Sample[] =>
  Array.from({ length: count }, (_, index) => create(index))

function toQuery(stepMs: number, points: number, rest: Partial<SeriesQuery> = {}): SeriesQuery {
  const startMs = rest.startMs ?? T0
  return { by: 'service', startMs, endMs: startMs + stepMs * points, stepMs, ...rest }
}

/** Returns the CPU usage of each series. The responses pass the checks of a manager. */
function readCpus(databases: readonly MetricsDatabase[], query: SeriesQuery, source: Source = 'own') {
  const nodes = databases.map((each) => ({
    nodeId: 'n1',
    hostname: 'one',
    layers: parseReply('metrics.series', each.read(source, 'n1', query)),
  }))
  return Object.fromEntries(
    combineSeries(nodes, query, METRIC_NAMES)?.map(({ Name, Values }) => [Name, Values.Cpu]) ?? [],
  )
}

test('the metrics of a service add up its tasks on all nodes, and have a gap where nothing was measured', () => {
  const a = createDatabase().database
  const b = createDatabase().database
  a.add('own', [toSample(T0, { 'web.1': 1, 'web.2': 0.5 }), toSample(T0 + 20_000, { 'web.1': 0 })], 'enough')
  b.add('own', [toSample(T0, { 'web.3': 0.25 })], 'enough')
  assert.deepEqual(readCpus([a, b], toQuery(10_000, 3)), { web: [1.75, null, 0] })
})

test('a task that ran for half of a step adds half to its service, and has its full level in its own series', () => {
  const { database } = createDatabase()
  database.add(
    'own',
    repeat(6, (index) => toSample(T0 + index * 10_000, index < 3 ? { 'web.1': 1 } : {})),
    'enough',
  )
  for (const stepMs of [MINUTE_MS, 5 * MINUTE_MS, HOUR_MS, DAY_MS]) {
    const read = (by: SeriesKind) => readCpus([database], toQuery(stepMs, 1, { by }))
    assert.deepEqual([read('service'), read('task')], [{ web: [0.5] }, { 'web.1': [1] }], String(stepMs))
  }
})

test('a query of metrics returns only the service or the stacks that it names', () => {
  const { database } = createDatabase()
  database.add('own', [toSample(T0, { 'shop_web.1': 1, 'shop_db.1': 1, 'bank_web.1': 1 })], 'enough')
  const names = (filter: Partial<SeriesQuery>) => Object.keys(readCpus([database], toQuery(10_000, 1, filter)))
  assert.deepEqual(names({ stacks: ['shop'] }), ['shop_db', 'shop_web'])
  assert.deepEqual(names({ service: 'bank_web' }), ['bank_web'])
  assert.deepEqual([names({ service: 'bank_web', stacks: ['shop'] }), names({ stacks: [] })], [[], []])
})

test('a corrupt file of metrics costs only its resolution, and is replaced', () => {
  const { directory, database } = createDatabase()
  database.add('own', [toSample(T0, { 'web.1': 1 }), toSample(T0 + 10_000, { 'web.1': 0 })], 'enough')
  writeFileSync(join(directory, '10s.sqlite'), 'no database'.repeat(1_000))
  assert.deepEqual(readCpus([database], toQuery(10_000, 2)), { web: [0.5, 0.5] })
  database.add('own', [toSample(T0 + 5 * MINUTE_MS, { 'web.1': 2 })], 'enough')
  assert.deepEqual(readCpus([database], toQuery(10_000, 3, { startMs: T0 + 290_000 })), { web: [0.5, 2, null] })
})

test('the finest metrics give way when the disk fills, and the coarse ones stay', () => {
  const { directory, database } = createDatabase()
  database.add(
    'own',
    repeat(720, (index) => toSample(T0 + index * 10_000, { 'web.1': index % 2 })),
    'enough',
  )
  const read = (startMs: number) => readCpus([database], toQuery(10_000, 2, { startMs }))['web']
  assert.deepEqual(read(T0), [0, 1])
  database.add('own', [toSample(T0 + 2 * HOUR_MS, {})], 'scarce')
  assert.deepEqual(
    [read(T0), read(T0 + 90 * MINUTE_MS)],
    [
      [0.5, 0.5],
      [0, 1],
    ],
  )
  database.add('own', [toSample(T0 + 3 * HOUR_MS, {})], 'none')
  assert.deepEqual([existsSync(join(directory, '10s.sqlite')), read(T0 + 90 * MINUTE_MS)], [false, [0.5, 0.5]])
})

test("a manager's copy of the nodes' metrics gives way when its disk fills", () => {
  const { directory, database } = createDatabase()
  const hour = (index: number) => toSample(T0 + index * HOUR_MS, { 'web.1': 1 }, { ms: HOUR_MS })
  const read = () => readCpus([database], toQuery(HOUR_MS, 3), 'copy')['web']
  database.add('copy', [hour(0), hour(1)], 'enough')
  assert.deepEqual(read(), [1, 1, null])
  database.add('copy', [hour(2)], 'scarce')
  assert.deepEqual(read(), [null, null, 1])
  database.add('copy', [hour(3)], 'none')
  assert.deepEqual(readdirSync(directory), [])
})

test('metrics expire after 30 days of measuring, but not when the clock jumps', () => {
  const { database } = createDatabase()
  const read = () => readCpus([database], toQuery(HOUR_MS, 1))
  database.add('own', [toSample(T0, { 'old.1': 1 })], 'enough')
  database.add('own', [toSample(T0 + 365 * DAY_MS, {})], 'enough')
  assert.deepEqual(read(), { old: [1] })
  database.add(
    'own',
    repeat(720, (index) => toSample(T0 + (index + 1) * HOUR_MS, {})),
    'enough',
  )
  assert.deepEqual(read(), {})
})

test("a manager's copy keeps the last hour of a dead node for 30 days", () => {
  const { database } = createDatabase()
  const minute = (index: number, nodeId: string) =>
    toSample(T0 + index * MINUTE_MS, { 'web.1': index % 2 }, { ms: MINUTE_MS, nodeId })
  const read = (startMs: number) => readCpus([database], toQuery(MINUTE_MS, 2, { startMs }), 'copy')['web']
  database.add(
    'copy',
    repeat(120, (index) => minute(index, 'n1')),
    'enough',
  )
  database.add(
    'copy',
    repeat(120, (index) => minute(29 * 1_440 + index, 'n2')),
    'enough',
  )
  assert.deepEqual(
    [read(T0), read(T0 + 118 * MINUTE_MS)],
    [
      [0.5, 0.5],
      [0, 1],
    ],
  )
  database.add('copy', [minute(31 * 1_440, 'n2')], 'enough')
  assert.equal(read(T0 + 118 * MINUTE_MS), undefined)
})

test('the steps of a query of metrics are as short as its points allow, and end with the last complete sample', () => {
  const cases = [
    [HOUR_MS, 360, 10_000],
    [HOUR_MS, 30, 5 * MINUTE_MS],
    [DAY_MS, 360, 5 * MINUTE_MS],
    [30 * DAY_MS, 360, 2 * HOUR_MS],
    [900 * DAY_MS, 1, DAY_MS],
  ] as const
  for (const [spanMs, points, stepMs] of cases)
    for (const nowMs of [T0 + 500, T0 + 9_000, T0 + 77_000]) {
      const range = planRange({ sinceMs: nowMs - spanMs, untilMs: nowMs, points }, nowMs)
      assert.equal(range.stepMs, stepMs)
      assert.ok(countPoints(range) <= points && range.endMs < nowMs - 1_000 && range.endMs > nowMs - 12_000)
    }
})

const IDLE: ResourceCounters = {
  cpuUs: 0,
  memoryBytes: 0,
  readBytes: 0,
  writtenBytes: 0,
  receivedBytes: 0,
  sentBytes: 0,
}

function toReading(atMs: number, counters: Partial<ResourceCounters> | undefined, hasCrashed = false): NodeReading {
  const none = { Cpu: 0, Memory: 0 }
  return {
    atMs,
    machine: IDLE,
    disk: { freeBytes: 1, totalBytes: 2 },
    containers: new Map(counters && [['t1', { ...IDLE, ...counters }]]),
    tasks: [{ subject: toTask('web.1'), resources: { id: 't1', reserved: none, limit: none }, hasCrashed }],
  }
}

test('a node reports its largest user after 30 minutes of saturation, which only a longer dip ends', () => {
  const samples = new NodeSamples(2)
  const taskMemory = new Map([['t1', { memoryBytes: 0, peakMemoryBytes: 0 }]])
  let atMs = 0
  let cpuUs = 0
  const run = (minutes: number, cpus: number): readonly string[] => {
    for (let step = 0; step < minutes * 6; step += 1) {
      atMs += 10_000
      cpuUs += cpus * 10e6
      samples.add({
        ...toReading(atMs, { cpuUs: cpuUs * 0.75 }),
        machine: { ...IDLE, cpuUs },
        taskMemory,
        otherMemoryBytes: 0,
      })
    }
    return samples.saturation.listStrains().map(({ culprit, amount }) => `${culprit} ${amount.toFixed(1)}`)
  }
  assert.deepEqual([run(20, 2), run(0.5, 1), run(11, 2), run(2, 1)], [[], [], ['web 1.5'], []])
})

test('the sampler counts what a task has used since the previous reading, and its crash once', () => {
  const sampler = new Sampler()
  const measure = (reading: NodeReading) =>
    sampler
      .measure(reading)
      .slice(1)
      .map(({ amounts }) => toUsage(amounts))
  assert.deepEqual(measure(toReading(0, { cpuUs: 90e6, sentBytes: 500 })), [])
  const [{ Cpu, Memory, NetworkOut } = {}] = measure(
    toReading(10_000, { cpuUs: 95e6, memoryBytes: 4_096, sentBytes: 100 }),
  )
  assert.deepEqual({ Cpu, Memory, NetworkOut }, { Cpu: 0.5, Memory: 4_096, NetworkOut: 0 })
  assert.deepEqual(measure(toReading(20_000, undefined, true)), [{ Restarts: 1 }])
  assert.deepEqual(measure(toReading(30_000, undefined, true)), [])
  assert.equal(sampler.report(false).restarts.length, 1)
  measure(toReading(2 * HOUR_MS, undefined, true))
  assert.deepEqual([sampler.report(true).restarts, sampler.report(true).totals.length], [[], 1])
})

test('the sampler counts the requests, errors and latencies of a route', () => {
  const sampler = new Sampler()
  const route: Subject = { ...toTask('web.1'), kind: 'route', name: 'web/r' }
  sampler.measure(toReading(0, undefined))
  sampler.countRequest(route, { weight: 90, status: 200, latencyMs: 20 })
  sampler.countRequest(route, { weight: 10, status: 404, latencyMs: 700 })
  sampler.countRequest(route, { weight: 20, status: 503, latencyMs: -1 })
  assert.deepEqual(toUsage(sampler.measure(toReading(10_000, undefined)).at(-1)?.amounts ?? []), {
    Restarts: 0,
    Requests: 12,
    Errors: 2,
    LatencyP50: 18.333,
    LatencyP95: 750,
    LatencyP99: 950,
  })
})

test("a machine's metrics leave out idle time, page cache, and the traffic of virtual interfaces", () => {
  const line = (name: string) => `${name}: 100 1 0 0 0 0 0 0 200 2 0 0 0 0 0 0\n`
  const files: Record<string, string> = {
    '/proc/stat': 'cpu  1 2 3 1000 1000 4 5 1000\ncpu0 1 2 3',
    '/proc/meminfo': 'MemTotal:  10 kB\nMemFree:  1 kB\nMemAvailable:  6 kB\n',
    '/proc/vmstat': 'pgpgin 2\npgpgout 3\n',
    '/proc/net/dev': ['    lo', '  eth0', 'enp1s0', 'eth0.5', 'veth12', 'br0'].map(line).join(''),
  }
  assert.deepEqual(
    readMachine((path) => files[path] ?? ''),
    { cpuUs: 150_000, memoryBytes: 4_096, readBytes: 2_048, writtenBytes: 3_072, receivedBytes: 200, sentBytes: 400 },
  )
})

test('a manager refuses metrics with control characters, impossible numbers or missing fields', () => {
  const good = { ...toTask('web.1'), amounts: [1] }
  assert.deepEqual(parseReply('metrics.minute', [good]), [good])
  const changes = [
    { name: 'a\x1b[2J' },
    { amounts: [-1] },
    { amounts: ['1'] },
    { amounts: null },
    { kind: 'x' },
    { task: {} },
  ]
  for (const change of changes)
    assert.throws(() => parseReply('metrics.minute', [{ ...good, ...change }]), { code: 'bad-reply' })
  const twice = [
    [T0, 1],
    [T0, 1],
  ]
  assert.throws(() => parseReply('metrics.series', [{ stepMs: HOUR_MS, steps: twice, series: [] }]), {
    code: 'bad-reply',
  })
  assert.throws(() => parseReply('metrics.series', [{ stepMs: 0, steps: [], series: [] }]), { code: 'bad-reply' })
})

test('a node that responds with many series of itself gets only the first one computed', () => {
  const rows = [[T0, ...toAmounts({ ms: HOUR_MS, cpuUs: HOUR_MS * 1_000 })]]
  const series = Array.from({ length: 1_000 }, (_, index) => ({ name: String(index), serviceId: '', rows }))
  const layers = parseReply('metrics.series', [{ stepMs: HOUR_MS, steps: [[T0, HOUR_MS]], series }])
  const combined = combineSeries([{ nodeId: 'n1', hostname: 'one', layers }], toQuery(10_000, 2, { by: 'node' }), [
    'Cpu',
  ])
  assert.deepEqual(combined?.[0]?.Values, { Cpu: [1, 1] })
})

test('a clock that is ahead deletes no metrics of a dead node, and its samples displace no later ones', () => {
  const { database } = createDatabase()
  database.add('copy', [toSample(T0, { 'web.1': 1 })], 'enough')
  database.add('copy', [toSample(T0 + YEAR_MS, {}, { nodeId: 'n2' })], 'enough', toJumpedDate(T0, YEAR_MS))
  assert.deepEqual(readCpus([database], toQuery(MINUTE_MS, 1), 'copy'), { web: [1] })
  const future = repeat(730, (index) => toSample(T0 + YEAR_MS + index * HOUR_MS, {}))
  database.add('own', future, 'enough')
  database.add('own', [toSample(T0, { 'web.1': 1 })], 'enough')
  assert.deepEqual(readCpus([database], toQuery(HOUR_MS, 1)), { web: [1] })
})
