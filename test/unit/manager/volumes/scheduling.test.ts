/** The scheduler's loop assigns a task only while its data allows it. */
import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { MountType, Service, TaskState, type Volume } from '../../../../proto/gen/objects.ts'
import { createScheduler } from '../../../../src/manager/scheduler/index.ts'
import type { Store } from '../../../../src/manager/store/index.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import { node, service, storeWith, task, volume } from './world.ts'

const db = service('db')
const pending = task(db, 1)

async function settle(): Promise<void> {
  for (let turn = 0; turn < 20; turn += 1) await setImmediate()
}

async function runScheduler(t: TestContext, store: Store): Promise<void> {
  const scheduler = createScheduler({ store, clock: store.clock, logger: silentLogger })
  t.after(() => scheduler.stop())
  await scheduler.start()
  await settle()
}

const RACES: readonly (readonly [string, Partial<Volume>, string])[] = [
  ['goes missing', { missing: true }, ''],
  ['arrives on another node', { nodeId: 'b' }, 'b'],
]

for (const [event, change, nodeId] of RACES)
  test(`a task is not assigned to a node if its data ${event} between the decision and its entry`, async (t) => {
    const store = await storeWith({ services: [db], tasks: [pending], volumes: [volume('data@a', { db: [1] })] })
    const attempt = store.attempt.bind(store)
    const afterChange: Store['attempt'] = async (...args) => {
      await store.update((view) => view.update('volume', { ...view.get('volume', 'data@a')!, ...change }))
      return attempt(...args)
    }
    t.mock.method(store, 'attempt', afterChange, { times: 1 })
    await runScheduler(t, store)
    assert.equal(
      store.view((view) => view.get('task', pending.id)?.nodeId),
      nodeId,
    )
  })

test('a task that waits for its data is assigned when that data is back', async (t) => {
  const store = await storeWith({
    services: [db],
    tasks: [pending],
    volumes: [volume('data@a', { db: [1] }, { missing: true })],
  })
  await runScheduler(t, store)
  await store.update((view) => view.update('volume', { ...view.get('volume', 'data@a')!, missing: false }))
  await settle()
  assert.equal(
    store.view((view) => view.get('task', pending.id)?.nodeId),
    'a',
  )
})

test('of two servers that wait together for one database on a file server, only one gets a node', async (t) => {
  const driverOptions = { type: 'nfs', device: ':/db', o: 'addr=192.0.2.9' }
  const mounts = [
    { type: MountType.VOLUME, source: 'data', target: '/var/lib/postgresql/data', volume: { driverOptions } },
  ]
  const spec = { ...db.spec, task: { runtime: { $case: 'container', value: { image: 'postgres', mounts } } } } as const
  const server = Service.create({ ...db, spec })
  const tasks = [1, 2].map((slot) => task(server, slot, { sharesDatabase: false }))
  const store = await storeWith({ services: [server], tasks })
  await runScheduler(t, store)
  assert.equal(
    store.view((view) => [...view.list('task')].filter(({ nodeId }) => nodeId !== '').length),
    1,
  )
})

test('a task that is terminated between the decision and its entry claims no volume', async (t) => {
  const store = await storeWith({ services: [db], tasks: [pending] })
  const attempt = store.attempt.bind(store)
  const afterChange: Store['attempt'] = async (...args) => {
    await store.update((view) =>
      view.update('task', { ...view.get('task', pending.id)!, desiredState: TaskState.SHUTDOWN }),
    )
    return attempt(...args)
  }
  t.mock.method(store, 'attempt', afterChange, { times: 1 })
  await runScheduler(t, store)
  assert.equal(
    store.view((view) => view.count('volume')),
    0,
  )
})

for (const [what, facts, nodeId] of [
  ['starts there, although the disk is nearly full', { description: { diskNearlyFull: true } }, 'a'],
  ['starts nowhere, if that node is drained', { drained: true }, ''],
] as const)
  test(`a task whose data is on one node ${what}`, async (t) => {
    const volumes = [volume('data@a', { db: [1] })]
    const store = await storeWith({ nodes: [node('a', facts)], services: [db], tasks: [pending], volumes })
    await runScheduler(t, store)
    assert.equal(
      store.view((view) => view.get('task', pending.id)?.nodeId),
      nodeId,
    )
  })
