/** The release with a corrected file, after a first one that has failed or was interrupted. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ControlService } from '../../../../../proto/gen/control.ts'
import { Mount, MountType, NetworkSpec, NodeAvailability, TaskState } from '../../../../../proto/gen/objects.ts'
import type { DeepPartial } from '../../../../../proto/gen/objects.ts'
import type { ReleaseRequest } from '../../../../../proto/gen/releases.ts'
import { StackActionRequest } from '../../../../../proto/gen/stops.ts'
import { containerOf } from '../../../../../src/manager/facts/service-state.ts'
import { withContainer } from '../../../../../src/manager/stacks/releases/model/specs.ts'
import { STACK_LABEL } from '../../../../../src/shared/base/stack-labels.ts'
import { START_STOPPED } from '../../../../../src/shared/releases/choices.ts'
import { ReleaseScene, toPlainSpec, toRequest, type StackSketch } from '../../../../sim/release-scene.ts'
import { volumeWorkers } from '../../../../sim/volume-worker.ts'
import { OLD, shop } from './shop.ts'

const CRASHES = { exits: 1, runsMs: 1 }
const BROKEN = shop('app:1', { web: CRASHES })
const CHANGED = { code: 'network-changed' }

type Settings = DeepPartial<NetworkSpec>
const subnet = (cidr: string): Settings => ({ ipam: { configs: [{ subnet: cidr }] } })

function withNetwork(stack: StackSketch, settings: Settings, ...confirmed: readonly string[]): ReleaseRequest {
  const request = toRequest(stack)
  assert.ok(request.target?.$case === 'desired')
  const networks = request.target.value.networks.map((spec) => NetworkSpec.fromPartial({ ...spec, ...settings }))
  return { ...request, confirmed, target: { $case: 'desired', value: { ...request.target.value, networks } } }
}

async function down(scene: ReleaseScene): Promise<void> {
  await scene.ask(ControlService.stopStack, StackActionRequest.create({ stack: 'shop', isDown: true }))
  await scene.run(5_000)
}

/** Returns what must not depend on the earlier releases. */
function describeResult(scene: ReleaseScene): object {
  const [network, ...others] = scene.view.byName('network', 'shop_default')
  const networkIds = scene.running().flatMap(({ taskId }) => scene.view.get('task', taskId)!.spec!.networks)
  assert.deepEqual(others, [])
  assert.deepEqual(new Set(networkIds.map(({ target }) => target)), new Set([network!.id]))
  return { running: scene.listRunning(), spec: network!.spec, subnets: network!.ipam!.configs }
}

const NETWORKS: Readonly<Record<string, readonly [wrong: Settings, right: Settings]>> = {
  'another subnet': [subnet('10.8.0.0/24'), subnet('10.9.0.0/24')],
  'a larger subnet around the old one': [subnet('10.8.0.0/28'), subnet('10.8.0.0/24')],
  'the same subnet without internal': [{ ...subnet('10.8.0.0/24'), internal: true }, subnet('10.8.0.0/24')],
}

const EARLIER: Readonly<Record<string, (scene: ReleaseScene, wrong: Settings) => Promise<readonly string[]>>> = {
  async 'a failed first release'(scene, wrong) {
    assert.equal((await scene.deploy(withNetwork(BROKEN, wrong))).State, 'failed')
    return []
  },
  async 'an interrupted first release'(scene, wrong) {
    const release = await scene.begin(withNetwork(shop('app:1'), wrong))
    await scene.cluster.clock.runUntil(() => scene.running('shop_web').length === 2, 60_000)
    await scene.replace(release)
    assert.equal((await scene.end(release)).State, 'cancelled')
    return []
  },
  async down(scene, wrong) {
    assert.equal((await scene.deploy(withNetwork(shop('app:1'), wrong))).State, 'complete')
    await down(scene)
    return [START_STOPPED]
  },
}

for (const [change, [wrong, right]] of Object.entries(NETWORKS))
  test(`a network gets ${change} while no working version runs`, async (t) => {
    const fresh = await ReleaseScene.start()
    await fresh.deploy(withNetwork(shop('app:1'), right))
    for (const [name, prepare] of Object.entries(EARLIER))
      await t.test(`after ${name}`, async () => {
        const scene = await ReleaseScene.start()
        const confirmed = await prepare(scene, wrong)
        const corrected = withNetwork(shop('app:1'), right, ...confirmed)
        const { State, Error } = await scene.deploy(corrected)
        assert.equal(State, 'complete', Error)
        assert.deepEqual(describeResult(scene), describeResult(fresh))
        assert.deepEqual((await scene.plan(corrected)).Changes, [])
      })
  })

test('a subnet that the file has lost is dropped only by a stack that has never worked', async () => {
  for (const [first, expected] of [
    [BROKEN, false],
    [shop('app:1'), true],
  ] as const) {
    const scene = await ReleaseScene.start()
    await scene.deploy(withNetwork(first, subnet('192.168.1.0/24')))
    await down(scene)
    assert.equal((await scene.deploy(withNetwork(shop('app:1'), {}, START_STOPPED))).State, 'complete')
    const [network] = scene.view.byName('network', 'shop_default')
    assert.equal(network!.ipam!.configs[0]!.subnet === '192.168.1.0/24', expected)
  }
})

