/** Storing and folding events, with a real SQLite file. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import type { HistoryEvent, HistoryEntry } from '../../../../src/shared/api-types/history.ts'
import { systemClock } from '../../../../src/shared/base/clock.ts'
import { HistoryDatabase } from '../../../../src/monitoring/history/database.ts'
import { HistoryWriter, readHistory, type HistoryQuery } from '../../../../src/monitoring/history/entries.ts'
import type { NewRecord, HistoryStore } from '../../../../src/monitoring/history/index.ts'

const WEB = { Service: 'web', Stack: 'shop' }
const DEPLOY: HistoryEvent = { ...WEB, Kind: 'deploy', Level: 'info', Text: 'deployed' }
const failure = (Task: string, Node = 'w1'): HistoryEvent => ({
  ...WEB,
  Kind: 'failure',
  Level: 'error',
  Text: 'failed',
  Task,
  Node,
})
const node = (Text: string): HistoryEvent => ({ Kind: 'node', Level: 'info', Text, Node: 'w1' })

const formatEntry = ({ Text, Count, Logs = [] }: HistoryEntry): string => [`${Count} ${Text}`, ...Logs].join(': ')

/** Stores the events one second apart. A number is a pause in milliseconds. */
async function record(t: TestContext, events: readonly (HistoryEvent | number)[]) {
  const directory = mkdtempSync(join(tmpdir(), 'history-'))
  const database = new HistoryDatabase(join(directory, 'timeline.sqlite'), 100_000_000)
  t.after(() => {
    database.close()
    rmSync(directory, { recursive: true })
  })
  const records: Required<NewRecord>[] = []
  const historyStore: HistoryStore = {
    add: (added) => void records.push({ stack: '', user: '', atMs: 0, keepMs: 1, ...added }),
    query: async (query) => database.query(query),
  }
  const writer = new HistoryWriter({
    clock: systemClock(),
    historyStore,
    readLastLines: async (id) => [`log of ${id}`],
  })
  let atMs = 0
  for (const each of events) {
    if (typeof each === 'number') atMs += each
    else writer.add(each, (atMs += 1_000), 1)
  }
  await writer.settle()
  database.add(records)
  const all: HistoryQuery = {
    about: {},
    sinceMs: 0,
    untilMs: undefined,
    level: 'info',
    tail: 100,
    isAdmin: true,
    visibleStacks: undefined,
  }
  return async (query: Partial<HistoryQuery> = {}, format = formatEntry): Promise<string> => {
    const { Entries, Truncated } = await readHistory(historyStore, { ...all, ...query })
    return [...(Truncated ? ['…'] : []), ...Entries.map(format)].join(', ')
  }
}

test('a long crash loop hides neither its first failure nor the deployment before it', async (t) => {
  const read = await record(t, [DEPLOY, ...Array.from({ length: 10_100 }, (_, index) => failure(`t${index}`))])
  assert.equal(await read(), '…, 1 deployed, 10003 failed: log of t0')
})

test('a failure after a deployment is a new entry with its own lines', async (t) => {
  const read = await record(t, [...['a', 'b', 'c', 'd'].map((id) => failure(id)), DEPLOY, failure('e')])
  assert.equal(await read(), '4 failed: log of a, 1 deployed, 1 failed: log of e')
})

test('a failure after hours of quiet is a new entry', async (t) => {
  const read = await record(t, [failure('a'), 2 * 3_600_000, failure('b')])
  assert.equal(await read(), '1 failed: log of a, 1 failed: log of b')
})

test('folding keeps the order of states, so the last entry of a node is true', async (t) => {
  const read = await record(t, [node('down'), node('back'), node('down')])
  assert.equal(await read(), '1 down, 1 back, 1 down')
})

test('each restore of a volume is an entry of its own, and its repeated failures are one', async (t) => {
  const restored: HistoryEvent = { Kind: 'volume', Level: 'warning', Text: 'restored', Volume: 'db' }
  const failed: HistoryEvent = { ...restored, Level: 'error', Text: 'failed' }
  const read = await record(t, [restored, restored, failed, failed])
  assert.equal(await read(), '1 restored, 1 restored, 2 failed')
})

test('the history is selected by service, stack, node, level and the stacks that a user may see', async (t) => {
  const read = await record(t, [DEPLOY, failure('a'), failure('b', 'w2'), node('down')])
  assert.equal(await read({ about: { service: 'web', stack: 'shop' } }), '1 deployed, 2 failed: log of a')
  assert.equal(await read({ about: { node: 'w1' } }), '1 failed: log of a, 1 down')
  assert.equal(await read({ level: 'warning' }), '2 failed: log of a')
  assert.equal(await read({ visibleStacks: ['bank'] }), '1 down')
  assert.equal(await read({ tail: 1 }), '…, 1 down')
})

test("a noisy stack does not hide another stack's history from its viewer", async (t) => {
  const noise = Array.from({ length: 10_100 }, () => ({ ...DEPLOY, Service: 'other', Stack: 'bank' }))
  const read = await record(t, [DEPLOY, ...noise])
  assert.equal(await read({ visibleStacks: ['shop'] }), '1 deployed')
})

test('only admins learn why a backup failed', async (t) => {
  const read = await record(t, [{ Kind: 'backup', Level: 'error', Text: 'failed: cannot reach nas.internal' }])
  assert.equal(await read(), '1 failed: cannot reach nas.internal')
  assert.equal(await read({ isAdmin: false }), '1 failed')
})

test('failures on a node that keeps changing its name are one entry with at most 100 nodes', async (t) => {
  const read = await record(
    t,
    Array.from({ length: 300 }, (_, index) => failure('a', `w${index}`)),
  )
  assert.equal(await read({}, ({ Count, Nodes }) => `${Count} on ${Nodes.length}`), '300 on 100')
})
