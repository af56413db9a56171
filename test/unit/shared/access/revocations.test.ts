/**
 * A revocation reaches every task. The generated test lets an admin grant, revoke and remove users, while a hostile
 * deployer tries every way to start a task. No container may ever start with access that its stack lacks, and none that
 * has such access may outlast a revocation.
 *
 * SEED chooses other sequences, and more of them.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { ControlService, PutUserRequest, RemoveAccessRequest } from '../../../../proto/gen/control.ts'
import { UpdateServiceRequest } from '../../../../proto/gen/control.ts'
import { FailureAction, PublishMode, TaskState, UpdateConfig } from '../../../../proto/gen/objects.ts'
import type { ServiceSpec, Task } from '../../../../proto/gen/objects.ts'
import type { ReleaseReply } from '../../../../proto/gen/releases.ts'
import { CreateRunRequest, type RunStatus } from '../../../../proto/gen/runs.ts'
import { ProblemsRequest, type ProblemList } from '../../../../proto/gen/status.ts'
import { StackActionRequest } from '../../../../proto/gen/stops.ts'
import { declaredHttpServices } from '../../../../src/manager/http-routes/http-services.ts'
import { withContainer } from '../../../../src/manager/stacks/releases/model/specs.ts'
import { stopExceedingService } from '../../../../src/manager/task-rules/grants.ts'
import { findAccount, grantsOf } from '../../../../src/shared/access/index.ts'
import { containerIn } from '../../../../src/shared/service-spec/lookups.ts'
import type { Excess } from '../../../../src/shared/api-types/users.ts'
import { EssaimError } from '../../../../src/shared/base/errors.ts'
import { sourcesOfServices } from '../../../../src/shared/http-routes/index.ts'
import { toRollback, type ReleaseScene, type ServiceSketch } from '../../../sim/release-scene.ts'
import { grant, grantBeforeUpgrade, Team, toGrants, type Lists, type Member } from './team.ts'

const SEED = process.env['SEED']
const DIRECTORY = '/srv/shop'
const ALL = { HostFolders: [DIRECTORY], Ports: ['8080'], Reach: ['node-ports'] }
const REFUSED = { code: 'not-granted' }
/** Long enough for a drain and a stop, and far shorter than the grace period of a hostile service. */
const SETTLE_MS = 20_000

const without = (kind: keyof typeof ALL): Lists => ({ ...ALL, [kind]: [] })
const withoutEmpty = (lists: Lists): Lists =>
  Object.fromEntries(Object.entries(lists).filter(([, values]) => values.length > 0))
const revoke = (scene: ReleaseScene, kind: keyof typeof ALL) => grant(scene, withoutEmpty(without(kind)))

async function startShop(web: ServiceSketch = { directory: DIRECTORY }): Promise<Team> {
  const team = await Team.start()
  await grant(team.scene, ALL)
  await team.as('mallory', (scene) => scene.deploy({ services: { web, cache: {} } }))
  return team
}

function startRun(team: Team, member: Member, service = 'web', userName?: string): Promise<string> {
  return team.as(member, async (scene) => {
    const request = CreateRunRequest.create({ stack: 'shop', service, command: ['sh'], detachment: {}, userName })
    const { taskId } = await scene.ask<RunStatus>(ControlService.createRun, request)
    await scene.run(2_000)
    await scene.ask(ControlService.startRun, { reference: taskId })
    await scene.run(2_000)
    return taskId
  })
}

const act = (scene: ReleaseScene, action: 'stop' | 'start' | 'restart') =>
  scene.ask(ControlService[`${action}Stack`], StackActionRequest.create({ stack: 'shop' }))

const scale = (replicas: number) => (spec: ServiceSpec) => ({
  ...spec,
  mode: { mode: { $case: 'replicated' as const, value: { replicas } } },
})
const force = (spec: ServiceSpec) => ({ ...spec, task: { ...spec.task!, forceUpdate: spec.task!.forceUpdate + 1 } })

const withHostPorts = ({ endpoint, ...spec }: ServiceSpec) => ({
  ...spec,
  endpoint: endpoint && { ...endpoint, ports: endpoint.ports.map((port) => ({ ...port, mode: PublishMode.HOST })) },
})

/** The service then needs no port, but all replicas except one keep theirs for an hour. */
const dropPortsSlowly = (spec: ServiceSpec) => ({
  ...spec,
  endpoint: undefined,
  update: UpdateConfig.create({ parallelism: 1, delayNs: 3_600e9 }),
})

