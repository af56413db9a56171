/** The versions of services, and the sentences that the leader derives from its commits. */
import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { CreateServiceRequest, UpdateServiceRequest } from '../../../../proto/gen/control.ts'
import { BackupRepository, Node, NodeState, ServiceSpec, TaskState, Volume } from '../../../../proto/gen/objects.ts'
import { Maintenance, Task, UpdateState } from '../../../../proto/gen/objects.ts'
import { UsageReport } from '../../../../proto/gen/usage.ts'
import type { HistoryEvent, ServiceVersion } from '../../../../src/shared/api-types/history.ts'
import { FEATURE_LEVEL } from '../../../../src/shared/base/feature-level.ts'
import { UsageTable } from '../../../../src/manager/dispatcher/usage.ts'
import { HistoryRecorder, listChanges } from '../../../../src/manager/history/index.ts'
import { call, startCluster } from './cluster.ts'

const specWith = (container: object, replicas = 1, forceUpdate = 0): ServiceSpec =>
  ServiceSpec.fromPartial({
    annotations: { name: 'web' },
    mode: { mode: { $case: 'replicated', value: { replicas } } },
    task: { forceUpdate, runtime: { $case: 'container', value: { image: 'app:1', ...container } } },
  })

async function setUp(t: TestContext, featureLevel = FEATURE_LEVEL) {
  const cluster = await startCluster({ loops: false })
  const { store, control } = cluster
  const setLevel = (level: number): Promise<void> =>
    store.update((view) => view.update('cluster', { ...(view.cluster() ?? assert.fail()), featureLevel: level }))
  await setLevel(featureLevel)
  const usage = new UsageTable(cluster.clock)
  const recorder = new HistoryRecorder({ ...cluster, usage }, 'm1')
  const told = [] as string[]
  const stopped = new AbortController()
  const watching = recorder.watch(
    {},
    { write: async ({ items }) => void told.push(...items.map(({ json }) => (JSON.parse(json) as HistoryEvent).Text)) },
    { ...call, signal: stopped.signal },
  )
  t.after(() => (stopped.abort(), watching))
  await recorder.start()
  await control.createService({ spec: specWith({}) }, call)
  const service = () => control.getService({ reference: 'web' }, call)
  return {
    ...cluster,
    usage,
    service,
    told: async () => (await cluster.settle(), told.slice(1)),
    async update(request: Partial<UpdateServiceRequest>) {
      const version = (await service()).meta?.version ?? 0
      await control.updateService({ ...UpdateServiceRequest.create({ reference: 'web', version }), ...request }, call)
    },
    versions: async () =>
      (JSON.parse((await control.listServiceVersions({ reference: 'web' }, call)).json) as ServiceVersion[]).map(
        ({ Number, Image }) => `${Number} ${Image}`,
      ),
  }
}

test('a service keeps its last ten versions, and loses them with its removal', async (t) => {
  const { update, versions, control, store } = await setUp(t)
  for (let tag = 2; tag <= 12; tag++) await update({ spec: specWith({ image: `app:${tag}` }) })
  const kept = await versions()
  assert.deepEqual([kept.length, kept[0], kept.at(-1)], [10, '3 app:3', '12 app:12'])
  await assert.rejects(update({ toVersion: 2 }), { code: 'no-such-version' })
  await control.removeService({ reference: 'web', force: false }, call)
  assert.equal(
    store.view((view) => view.count('serviceVersions')),
    0,
  )
})

test('scaling, a restart, a new login and an unchanged deployment make no version', async (t) => {
  const { update, versions, told } = await setUp(t)
  await update({ spec: specWith({}, 0) })
  await update({ spec: specWith({}, 0, 1) })
  await update({ spec: specWith({ registryAuth: 'login' }, 0, 1) })
  await update({ spec: specWith({}, 0, 1) })
  assert.deepEqual(await versions(), ['1 app:1'])
  assert.deepEqual(await told(), ['web was scaled from 1 to 0', 'web was restarted'])
})

test('versions hold no registry login, and a rollback to one keeps the current login', async (t) => {
  const { update, store, control, service } = await setUp(t)
  await update({ spec: specWith({ image: 'app:2', registryAuth: 'sesame' }) })
  await update({ toVersion: 1 })
  assert.match(JSON.stringify((await service()).spec), /app:1/)
  assert.equal((await control.getRegistryLogin({ reference: 'web', image: 'app:1' }, call)).registryAuth, 'sesame')
  assert.doesNotMatch(JSON.stringify(store.view((view) => [...view.list('serviceVersions')])), /sesame/)
})

