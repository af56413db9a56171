/** A published port belongs to one service, whoever wrote the spec. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ControlService } from '../../../../proto/gen/control.ts'
import {
  EndpointSpec,
  FailureAction,
  PortConfig,
  PublishMode,
  UpdateState,
  type Service,
  type ServiceSpec,
} from '../../../../proto/gen/objects.ts'
import { ProblemsRequest, type ProblemList } from '../../../../proto/gen/status.ts'
import { seededRandom } from '../../../../src/shared/base/random.ts'
import { formatMessage } from '../../../../src/shared/problems/index.ts'
import { ReleaseScene } from '../../../sim/release-scene.ts'
import { call, serviceSpec, startCluster, type TestCluster } from '../control/cluster.ts'
import { makeNode } from '../scheduler/builders.ts'

const { HOST, INGRESS } = PublishMode
const UPDATE = { parallelism: 1, monitorNs: 200e9, failureAction: FailureAction.ROLLBACK }

const toEndpoint = (mode: PublishMode, ...numbers: readonly number[]): EndpointSpec =>
  EndpointSpec.fromPartial({ ports: numbers.map((publishedPort) => ({ targetPort: 80, publishedPort, mode })) })

const portsOf = (service: Service | undefined): readonly number[] =>
  service?.endpoint?.ports.map(({ publishedPort }) => publishedPort) ?? []

async function listProblems(scene: ReleaseScene): Promise<readonly string[]> {
  const { problems } = await scene.ask<ProblemList>(ControlService.getProblems, ProblemsRequest.create())
  return problems.filter(({ subject }) => subject?.type === 'service').map(formatMessage)
}

function crash(scene: ReleaseScene, service: string): void {
  const { worker, taskId } = scene.running(service)[0] ?? assert.fail(`${service} does not run`)
  worker.containers.exit(taskId, { exitCode: 1, error: '' })
}

/** An update moves `web` from port 8080 to 8081. It fails after `bank_web` has got 8080. */
async function rollBackToTakenPort(mode: PublishMode): Promise<ReleaseScene> {
  const scene = await ReleaseScene.start()
  const spec = serviceSpec('web', { endpoint: toEndpoint(mode, 8_080, 9_000), update: UPDATE })
  await scene.ask(ControlService.createService, { spec })
  await scene.run(5_000)
  await scene.update('web', (old) => ({ ...old, endpoint: toEndpoint(mode, 8_081, 9_000) }))
  await scene.run(15_000)
  assert.equal((await scene.deploy({ name: 'bank', services: { web: { port: 8_080 } } })).State, 'complete')
  crash(scene, 'web')
  await scene.run(30_000)
  assert.deepEqual(scene.service('web')?.spec?.endpoint, toEndpoint(mode, 8_080, 9_000))
  return scene
}

const WAITS = 'Service web waits for its port 8080:80, because another service has it: bank_web.'

test('an automatic rollback leaves a port with the service that has got it', async () => {
  const scene = await rollBackToTakenPort(INGRESS)
  assert.deepEqual([portsOf(scene.service('web')), portsOf(scene.service('bank_web'))], [[9_000], [8_080]])
  assert.deepEqual(await listProblems(scene), [WAITS])

  crash(scene, 'web')
  await scene.run(30_000)
  const healed = scene.running('web')
  assert.equal(healed.length, 1)

  await scene.remove('bank_web')
  await scene.run(5_000)
  assert.deepEqual(portsOf(scene.service('web')), [8_080, 9_000])
  assert.deepEqual(scene.running('web'), healed)
  assert.deepEqual(await listProblems(scene), [])
})

test('the holder of a port can be updated while another service waits for it, and the waiting one is refused', async () => {
  const scene = await rollBackToTakenPort(INGRESS)
  const release = await scene.deploy({ name: 'bank', services: { web: { image: 'app:2', port: 8_080 } } })
  assert.equal(release.State, 'complete', release.Error)
  await scene.update('bank_web', (spec) => spec)
  await assert.rejects(
    scene.update('web', (spec) => spec),
    { code: 'port-in-use' },
  )
  assert.deepEqual(portsOf(scene.service('bank_web')), [8_080])
})

