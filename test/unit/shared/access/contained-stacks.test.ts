/** Which stacks are contained, and who can change that. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ControlService } from '../../../../proto/gen/control.ts'
import { BuildSpec, ContainerSpec, MountType, NetworkSpec, TaskState, Volume } from '../../../../proto/gen/objects.ts'
import { UpdateConfig, type ServiceSpec } from '../../../../proto/gen/objects.ts'
import { CreateRunRequest, type RunStatus } from '../../../../proto/gen/runs.ts'
import { ProblemsRequest, type ProblemList } from '../../../../proto/gen/status.ts'
import { findBuildContainment } from '../../../../src/shared/access/index.ts'
import { STACK_LABEL } from '../../../../src/shared/base/stack-labels.ts'
import { toRequest, toRollback, type ReleaseScene } from '../../../sim/release-scene.ts'
import { grant, Team, toChangedRequest, desiredStackOf } from './team.ts'

type Settings = Parameters<typeof ContainerSpec.fromPartial>[0]

const CONTAINED = { stack: 'shop', ownIds: true, blocksMetadata: true, blocksNodePorts: true }
const REFUSED = { code: 'not-granted' }
const SHOP = { services: { web: { image: 'app:1' } } }
const NEXT = { services: { web: { image: 'app:2' } } }

const withSettings = (settings: Settings) =>
  toChangedRequest(SHOP, {}, (spec): ServiceSpec => {
    const value = ContainerSpec.fromPartial({ ...spec.task?.runtime?.value, ...settings })
    return { ...spec, task: { ...spec.task!, runtime: { $case: 'container', value } } }
  })

async function readRunning(scene: ReleaseScene) {
  await scene.run(20_000)
  const running = [...scene.view.list('task')].filter(({ desiredState }) => desiredState === TaskState.RUNNING)
  return running.map(({ containment }) => containment)
}

async function createAsDockerDoes(scene: ReleaseScene): Promise<void> {
  const annotations = { name: 'shop_default', labels: { [STACK_LABEL]: 'shop' } }
  await scene.ask(ControlService.createNetwork, {
    spec: NetworkSpec.create({ annotations, driver: { name: 'overlay' } }),
  })
  await scene.ask(ControlService.createService, { spec: desiredStackOf(toRequest(SHOP)).services[0]?.spec })
}

const contain = (scene: ReleaseScene, contained: boolean) =>
  scene.ask(ControlService.setStackContainment, { stack: 'shop', contained })

const grantReach = (scene: ReleaseScene, ...Reach: string[]) => grant(scene, { Reach })

const runCommand = (scene: ReleaseScene) =>
  scene.ask<RunStatus>(
    ControlService.createRun,
    CreateRunRequest.create({ stack: 'shop', service: 'web', command: ['sh'] }),
  )

test("a release contains a new stack, with its commands and builds, also when Docker's client creates it again", async () => {
  const { scene } = await Team.start()
  await scene.plan(SHOP)
  assert.equal(scene.view.count('stackSettings'), 0)
  await scene.deploy(SHOP)
  assert.deepEqual(await readRunning(scene), [CONTAINED])
  const { taskId } = await runCommand(scene)
  assert.deepEqual(scene.view.get('task', taskId)?.containment, CONTAINED)
  const spec = BuildSpec.create({ extraHosts: ['host:host-gateway'] })
  const ofBuild = (isAdminOnly: boolean) =>
    findBuildContainment(scene.view, { stack: 'shop', spec, service: undefined, isAdminOnly })
  assert.deepEqual([ofBuild(false), ofBuild(true)], [CONTAINED, { ...CONTAINED, blocksNodePorts: false }])

  await scene.remove('shop_web')
  await scene.ask(ControlService.createService, { spec: desiredStackOf(toRequest(SHOP)).services[0]?.spec })
  assert.deepEqual(await readRunning(scene), [CONTAINED])
})

test("a deployer's first service contains its stack", async () => {
  const team = await Team.start()
  await team.as('mallory', createAsDockerDoes)
  assert.deepEqual(await readRunning(team.scene), [CONTAINED])
})

test("a stack of an admin's Docker client is contained only by the command, which no rollback undoes", async () => {
  const team = await Team.start()
  const { scene } = team
  await createAsDockerDoes(scene)
  await scene.run(30_000)
  await scene.remove('shop_web')
  await scene.run(30_000)
  await team.as('mallory', () => scene.deploy(NEXT))
  assert.deepEqual(await readRunning(scene), [undefined])
  await contain(scene, true)
  assert.deepEqual(await readRunning(scene), [CONTAINED])
  const specVersion = scene.service('shop_web')?.specVersion ?? assert.fail()
  await contain(scene, true)
  assert.equal(scene.service('shop_web')?.specVersion, specVersion)

  await team.as('mallory', () => scene.deploy(toRollback(1)))
  assert.deepEqual([scene.imageOf('shop_web'), await readRunning(scene)], ['app:1', [CONTAINED]])
  await assert.rejects(
    team.as('mallory', () => contain(scene, false)),
    { class: 'permission-denied' },
  )
  await contain(scene, false)
  assert.deepEqual(await readRunning(scene), [undefined])
})

test('containment can be turned off before the first release, and not during one', async () => {
  const { scene } = await Team.start()
  await contain(scene, false)
  await scene.begin(SHOP)
  await assert.rejects(contain(scene, true), { code: 'release-in-progress' })
  await assert.rejects(grantReach(scene, 'metadata'), { code: 'release-in-progress' })
  assert.deepEqual(await readRunning(scene), [undefined])
})

test('granting and revoking a destination reaches the running tasks', async () => {
  const { scene } = await Team.start()
  await scene.deploy(SHOP)
  await grantReach(scene, 'metadata')
  assert.deepEqual(await readRunning(scene), [{ ...CONTAINED, blocksMetadata: false }])
  await grantReach(scene, 'node-ports')
  assert.deepEqual(await readRunning(scene), [{ ...CONTAINED, blocksNodePorts: false }])
})

for (const [name, change, expected] of [
  ['the setting', (scene: ReleaseScene) => contain(scene, false), undefined],
  ['a revoked destination', (scene: ReleaseScene) => grantReach(scene), CONTAINED],
] as const)
  test(`${name} reaches the tasks once, although the leader crashes right after it is stored`, async () => {
    const { scene } = await Team.start()
    await grantReach(scene, 'metadata')
    await scene.deploy(SHOP)
    const leader = scene.cluster.leader() ?? assert.fail()
    leader.manager?.store.onCommit(({ changes }) => {
      if (changes.some(({ kind }) => kind === 'stackSettings' || kind === 'user')) leader.crash(true)
    })
    await assert.rejects(change(scene))
    await scene.cluster.restartManager(leader)
    assert.deepEqual(await readRunning(scene), [expected])
    assert.equal(scene.service('shop_web')?.spec?.task?.forceUpdate, 1)
  })

test('a task that a rollback has saved from containment is a problem, until the command runs again', async () => {
  const { scene } = await Team.start()
  const listKinds = async () => {
    await scene.run(20_000)
    const { problems } = await scene.ask<ProblemList>(ControlService.getProblems, ProblemsRequest.create())
    return problems.filter(({ subject }) => subject?.name === 'shop_web').map(({ kind }) => kind)
  }
  await contain(scene, false)
  await scene.deploy(
    toChangedRequest(SHOP, {}, (spec) => ({
      ...spec,
      mode: { mode: { $case: 'replicated', value: { replicas: 2 } } },
      update: UpdateConfig.create({ parallelism: 1, delayNs: 10e9 }),
    })),
  )
  assert.deepEqual(await listKinds(), [])
  await contain(scene, true)
  await scene.run(3_000)
  const { spec, meta } = scene.service('shop_web') ?? assert.fail()
  const rollback = { reference: 'shop_web', version: meta?.version, spec, rollback: true, registryAuthFrom: '' }
  await scene.ask(ControlService.updateService, rollback)
  assert.deepEqual(await listKinds(), ['not-contained'])
  await contain(scene, true)
  assert.deepEqual(await listKinds(), [])
})

const VOLUME = { type: MountType.VOLUME, source: 'shop_data', target: '/data' }
const HOST_USES: Readonly<Record<string, Settings>> = {
  'has userns_mode: host': { usernsMode: 'host' },
  'is privileged': { privileged: true },
  'shares a PID or IPC namespace': { pidMode: 'host' },
  'uses a device': { devices: [{ pathOnHost: '/dev/fuse', pathInContainer: '/dev/fuse', cgroupPermissions: 'rw' }] },
  'sets a sysctl outside net.*': { sysctls: { 'kernel.shmmax': '1' } },
  'has the capability SYS_TIME': { capabilityAdd: ['NET_ADMIN', 'CHOWN', 'SYS_TIME'] },
  'mounts a host directory': { mounts: [{ type: MountType.BIND, source: '/srv', target: '/srv' }] },
  'mounts a volume of a plugin': { mounts: [{ ...VOLUME, volume: { driverName: 'sshfs' } }] },
  'mounts a volume with a device, such as NFS': {
    mounts: [{ ...VOLUME, volume: { driverOptions: { type: 'nfs', device: ':/a' } } }],
  },
}

test("the plan says once why a service keeps the host's ids, and a delegated stack can have none of the reasons", async () => {
  const { scene } = await Team.start()
  const delegated = await Team.start()
  for (const [reason, settings] of Object.entries(HOST_USES)) {
    const { Warnings } = await scene.plan(withSettings(settings))
    assert.ok(Warnings.includes(`shop_web keeps the host's user ids, because it ${reason}`), reason)
    for (const member of ['mallory', 'admin'] as const)
      await assert.rejects(
        delegated.as(member, (own) => own.plan(withSettings(settings))),
        REFUSED,
        reason,
      )
  }
  await scene.deploy(withSettings({ privileged: true }))
  assert.deepEqual(await readRunning(scene), [{ ...CONTAINED, ownIds: false }])
  assert.deepEqual((await scene.plan(withSettings({ privileged: true }))).Warnings, [])
})

test('only a read-only time zone and a real tmpfs do not count as a use of the host', async () => {
  const { scene } = await Team.start()
  const bind = (source: string, readOnly = true) => ({ type: MountType.BIND, source, target: '/zone', readOnly })
  const tmpfs = (o: string) => ({ ...VOLUME, volume: { driverOptions: { type: 'tmpfs', device: '/etc', o } } })
  const harmless = [bind('/etc/localtime'), bind('/usr/share/zoneinfo/Europe/Paris'), tmpfs('size=1m')]
  const others = [bind('/etc/localtime', false), bind('/usr/share/zoneinfo/../../../etc'), tmpfs('rbind')]
  for (const mount of [...harmless, ...others]) {
    const { Warnings } = await scene.plan(withSettings({ mounts: [mount] }))
    assert.equal(Warnings.join().includes("keeps the host's user ids"), others.includes(mount), JSON.stringify(mount))
  }
})

test('the plan warns of an external volume, unless a node has reported it as a plain one', async () => {
  const { scene } = await Team.start()
  const own = { ...VOLUME, volume: { labels: { [STACK_LABEL]: 'shop' } } }
  const request = withSettings({ mounts: [own, { type: MountType.VOLUME, source: 'share', target: '/share' }] })
  const listWarnings = async () => (await scene.plan(request)).Warnings.filter((text) => text.includes('user ids'))
  assert.deepEqual(await listWarnings(), [
    "shop_web keeps the host's user ids if its external volume share has a device or a plugin",
  ])
  const reported = Volume.create({ id: 'share', name: 'share', driver: { name: 'local' }, dataId: 'ab' })
  await scene.write((view) => view.create('volume', reported))
  assert.deepEqual(await listWarnings(), [])
})

test('host-gateway opens the nodes to an admin-only stack, and a delegated stack needs a grant for that', async () => {
  const team = await Team.start()
  const { scene } = team
  const request = withSettings({ hosts: ['host-gateway host.docker.internal'] })
  await scene.deploy(request)
  assert.deepEqual(await readRunning(scene), [{ ...CONTAINED, blocksNodePorts: false }])
  await assert.rejects(team.add('mallory'), /essaim stack grant shop --reach node-ports/)
  await grantReach(scene, 'node-ports')
  await team.as('mallory', runCommand)
  await scene.run(20_000)
  await scene.remove('shop_web')
  await grantReach(scene)

  const { Warnings } = await team.as('mallory', () => scene.plan(request))
  assert.match(Warnings.join(), /reaches only published ports at host-gateway/)
  await team.as('mallory', () => scene.deploy(withSettings({ image: 'app:2', hosts: ['host-gateway a'] })))
  assert.deepEqual(await readRunning(scene), [CONTAINED])
})

test('a grant of --reach starts the new task of a web service before it stops the old one', async () => {
  const { scene } = await Team.start()
  await scene.deploy({ services: { web: { port: 8080 } } })
  await grantReach(scene, 'node-ports')
  for (let step = 0; step < 1_000; step += 1) {
    await scene.run(10)
    assert.notEqual(scene.running('shop_web').length, 0)
  }
  assert.deepEqual(await readRunning(scene), [{ ...CONTAINED, blocksNodePorts: false }])
})
