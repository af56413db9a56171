import assert from 'node:assert/strict'
import { test } from 'node:test'
import { RestoreTest, Task } from '../../../../proto/gen/objects.ts'
import { database, HOUR_MS, named, scene, service, volume } from './scene.ts'

const tested = (error: string) =>
  ({ $case: 'tested', value: RestoreTest.fromPartial({ kind: 'files', error }) }) as const
const REPLICATED = { driver: { name: 'replicated' } }

test('a backup is tested after an hour, then weekly, and daily while its test fails', async () => {
  const { item, record, save, store, warnings } = await database()
  const hoursToTest = async () => ((await item('volume-v')).testDueMs - store.clock.wallMs()) / HOUR_MS
  assert.equal((await item('volume-v')).testDueMs, 0)
  await save('volume-v')
  assert.equal(await hoursToTest(), 1)
  await record('volume-v', tested('it is broken'))
  assert.equal(await hoursToTest(), 24)
  await save('volume-v')
  assert.equal((await item('volume-v')).state, 'test-failed', 'a new backup proves nothing')
  assert.match(await warnings(), /has failed its restore test: it is broken/)
  await record('volume-v', tested(''))
  assert.deepEqual([await hoursToTest(), (await item('volume-v')).state], [7 * 24, 'ok'])
})

test('a test that cannot be made is no failure, and is reported after a day', async () => {
  const { clock, item, record, save, store, warnings } = await database()
  await save('volume-v')
  for (let count = 0; count < 5; count += 1) {
    assert.doesNotMatch(await warnings(), /test/)
    await clock.advance((await item('volume-v')).testDueMs - store.clock.wallMs())
    await record('volume-v', { $case: 'testPostponed', value: 'no space' })
  }
  assert.match(await warnings(), /volume v on a cannot be tested: no space/)
})

test('no test is due if tests are off, for the cluster or the service', async () => {
  const labelled = await scene([service('db', [named('v')], { 'essaim.backup.test': 'false' })], [volume('v', ['db'])])
  for (const { item, save } of [labelled, await database({ testsOff: true })]) {
    await save('volume-v')
    assert.equal((await item('volume-v')).testDueMs, 0)
  }
})

test('only known databases and services with a restore command start in a test', async () => {
  const dump = { 'essaim.backup.dump': 'dump', 'essaim.backup.restore': 'load' }
  const labels = { web: {}, postgres: {}, etcd: {}, renamed: {}, own: dump, redis: { 'essaim.backup.test': 'files' } }
  const services = Object.entries(labels).map(([name, each]) => service(name, [named('v')], each))
  const { calls, store } = await scene(services, [volume('v', Object.keys(labels))])
  const status = { container: { database: 'mysql' } }
  const task = Task.fromPartial({ id: 't', serviceId: 'renamed', slot: 1, nodeId: 'a', status })
  await store.update((view) => view.create('task', task))
  const plan = await calls.getRestoreTest({ volumeIds: ['v'] })
  assert.deepEqual(plan.services.map(({ reader, database }) => `${reader!.task!.serviceId} ${database}`).sort(), [
    'own ',
    'postgres postgres',
    'renamed mysql',
  ])
  assert.equal(plan.services.find(({ database }) => database === 'mysql')?.dataDirectories[0], '/var/lib/mysql')
})

for (const [what, hours, labels, second, settings] of [
  ['only replicated volumes', 1, {}, REPLICATED, {}],
  ['a local volume too', 3, {}, {}, {}],
  [
    'a dump',
    3,
    { 'essaim.backup.dump': 'd', 'essaim.backup.restore': 'r', 'essaim.backup.dump-volume': 'w' },
    REPLICATED,
    {},
  ],
  ['its own schedule', 5, { 'essaim.backup.schedule': '0 5 * * *' }, REPLICATED, {}],
  ['a schedule of the cluster that equals the default', 3, {}, REPLICATED, { schedule: '0 3 * * *' }],
] as const)
  test(`after a backup at midnight, a task with ${what} is due at ${hours}:00`, async () => {
    const volumes = [volume('v', ['db'], REPLICATED), volume('w', ['db'], second)]
    const { item, save, store } = await scene([service('db', [named('v'), named('w')], labels)], volumes, settings)
    const { timeMs } = await save('volume-v')
    assert.equal(new Date(store.clock.wallMs()).getUTCHours(), 0)
    assert.equal(Math.round(((await item('volume-v')).dueMs - timeMs) / HOUR_MS), hours)
  })

test('hourly backups are kept for a day, and do not push out the days that "last" kept before', async () => {
  const replicated = [volume('v', ['db'], REPLICATED)]
  const { clock, item, save, store } = await scene([service('db', [named('v')])], replicated, { keep: 'last=4' })
  for (let hour = 0; hour < 5 * 24; hour += 1) {
    await clock.advance(hour === 0 ? 0 : HOUR_MS - 2_000)
    for (const id of ['volume-v', 'cluster']) await save(id)
  }
  for (const id of ['volume-v', 'cluster']) {
    const ages = (await item(id)).repository!.backups.map(({ timeMs }) => (store.clock.wallMs() - timeMs) / HOUR_MS)
    assert.deepEqual(ages.map(Math.round), [72, 48, 24, ...Array.from({ length: 24 }, (_, index) => 23 - index)])
  }
})

for (const [asName, stack, owner] of [
  ['staging_db', '', 'staging'],
  ['blog_old', '', 'blog'],
  ['shop_db_copy', '', 'shop'],
  ['db-copy', '', 'shop'],
  ['new_stack_data', 'new_stack', 'new_stack'],
] as const)
  test(`the copy ${asName} of shop_db belongs to ${owner}`, async () => {
    const toLabels = (name: string) => ({ 'com.docker.stack.namespace': name, 'essaim.owner': name })
    const services = [service('db', [named('shop_db')]), service('blog_web', [], toLabels('blog'))]
    const { restore, save, store } = await scene(services, [volume('shop_db', ['db'], { labels: toLabels('shop') })])
    await save('volume-shop_db')
    await restore({ repositories: ['volume-shop_db'], asName, stack })
    assert.deepEqual(
      store.view((view) => view.byName('volume', asName)[0]?.labels),
      toLabels(owner),
    )
  })
