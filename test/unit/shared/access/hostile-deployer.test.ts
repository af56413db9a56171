/** A deployer that writes first, or writes much, attacks the admins of a simulated cluster. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ControlService } from '../../../../proto/gen/control.ts'
import { ApiSettings, HttpSettings, Mount, MountType, SecretSpec, StoredUser } from '../../../../proto/gen/objects.ts'
import { StackVariables, Volume, type ServiceSpec } from '../../../../proto/gen/objects.ts'
import type { ReleaseRequest, DesiredStack } from '../../../../proto/gen/releases.ts'
import { ProblemsRequest, type ProblemList } from '../../../../proto/gen/status.ts'
import { STACK_LABEL } from '../../../../src/shared/base/stack-labels.ts'
import { httpServices } from '../../../../src/manager/http-routes/http-services.ts'
import { withContainer } from '../../../../src/manager/stacks/releases/model/specs.ts'
import { containerOf } from '../../../../src/manager/facts/service-state.ts'
import { updateEach } from '../../../../src/manager/store/index.ts'
import { ReleaseScene, toRequest, type StackSketch } from '../../../sim/release-scene.ts'
import { grant, toGrants } from './team.ts'

const RULE = 'traefik.http.routers.r.rule'
const PRIORITY = 'traefik.http.routers.r.priority'
const GRANTS = { Domains: ['*.example.org', 'shop.test'], Ports: ['2000-9000'] }

async function start(): Promise<ReleaseScene> {
  const scene = await ReleaseScene.start()
  const grants = toGrants({ Stacks: ['shop'] })
  const written = scene.cluster.leader()?.manager?.store.update((view) => {
    const spec = { annotations: { name: 'ci' }, role: 'deployer', grants }
    view.create('user', StoredUser.fromPartial({ id: 'u1', spec }))
    view.update('cluster', {
      ...(view.cluster() ?? assert.fail()),
      api: ApiSettings.create({ enabled: true, port: 2376 }),
      http: HttpSettings.create({ enabled: true, httpPort: 80, httpsPort: 443 }),
    })
  })
  assert.ok(await scene.cluster.drive(written ?? assert.fail()))
  await grant(scene, GRANTS)
  return scene
}

async function asDeployer<T>(scene: ReleaseScene, act: () => Promise<T>): Promise<T> {
  scene.caller = { kind: 'user', userId: 'u1', images: ['app:1', 'app:2'] }
  try {
    return await act()
  } finally {
    scene.caller = { kind: 'local' }
  }
}

function changed(stack: StackSketch, change: (desired: DesiredStack) => Partial<DesiredStack>): ReleaseRequest {
  const request = toRequest(stack)
  const desired = request.target?.$case === 'desired' ? request.target.value : assert.fail()
  return { ...request, target: { $case: 'desired', value: { ...desired, ...change(desired) } } }
}

const withVolumes = (spec: ServiceSpec, count: number, suffix = ''): ServiceSpec =>
  withContainer(spec, {
    mounts: Array.from({ length: count }, (_, at) =>
      Mount.fromPartial({ type: MountType.VOLUME, source: `shop_v${at}${suffix}`, target: `/v${at}` }),
    ),
  })

test("a deployer's wildcard route does not block the release of an admin", async () => {
  const scene = await start()
  const web = { host: 'bank.example.org', labels: { [PRIORITY]: '9999' } }
  await asDeployer(scene, () => scene.deploy({ services: { web } }))
  const bank = { name: 'bank', services: { web: { host: 'bank.example.org' } } }
  assert.match((await scene.plan(bank)).Warnings.join(), /bank_web takes .* from the service shop_web/)
  assert.equal((await scene.deploy(bank)).State, 'complete')
  const { problems } = await scene.ask<ProblemList>(ControlService.getProblems, ProblemsRequest.create())
  assert.ok(problems.every(({ kind }) => kind !== 'route-conflict'))
  await asDeployer(scene, () => scene.plan({ services: { web: { ...web, image: 'app:2' } } }))
})

test("a deployer's low priority does not block an admin's route for all hosts, but a granted host stays protected", async () => {
  const scene = await start()
  await asDeployer(scene, () =>
    scene.deploy({ services: { web: { host: 'shop.test', labels: { [PRIORITY]: '-5' } } } }),
  )
  const other = (rule: string) => ({ name: 'bank', services: { web: { host: 'x', labels: { [RULE]: rule } } } })
  assert.match((await scene.plan(other('PathPrefix(`/`)'))).Warnings.join(), /compete/)
  await assert.rejects(scene.plan(other('Host(`shop.test`)')), {
    code: 'route-conflict',
    message: /stack revoke shop --domain shop.test/,
  })
})

test("a granted range of ports leaves out the cluster's own", async () => {
  const scene = await start()
  const plan = (port: number) => asDeployer(scene, () => scene.plan({ services: { web: { port } } }))
  for (const port of [2376, 2377, 2378, 4789, 4790, 7946])
    await assert.rejects(plan(port), new RegExp(`--port ${port}`))
  await plan(8080)
})

test("a secret that a deployer has named after a later stack is neither that stack's file nor its list of users", async () => {
  const scene = await start()
  const create = (name: string, text: string) =>
    scene.ask(ControlService.createSecret, {
      spec: SecretSpec.fromPartial({ annotations: { name }, data: Buffer.from(text) }),
    })
  const line = (name: string): string => `${name}:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g=`
  await asDeployer(scene, () => create('shop_eu_users', line('mallory')))
  await create('users', line('ann'))
  const labels = { 'traefik.http.middlewares.m.basicauth.usersfile': '/users' }
  const stack = { name: 'shop_eu', services: { web: { host: 'eu.test', labels } } }
  await scene.deploy(stack)
  assert.deepEqual({ ...httpServices(scene.view)[0]?.userFiles }, { '/users': line('ann') })
  await assert.rejects(scene.plan(changed(stack, () => ({ keptSecrets: ['shop_eu_users'] }))), /needs its data/)
})

test("the names of a deployer's secrets do not block the versions of a later stack's secret", async () => {
  const scene = await start()
  const taken = { '': {}, _v2: {}, _v999999999: { 'essaim.stack.file': 'shop_eu_key' } }
  for (const [ending, labels] of Object.entries(taken)) {
    const spec = SecretSpec.fromPartial({
      annotations: { name: `shop_eu_key${ending}`, labels },
      data: Buffer.from('x'),
    })
    await asDeployer(scene, () => scene.ask(ControlService.createSecret, { spec }))
  }
  for (const key of ['a', 'b'])
    await scene.deploy({ name: 'shop_eu', services: { web: { secret: 'key' } }, secrets: { key } })
  assert.equal(containerOf(scene.service('shop_eu_web')?.spec)?.secrets[0]?.objectName, 'shop_eu_key_v4')
})

test('an admin learns which stack has a name, and a removed stack keeps its names', async () => {
  const scene = await start()
  const squatter = (name: string) => asDeployer(scene, () => scene.deploy({ services: { [name]: {} } }))
  await squatter('eu_web')
  const later = { name: 'shop_eu', services: { web: {} } }
  assert.match((await scene.plan(later)).Questions[0]?.Text ?? '', /shop_eu_web of the stack shop has the name/)
  const spec = {
    ...(scene.service('shop_eu_web')?.spec ?? assert.fail()),
    annotations: { name: 'shop_eu_web', labels: { [STACK_LABEL]: 'shop_eu' } },
  }
  await assert.rejects(scene.ask(ControlService.createService, { spec }), {
    hint: /belongs to the stack shop; .* "essaim service rm shop_eu_web"/,
  })
  await scene.deploy({ name: 'shop_us', services: { web: {} } })
  await scene.ask(ControlService.removeService, { reference: 'shop_us_web', force: false })
  await assert.rejects(squatter('us_web'), /another stack has names that start like this/)
})

test("a deployer cannot take a port back while an admin's release is on its way to it", async () => {
  const scene = await start()
  const shop = { services: { web: { port: 8080 } } }
  await asDeployer(scene, () => scene.deploy(shop))
  const services = {
    migrate: { replicas: 'job', runsMs: 20_000 },
    web: { port: 8080, needs: { migrate: 'COMPLETED' } },
  } as const
  const bank = toRequest({ name: 'bank', services })
  await assert.rejects(scene.ask(ControlService.createRelease, bank), { code: 'not-confirmed' })
  await scene.ask(ControlService.createRelease, await scene.accept(bank, 'take-from:shop_web'))
  await assert.rejects(
    asDeployer(scene, () => scene.plan(shop)),
    /another stack is about to use it/,
  )
  await scene.run(60_000)
  const portsOf = (name: string) => scene.service(name)?.endpoint?.ports.map(({ publishedPort }) => publishedPort) ?? []
  assert.deepEqual([portsOf('bank_web'), portsOf('shop_web')], [[8080], []])
  assert.deepEqual(scene.listRunning(), ['bank_web app:1', 'shop_web app:1'])
  await assert.rejects(
    asDeployer(scene, () => scene.plan(shop)),
    /port '8080' is already in use by another stack as/,
  )
})

test('a deployer gets no copy of a volume that it could not mount', async () => {
  const scene = await start()
  const written = scene.cluster.leader()?.manager?.store.update((view) => {
    const user = view.get('user', 'u1') ?? assert.fail()
    const grants = { Stacks: { values: ['shop', 'mall'] } }
    view.update('user', { ...user, spec: user.spec && { ...user.spec, grants } })
    const nodeId = scene.cluster.workers[0]?.nodeId ?? ''
    const about = { name: 'mall_v0', nodeId, dataId: 'x', driver: { name: 'local' } }
    view.create('volume', Volume.fromPartial({ ...about, id: 'v', labels: { [STACK_LABEL]: 'mall' } }))
    view.create('volume', Volume.fromPartial({ ...about, id: 'w', labels: { [STACK_LABEL]: 'bank' } }))
  })
  await scene.cluster.drive(written ?? assert.fail())
  const request = changed({ services: { web: {} } }, ({ services }) => ({
    dataFrom: 'mall',
    services: services.map((each) => ({ ...each, spec: each.spec && withVolumes(each.spec, 1) })),
  }))
  await assert.rejects(
    asDeployer(scene, () => scene.plan(request)),
    /may not mount the volume mall_v0/,
  )
})

test('a service whose tasks the scheduler could never assign is refused', async () => {
  const scene = await start()
  await scene.deploy({ services: { web: { replicas: 0 } } })
  await assert.rejects(
    scene.update('shop_web', (spec) => withVolumes(spec, 200)),
    /at most 199 volumes/,
  )
})

test('an item that is too large for a transaction does not keep a loop from writing the others', async () => {
  const scene = await start()
  const store = scene.cluster.leader()?.manager?.store ?? assert.fail()
  const written = updateEach(store, [1, 300, 2], (view, count) => {
    for (let at = 0; at < count; at += 1) view.create('stackVariables', StackVariables.create({ id: `${count}.${at}` }))
  })
  await scene.cluster.drive(assert.rejects(written, { code: 'transaction-too-large' }))
  assert.deepEqual([...scene.view.list('stackVariables')].map(({ id }) => id).sort(), ['1.0', '2.0', '2.1'])
})

test("the volumes that a deployer's services would create are limited", async () => {
  const scene = await start()
  const plan = (replicas: number, count: number, suffix = '') => {
    const request = changed({ services: { web: { replicas } } }, ({ services }) => ({
      services: services.map((each) => ({ ...each, spec: each.spec && withVolumes(each.spec, count, suffix) })),
    }))
    return asDeployer(scene, () => scene.plan(request))
  }
  await assert.rejects(plan(1, 81), /more than 80 volumes/)
  await assert.rejects(plan(100, 20, '-{{.Task.Slot}}'), /more than 1000 volumes.*--limit-tasks 200/)
  await plan(100, 20)
  await plan(100, 10, '-{{.Task.Slot}}')
})

test('the lists of a release are limited before the leader works on them', async () => {
  const scene = await start()
  const stack = { services: { db: {}, web: { needs: { db: 'STARTED' } } } } as const
  const many = <T>(item: T): T[] => Array.from({ length: 3_000 }, () => item)
  const plan = (change: Parameters<typeof changed>[1]) => asDeployer(scene, () => scene.plan(changed(stack, change)))
  for (const list of ['externalNetworks', 'externalSecrets', 'externalConfigs', 'keptSecrets', 'keptConfigs'])
    await assert.rejects(
      plan(() => ({ [list]: many('shop_x') })),
      { code: 'bad-release' },
      list,
    )
  await assert.rejects(
    plan(({ services }) => ({
      services: services.map((each) => ({ ...each, dependsOn: each.dependsOn.flatMap(many) })),
    })),
    { code: 'bad-release' },
  )
})

test('--workers-only applies to the services that run, and runs no job again', async () => {
  const scene = await start()
  const version = (image: string) => ({ services: { web: { image }, migrate: { replicas: 'job' } } }) as const
  for (const image of ['app:1', 'app:2']) await asDeployer(scene, () => scene.deploy(version(image)))
  await scene.deploy({ services: { proxy: {} } })
  await scene.deploy({ name: 'bank', services: { web: {} } })
  const starts = scene.starts.length
  await grant(scene, GRANTS, { workersOnly: true })
  await scene.run(10_000)
  const constraints = (name: string, which: 'spec' | 'previousSpec' = 'spec') =>
    scene.service(name)?.[which]?.task?.placement?.constraints
  for (const each of [
    constraints('shop_web'),
    constraints('shop_web', 'previousSpec'),
    constraints('shop_migrate'),
    constraints('shop_proxy'),
  ])
    assert.deepEqual(each, ['node.role != manager'])
  assert.deepEqual(constraints('bank_web'), [])
  // The tasks are on workers already.
  assert.equal(scene.starts.length, starts)
})
