/** An error for one object, in each part of the manager. See docs/design/faults.md. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ControlService } from '../../../proto/gen/control.ts'
import { NetworkSpec, TaskState } from '../../../proto/gen/objects.ts'
import { expectFaults } from '../../kit/expected-faults.ts'
import { MANAGER_ERROR_POINTS, SPECIAL_ERROR_POINTS, type ManagerErrorPoint } from '../../kit/manager-error-points.ts'
import { FaultScene, inject, RECOVERY_MS, VICTIM } from './scene.ts'

const { toPlainSpec } = await import('../../sim/release-scene.ts')

type PointName = keyof typeof MANAGER_ERROR_POINTS
const POINTS = Object.entries(MANAGER_ERROR_POINTS) as [PointName, ManagerErrorPoint][]

/** These parts work only on tasks that end. */
const AT_THE_END: readonly PointName[] = ['withdrawing a task', 'reaping a task']

/** A crashed task is still replaced while these parts fail. */
const HARMLESS_PARTS = /withdrawal|reaper|volumes/

/** Returns what the nodes have of the stack `victim`, as one line for each node and item. */
function listVictimItems(scene: FaultScene): readonly string[] {
  const ids = [scene.idOf('service'), scene.idOf('network'), scene.idOf('volume'), ...scene.runningIds('victim_web')]
  return scene.cluster.workers.flatMap(({ nodeId, assigned }) =>
    Object.entries(assigned ?? {}).flatMap(([kind, items]: [string, ReadonlyMap<string, unknown>]) =>
      [...items.keys()].filter((key) => ids.some((id) => key.includes(id))).map((key) => `${nodeId} ${kind} ${key}`),
    ),
  )
}

for (const [name, point] of POINTS) {
  test(`an error in ${name} holds back only its object, also under a new leader, and ends by itself`, async () => {
    using _ = expectFaults()
    const scene = await FaultScene.open()
    const replicas = AT_THE_END.includes(name) ? 1 : 4
    const staying = [...scene.runningIds('victim_db'), ...(replicas > 1 ? scene.runningIds('victim_web') : [])]
    const items = listVictimItems(scene)
    {
      using _error = inject(name, scene.idOf(point.of))
      await scene.scale('victim_web', Math.min(replicas, 3))
      await scene.run(5_000)
      await scene.restartManagers()
      await scene.scale('victim_web', replicas)
      await scene.assertOthersWork()

      const running = scene.running().map(({ taskId }) => taskId)
      assert.deepEqual(
        staying.filter((id) => !running.includes(id)),
        [],
      )
      const now = listVictimItems(scene)
      if (replicas > 1)
        assert.deepEqual(
          items.filter((item) => !now.includes(item)),
          [],
        )
      const object = { service: 'service victim_web', network: 'network victim_default', volume: 'volume victim_data' }
      const expected = new RegExp(
        `^A bug in Essaim affects .*${object[point.of]}.*, in the ${point.part} on m.*: TypeError: injected`,
      )
      const problems = await scene.listProblems()
      assert.match((await scene.listBugs()).join('\n'), new RegExp(expected, 'm'))
      if (!HARMLESS_PARTS.test(point.part))
        assert.partialDeepStrictEqual(problems[0], { kind: 'internal-fault', critical: true })
      assert.deepEqual(
        problems.filter(({ kind }) => kind !== 'internal-fault').filter(({ subject }) => subject?.type === 'service'),
        [],
      )
    }
    await scene.run(RECOVERY_MS)
    assert.deepEqual(await scene.listBugs(), [])
    assert.equal(scene.running('victim_web').length, replicas)
    assert.equal(scene.countReady('victim_web'), replicas)
    assert.deepEqual(scene.checkers.violations, [])
  })
}

const STOPPING_POINTS = [
  'authorising a start',
  'binding a task to its data',
  'looking for an earlier database',
  'applying a task on its node',
  'recording addresses',
  'an index of tasks',
  'the index of slots',
  'the index of networks',
] as const

