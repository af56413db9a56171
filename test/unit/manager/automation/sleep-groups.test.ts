import assert from 'node:assert/strict'
import { test } from 'node:test'
import { findSleepGroups } from '../../../../src/manager/automation/sleep-groups.ts'
import { Leader, ROUTE, specOf } from './leader.ts'

test('a request does not take the task of a database that is falling asleep for one that has woken', async () => {
  const labels = { 'essaim.scale.min': '0', 'essaim.scale.with-stack': 'true', 'com.docker.stack.namespace': 'shop' }
  const leader = await Leader.with({ ...ROUTE, ...labels })
  await leader.control.createService({ spec: specOf({}, { annotations: { name: 'db', labels } }) })
  await leader.pass(5)
  const { store, service: site } = leader
  const ids = new Set(store.view((view) => [...view.list('service')].map(({ id }) => id)))
  const demand = { isRequested: () => true, nowMs: leader.clock.wallMs() }

  await store.update((view) => {
    const isStarting = (): boolean => findSleepGroups(view, ids, demand).get(site.id)!.isStarting
    assert.equal(isStarting(), false)
    for (const task of [...view.list('task')]) view.update('task', { ...task, withdrawing: true })
    assert.equal(isStarting(), true)
  })
})
