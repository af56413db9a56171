/** When the failover of a replicated volume waits for a user's start. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { NodeState, Release, ReleaseContent, ServiceStop, TaskState } from '../../../../proto/gen/objects.ts'
import type { DeepPartial, Service } from '../../../../proto/gen/objects.ts'
import { awaitsStart, expectsFailover } from '../../../../src/manager/volumes/failovers.ts'
import { STACK_LABEL } from '../../../../src/shared/base/stack-labels.ts'
import { node, service, storeWith, task, volume } from './world.ts'

const STOPPED = { isWhole: true }

function toService(name: string, stop?: DeepPartial<ServiceStop>): Service {
  const running = service(name, { labels: { [STACK_LABEL]: 'shop' } })
  return { ...running, stop: stop && ServiceStop.create({ order: {}, ...stop }) }
}

/** The services have their first slots on the node a, which is down, and b is the standby of their volume. */
async function createWorld(services: readonly Service[], state: TaskState = TaskState.READY) {
  const claims = Object.fromEntries(services.map(({ id }) => [id, [1]]))
  const replication = { copies: [{ nodeId: 'b', acknowledged: true }] }
  const store = await storeWith({
    nodes: [node('a', { state: NodeState.DOWN })],
    services,
    tasks: services.map((each) => task(each, 1, { nodeId: 'a', status: { state } })),
    volumes: [volume('data@a', claims, { driver: { name: 'replicated' }, replication })],
  })
  const waits = (): boolean =>
    store.view((view) => {
      const isWaiting = awaitsStart(view, view.get('volume', 'data@a')!)
      assert.equal(expectsFailover(view, 'data@a'), !isWaiting)
      return isWaiting
    })
  return { store, waits }
}

for (const [name, services, expected] of [
  ['its service runs', [toService('db')], false],
  ['its service is stopped', [toService('db', STOPPED)], true],
  ['its replica is stopped', [toService('db', { slots: ['1'] })], true],
  ['another replica of its service is stopped', [toService('db', { slots: ['2'] })], false],
  ['a user has asked for the start', [toService('db', { ...STOPPED, start: {} })], false],
  ['one of its two services is stopped', [toService('db', STOPPED), toService('backup')], false],
  ['both of its services are stopped', [toService('db', STOPPED), toService('backup', STOPPED)], true],
] as const)
  test(`the failover of a volume ${expected ? 'waits' : 'does not wait'} if ${name}`, async () => {
    assert.equal((await createWorld(services)).waits(), expected)
  })

test('a service that has finished does not make the volume of a stopped one fail over', async () => {
  const { waits } = await createWorld([toService('db', STOPPED), toService('import')], TaskState.COMPLETE)
  assert(waits())
})

test('a failover does not wait for a node that a user has removed', async () => {
  const { store, waits } = await createWorld([toService('db', STOPPED)])
  await store.update((view) => view.remove('node', 'a'))
  assert(!waits())
})

test('a release that will start the service ends the wait, and a release of other services does not', async () => {
  for (const endsStop of [true, false]) {
    const { store, waits } = await createWorld([toService('db', STOPPED)])
    await store.update((view) => {
      view.create('release', Release.create({ id: 'shop/1', stack: 'shop', number: 1 }))
      view.create('releaseContent', ReleaseContent.create({ id: 'shop/1', services: [{ name: 'db', endsStop }] }))
    })
    assert.equal(waits(), !endsStop)
  }
})

for (const [what, endedAtMs, name] of [
  ['has ended', 1, 'db'],
  ['starts another service', 0, 'web'],
] as const)
  test(`a failover still waits after a release that ${what}`, async () => {
    const { store, waits } = await createWorld([toService('db', STOPPED)])
    await store.update((view) => {
      view.create('release', Release.create({ id: 'shop/1', stack: 'shop', number: 1, endedAtMs }))
      view.create('releaseContent', ReleaseContent.create({ id: 'shop/1', services: [{ name, endsStop: true }] }))
    })
    assert(waits())
  })