for (const [name, { of }] of [
  ...POINTS,
  ...STOPPING_POINTS.map((each) => [each, SPECIAL_ERROR_POINTS[each]] as const),
]) {
  test(`during an error in ${name}, its object can be removed and then created again`, async () => {
    using _ = expectFaults()
    const scene = await FaultScene.open()
    const serviceIds = ['victim_web', 'victim_db'].map((service) => scene.service(service)?.id ?? '')
    using _error = inject(name, scene.idOf(of))
    await scene.scale('victim_web', 3)
    await scene.run(5_000)
    await scene.restartManagers()

    await scene.remove('victim_web', 'victim_db')
    await scene.run(RECOVERY_MS)
    assert.deepEqual([...scene.running('victim_web'), ...scene.running('victim_db')], [])
    assert.deepEqual(
      serviceIds.flatMap((serviceId) => [...scene.view.tasks({ serviceId })]),
      [],
    )
    await scene.ask(ControlService.removeNetwork, { reference: 'victim_default', force: false })
    await scene.ask(ControlService.removeVolume, { reference: 'victim_data', force: false })
    await scene.run(RECOVERY_MS)
    assert.deepEqual(scene.view.byName('volume', 'victim_data'), [])
    // A listener also fails for the removal itself. That is listed for some minutes, as is a refused write.
    assert.deepEqual(
      (await scene.listBugs()).filter((text) => !/^A bug in Essaim affects the (listener|indexes)/.test(text)),
      [],
    )

    assert.equal((await scene.deploy(VICTIM)).State, 'complete')
    assert.equal(scene.countReady('victim_web'), 2)
    assert.equal(scene.service('victim_web')?.endpoint?.ports[0]?.publishedPort, 81)
    assert.deepEqual(scene.checkers.violations, [])
  })
}

for (const name of ['reaping a task', 'checking a status', 'writing a status'] as const) {
  test(`during an error in ${name}, a removed task keeps its addresses until its node reports its end`, async () => {
    using _ = expectFaults()
    const scene = await FaultScene.open()
    const serviceId = scene.idOf('service')
    const { worker, taskId } = scene.running('victim_web')[0] ?? assert.fail()
    using _error = inject(name, serviceId)
    const { cut, managers } = scene.cluster
    for (const id of managers.keys()) cut.add(`${worker.nodeId}>${id}`).add(`${id}>${worker.nodeId}`)
    await scene.remove('victim_web')
    await scene.run(RECOVERY_MS)
    assert.ok(scene.view.get('task', taskId)?.networks.length)
    cut.clear()
    await scene.run(RECOVERY_MS)
    assert.deepEqual(scene.running('victim_web'), [])
    assert.deepEqual([...scene.view.tasks({ serviceId })], [])
  })
}

for (const name of ['authorising a start', 'binding a task to its data', 'looking for an earlier database'] as const) {
  test(`a task does not start after an error in ${name}`, async () => {
    using _ = expectFaults()
    const scene = await FaultScene.open()
    await scene.scale('victim_db', 0)
    await scene.run(5_000)
    {
      using _error = inject(name, scene.service('victim_db')?.id ?? '')
      await scene.scale('victim_db', 1)
      await scene.assertOthersWork()
      assert.deepEqual(scene.running('victim_db'), [])
      assert.match((await scene.listBugs()).join(), /service victim_db/)
    }
    await scene.run(RECOVERY_MS)
    assert.equal(scene.countReady('victim_db'), 1)
  })
}