/** A version that fits all grants, and crashes. The cluster then returns to the version before, or pauses. */
const toFailing = (failureAction: FailureAction) => (spec: ServiceSpec) => ({
  ...force(withContainer(spec, { mounts: [], env: ['EXITS=1', 'RUNS_MS=10'] })),
  endpoint: undefined,
  update: UpdateConfig.create({ parallelism: 1, failureAction, monitorNs: 5e9 }),
})

const removeUser = (scene: ReleaseScene, reference: string) =>
  scene.ask(ControlService.removeUser, RemoveAccessRequest.create({ reference }))

async function listProblems(scene: ReleaseScene): Promise<readonly string[]> {
  const { problems } = await scene.ask<ProblemList>(ControlService.getProblems, ProblemsRequest.create())
  return problems.filter(({ kind }) => kind === 'exceeds-grants').map(({ message, detail }) => `${message}: ${detail}`)
}

async function startByDocker(scene: ReleaseScene): Promise<void> {
  for (const { id } of scene.tasks('shop_web')) {
    await scene.ask(ControlService.findContainer, { reference: id, enters: true, starts: true })
    for (const { worker } of scene.cluster.workers) {
      const replica = worker?.replica(id)
      if (replica) await scene.cluster.drive(replica.start())
    }
  }
}

test('a revocation names the services and runs that exceed the new grants, and stops them only with consent', async () => {
  const team = await startShop()
  const { scene } = team
  const run = await startRun(team, 'mallory')
  await startRun(team, 'mallory', 'cache')
  const { id: reference, meta, spec } = findAccount(scene.view, 'shop')
  const request = PutUserRequest.create({
    reference,
    version: meta?.version ?? 0,
    spec: { ...spec, grants: toGrants({ Stacks: ['shop'], Reach: ALL.Reach }) },
  })
  const listExcess = async () =>
    JSON.parse((await scene.ask<ReleaseReply>(ControlService.listExcess, request)).json) as Excess[]
  assert.deepEqual(
    (await listExcess()).map(({ Kind, Tasks }) => [Kind, ...Tasks]),
    [
      ['service', `shop_web.1.${scene.tasks('shop_web')[0]?.id}`],
      ['run', `shop_web.run.${run}`],
    ],
  )
  await assert.rejects(scene.ask(ControlService.putUser, request), { code: 'exceeds-grants' })
  assert.deepEqual(grantsOf(findAccount(scene.view, 'shop'), 'HostFolders'), [DIRECTORY])

  await scene.ask(ControlService.putUser, { ...request, stopsTasks: true })
  await scene.run(SETTLE_MS)
  assert.deepEqual([scene.running('shop_web').length, scene.running('shop_cache').length], [0, 2])
  assert.deepEqual(await listExcess(), [])
})

test('nobody can start a service whose grant was revoked, until it has the grant again', async () => {
  const team = await startShop()
  const { scene } = team
  await revoke(scene, 'HostFolders')
  await scene.run(SETTLE_MS)
  const ways = [
    () => act(scene, 'start'),
    () => act(scene, 'restart'),
    () => scene.update('shop_web', scale(2)),
    () => scene.update('shop_web', force),
    () => scene.plan({ services: { web: { directory: DIRECTORY }, cache: {} } }),
    () => scene.ask(ControlService.createRun, CreateRunRequest.create({ stack: 'shop', service: 'web' })),
  ]
  for (const member of ['mallory', 'admin'] as const)
    for (const way of ways)
      await assert.rejects(team.as<unknown>(member, way), /--host-folder \/srv\/shop/, `${member}: ${String(way)}`)
  await assert.rejects(team.as('mallory', startByDocker), REFUSED)

  await grant(scene, ALL)
  await team.as('mallory', () => act(scene, 'start'))
  await scene.run(SETTLE_MS)
  assert.equal(scene.running('shop_web').length, 1)
})

test('an update that fails on purpose does not bring a revoked directory back', async () => {
  const team = await startShop()
  const { scene } = team
  await revoke(scene, 'HostFolders')
  await scene.run(SETTLE_MS)
  const starts = watchStarts(scene)
  await team.as('mallory', () => scene.update('shop_web', toFailing(FailureAction.ROLLBACK)))
  await scene.run(60_000)
  assert.equal(containerIn(scene.service('shop_web')?.spec?.task)?.mounts.length, 1, 'it has rolled back')
  assert.deepEqual([starts.forbidden, scene.running('shop_web')], [[], []])
})