test('restoring an earlier version is a rollback, so the settings for rollbacks apply', async (t) => {
  const { update, service } = await setUp(t)
  await update({ toVersion: 1 })
  assert.equal((await service()).updateStatus, undefined, 'nothing has changed')
  await update({ spec: specWith({ image: 'app:2' }) })
  await update({ toVersion: 1 })
  assert.equal((await service()).updateStatus?.state, UpdateState.ROLLBACK_STARTED)
})

test('a task that fails after the removal of its service is not told', async (t) => {
  const { addTask, service, control, store, told } = await setUp(t)
  const { id } = await addTask(await service(), 1)
  await control.removeService({ reference: 'web', force: false }, call)
  await store.update((view) => {
    const task = view.get('task', id) ?? assert.fail()
    view.update('task', { ...task, status: task.status && { ...task.status, state: TaskState.FAILED } })
  })
  assert.deepEqual(await told(), ['web was removed'])
})

test('a service with a very large spec can still be updated, and keeps fewer versions', async (t) => {
  const { update, versions } = await setUp(t)
  for (let tag = 2; tag <= 12; tag++)
    await update({ spec: specWith({ image: `app:${tag}`, args: ['x'.repeat(100_000)] }) })
  assert.deepEqual(await versions(), ['11 app:11', '12 app:12'])
})

test('the largest spec that is accepted can be updated, and a larger one is refused at its creation', async (t) => {
  const { update, control } = await setUp(t)
  const withVariables = (kib: number, image: string) => specWith({ image, env: [`A=${'x'.repeat(kib * 1_024)}`] })
  for (const [tag, kib] of [499, 499, 255, 499].entries()) await update({ spec: withVariables(kib, `app:${tag}`) })
  await update({ rollback: true })
  const spec = { ...withVariables(700, 'app:1'), annotations: { name: 'large', labels: {} } }
  await assert.rejects(control.createService(CreateServiceRequest.create({ spec }), call), {
    code: 'bad-spec',
    message: "the service's spec has 701 KiB, and the limit is 500 KiB",
  })
})

test('changed ports are shown as they are published', () => {
  const withPorts = (...numbers: number[]) =>
    ServiceSpec.fromPartial({
      endpoint: { ports: numbers.map((publishedPort) => ({ publishedPort, targetPort: 80 })) },
    })
  assert.deepEqual(listChanges(withPorts(81, 82), withPorts(81)), [
    { Field: 'EndpointSpec.Ports', Action: 'changed', Old: '81:80/tcp, 82:80/tcp', New: '81:80/tcp' },
  ])
})

test('changed fields show no value that may be a password', () => {
  const secret = { env: ['A=hunter2'], args: ['hunter2'], labels: { b: 'hunter2' }, healthCheck: { test: ['hunter2'] } }
  assert.deepEqual(listChanges(specWith({ env: ['A=1', 'B='] }), specWith({ ...secret, image: 'app:2' })), [
    { Field: 'Image', Action: 'changed', Old: 'app:1', New: 'app:2' },
    { Field: 'Env.A', Action: 'changed' },
    { Field: 'Env.B', Action: 'removed' },
    { Field: 'ContainerLabels.b', Action: 'added' },
    { Field: 'Args', Action: 'added' },
    { Field: 'Healthcheck.Test', Action: 'added' },
  ])
})

for (const [state, error, text] of [
  [TaskState.FAILED, 'killed: out of memory (limit 64 MiB)', 'failed: it ran out of memory (limit 64 MiB)'],
  [TaskState.FAILED, 'task: non-zero exit (139)', 'failed: it exited with status 139 (segmentation fault)'],
  [TaskState.FAILED, 'task: non-zero exit (137): dockerexec: unhealthy container', 'failed: its health check failed'],
  [
    TaskState.FAILED,
    'task: non-zero exit (255): its node went down',
    'ended, because its machine lost power or was restarted',
  ],
  [TaskState.REJECTED, 'No such image: \u001b[2J', 'could not start: its image cannot be fetched'],
  [TaskState.PENDING, 'no suitable node \u001b[2J', 'had to wait: no suitable node  [2J'],
  [TaskState.PENDING, 'no suitable node', 'had to wait: no suitable node'],
  [TaskState.COMPLETE, '', 'exited by itself, with status 0'],
] as const)
  test(`the history says that a task ${text}`, async (t) => {
    const { addTask, service, store, told } = await setUp(t)
    const { id } = await addTask(await service(), 1)
    for (const message of ['first', 'again'])
      await store.update((view) => {
        const task = view.get('task', id) ?? assert.fail()
        view.update('task', { ...task, status: task.status && { ...task.status, state, error, message } })
      })
    assert.deepEqual(await told(), [`A task of web ${text}`])
  })