test('the retries of a task whose allocation fails do not use up the addresses of its network', async () => {
  using _ = expectFaults()
  const scene = await FaultScene.open()
  const spec = { annotations: { name: 'tiny', labels: {} }, ipam: { configs: [{ subnet: '10.77.0.0/29' }] } }
  await scene.ask(ControlService.createNetwork, { spec: NetworkSpec.fromPartial(spec) })
  await scene.ask(ControlService.createService, { spec: toPlainSpec('broken', { replicas: 0 }, 'tiny') })
  using _error = inject('allocating a task', scene.service('broken')?.id ?? '')
  await scene.scale('broken', 1)
  await scene.run(240_000)
  await scene.ask(ControlService.createService, { spec: toPlainSpec('late', {}, 'tiny') })
  await scene.run(5_000)
  assert.equal(scene.countReady('late'), 1)
})

test('an allocator that cannot record the addresses of a service gives out none, until that is removed', async () => {
  using _ = expectFaults()
  const scene = await FaultScene.open()
  using _error = inject('recording addresses', scene.idOf('service'))
  await scene.scale('victim_web', 3)
  await scene.scale('other_plain', 3)
  await scene.restartManagers()
  const waiting = scene.tasks('other_plain').filter(({ status }) => status?.state === TaskState.NEW)
  assert.deepEqual(
    waiting.map(({ networks }) => networks),
    [[]],
  )
  assert.match((await scene.listBugs()).join(), /service victim_web, in the allocator loop/)

  await scene.remove('victim_web')
  await scene.run(RECOVERY_MS)
  assert.equal(scene.countReady('other_plain'), 3)
  assert.deepEqual(await scene.listBugs(), [])
  assert.deepEqual(scene.checkers.violations, [])
})

test('the allocator goes on after an error that puts no address at risk', async () => {
  using _ = expectFaults()
  const scene = await FaultScene.open()
  using _error = inject('marking the dependents of a task', scene.idOf('service'))
  await scene.restartManagers()
  await scene.scale('victim_web', 3)
  await scene.assertOthersWork()
  assert.equal(scene.countReady('victim_web'), 3)
  assert.match((await scene.listBugs()).join(), /service victim_web, in the listener of the allocator loop/)
})

test('a volume that cannot be described counts as used, and can be removed once it is not', async () => {
  using _ = expectFaults()
  const scene = await FaultScene.open()
  const request = { reference: scene.idOf('volume'), force: false }
  using _error = inject('describing a volume', request.reference)
  const details = await scene.ask(ControlService.getVolume, request)
  assert.partialDeepStrictEqual(details, { inUse: true, mustMove: true })
  await assert.rejects(scene.ask(ControlService.removeVolume, request), { code: 'volume-in-use' })
  await scene.remove('victim_db')
  await scene.run(RECOVERY_MS)
  await scene.ask(ControlService.removeVolume, request)
  await scene.run(RECOVERY_MS)
  assert.deepEqual(scene.view.byName('volume', 'victim_data'), [])
})

test('no subnet is given out while those of one network cannot be read, and status names that network', async () => {
  using _ = expectFaults()
  const scene = await FaultScene.open()
  using _error = inject('reading subnets', scene.idOf('network'))
  await scene.ask(ControlService.createNetwork, { spec: NetworkSpec.fromPartial({ annotations: { name: 'late' } }) })
  await scene.ask(ControlService.createService, { spec: toPlainSpec('waiting', {}, 'late') })
  await scene.scale('other_plain', 3)
  await scene.run(5_000)
  assert.deepEqual([scene.countReady('waiting'), scene.countReady('other_plain')], [0, 3])
  assert.match((await scene.listBugs()).join(), /network late, .*cannot read the subnets of network victim_default/)

  await scene.remove('victim_web', 'victim_db')
  await scene.run(5_000)
  await scene.ask(ControlService.removeNetwork, { reference: 'victim_default', force: false })
  await scene.run(RECOVERY_MS)
  assert.equal(scene.countReady('waiting'), 1)
  assert.deepEqual(await scene.listBugs(), [])
})

