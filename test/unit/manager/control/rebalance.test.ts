import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { UpdateServiceRequest } from '../../../../proto/gen/control.ts'
import { MountType, RestartCondition, type Mount } from '../../../../proto/gen/objects.ts'
import { call, serviceSpec, startCluster } from './cluster.ts'

type Changes = NonNullable<Parameters<typeof serviceSpec>[1]>

const toRuntime = (mounts: Partial<Mount>[] = []) => ({ $case: 'container', value: { image: 'web', mounts } }) as const
const WITH_VOLUME = { task: { runtime: toRuntime([{ type: MountType.VOLUME, source: 'v', target: '/v' }]) } }
const PINNED: Readonly<Record<string, Changes>> = {
  'essaim volume move': WITH_VOLUME,
  'of their host': { task: { runtime: toRuntime([{ type: MountType.BIND, source: '/srv', target: '/v' }]) } },
  'essaim.task.move=never': { annotations: { name: 'web', labels: { 'essaim.task.move': 'never' } } },
  'not always restarted': { task: { runtime: toRuntime(), restart: { condition: RestartCondition.ON_FAILURE } } },
}

async function start(t: TestContext) {
  const cluster = await startCluster()
  t.after(() => cluster.stop())
  const read = () => cluster.store.view((view) => view.byName('service', 'web')[0])
  const create = (changes: Changes) => cluster.control.createService({ spec: serviceSpec('web', changes) }, call)
  function update(changes: Changes, demandsRebalance = false) {
    const request = { reference: 'web', version: read()?.meta?.version ?? 0, demandsRebalance }
    return cluster.control.updateService(
      { ...UpdateServiceRequest.create(request), spec: serviceSpec('web', changes) },
      call,
    )
  }
  return { read, create, update }
}

for (const [reason, changes] of Object.entries(PINNED))
  test(`--rebalance is refused for tasks that cannot move: ${reason}`, async (t) => {
    const { read, create, update } = await start(t)
    const refusal = { code: 'bad-spec', message: new RegExp(`moves none of its tasks.*${reason}`) }
    await assert.rejects(create({ ...changes, rebalance: true }), refusal)
    await create(changes)
    await assert.rejects(update({ ...changes, rebalance: true }), refusal)
    assert.equal(read()?.spec?.rebalance, false)
  })

test('a rebalanced service can get a volume and further updates, but --rebalance is then refused', async (t) => {
  const { create, update } = await start(t)
  await create({ rebalance: true })
  await update({ rebalance: true }, true)
  const pinned = { ...WITH_VOLUME, rebalance: true }
  assert.match((await update(pinned)).warnings.join(), /moves none of its tasks/)
  assert.deepEqual((await update(pinned)).warnings, [])
  await assert.rejects(update(pinned, true), { code: 'bad-spec' })
})
