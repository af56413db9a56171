/** A node's events in real files. */
import assert from 'node:assert/strict'
import { appendFileSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { test, type TestContext } from 'node:test'
import { EVENT_STACK, type EngineEvent } from '../../../../src/shared/api-types/events.ts'
import { systemClock } from '../../../../src/shared/base/clock.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import { createEvent } from '../../../../src/daemon/events/event-bus.ts'
import { EventLog } from '../../../../src/monitoring/history/event-log.ts'

function setUp(t: TestContext, fileBytes?: number) {
  const root = mkdtempSync(join(tmpdir(), 'events-'))
  const directory = join(root, 'events')
  const logs: EventLog[] = []
  t.after(async () => {
    for (const log of logs) await log.stop()
    rmSync(root, { recursive: true })
  })
  const open = async (): Promise<EventLog> => {
    const log = new EventLog({ clock: systemClock(), logger: silentLogger }, directory, fileBytes)
    logs.push(log)
    await log.start()
    return log
  }
  return { directory, open }
}

const event = (atMs: number, action: string) => createEvent(atMs, 'container', action, 'id', {}, 'local', 'shop')
const toList = (events: AsyncIterable<EngineEvent>) => Readable.from(events).toArray() as Promise<EngineEvent[]>
const actions = async (log: EventLog) => (await toList(log.read(0))).map(({ Action }) => Action)

test('events survive a restart with their stack, and a torn line costs only itself', async (t) => {
  const { directory, open } = setUp(t)
  const first = await open()
  first.add(event(1, 'create'))
  await first.stop()
  appendFileSync(join(directory, '1.jsonl'), '\nnull\n{"timeNano":1}\n{"Type":"conta')
  const second = await open()
  second.add(event(2, 'start'))
  await second.flush()
  assert.deepEqual(await actions(second), ['create', 'start'])
  assert.equal((await toList(second.read(0)))[0]?.[EVENT_STACK], 'shop')
})

test('health checks push out no other event, and their commands are not written', async (t) => {
  const { directory, open } = setUp(t)
  const log = await open()
  log.add(event(1, 'start'))
  for (let index = 0; index < 5_000; index++) log.add(event(2, 'exec_start: mysql -phunter2'))
  log.add(event(3, 'die'))
  await log.flush()
  const told = await actions(log)
  assert.deepEqual([told[0], told.length, told.at(-1)], ['start', 258, 'die'])
  assert.doesNotMatch(readFileSync(join(directory, '1.jsonl'), 'utf8'), /hunter2/)
})

test('a reader gets each earlier event once, although they are written in the meantime', async (t) => {
  const log = await setUp(t).open()
  log.add(event(1, 'create'))
  await log.flush()
  log.add(event(2, 'start'))
  const reading = actions(log)
  log.add(event(3, 'die'))
  await log.flush()
  assert.deepEqual(await reading, ['create', 'start'])
})

test('the oldest file of events is deleted for a new one', async (t) => {
  const { directory, open } = setUp(t, 1)
  const log = await open()
  for (let index = 1; index <= 10; index++) {
    log.add(event(index, String(index)))
    await log.flush()
  }
  assert.equal(readdirSync(directory).length, 8)
  assert.deepEqual(await actions(await open()), ['3', '4', '5', '6', '7', '8', '9', '10'])
})

test('events that cannot be written stay readable, and are written later', async (t) => {
  const { directory, open } = setUp(t)
  writeFileSync(directory, '')
  const log = await open()
  log.add(event(1, 'create'))
  await log.flush()
  assert.deepEqual(await actions(log), ['create'])
  rmSync(directory)
  await log.flush()
  assert.deepEqual(await actions(await open()), ['create'])
})

test('an event with huge labels is kept without them, and with its name and its stack', async (t) => {
  const log = await setUp(t).open()
  const main = { name: 'web', exitCode: '1', 'com.docker.stack.namespace': 'shop', 'com.docker.swarm.task.id': 't' }
  for (const label of ['small', 'x'.repeat(1e6)]) log.add(createEvent(1, 'container', 'die', 'id', { ...main, label }))
  await log.flush()
  assert.deepEqual(
    (await toList(log.read(0))).map(({ Actor }) => Actor.Attributes),
    [{ ...main, label: 'small' }, main],
  )
})