test('a write that an index cannot handle is refused, and a stored object like that can be removed', async () => {
  using _ = expectFaults()
  const scene = await FaultScene.open()
  {
    using _error = inject('an index', 'broken')
    const created = scene.ask(ControlService.createService, { spec: toPlainSpec('broken', {}, 'back') })
    await assert.rejects(created, { code: 'index-failed' })
    assert.equal(scene.service('broken'), undefined)
    assert.match((await scene.listBugs()).join(), /indexes of the store/)
  }
  using _error = inject('an index', 'victim_web')
  await scene.remove('victim_web')
  await scene.assertOthersWork()
  assert.deepEqual(scene.running('victim_web'), [])
  assert.deepEqual(scene.checkers.violations, [])
})

test('an error in the built-in index of tasks stops no manager, and hides no task from a lookup', async () => {
  using _ = expectFaults()
  const scene = await FaultScene.open()
  const staying = scene.runningIds('victim_web')
  using _error = inject('the index of slots', scene.idOf('service'))
  await scene.scale('victim_web', 3)
  await scene.run(5_000)
  await scene.restartManagers()
  await scene.assertOthersWork()
  assert.equal(scene.tasks('victim_web').length, 3)
  assert.equal(new Set([...staying, ...scene.runningIds('victim_web')]).size, 3)
  assert.match(
    (await scene.listBugs()).join(),
    /3 tasks of service victim_web, in the indexes of the store on m1, m2, m3/,
  )
  assert.deepEqual(scene.checkers.violations, [])
})

test('an error in a listener of commits stops no manager', async () => {
  using _ = expectFaults()
  const scene = await FaultScene.open()
  using _error = inject('any listener', 'all')
  await scene.assertOthersWork()
  assert.match((await scene.listBugs()).join(), /the commit listener on m1, m2, m3/)
  assert.deepEqual(scene.checkers.violations, [])
})

for (const name of ["a loop's start", "a loop's round"] as const) {
  test(`an error in ${name} is reported, and the loop works again afterwards`, async () => {
    using _ = expectFaults()
    const scene = await FaultScene.open()
    {
      using _error = inject(name, 'all')
      await scene.restartManagers()
      await scene.assertOthersWork()
      assert.match((await scene.listBugs()).join(), /the runs loop on m\d: TypeError: injected/)
    }
    await scene.run(RECOVERY_MS)
    assert.deepEqual(await scene.listBugs(), [])
  })
}

test('nodes keep all routes while the managers cannot compute any', async () => {
  using _ = expectFaults()
  const scene = await FaultScene.open()
  const listRoutes = (): readonly number[] =>
    scene.cluster.workers.map(({ assigned }) => assigned?.httpServices.size ?? 0)
  {
    using _error = inject('all routes', 'all')
    await scene.restartManagers()
    await scene.scale('other_plain', 3)
    await scene.run(5_000)
    assert.equal(scene.countReady('other_plain'), 3)
    assert.deepEqual(listRoutes(), [1, 1, 1])
    await scene.remove('victim_web')
  }
  await scene.run(RECOVERY_MS)
  assert.deepEqual(listRoutes(), [0, 0, 0])
  assert.deepEqual(await scene.listBugs(), [])
})

test("a contained task does not start while the managers cannot compute the nodes' addresses", async () => {
  using _ = expectFaults()
  const scene = await FaultScene.open()
  {
    using _error = inject("the nodes' addresses", 'all')
    await scene.restartManagers()
    await scene.scale('victim_web', 3)
    await scene.scale('other_plain', 3)
    await scene.run(10_000)
    const waiting = scene.tasks('victim_web').filter(({ status }) => status?.state === TaskState.ASSIGNED)
    assert.deepEqual(
      waiting.map(({ containment }) => containment?.stack),
      ['victim'],
    )
    assert.equal(scene.running('victim_web').length, 2)
    assert.equal(scene.countReady('other_plain'), 3)
  }
  await scene.run(RECOVERY_MS)
  assert.equal(scene.countReady('victim_web'), 3)
})