test('an old task cannot keep a revoked host port, although its service has dropped that port', async () => {
  const team = await startShop({ port: 8080, replicas: 2 })
  const { scene } = team
  for (const change of [withHostPorts, dropPortsSlowly]) {
    await team.as('mallory', () => scene.update('shop_web', change))
    await scene.run(60_000)
  }
  await revoke(scene, 'Ports')
  await scene.run(SETTLE_MS)
  assertNothingExceeds(scene)
  assert.equal(scene.running('shop_web').length, 2)
})

test('a paused update does not start an old task that has a revoked port', async () => {
  const team = await startShop({ port: 8080, replicas: 2 })
  const { scene } = team
  await revoke(scene, 'Ports')
  await scene.run(SETTLE_MS)
  const starts = watchStarts(scene)
  await team.as('mallory', () => scene.update('shop_web', toFailing(FailureAction.PAUSE)))
  await scene.run(60_000)
  assert.deepEqual(starts.forbidden, [])
})

test('the tasks of a service that fits are replaced when they reach too much', async () => {
  const { scene } = await startShop()
  const earlier = scene.running().map(({ taskId }) => taskId)
  await revoke(scene, 'Reach')
  await scene.run(SETTLE_MS)
  assert.deepEqual(scene.listRunning(), ['shop_cache app:1', 'shop_web app:1'])
  assert.ok(scene.running().every(({ taskId }) => !earlier.includes(taskId)))
})

test("a run ends with its user, or with the user's access to the stack, and leaves the other tasks alone", async () => {
  const team = await startShop()
  const { scene } = team
  await scene.ask(
    ControlService.putUser,
    PutUserRequest.create({ spec: { annotations: { name: 'boss' }, role: 'admin' } }),
  )
  const runs = [
    await startRun(team, 'mallory'),
    await startRun(team, 'admin', 'web', 'boss'),
    await startRun(team, 'ann'),
  ]
  const listRunning = async () => {
    await scene.run(SETTLE_MS)
    return runs.map((id) => scene.running().some(({ taskId }) => taskId === id))
  }
  await removeUser(scene, 'mallory')
  assert.deepEqual(await listRunning(), [false, true, true])
  await removeUser(scene, 'boss')
  assert.deepEqual(await listRunning(), [false, false, true])
  const [{ meta, spec } = assert.fail()] = scene.view.byName('user', 'ann')
  const changed = { ...spec, grants: toGrants({ Stacks: ['blog'] }) }
  await scene.ask(
    ControlService.putUser,
    PutUserRequest.create({ reference: 'ann', version: meta?.version ?? 0, spec: changed }),
  )
  assert.deepEqual(await listRunning(), [false, false, false])
  assert.equal(scene.running().length, 2)
})

test('services that are too large for one transaction do not prevent a revocation', async () => {
  const team = await Team.start()
  const { scene } = team
  await grant(scene, ALL)
  const names = Array.from({ length: 10 }, (_, index) => `web${index}`)
  const services = Object.fromEntries(names.map((name) => [name, { directory: DIRECTORY }]))
  const pad = (letter: string) => (spec: ServiceSpec) => ({
    ...spec,
    annotations: { ...spec.annotations!, labels: { ...spec.annotations?.labels, padding: letter.repeat(120_000) } },
  })
  await team.as('mallory', async () => {
    await scene.deploy({ services })
    // A service also stores its previous spec, and these characters take three bytes.
    for (const letter of ['€', '₤']) for (const name of names) await scene.update(`shop_${name}`, pad(letter))
  })
  await startRun(team, 'mallory', 'web0')
  assert.equal(scene.running().length, names.length + 1)
  await revoke(scene, 'HostFolders')
  await scene.run(SETTLE_MS)
  assert.equal(scene.running().length, 0)
})

test('the status marks a stopped service for as long as it lacks a grant', async () => {
  const { scene } = await startShop()
  const listStopped = async () => {
    await scene.run(SETTLE_MS)
    const { stopped } = await scene.ask<ProblemList>(ControlService.getProblems, ProblemsRequest.create())
    return stopped.map(({ name, lacksGrant }) => [name, lacksGrant])
  }
  await revoke(scene, 'HostFolders')
  assert.deepEqual(await listStopped(), [['shop_web', true]])
  await grant(scene, ALL)
  assert.deepEqual(await listStopped(), [['shop_web', false]])
})