test('a network stays while a working version, another stack or a leftover uses it', async () => {
  const internal = withNetwork(shop('app:1'), { internal: true })
  const working = await ReleaseScene.start()
  await working.deploy(shop('app:1'))
  await assert.rejects(working.begin(internal), { ...CHANGED, message: /run "essaim compose down" first/ })
  assert.deepEqual(working.listRunning(), OLD)

  const scene = await ReleaseScene.start()
  await scene.deploy(shop('app:1', { web: CRASHES, old: {} }))
  await assert.rejects(scene.begin(internal), { ...CHANGED, message: /shop_old uses it/ })
  const pruning = withNetwork({ ...shop('app:1'), prune: true }, { internal: true })
  await scene.ask(ControlService.createService, { spec: toPlainSpec('guest', {}, 'shop_default'), user: '' })
  await assert.rejects(scene.begin(pruning), { ...CHANGED, message: /a service outside the stack uses it/ })
  await scene.remove('guest')
  assert.equal((await scene.deploy(pruning)).State, 'complete')
  assert.deepEqual(scene.listRunning(), OLD)
})

test('a release that is cancelled after it has replaced a network leaves a stack that can be deployed', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy(withNetwork(BROKEN, subnet('10.8.0.0/28')))
  const corrected = withNetwork(shop('app:1'), subnet('10.8.0.0/24'), START_STOPPED)
  await scene.end(await scene.cancel(await scene.begin(corrected)))
  assert.equal((await scene.deploy(corrected)).State, 'complete')
  assert.deepEqual(scene.listRunning(), OLD)
})

for (const [wrong, right] of [
  ['job', 1],
  ['global', 1],
  [1, 'global'],
] as const)
  test(`the mode ${wrong} of a service that has never worked can be corrected to ${right}`, async () => {
    const corrected = { services: { web: { replicas: right } } }
    const fresh = await ReleaseScene.start()
    await fresh.deploy(corrected)
    const scene = await ReleaseScene.start()
    assert.equal((await scene.deploy({ services: { web: { replicas: wrong, ...CRASHES } } })).State, 'failed')
    assert.equal((await scene.deploy(corrected)).State, 'complete')
    assert.deepEqual(scene.listRunning(), fresh.listRunning())
    await assert.rejects(scene.plan({ services: { web: { replicas: right === 1 ? 'global' : 1 } } }), {
      code: 'mode-change',
    })
  })

test('a domain that has never worked is corrected without a question', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy({ services: { web: { host: 'shpo.test', ...CRASHES } } })
  assert.equal((await scene.deploy({ services: { web: { host: 'shop.test' } } })).State, 'complete')
  await scene.accept({ services: { web: { host: 'other.test' } } }, 'lost-domain:shop.test')
})

test('a task that waits for the port of its route gets the corrected one, and is not replaced', async () => {
  const toStack = (port: number): StackSketch => ({
    services: { web: { host: 'shop.test', labels: { 'traefik.http.services.s.loadbalancer.server.port': `${port}` } } },
  })
  const scene = await ReleaseScene.start()
  // No node fits, so the task does not serve, as it does behind a closed port.
  await scene.write((view) => {
    for (const node of [...view.list('node')])
      view.update('node', { ...node, spec: { ...node.spec!, availability: NodeAvailability.PAUSE } })
  })
  assert.equal((await scene.deploy(toStack(8080))).State, 'failed')
  const [waiting] = scene.tasks('shop_web')
  assert.ok(waiting!.status!.state < TaskState.RUNNING)
  await scene.begin(toStack(3000))
  await scene.run(5_000)
  const tasks = scene.tasks('shop_web').map(({ id, readyPorts }) => [id, readyPorts?.ports])
  assert.deepEqual(tasks, [[waiting!.id, [3000]]])
})

function withDevice(stack: StackSketch, driverOptions: Readonly<Record<string, string>>): ReleaseRequest {
  const request = toRequest(stack)
  assert.ok(request.target?.$case === 'desired')
  const volume = { labels: { [STACK_LABEL]: 'shop' }, driverOptions }
  const mounts = [Mount.fromPartial({ type: MountType.VOLUME, source: 'shop_files', target: '/files', volume })]
  const services = request.target.value.services.map((each) => ({
    ...each,
    spec: withContainer(each.spec!, { mounts }),
  }))
  return { ...request, target: { $case: 'desired', value: { ...request.target.value, services } } }
}

test('another device needs consent only if the service has worked with the present one', async () => {
  const nfs = (server: string, more = '') => ({ type: 'nfs', device: ':/files', o: `addr=${server}${more}` })
  const web = { services: { web: {} } }
  const scene = await ReleaseScene.start()
  await scene.deploy(withDevice({ services: { web: CRASHES } }, nfs('192.0.2.1')))
  const corrected = withDevice(web, nfs('192.0.2.2'))
  assert.deepEqual((await scene.plan(corrected)).Warnings, [])
  assert.equal((await scene.deploy(corrected)).State, 'complete')
  assert.equal(containerOf(scene.service('shop_web')?.spec)?.mounts[0]?.volume?.driverOptions['o'], 'addr=192.0.2.2')
  await scene.accept(withDevice(web, nfs('192.0.2.2', ',soft')))
  await scene.accept(withDevice(web, nfs('192.0.2.3')), 'other-data:shop_web')
})

test('a plain volume gets a device only if it is empty, and the stack has never worked', async () => {
  const web = { services: { web: {} } }
  const corrected = withDevice(web, { type: 'none', o: 'bind', device: '/mnt' })
  const scene = await ReleaseScene.start(1, volumeWorkers())
  await scene.deploy(withDevice({ services: { web: CRASHES } }, {}))
  const { Warnings, Questions } = await scene.plan(corrected)
  assert.deepEqual(Questions, [])
  assert.doesNotMatch(Warnings.join(), /shop_files/)
  scene.withFiles.add('shop_files')
  await assert.rejects(scene.plan(corrected), { code: 'volume-driver-differs', message: /may have files/ })
  scene.withFiles.clear()
  assert.equal((await scene.deploy(withDevice(web, {}))).State, 'complete')
  await assert.rejects(scene.plan(corrected), { code: 'volume-driver-differs', message: /does not change its driver/ })
})