test('a task waits for a host-mode port that another service has in the mesh, and says so', async () => {
  const scene = await rollBackToTakenPort(HOST)
  assert.deepEqual(scene.running('web'), [])
  assert.ok(scene.tasks('web').some(({ status }) => status?.error === 'port 8080 is in use by another service'))
  assert.deepEqual(await listProblems(scene), [WAITS])

  await scene.deploy({ name: 'bank', services: { web: { port: 8_082 } } })
  await scene.run(30_000)
  const [started] = scene.running('web')
  assert.equal(scene.view.get('task', started?.taskId ?? '')?.endpoint?.ports.length, 2)
})

async function startWith(names: readonly string[]): Promise<TestCluster> {
  const cluster = await startCluster()
  await cluster.addNode(makeNode('n1'))
  for (const name of names) await cluster.control.createService({ spec: serviceSpec(name) }, call)
  await cluster.settle()
  return cluster
}

const read = ({ store }: TestCluster, name: string): Service =>
  store.view((view) => view.byName('service', name)[0]) ?? assert.fail(`no service ${name}`)

/** Writes to the store without the checks of the control API. */
async function write({ store }: TestCluster, name: string, change: (service: Service) => Service): Promise<void> {
  await store.update((view) => view.update('service', change(view.byName('service', name)[0] ?? assert.fail())))
}

const asking = (service: Service, endpoint: EndpointSpec): Service => ({
  ...service,
  spec: { ...(service.spec as ServiceSpec), endpoint },
})

function holding(service: Service, endpoint: EndpointSpec): Service {
  return { ...asking(service, endpoint), endpoint: { spec: endpoint, ports: endpoint.ports, virtualIps: [] } }
}

test('an automatic rollback leaves a port with the HTTP proxies', async () => {
  const scene = await ReleaseScene.start()
  const listProxyPorts = () => scene.cluster.workers.map(({ assigned }) => assigned?.httpListeners.get('')?.httpPort)
  const spec = serviceSpec('web', { endpoint: toEndpoint(INGRESS, 80), update: UPDATE })
  await scene.ask(ControlService.createService, { spec })
  await scene.run(5_000)
  await scene.enableHttp()
  await scene.run(1_000)
  assert.deepEqual(listProxyPorts(), [0, 0, 0])
  await scene.update('web', (old) => ({ ...old, endpoint: toEndpoint(INGRESS, 8_081) }))
  await scene.run(15_000)
  crash(scene, 'web')
  await scene.run(30_000)
  assert.deepEqual(scene.service('web')?.spec?.endpoint, toEndpoint(INGRESS, 80))
  assert.deepEqual(portsOf(scene.service('web')), [])
  assert.deepEqual(listProxyPorts(), [80, 80, 80])
  assert.deepEqual(await listProblems(scene), [
    'Service web waits for its port 80:80, because the HTTP ingress has it.',
  ])

  await scene.write((view) => {
    const cluster = view.cluster() ?? assert.fail()
    view.update('cluster', { ...cluster, http: cluster.http && { ...cluster.http, enabled: false } })
  })
  await scene.run(5_000)
  assert.deepEqual(portsOf(scene.service('web')), [80])
})

test('the mesh does not get a port while an old task of another service binds it', async () => {
  const scene = await ReleaseScene.start()
  const spec = serviceSpec('web', {
    endpoint: toEndpoint(HOST, 8_080),
    mode: { mode: { $case: 'replicated', value: { replicas: 2 } } },
    update: { parallelism: 1, delayNs: 100e9 },
  })
  await scene.ask(ControlService.createService, { spec })
  await scene.run(5_000)
  await scene.update('web', (old) => ({ ...old, endpoint: toEndpoint(HOST, 8_081) }))
  await scene.run(15_000)
  await scene.ask(ControlService.createService, { spec: serviceSpec('bank', { endpoint: toEndpoint(INGRESS, 8_080) }) })
  await scene.run(15_000)
  assert.deepEqual(portsOf(scene.service('bank')), [])
  assert.deepEqual(await listProblems(scene), [
    'Service bank waits for its port 8080:80, because an old task of another service has it: web.',
  ])

  await scene.run(120_000)
  assert.deepEqual(portsOf(scene.service('bank')), [8_080])
  assert.deepEqual(await listProblems(scene), [])
})