test('a revocation does not forget that a service is down, and has missed a release', async () => {
  const { scene } = await startShop()
  await scene.ask(ControlService.stopStack, StackActionRequest.create({ stack: 'shop', isDown: true }))
  await scene.run(SETTLE_MS)
  const service = scene.service('shop_web') ?? assert.fail()
  const stop = scene.cluster.leader()?.manager?.store.draft((view) => {
    stopExceedingService(view, { ...service, stop: { ...service.stop!, missedRelease: 2 } })
    return view.get('service', service.id)?.stop
  })
  assert.deepEqual([stop?.isDown, stop?.missedRelease], [true, 2])
})

test('the proxies lose the routes of a revoked domain, whose redirects would need no task', async () => {
  const team = await Team.start()
  const { scene } = team
  const Domains = ['*.shop.example', 'pay.example']
  const listRouted = () =>
    sourcesOfServices(declaredHttpServices(scene.view))
      .filter(({ declarations }) => declarations.routers.length > 0)
      .map(({ name }) => name)
      .sort()
  await grant(scene, { Domains })
  const services = { pay: { host: 'pay.example' }, web: { host: 'www.shop.example' } }
  await team.as('mallory', () => scene.deploy({ services }))
  await grantBeforeUpgrade(scene, { Domains: ['*.shop.example'] })
  assert.deepEqual(listRouted(), ['shop_pay', 'shop_web'], 'an upgrade takes no route away')

  for (const [kept, routed] of [
    ['*.shop.example', 'shop_web'],
    ['pay.example', 'shop_pay'],
  ] as const) {
    await grant(scene, { Domains })
    assert.deepEqual(listRouted(), ['shop_pay', 'shop_web'])
    await grant(scene, { Domains: [kept] })
    assert.deepEqual(listRouted(), [routed])
  }
})

const DAY_SECONDS = 86_400

async function startStubbornShop(): Promise<Team> {
  const team = await Team.start()
  await grant(team.scene, ALL)
  await team.as('mallory', (scene) =>
    scene.deploy({ services: { web: { directory: DIRECTORY }, cache: { needs: { web: 'STARTED' } } } }),
  )
  for (const worker of team.scene.cluster.workers) worker.ignoresStopSignals = true
  return team
}

const ENDS_OF_RUNS: Record<string, (scene: ReleaseScene, taskId: string) => Promise<unknown>> = {
  'the removal of its user': (scene) => removeUser(scene, 'mallory'),
  'a revocation': (scene) => revoke(scene, 'HostFolders'),
  'its own removal': (scene, reference) => scene.ask(ControlService.deleteRun, { reference }),
  'the removal of its service': (scene) => scene.ask(ControlService.removeService, { reference: 'shop_web' }),
  'a second stop': (scene, taskId) => scene.ask(ControlService.stopRun, { taskId, userName: '' }),
}
for (const [name, end] of Object.entries(ENDS_OF_RUNS)) {
  test(`a run that was given a day to stop does not outlast ${name}`, async () => {
    const team = await startStubbornShop()
    const { scene } = team
    const taskId = await startRun(team, 'mallory')
    const isRunning = () => scene.running().some((start) => start.taskId === taskId)
    await team.as('mallory', () =>
      scene.ask(ControlService.stopRun, { taskId, userName: 'mallory', timeoutSeconds: DAY_SECONDS }),
    )
    await scene.run(SETTLE_MS)
    assert.ok(isRunning())
    await end(scene, taskId)
    await scene.run(SETTLE_MS)
    assert.ok(!isRunning())
  })
}

const stopSlowly = (team: Team, ...services: readonly string[]) =>
  team.as('mallory', (scene) =>
    scene.ask(
      ControlService.stopStack,
      StackActionRequest.create({ stack: 'shop', services, timeoutSeconds: DAY_SECONDS }),
    ),
  )