test('the history tells of a full disk, a lost node, a moved volume and a failed backup', async (t) => {
  const { store, told } = await setUp(t)
  const node = Node.fromPartial({ id: 'n', description: { hostname: 'w1' }, status: { state: NodeState.READY } })
  const move = { kind: { $case: 'move', value: {} } } as const
  const volume = Volume.fromPartial({ id: 'v', name: 'data', hostname: 'w1', operation: move })
  await store.update((view) => {
    view.create('node', node)
    view.create('volume', volume)
  })
  await store.update((view) => {
    const status = { state: NodeState.DOWN, message: 'heartbeat failure' }
    const meta = view.get('node', 'n')?.meta
    const description = { hostname: 'w1', diskNearlyFull: true }
    view.update('node', Node.fromPartial({ id: 'n', meta, description, status }))
    view.update('volume', { ...volume, meta: view.get('volume', 'v')?.meta, hostname: 'w2', epoch: 1 })
    view.create('backupRepository', BackupRepository.fromPartial({ id: 'r', volume, failure: { reason: 'no space' } }))
  })
  assert.deepEqual(await told(), [
    'The node w1 joined',
    'The node w1 went down with 0 running tasks: it stopped sending heartbeats',
    'The node w1 has a nearly full disk',
    'The volume data moved from w1 to w2',
    'The backup of the volume data failed: no space',
  ])
})

for (const [when, state, plannedReboot, text] of [
  ['for its reboot', 'rebooting', {}, 'is away for a planned reboot'],
  ['before its reboot', 'emptying', {}, 'went down'],
  ['after a cancelled reboot', 'rebooting', undefined, 'went down'],
] as const)
  test(`the history says of a node that stops ${when} that it ${text}`, async (t) => {
    const { store, told } = await setUp(t)
    const toNode = (state: NodeState): Node =>
      Node.fromPartial({ id: 'n', description: { hostname: 'w1' }, status: { state }, plannedReboot })
    await store.update((view) => {
      const maintenance = Maintenance.fromPartial({ members: [{ nodeId: 'n', state }] })
      view.update('cluster', { ...(view.cluster() ?? assert.fail()), maintenance })
      view.create('node', toNode(NodeState.READY))
    })
    await store.update((view) => view.update('node', { ...toNode(NodeState.DOWN), meta: view.get('node', 'n')?.meta }))
    assert.match((await told()).at(-1) ?? '', new RegExp(`^The node w1 ${text}`))
  })

test('a node that reports thousands of network problems adds only ten to the history', async (t) => {
  const { store, told } = await setUp(t)
  const toNode = (networkProblems: readonly string[]): Node =>
    Node.fromPartial({ id: 'n', description: { hostname: 'w1', networkProblems } })
  const problems = Array.from({ length: 50_000 }, (_, index) => String(index))
  await store.update((view) => view.create('node', toNode(problems.slice(0, 25_000))))
  await store.update((view) => view.update('node', { ...toNode(problems), meta: view.get('node', 'n')?.meta }))
  const reports = problems.slice(25_000, 25_010).map((problem) => `The node w1 reports: ${problem}`)
  assert.deepEqual(await told(), ['The node w1 joined', ...reports])
})

for (const [state, sentences] of [
  [NodeState.READY, ['The node w1 reaches the other nodes again']],
  [NodeState.DOWN, []],
] as const)
  test(`a node that stops complaining about another ${sentences.length > 0 ? 'has reached it' : 'has not reached it if it is down'}`, async (t) => {
    const { store, told } = await setUp(t)
    const toNode = (networkProblems: readonly string[]): Node =>
      Node.fromPartial({ id: 'n', description: { hostname: 'w1', networkProblems } })
    await store.update((view) => {
      view.create('node', toNode(['w1 cannot reach the tasks on w2: silent']))
      view.create('node', Node.fromPartial({ id: 'o', description: { hostname: 'w2' }, status: { state } }))
    })
    await store.update((view) => view.update('node', { ...toNode([]), meta: view.get('node', 'n')?.meta }))
    assert.deepEqual((await told()).slice(2), sentences)
  })

test("a process that was killed for lack of memory is named with its growth, but only by its task's node", async (t) => {
  const { store, usage, service, told } = await setUp(t)
  const task = { id: 't', nodeId: 'n', serviceId: (await service()).id, serviceAnnotations: { name: 'web' } }
  await store.update((view) => view.create('task', Task.fromPartial(task)))
  const tasks = [{ taskId: 't', kill: { process: 'php-fpm', grownBytes: 870 * 2 ** 20 } }]
  for (const nodeId of ['n', 'other']) usage.put(nodeId, UsageReport.fromPartial({ sample: { tasks } }))
  assert.deepEqual(await told(), [
    'The process php-fpm of service web was killed, because its node ran out of memory after the service had grown by 870 MiB',
  ])
})
