import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Release } from '../../../../proto/gen/objects.ts'
import { STACK_LABEL } from '../../../../src/shared/base/stack-labels.ts'
import { containerOf } from '../../../../src/manager/facts/service-state.ts'
import { BROKEN, image, imageOf, JOB, Leader, replicated, ROUTE, specOf, withImage } from './leader.ts'

const OFTEN = { 'essaim.update': '5s' }

/** Moves the tag, and returns the service's image half a minute later. */
async function push(leader: Leader, digit: string): Promise<string | undefined> {
  leader.registry = () => Promise.resolve(digit)
  await leader.pass(30)
  return containerOf(leader.service.spec)?.image
}

test('a broken image is rolled back and not tried again, not even by a new leader', async () => {
  const leader = await Leader.with(OFTEN, replicated(2))
  assert.equal(await push(leader, '2'), image('2'))
  assert.equal(await push(leader, BROKEN), image('2'))
  assert.deepEqual(leader.running.map(imageOf), [image('2'), image('2')])
  assert.match(leader.service.imageUpdate!.message, /was rolled back/)
  const { version } = leader.service.meta!
  await leader.elect()
  await leader.pass(30)
  assert.equal(leader.service.meta?.version, version)
  assert.equal(await push(leader, '3'), image('3'))
})

test('a restored cluster follows no new image until it is resumed', async () => {
  const leader = await Leader.with(OFTEN)
  const pause = (automationPaused: boolean) =>
    leader.store.update((view) => view.update('cluster', { ...view.cluster()!, automationPaused }))
  await pause(true)
  assert.equal(await push(leader, '2'), image('1'))
  await pause(false)
  assert.equal(await push(leader, '2'), image('2'))
})

test("a user's rollback stays", async () => {
  const leader = await Leader.with(OFTEN)
  await push(leader, '2')
  await leader.update()
  assert.equal(await push(leader, '2'), image('1'))
})

test('a service without tasks is started to test the new image', async () => {
  const leader = await Leader.with(
    { ...OFTEN, ...ROUTE, 'essaim.scale.min': '0', 'essaim.scale.quiet': '1s' },
    replicated(0),
  )
  assert.equal(await push(leader, BROKEN), image('1'))
  assert.equal(await push(leader, '2'), image('2'))
  assert.equal(leader.running.length, 0)
})

test('a scheduled job gets the new image without running', async () => {
  const leader = await Leader.with({ ...OFTEN, 'essaim.schedule': '@yearly' }, JOB)
  assert.equal(await push(leader, '2'), image('2'))
  assert.equal(leader.tasks.length, 0)
})

test('a late response of the registry does not undo a deployment', async () => {
  const leader = await Leader.with(OFTEN)
  const late = Promise.withResolvers<string>()
  leader.registry = () => late.promise
  await leader.pass(10)
  leader.registry = () => Promise.reject(new Error('connection refused'))
  await leader.update(specOf(OFTEN, withImage(image('3'))))
  late.resolve('2')
  await leader.pass(20)
  assert.deepEqual(leader.running.map(imageOf), [image('3')])
  assert.equal(leader.service.imageUpdate?.message, 'cannot check app:stable: connection refused')
})

test('a webhook needs its token, and is not lost with the leader or the registry', async () => {
  const leader = await Leader.with({ 'essaim.update': 'webhook' })
  const { control } = leader
  await assert.rejects(control.trigger({ serviceId: leader.service.id, token: '' }), { code: 'webhook-not-found' })
  const old = await control.issueWebhook({ reference: 'app', rotate: false })
  const webhook = await control.issueWebhook({ reference: 'app', rotate: true })
  await assert.rejects(control.trigger(old), { code: 'webhook-not-found' })
  assert.ok(!JSON.stringify(await control.getService({ reference: 'app' })).includes(webhook.token))
  assert.equal(await push(leader, '2'), image('1'))

  leader.registry = () => Promise.reject(new Error('connection refused'))
  await control.trigger(webhook)
  await leader.elect()
  await leader.pass(40)
  assert.equal(await push(leader, '2'), image('2'))
  await leader.elect()
  assert.equal(await push(leader, BROKEN), image('2'))
  await assert.rejects(Promise.all(Array.from({ length: 40 }, () => control.trigger(webhook))), {
    code: 'webhook-rate',
  })
  await leader.pass(30)
  assert.match(leader.service.imageUpdate!.message, /was rolled back/)
})

test("swarm-cronjob's label query-registry follows the tag", async () => {
  const cronjob = { 'swarm.cronjob.enable': 'true', 'swarm.cronjob.schedule': '@yearly' }
  const leader = await Leader.with({ ...cronjob, 'swarm.cronjob.query-registry': 'true' })
  await push(leader, '2')
  await leader.pass(300)
  assert.equal(containerOf(leader.service.spec)?.image, image('2'))
})

test("a new image waits for the end of its stack's release, which it would cancel", async () => {
  const leader = await Leader.with({ ...OFTEN, [STACK_LABEL]: 'shop' })
  await leader.store.update((view) => view.create('release', Release.create({ id: 'shop/1', stack: 'shop' })))
  assert.equal(await push(leader, '2'), image('1'))
  await leader.store.update((view) => view.remove('release', 'shop/1'))
  assert.equal(await push(leader, '2'), image('2'))
})