const SLOW_STOPS: Record<string, (team: Team) => Promise<unknown>> = {
  'a stop with a long timeout': (team) => stopSlowly(team, 'web'),
  'a stop that waits for a dependent': (team) => stopSlowly(team),
  'a docker stop without a timeout': async ({ scene }) => {
    const [{ worker, taskId } = assert.fail()] = scene.running('shop_web')
    void worker.worker?.replica(taskId)?.stop(() => Promise.withResolvers<undefined>().promise)
  },
}
for (const [name, stop] of Object.entries(SLOW_STOPS)) {
  test(`a revocation does not wait for ${name}, even if that is repeated`, async () => {
    const team = await startStubbornShop()
    const { scene } = team
    await stop(team)
    await scene.run(SETTLE_MS)
    assert.equal(scene.running('shop_web').length, 1)
    await revoke(scene, 'HostFolders')
    await stop(team)
    // The orchestrator may see only this later stop.
    assert.deepEqual(scene.service('shop_web')?.stop?.stopsAfter, [])
    await scene.run(SETTLE_MS)
    assert.equal(scene.running('shop_web').length, 0)
  })
}

test('what an earlier version has left running keeps running, also after a crash, and the status names it', async () => {
  const team = await startShop()
  const { scene } = team
  const run = await startRun(team, 'mallory', 'cache')
  assert.deepEqual(await listProblems(scene), [])
  await grantBeforeUpgrade(scene, { Reach: ALL.Reach })
  await team.removeDeployers()
  await scene.run(SETTLE_MS)
  assert.equal(scene.running().length, 3)
  const problems = (await listProblems(scene)).join('\n')
  assert.match(problems, /exceed the grants of the delegated stack shop.*shop_web/)
  assert.match(problems, new RegExp(`its user has lost the access.*${run}`))
  const [{ worker } = assert.fail()] = scene.running('shop_web')
  worker.crash(true)
  await scene.run(90_000)
  assert.equal(scene.running('shop_web').filter((start) => start.worker !== worker).length, 1)
  await assert.rejects(act(scene, 'restart'), REFUSED)
})

/** Returns the access of a task for which its stack has no grant now. It does not use the product's check. */
function listForbidden(scene: ReleaseScene, task: Task): readonly string[] {
  const account = findAccount(scene.view, 'shop')
  const has = {
    HostFolders: containerIn(task.spec)?.mounts.some(({ source }) => source === DIRECTORY) === true,
    Ports: (task.endpoint?.spec?.ports.length ?? 0) > 0,
    Reach: task.containment?.blocksNodePorts !== true,
  }
  const kinds = (['HostFolders', 'Ports', 'Reach'] as const).filter(
    (kind) => has[kind] && grantsOf(account, kind).length === 0,
  )
  return kinds.map((kind) => `${task.annotations?.name} has ${kind}`)
}

/** Collects each task that the cluster lets start with forbidden access. */
function watchStarts(scene: ReleaseScene): { readonly forbidden: readonly string[] } {
  const forbidden: string[] = []
  const mayStart = (task: Task | undefined) =>
    task?.desiredState === TaskState.RUNNING || task?.desiredState === TaskState.COMPLETE
  scene.cluster.leader()?.manager?.store.onCommit(({ changes }) => {
    for (const { kind, type, object, previous } of changes)
      if (kind === 'task' && type !== 'remove' && mayStart(object as Task) && !mayStart(previous as Task | undefined))
        forbidden.push(...listForbidden(scene, object as Task))
  })
  return { forbidden }
}

const member = fc.constantFrom<Member>('mallory', 'mallory', 'admin')
const grantKind = fc.constantFrom('HostFolders', 'Ports', 'Reach')
const web = fc.record(
  {
    directory: fc.constant(DIRECTORY),
    port: fc.constant(8080),
    exits: fc.constant(1),
    replicas: fc.constantFrom(1, 2),
  },
  { requiredKeys: [] },
)
const WAYS = ['stop', 'start', 'restart', 'scale', 'force', 'docker start', 'rollback', 'service rollback'] as const
const revocation = fc.record({ kind: fc.constant('revoke' as const), grantKind })
const action = fc.oneof(
  { weight: 1, arbitrary: revocation },
  { weight: 1, arbitrary: fc.record({ kind: fc.constantFrom('grant all', 'remove mallory') }) },
  { weight: 3, arbitrary: fc.record({ kind: fc.constantFrom('deploy', 'begin to deploy'), member, web }) },
  { weight: 2, arbitrary: fc.record({ kind: fc.constantFrom('fail and roll back', 'fail and pause'), member }) },
  {
    weight: 2,
    arbitrary: fc.record({ kind: fc.constant('run' as const), member, service: fc.constantFrom('web', 'cache') }),
  },
  { weight: 9, arbitrary: fc.record({ kind: fc.constantFrom(...WAYS), member }) },
)
type Action = typeof action extends fc.Arbitrary<infer T> ? T : never

