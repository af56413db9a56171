/** The history store with real SQLite files, threads and peer layers. */
import assert from 'node:assert/strict'
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { test, type TestContext } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { systemClock } from '../../../../src/shared/base/clock.ts'
import { expectFaults } from '../../../kit/expected-faults.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import { DatabaseThread } from '../../../../src/monitoring/history/database-thread.ts'
import { HistoryDatabase } from '../../../../src/monitoring/history/database.ts'
import { HistoryArchive, ManagerHistoryStore, type HistoryStore } from '../../../../src/monitoring/history/index.ts'
import type { Peers } from '../../../../src/shared/peer/index.ts'
import { createFaults } from '../../../kit/basics.ts'
import { TestPeers } from '../../../kit/peers.ts'
import { timedOut } from '../../../kit/timeout.ts'
import { toJumpedDate, YEAR_MS } from '../../../kit/wrong-date.ts'

const DAY_MS = 24 * 3_600_000
const PERIOD_MS = 50
const threadUrl = new URL('../../../../src/monitoring/history/thread.ts', import.meta.url)
const RECORD = { kind: 'note', subject: 'service/web', stack: '', user: '', atMs: 1, keepMs: DAY_MS, data: 0 }

function setUp(t: TestContext) {
  const root = mkdtempSync(join(tmpdir(), 'history-'))
  const cluster = new TestPeers()
  const started: ManagerHistoryStore[] = []
  t.after(async () => {
    for (const historyStore of started) await historyStore.stop()
    await cluster.stop()
    rmSync(root, { recursive: true })
  })
  const start = (nodeId: string, peers: Peers): ManagerHistoryStore => {
    const historyStore = new ManagerHistoryStore(
      {
        clock: systemClock(),
        logger: silentLogger,
        faults: createFaults(),
        peers,
        manager: () => ({ clusterId: 'c', nodeId }),
      },
      { directory: join(root, nodeId), threadUrl, periodMs: PERIOD_MS },
    )
    started.push(historyStore)
    historyStore.start()
    return historyStore
  }
  return { root, cluster, start }
}

async function untilCount(historyStore: HistoryStore, count: number): Promise<void> {
  for (const deadline = Date.now() + 30_000; Date.now() < deadline;) {
    const { records } = await historyStore.query({ limit: 10_000 }).catch(() => ({ records: [] }))
    if (records.length === count) return
    await delay(20)
  }
  throw timedOut(`the history store does not get ${count} records`)
}

test('a new manager gets the records of a lost manager from the remaining one', async (t) => {
  const { root, cluster, start } = setUp(t)
  const first = start('a', await cluster.add('a', 'manager'))
  const second = start('b', await cluster.add('b', 'manager'))
  assert.equal(existsSync(join(root, 'a')), false)
  for (let index = 0; index < 500; index++) first.add({ kind: 'note', subject: 'x', data: 'y'.repeat(500) })
  second.add({ kind: 'note', subject: 'x', data: 'own' })
  await untilCount(second, 501)
  await first.stop()
  await cluster.change('a', 'removed')
  await untilCount(start('c', await cluster.add('c', 'manager')), 501)
})

test('an archive restores every record once, also if it is imported twice or arrives in small pieces', async (t) => {
  const { cluster, start } = setUp(t)
  const lost = start('a', await cluster.add('a', 'manager'))
  for (let index = 0; index < 100; index++) lost.add({ kind: 'audit', subject: 'x', data: 'é\u2028\n'.repeat(100) })
  const file = Buffer.from((await Array.fromAsync(new HistoryArchive(lost).export())).join(''))
  const { records } = await lost.query({ limit: 1_000 })
  await lost.stop()

  const restored = start('b', await cluster.add('b', 'manager'))
  const archive = new HistoryArchive(restored)
  assert.equal(await archive.hasAuditSince(0), false)
  for (const size of [1_001, file.length]) {
    const pieces = Array.from({ length: Math.ceil(file.length / size) }, (_, at) =>
      file.subarray(at * size, (at + 1) * size),
    )
    await archive.import(Readable.from(pieces, { objectMode: false }))
  }
  assert.equal(records.length, 100)
  assert.deepEqual((await restored.query({ limit: 1_000 })).records, records)
  assert.deepEqual([await archive.hasAuditSince(0), await archive.hasAuditSince(Date.now() + DAY_MS)], [true, false])
})

