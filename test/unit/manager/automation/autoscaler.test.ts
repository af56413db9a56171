import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { UsageReport } from '../../../../proto/gen/usage.ts'
import { parsePolicies } from '../../../../src/shared/automation/policy.ts'
import { needOf } from '../../../../src/manager/automation/scale-plan.ts'
import { BROKEN, image, Leader, replicated, ROUTE, specOf, withImage } from './leader.ts'

const RANGE = { 'essaim.scale.max': '5', 'essaim.scale.quiet': '30s' }
const BY_REQUESTS = { ...RANGE, ...ROUTE, 'essaim.scale.requests': '100' }

/** Returns the number of running tasks after some seconds of requests. */
async function under(leader: Leader, requestsPerSecond: number, seconds: number): Promise<number> {
  leader.report = () => ({ traffic: [{ serviceId: leader.service.id, requestsPerSecond }] })
  await leader.pass(seconds)
  return leader.running.length
}

test('tasks are added immediately, and removed when the quiet period has not needed them', async () => {
  const leader = await Leader.with(BY_REQUESTS)
  assert.equal(await under(leader, 250, 2), 3)
  assert.equal(leader.service.scaling?.reason, '250 requests/s, target 100 requests/s per task')
  assert.equal(await under(leader, 9_000, 5), 5)
  assert.match(leader.service.scaling.reason, /limited by the maximum/)
  assert.equal(await under(leader, 150, 20), 5)
  assert.equal(await under(leader, 0, 15), 2)
  assert.equal(await under(leader, 0, 20), 1)
})

test('a load that varies by a tenth never reverses a decision, however short the quiet period is', async () => {
  const policy = parsePolicies(specOf({ ...BY_REQUESTS, 'essaim.scale.max': '1000' })).scale!
  const percents = fc.array(fc.integer({ min: 100, max: 110 }), { minLength: 20 })
  await fc.assert(
    fc.property(
      fc.integer({ min: 1, max: 50_000 }),
      fc.integer({ min: 1, max: 1_000 }),
      percents,
      (base, first, noise) => {
        const directions = new Set<number>()
        let replicas = first
        for (const percent of noise) {
          const load = { requests: (base * percent) / 100, concurrency: 0, cpu: 0, memory: 0, unmeasured: 0 }
          const next = needOf(policy, replicas, load).replicas
          if (next !== replicas) directions.add(Math.sign(next - replicas))
          replicas = next
        }
        return directions.size <= 1
      },
    ),
  )
})

test('a steady load writes nothing to the store', async () => {
  const leader = await Leader.with(BY_REQUESTS)
  await under(leader, 200, 5)
  const index = leader.store.view((view) => view.index)
  for (const rate of [215, 170, 205]) await under(leader, rate, 40)
  assert.equal(
    leader.store.view((view) => view.index),
    index,
  )
})

test('a waiting request starts a task without delay, and an open connection keeps it', async () => {
  const leader = await Leader.with({ ...ROUTE, 'essaim.scale.min': '0', 'essaim.scale.quiet': '10s' })
  assert.equal(await under(leader, 0, 20), 0)
  leader.usage.put('n1', UsageReport.fromPartial({ traffic: [{ serviceId: leader.service.id, waiting: 1 }] }))
  await leader.clock.advance(0)
  assert.equal(leader.tasks.length, 1)
  leader.report = () => ({ traffic: [{ serviceId: leader.service.id, active: 1 }] })
  await leader.pass(30)
  assert.equal(leader.running.length, 1)
})

for (const [what, changes, seconds] of [
  [
    'waits for a service of its stack that starts slowly',
    { task: { placement: { constraints: ['node.id==none'] } } },
    35,
  ],
  ['does not wait for a service of its stack that fails', withImage(image(BROKEN)), 0],
] as const)
  test(`a request ${what}`, async () => {
    const sleep = { 'essaim.scale.min': '0', 'essaim.scale.quiet': '10s', 'essaim.scale.with-stack': 'true' }
    const labels = { ...sleep, 'com.docker.stack.namespace': 'shop' }
    const leader = await Leader.with({ ...ROUTE, ...labels })
    await leader.control.createService({ spec: specOf({}, { ...changes, annotations: { name: 'db', labels } }) })
    assert.equal(await under(leader, 0, 30), 0)
    assert.equal(await under(leader, 1, seconds), 0)
    assert.equal(await under(leader, 1, 7), 1)
  })