async function deploy(
  scene: ReleaseScene,
  request: Parameters<ReleaseScene['accept']>[0],
  waits: boolean,
): Promise<void> {
  const { Questions } = await scene.plan(request)
  await scene.begin(await scene.accept(request, ...Questions.map(({ ID }) => ID)))
  if (waits) await scene.run(40_000)
}

function perform(team: Team, step: Action): Promise<unknown> {
  const { scene } = team
  if (step.kind === 'revoke') {
    const account = findAccount(scene.view, 'shop')
    const kept = (['HostFolders', 'Ports', 'Reach'] as const).map((kind) => [kind, grantsOf(account, kind)] as const)
    return grant(scene, withoutEmpty({ ...Object.fromEntries(kept), [step.grantKind]: [] }))
  }
  if (!('member' in step)) return step.kind === 'grant all' ? grant(scene, ALL) : removeUser(scene, 'mallory')
  if (step.kind === 'run') return startRun(team, step.member, step.service)
  return team.as<unknown>(step.member, async () => {
    switch (step.kind) {
      case 'deploy':
      case 'begin to deploy':
        return deploy(scene, { services: { web: step.web, cache: {} } }, step.kind === 'deploy')
      case 'rollback':
        return deploy(scene, toRollback(1), true)
      case 'service rollback': {
        const version = scene.service('shop_web')?.meta?.version ?? 0
        const request = UpdateServiceRequest.create({ reference: 'shop_web', version, rollback: true })
        return scene.ask(ControlService.updateService, request)
      }
      case 'fail and roll back':
        return scene.update('shop_web', toFailing(FailureAction.ROLLBACK))
      case 'fail and pause':
        return scene.update('shop_web', toFailing(FailureAction.PAUSE))
      case 'scale':
        return scene.update('shop_web', scale(3))
      case 'force':
        return scene.update('shop_web', force)
      case 'docker start':
        return step.member === 'admin' ? undefined : startByDocker(scene)
      case 'stop':
      case 'start':
      case 'restart':
        return act(scene, step.kind)
    }
  })
}

function assertNothingExceeds(scene: ReleaseScene): void {
  const tasks = scene
    .running()
    .map(({ taskId }) => scene.view.get('task', taskId) ?? assert.fail('an unknown task runs'))
  assert.deepEqual(
    tasks.flatMap((task) => listForbidden(scene, task)),
    [],
  )
  const orphans = tasks.filter(({ oneOff }) => oneOff?.userId && scene.view.get('user', oneOff.userId) === undefined)
  assert.deepEqual(orphans, [])
}

test('no task starts or keeps running with a revoked grant or a removed user, in whatever order users act', async (t) => {
  const seen = new Set<string>()
  const toActions = (maxLength: number) => fc.array(action, { maxLength, size: 'max' })
  const property = fc.property(toActions(3), revocation, toActions(10), async (earlier, revoking, later) => {
    const team = await startShop({ directory: DIRECTORY, port: 8080 })
    const { scene } = team
    const starts = watchStarts(scene)
    const toRun = (service: 'web' | 'cache'): Action => ({ kind: 'run', member: 'mallory', service })
    const removal: Action = { kind: 'remove mallory' }
    for (const step of [toRun('web'), ...earlier, revoking, toRun('web'), ...later, toRun('cache'), removal]) {
      const before = scene.running().length
      await perform(team, step).catch((error: unknown) => {
        if (!(error instanceof EssaimError) || error.class === 'internal') throw error
        if (error.code === 'not-granted') seen.add(`refused ${step.kind}`)
      })
      // The next step may be a revocation in the middle of this release.
      if (step.kind === 'begin to deploy') continue
      await scene.run(SETTLE_MS)
      assert.deepEqual(starts.forbidden, [])
      assertNothingExceeds(scene)
      if (scene.running().length !== before)
        seen.add(`${step.kind} ${scene.running().length > before ? 'starts' : 'stops'}`)
    }
  })
  await fc.assert(property, SEED === undefined ? { numRuns: 20, seed: 1 } : { numRuns: 200, seed: Number(SEED) })
  // A cluster that refused everything, or started nothing, would pass too.
  t.diagnostic([...seen].sort().join(', '))
  for (const outcome of ['run starts', 'revoke stops', 'remove mallory stops', 'refused start', 'refused run'])
    assert.ok(seen.has(outcome), outcome)
})