test('managers with equal files compare them only in every sixth round', async (t) => {
  const { cluster, start } = setUp(t)
  const peers = await cluster.add('a', 'manager')
  start('a', peers).add({ kind: 'note', subject: 'x', data: 0 })
  await untilCount(start('b', await cluster.add('b', 'manager')), 1)
  const calls = t.mock.method(peers, 'call')
  const startedMs = performance.now()
  await delay(30 * PERIOD_MS)
  const rounds = (performance.now() - startedMs) / PERIOD_MS
  // The copy of the record may still be ending.
  assert.ok(calls.mock.callCount() <= 4 + rounds / 6, `${calls.mock.callCount()} calls in ${rounds} rounds`)
})

test('a corrupt history store file is set aside and filled again by the other managers', async (t) => {
  const { root, cluster, start } = setUp(t)
  const first = start('a', await cluster.add('a', 'manager'))
  const peers = await cluster.add('b', 'manager')
  const second = start('b', peers)
  second.add({ kind: 'note', subject: 'x', data: 1 })
  await untilCount(first, 1)
  await second.stop()
  await peers.stop()
  for (const suffix of ['', '-wal']) writeFileSync(join(root, `b/c.sqlite${suffix}`), 'garbage'.repeat(1_000))
  await untilCount(start('b', await cluster.add('b', 'manager')), 1)
  assert.ok(existsSync(join(root, 'b/c.sqlite.damaged')))
})

test('a record that may wait is written with the next other one, for a query, and at the stop', async (t) => {
  const NOTE = { kind: 'note', subject: 'x', data: 1 }
  const { root, cluster, start } = setUp(t)
  const first = start('a', await cluster.add('a', 'manager'))
  const second = start('b', await cluster.add('b', 'manager'))
  first.add(NOTE, { mayWait: true })
  await delay(200)
  assert.equal(existsSync(join(root, 'a')), false)
  first.add(NOTE)
  await untilCount(second, 2)
  first.add(NOTE, { mayWait: true })
  assert.equal((await first.query({ limit: 10 })).records.length, 3)
  first.add(NOTE, { mayWait: true })
  await first.stop()
  assert.equal(new HistoryDatabase(join(root, 'a/c.sqlite'), 1e6).query({ limit: 10 }).records.length, 4)
})

test('a worker cannot write to the history store of a manager', async (t) => {
  const { cluster, start } = setUp(t)
  start('a', await cluster.add('a', 'manager'))
  const worker = await cluster.add('w', 'worker')
  await assert.rejects(worker.call('a', 'timeline.copy', { forOrigin: '', records: [] }), {
    code: 'role-not-authorized',
  })
})

test('history store queries filter, return the newest records, and survive a restart', (t) => {
  const path = join(setUp(t).root, 'file')
  const before = new HistoryDatabase(path, 1e6)
  before.add([1, 2, 3, 4, 5].map((atMs) => ({ ...RECORD, atMs, stack: atMs === 4 ? 'bank' : 'shop' })))
  before.close()
  const database = new HistoryDatabase(path, 1e6)
  const times = (query: object): number[] => database.query({ limit: 10, ...query }).records.map(({ atMs }) => atMs)
  assert.deepEqual(times({ stacks: ['shop'], limit: 2 }), [3, 5])
  assert.deepEqual(times({ sinceMs: 2, untilMs: 3 }), [2, 3])
  assert.deepEqual(times({ stacks: [] }), [])
})

test('a history store query of large records returns only the newest megabytes, and says so', (t) => {
  const database = new HistoryDatabase(join(setUp(t).root, 'file'), 1e8)
  database.add(Array.from({ length: 300 }, (_, index) => ({ ...RECORD, atMs: 1 + index, data: 'x'.repeat(29_000) })))
  const { records, isTruncated } = database.query({ limit: 10_000 })
  assert.deepEqual([isTruncated, records.at(-1)?.atMs], [true, 300])
  assert.ok(JSON.stringify(records).length < 6_100_000)
  assert.equal(database.query({ sinceMs: 291, limit: 10 }).isTruncated, false)
})

test('a bug on the thread of a database fails its call, and is a fault of this process', async (t) => {
  using _ = expectFaults()
  const faults = createFaults()
  const settings = { path: join(setUp(t).root, 'file'), maxBytes: 1e8 }
  const url = new URL('../../../../src/monitoring/history/thread.ts', import.meta.url)
  const thread = new DatabaseThread<HistoryDatabase, typeof settings>({ faults }, 'history', url, settings)
  t.after(() => thread.stop())
  await assert.rejects(thread.call('add', [null as never]), { code: 'history-failed' })
  assert.match(
    faults
      .list()
      .map(({ part, error }) => `${part}: ${error}`)
      .join(),
    /^history thread: TypeError/,
  )
})