test('a new leader that finds a port in two endpoints takes it from the service that was rolled back', async () => {
  for (const [rolledBack, other] of [
    ['a', 'b'],
    ['b', 'a'],
  ] as const) {
    const cluster = await startWith(['a', 'b'])
    await cluster.allocator.stop()
    const updateStatus = { state: UpdateState.ROLLBACK_COMPLETED, startedAtMs: 1, completedAtMs: 2, message: '' }
    await write(cluster, rolledBack, (service) => ({ ...holding(service, toEndpoint(INGRESS, 80)), updateStatus }))
    await write(cluster, other, (service) => holding(service, toEndpoint(INGRESS, 80)))
    await cluster.allocator.start()
    await cluster.settle()
    assert.deepEqual([portsOf(read(cluster, rolledBack)), portsOf(read(cluster, other))], [[], [80]])
    await cluster.stop()
  }
})

test('a chosen port is not one that another service has in host mode', async () => {
  const cluster = await startWith(['a', 'b'])
  await write(cluster, 'a', (service) => asking(service, toEndpoint(HOST, 30_000)))
  await write(cluster, 'b', (service) => asking(service, toEndpoint(INGRESS, 0)))
  await cluster.settle()
  assert.deepEqual([portsOf(read(cluster, 'a')), portsOf(read(cluster, 'b'))], [[30_000], [30_001]])
  await cluster.stop()
})

function conflicts(left: PortConfig, right: PortConfig): boolean {
  return left.publishedPort === right.publishedPort && (left.mode === INGRESS || right.mode === INGRESS)
}

/** Checks that no port is given twice, and that a service lacks only ports that another one has. */
function checkOwnership(services: readonly Service[], context: string): void {
  for (const service of services) {
    const others = services.filter((other) => other !== service).flatMap(({ endpoint }) => endpoint?.ports ?? [])
    const isTaken = (port: PortConfig): boolean => port.publishedPort !== 0 && others.some((o) => conflicts(o, port))
    const given = service.endpoint?.ports ?? []
    assert.deepEqual(given.filter(isTaken), [], context)
    assert.equal(given.length, service.spec?.endpoint?.ports.filter((port) => !isTaken(port)).length ?? 0, context)
  }
}

test('whatever specs are written, and whatever conflicts a new leader finds, each port has one service', async () => {
  const names = ['a', 'b', 'c', 'd']
  const random = seededRandom(1)
  const chooseEndpoint = (numbers: readonly number[]): EndpointSpec => ({
    ...EndpointSpec.create(),
    ports: numbers
      .filter(() => random.below(3) === 0)
      .map((publishedPort) =>
        PortConfig.create({ targetPort: 80, publishedPort, mode: random.below(3) === 0 ? HOST : INGRESS }),
      ),
  })
  const cluster = await startWith(names)
  for (let step = 0; step < 200; step += 1) {
    const isNewLeader = random.below(4) === 0
    if (isNewLeader) await cluster.allocator.stop()
    const change = (service: Service): Service =>
      isNewLeader
        ? holding(service, chooseEndpoint([80, 30_000, 30_001]))
        : asking(service, chooseEndpoint([0, 80, 30_000, 30_001]))
    await Promise.all(names.filter(() => random.below(2) === 0).map((name) => write(cluster, name, change)))
    if (isNewLeader) await cluster.allocator.start()
    await cluster.settle()
    checkOwnership(
      names.map((name) => read(cluster, name)),
      `step ${step}`,
    )
  }
  await cluster.stop()
})