test('the database of a stack stops only after the service with the route', async () => {
  const labels = { 'essaim.scale.min': '0', 'essaim.scale.with-stack': 'true', 'com.docker.stack.namespace': 'shop' }
  const leader = await Leader.with({ ...ROUTE, ...labels, 'essaim.scale.quiet': '30s' })
  const annotations = { name: 'db', labels: { ...labels, 'essaim.scale.quiet': '10s' } }
  await leader.control.createService({ spec: specOf({}, { annotations }) })
  assert.equal(await under(leader, 0, 25), 2)
  assert.equal(await under(leader, 0, 20), 0)
})

test('a sleeping service starts again when its scaling labels are removed, and the update says so', async () => {
  const leader = await Leader.with({ ...ROUTE, 'essaim.scale.min': '0', 'essaim.scale.quiet': '10s' }, replicated(2))
  assert.equal(await under(leader, 0, 20), 0)
  // Clients send back the number that they have read.
  assert.match((await leader.update(specOf(ROUTE, replicated(0)))).join(), /was asleep .* is now 2/)
  assert.equal(await under(leader, 0, 2), 2)
})

test('a service that no request could start keeps one task', async () => {
  const leader = await Leader.with({ ...BY_REQUESTS, 'essaim.scale.min': '0' }, replicated(0))
  assert.equal(await under(leader, 0, 5), 0)
  assert.match((await leader.update(specOf({ 'essaim.scale.min': '0' }, replicated(0)))).join(), /no HTTP route/)
  assert.equal(await under(leader, 0, 5), 1)
})

test('neither a new leader nor a changed clock shortens the quiet period', async () => {
  const leader = await Leader.with(BY_REQUESTS)
  await under(leader, 300, 10)
  await leader.elect(600_000)
  await under(leader, 0, 10)
  leader.clock.aheadMs = 86_400_000
  assert.equal(await under(leader, 0, 15), 3)
  leader.clock.aheadMs = -86_400_000
  assert.equal(await under(leader, 0, 15), 1)
})

test('deployments and rollbacks keep the number of replicas, and scaling does not make them fail', async () => {
  const leader = await Leader.with(BY_REQUESTS)
  const { version } = leader.service.meta!
  const { spec } = leader.service
  await under(leader, 300, 5)
  assert.deepEqual(await leader.update(specOf(BY_REQUESTS), version), [])
  assert.deepEqual(await leader.update(specOf(BY_REQUESTS, replicated(3))), [])
  assert.deepEqual(leader.service.spec, spec)
  assert.match((await leader.update(specOf(BY_REQUESTS, replicated(9)))).join(), /ignored/)
  await leader.update()
  await leader.update(
    specOf(BY_REQUESTS, { ...withImage(image(BROKEN)), update: { parallelism: 1, failureAction: 2 } }),
  )
  assert.equal(await under(leader, 0, 20), 3)
  await leader.update(specOf({ ...BY_REQUESTS, 'essaim.scale.max': '2' }))
  assert.equal(await under(leader, 300, 2), 2)
  await leader.update(specOf({}, replicated(4)))
  assert.equal(await under(leader, 0, 2), 4)
})

test('only the node of a task reports its use, and tasks without a measurement are kept', async () => {
  const resources = { reservations: undefined, limits: { nanoCpus: 5e8 } }
  const leader = await Leader.with(
    { ...RANGE, 'essaim.scale.cpu': '50%', 'essaim.scale.memory': '100M' },
    { task: { resources } },
  )
  const taskId = leader.running[0]!.id
  leader.usage.put('other', UsageReport.fromPartial({ tasks: [{ taskId, cpus: 64 }] }))
  leader.report = () => ({ tasks: [{ taskId, cpus: 0.5 }] })
  await leader.pass(10)
  assert.equal(leader.running.length, 2)
  leader.report = () => ({ tasks: [{ taskId, memoryBytes: 390 * 2 ** 20 }] })
  await leader.pass(3)
  assert.equal(await under(leader, 0, 60), 4)
  leader.report = () => ({ tasks: leader.running.map(({ id }) => ({ taskId: id })) })
  await leader.pass(35)
  assert.equal(leader.running.length, 1)
})
