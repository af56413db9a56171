/**
 * The errors that used to stop every service, or to crash every manager at every start, on three real managers.
 * test/unit/faults has all parts of the manager, in the simulator.
 */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { TestCluster, eventually, type TestHost } from '../kit/cluster.ts'
import { crashContainer } from '../kit/crashes.ts'
import { InjectedErrors } from '../kit/injected-errors.ts'
import { MANAGER_ERROR_POINTS, SPECIAL_ERROR_POINTS } from '../kit/manager-error-points.ts'
import { killManager, leaderAmong, managerState } from '../kit/manager-state.ts'
import { runningTasksOf, settledTasks } from '../kit/service-tasks.ts'

const IMAGE = 'faults:1'
const MANAGERS = ['m1', 'm2', 'm3']
const POINTS = {
  orchestrator: MANAGER_ERROR_POINTS['deciding on a slot'],
  listener: MANAGER_ERROR_POINTS["the scheduler's listener"],
  assignment: MANAGER_ERROR_POINTS['assigning a task'],
  index: SPECIAL_ERROR_POINTS['an index'],
  slots: SPECIAL_ERROR_POINTS['the index of slots'],
}

let errors: InjectedErrors<keyof typeof POINTS>
let cluster: TestCluster
let m1: TestHost

before(async () => {
  errors = InjectedErrors.build(POINTS)
  cluster = await TestCluster.start({ name: 'e2bug', prefix: '198.18.222', hosts: MANAGERS, product: errors.product })
  m1 = cluster.host('m1')
  await cluster.formSwarm(MANAGERS)
  await cluster.importDemoImage(IMAGE)
  await createService('bystander', '--restart-delay=100ms')
  await settledTasks(m1, 'bystander', 1)
})
after(async () => {
  using _ = errors
  await cluster[Symbol.asyncDispose]()
})

const createService = (name: string, ...flags: readonly string[]): Promise<string> =>
  m1.docker('service', 'create', '--detach', '--no-resolve-image', `--name=${name}`, ...flags, IMAGE)

async function listContainers(service: string): Promise<readonly string[]> {
  const filter = `--filter=label=com.docker.swarm.service.name=${service}`
  const lists = await Promise.all(cluster.hosts.map((host) => host.docker('ps', '--quiet', filter)))
  return lists.flatMap((list) => list.split('\n').filter(Boolean)).sort()
}

async function listBugs(): Promise<readonly string[]> {
  const { body } = await m1.api('GET', '/status')
  const { Problems = [] } = body as { Problems?: readonly { Kind: string; Message: string }[] }
  return Problems.filter(({ Kind }) => Kind === 'internal-fault').map(({ Message }) => Message)
}

async function assertBystanderHeals(): Promise<void> {
  const [crashed] = await settledTasks(m1, 'bystander', 1)
  const container = crashed?.Status.ContainerStatus?.ContainerID ?? assert.fail()
  for (const host of cluster.hosts)
    if ((await host.docker('ps', '--quiet', `--filter=id=${container}`)) !== '') await crashContainer(host, container)
  await eventually('a new task of the bystander', async () =>
    (await runningTasksOf(m1, 'bystander')).some(({ ID }) => ID !== crashed?.ID),
  )
}

async function restartManagers(): Promise<void> {
  for (const host of cluster.hosts) {
    const pid = await killManager(host)
    await eventually(`the manager on ${host.name} to be back`, async () => {
      const state = await managerState(host)
      return state.pid !== pid && state.leaderNodeId !== ''
    })
  }
  await leaderAmong(cluster.hosts)
}

test('a service with errors in three parts keeps its containers through a restart of all managers', async () => {
  const object = await createService('victim', '--replicas=2', '--publish=8081:80')
  await settledTasks(m1, 'victim', 2)
  const containers = await listContainers('victim')
  {
    using _orchestrator = errors.inject('orchestrator', { object })
    using _listener = errors.inject('listener', { object })
    using _assignment = errors.inject('assignment', { object })
    await m1.docker('service', 'scale', '--detach', 'victim=3')
    await restartManagers()
    await assertBystanderHeals()
    await createService('newcomer', '--publish=8082:80')
    await settledTasks(m1, 'newcomer', 1)

    for (const { part } of [POINTS.orchestrator, POINTS.listener, POINTS.assignment]) {
      const pattern = new RegExp(`^A bug in Essaim affects .*service victim, in the ${part} on m`)
      await eventually(`a problem in the ${part}`, async () => (await listBugs()).some((text) => pattern.test(text)))
    }
    assert.deepEqual(await listContainers('victim'), containers)
    for (const { address } of cluster.hosts) await cluster.curl(`http://${address}:8081/`, '--fail')
  }
  await eventually('the end of the faults', async () => (await listBugs()).length === 0, 90_000)
  await settledTasks(m1, 'victim', 3)
  const remaining = await listContainers('victim')
  assert.deepEqual(
    containers.filter((id) => !remaining.includes(id)),
    [],
  )
})

test('a service whose assignments and index fail can be removed, and one like it is refused', async () => {
  const object = await m1.docker('service', 'inspect', '--format={{.ID}}', 'victim')
  const pids = async (): Promise<readonly number[]> =>
    Promise.all(cluster.hosts.map(async (host) => (await managerState(host)).pid))
  const before = await pids()
  using _assignment = errors.inject('assignment', { object })
  using _index = errors.inject('index', { object: 'victim' })
  await m1.docker('service', 'rm', 'victim')
  await eventually('the containers to stop', async () => (await listContainers('victim')).length === 0)

  await assert.rejects(createService('victim'), /cannot store the service, because of a bug in Essaim/)
  await assertBystanderHeals()
  assert.deepEqual(await pids(), before)
})

test('the managers start again while their index of tasks throws for a service', async () => {
  const object = await m1.docker('service', 'inspect', '--format={{.ID}}', 'bystander')
  using _ = errors.inject('slots', { object })
  await assertBystanderHeals()
  await restartManagers()
  await assertBystanderHeals()
  assert.match((await listBugs()).join(), /service bystander, in the indexes of the store/)
})

test('other services heal while one has 60 tasks with 2,001 ports', async () => {
  // The tasks need not start. Their creation was what stopped the orchestrator.
  await createService('media', '--replicas=60', '--publish=10000-12000:10000-12000/udp', '--constraint=node.id==none')
  await assertBystanderHeals()
  const listTasks = async (): Promise<string> => m1.docker('service', 'ps', '--quiet', 'media')
  await eventually('all 60 tasks', async () => (await listTasks()).split('\n').length === 60)
})