test('a thread that is ended in the middle of a write leaves the history store unlocked for the next one', async (t) => {
  const settings = { path: join(setUp(t).root, 'file'), maxBytes: 1e8 }
  const url = new URL('../../../../src/monitoring/history/thread.ts', import.meta.url)
  const thread = new DatabaseThread<HistoryDatabase, typeof settings>(
    { faults: createFaults() },
    'history',
    url,
    settings,
  )
  t.after(() => thread.stop())
  await thread.call('add', [{ ...RECORD, kind: 'first' }])
  const writing = thread
    .call(
      'add',
      Array.from({ length: 5_000 }, () => RECORD),
    )
    .catch(() => undefined)
  const stopping = thread.stop()
  assert.equal((await thread.call('query', { kinds: ['first'], limit: 10 })).records.length, 1)
  await Promise.all([writing, stopping])
})

test('a noisy user cannot push the records of others out of a full history store', (t) => {
  const database = new HistoryDatabase(join(setUp(t).root, 'file'), 50_000)
  database.add([{ ...RECORD, user: 'quiet' }])
  database.add(Array.from({ length: 2_000 }, (_, index) => ({ ...RECORD, user: 'noisy', atMs: 2 + index })))
  const kept = database.query({ limit: 10_000 }).records
  assert.ok(JSON.stringify(kept).length < 51_000)
  assert.deepEqual([kept[0]?.user, kept.at(-1)?.atMs], ['quiet', 2_001])
})

test('a node that keeps changing its name pushes neither the audit log nor a service out of a full history store', (t) => {
  const database = new HistoryDatabase(join(setUp(t).root, 'file'), 50_000)
  const repeat = (length: number, fields: (index: number) => object) =>
    Array.from({ length }, (_, index) => ({ ...RECORD, atMs: 1 + index, ...fields(index) }))
  database.add([...repeat(20, () => ({ kind: 'audit', user: 'ann' })), ...repeat(20, () => ({}))])
  database.add(repeat(2_000, (index) => ({ subject: `node/w${index}` })))
  const count = (query: object): number => database.query({ limit: 10_000, ...query }).records.length
  assert.deepEqual([count({ kinds: ['audit'] }), count({ kinds: ['note'], subjects: ['service/web'] })], [20, 20])
  assert.ok(JSON.stringify(database.query({ limit: 10_000 }).records).length < 51_000)
})

test('a flood of one kind of record does not make the history store lose a record of another kind', async (t) => {
  const { cluster, start } = setUp(t)
  const historyStore = start('a', await cluster.add('a', 'manager'))
  for (let index = 0; index < 2_100; index++) historyStore.add({ kind: 'refusal', subject: 'x', data: index })
  historyStore.add({ kind: 'change', subject: 'x', data: 0 })
  assert.equal((await historyStore.query({ kinds: ['change'], limit: 10 })).records.length, 1)
})

test('history store records expire, also after the clock has shown 1970', (t) => {
  const database = new HistoryDatabase(join(setUp(t).root, 'file'), 1e6)
  database.add([
    { ...RECORD, keepMs: 20 * DAY_MS },
    { ...RECORD, keepMs: 30 * DAY_MS },
  ])
  database.expire(10)
  database.expire(29 * DAY_MS)
  assert.deepEqual(
    database.query({ limit: 10 }).records.map(({ keepMs }) => keepMs),
    [30 * DAY_MS],
  )
})

test('history records from a wrong clock get a real date, but not from a clock that may be behind', (t) => {
  const database = new HistoryDatabase(join(setUp(t).root, 'file'), 1e6)
  const nowMs = Date.UTC(2030, 0)
  const datesMs = [DAY_MS, nowMs - DAY_MS, nowMs + YEAR_MS]
  database.add(datesMs.map((atMs) => ({ ...RECORD, atMs })))
  const correct = (trueMs: number, errorMs: number): readonly number[] => {
    database.correctDates(toJumpedDate(trueMs, errorMs))
    return database.query({ limit: 10 }).records.map(({ atMs }) => atMs)
  }
  assert.deepEqual(correct(DAY_MS, -DAY_MS), datesMs)
  assert.deepEqual(correct(nowMs, -YEAR_MS), [nowMs - DAY_MS, nowMs, nowMs + YEAR_MS])
  assert.deepEqual(correct(nowMs, 0), [nowMs - DAY_MS, nowMs, nowMs])
})
