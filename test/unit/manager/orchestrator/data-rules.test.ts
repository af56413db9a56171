/** The rules that keep a task with data from being moved, doubled or restarted without a need. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  MountType,
  Node,
  ProcessPhase,
  PublishMode,
  Release,
  ReleaseContent,
  RestartCondition,
  Service,
  TaskState,
  UpdateOrder,
  UpdateState,
} from '../../../../proto/gen/objects.ts'
import type { DeepPartial, Mount, Task } from '../../../../proto/gen/objects.ts'
import { newTask } from '../../../../src/manager/orchestrator/index.ts'
import { listReliefs, type BalanceOf } from '../../../../src/manager/orchestrator/optional-moves.ts'
import { findDeparture } from '../../../../src/manager/task-rules/departure.ts'
import { withChosenOrder } from '../../../../src/manager/task-rules/start-first.ts'
import { findSupervision, needsFreshContainer } from '../../../../src/manager/task-rules/supervision.ts'
import { seededRandom } from '../../../../src/shared/base/random.ts'
import { STACK_LABEL } from '../../../../src/shared/base/stack-labels.ts'
import { node, service as plainService, storeWith, task } from '../volumes/world.ts'

const { VOLUME, BIND } = MountType
const PUBLISHED = { ports: [{ targetPort: 80, publishedPort: 8080 }] }

interface Sketch {
  readonly mount?: DeepPartial<Mount>
  /** What the node has found out about the running container. */
  readonly container?: NonNullable<DeepPartial<Task>['status']>['container']
  readonly labels?: Record<string, string>
  readonly endpoint?: NonNullable<DeepPartial<Service>['spec']>['endpoint']
  readonly updateState?: UpdateState
}

/** Returns a service of the stack `shop`, whose task runs on node a. That node shuts down, and has found no files. */
async function deploy({ mount, container, labels, endpoint, updateState }: Sketch) {
  const service = Service.create({
    id: 'web',
    behavesAsInCompose: true,
    specVersion: 1,
    updateStatus: updateState === undefined ? undefined : { state: updateState },
    spec: {
      annotations: { name: 'web', labels: { [STACK_LABEL]: 'shop', ...labels } },
      mode: { mode: { $case: 'replicated', value: { replicas: 1 } } },
      task: { runtime: { $case: 'container', value: { mounts: mount ? [{ target: '/data', ...mount }] : [] } } },
      endpoint,
    },
  })
  const running = task(service, 1, { nodeId: 'a', status: { state: TaskState.RUNNING, container } })
  const description = { shutdown: { disposableTaskIds: [running.id] } }
  const leaving = Node.create({ ...node('a', { description }), withdrawal: { movesTasks: true } })
  const store = await storeWith({ nodes: [leaving], services: [service], tasks: [running] })
  return { store, service, running }
}

const MOVES: readonly (readonly [string, Sketch, boolean])[] = [
  ['nothing on its node', {}, true],
  ['a tmpfs', { mount: { type: MountType.TMPFS } }, true],
  [
    'a tmpfs in place of the volume of its image',
    { mount: { type: MountType.TMPFS }, container: { imageVolumes: '/data' } },
    true,
  ],
  ["the host's time zone", { mount: { type: BIND, source: '/etc/localtime', readOnly: true } }, true],
  ["the right to change the host's time zone", { mount: { type: BIND, source: '/etc/localtime' } }, false],
  ['a host directory', { mount: { type: BIND, source: '/srv' } }, false],
  ['a read-only host directory', { mount: { type: BIND, source: '/srv', readOnly: true } }, false],
  ['an anonymous volume', { mount: { type: VOLUME } }, false],
  ['a read-only volume', { mount: { type: VOLUME, source: 'data', readOnly: true } }, false],
  ['a volume that only its image declares', { container: { imageVolumes: '/data' } }, false],
  ['a database in its memory', { container: { database: 'redis' } }, false],
  ['a port of its host', { endpoint: { ports: [{ targetPort: 80, mode: PublishMode.HOST }] } }, false],
  ['a running update', { updateState: UpdateState.UPDATING }, false],
  ['a paused update', { updateState: UpdateState.PAUSED }, false],
]

for (const [what, sketch, moves] of MOVES)
  test(`a task with ${what} ${moves ? 'leaves' : 'stays on'} a node that shuts down`, async () => {
    const { store, service, running } = await deploy(sketch)
    assert.equal(
      store.view((view) => findDeparture(view, service, running)),
      moves ? 'shutdown' : undefined,
    )
  })

for (const [what, mount, overlaps] of [
  ['no mount', undefined, true],
  ['a read-only volume', { type: VOLUME, source: 'data', readOnly: true }, true],
  ['a volume', { type: VOLUME, source: 'data' }, false],
  ['a host directory', { type: BIND, source: '/srv' }, false],
] as const)
  test(`an update outside a release ${overlaps ? 'overlaps' : 'never overlaps'} the tasks of a server with ${what}`, async () => {
    const { store, service } = await deploy({ endpoint: PUBLISHED, ...(mount && { mount }) })
    await store.update((view) => {
      view.create('release', Release.create({ id: 'shop/1', stack: 'shop', number: 1 }))
      view.create(
        'releaseContent',
        ReleaseContent.create({ id: 'shop/1', services: [{ name: 'web', spec: service.spec }] }),
      )
    })
    assert.equal(store.view((view) => withChosenOrder(view, service)).startFirstVersion === 1, overlaps)
  })

test('an unhealthy server behind a route is restarted, unless it writes files or is a database', async () => {
  const restarts = async (sketch: Sketch) => {
    const { store, service } = await deploy({ ...sketch, labels: { 'traefik.enable': 'true' } })
    return store.view((view) => findSupervision(view, service)?.restartsUnhealthy)
  }
  assert.equal(await restarts({}), true)
  assert.equal(await restarts({ mount: { type: VOLUME, source: 'data' } }), false)
  assert.equal(await restarts({ container: { database: 'redis' } }), false)
})

test('a task that writes files is exclusive, unless the user has chosen start-first', async () => {
  const isExclusive = async (sketch: Sketch, order: UpdateOrder): Promise<boolean> => {
    const { service } = await deploy(sketch)
    const ordered = Service.create({ ...service, spec: { ...service.spec, update: { order } } })
    const place = { slot: 1, nodeId: '', containment: undefined, cluster: undefined }
    const start = { desiredState: TaskState.RUNNING, startAfterMs: 0, nowMs: 0 }
    return newTask({ service: ordered, ...place, ...start, random: seededRandom(1) }).exclusive
  }
  const writer = { mount: { type: BIND, source: '/srv' } }
  assert.equal(await isExclusive(writer, UpdateOrder.STOP_FIRST), true)
  assert.equal(await isExclusive(writer, UpdateOrder.START_FIRST), false)
  assert.equal(await isExclusive({}, UpdateOrder.STOP_FIRST), false)
})

test('a job that writes files is exclusive whatever its order of updates says, and its node never restarts it', async () => {
  const { store, service } = await deploy({ mount: { type: BIND, source: '/srv' } })
  const spec = { ...service.spec, update: { order: UpdateOrder.START_FIRST } }
  const job = Service.create({ ...service, spec, jobStatus: {} })
  const place = { slot: 1, nodeId: '', containment: undefined, cluster: undefined }
  const start = { desiredState: TaskState.COMPLETE, startAfterMs: 0, nowMs: 0 }
  assert.equal(newTask({ service: job, ...place, ...start, random: seededRandom(1) }).exclusive, true)
  assert.equal(
    store.view((view) => findSupervision(view, job)),
    undefined,
  )
})

test('an update outside a release keeps the order that the file has chosen', async () => {
  const { store, service } = await deploy({ endpoint: PUBLISHED })
  await store.update((view) => {
    const services = [{ name: 'web', spec: service.spec, hasOrder: true }]
    view.create('release', Release.create({ id: 'shop/1', stack: 'shop', number: 1 }))
    view.create('releaseContent', ReleaseContent.create({ id: 'shop/1', services }))
  })
  assert.equal(
    store.view((view) => withChosenOrder(view, service)),
    service,
  )
})

test('no task leaves a node that shuts down while a release of its stack runs', async () => {
  const { store, service, running } = await deploy({})
  await store.update((view) => view.create('release', Release.create({ id: 'shop/1', stack: 'shop', number: 1 })))
  assert.equal(
    store.view((view) => findDeparture(view, service, running)),
    undefined,
  )
})

test('no task leaves a node that shuts down, unless the leader has decided to move its tasks', async () => {
  const { store, service, running } = await deploy({})
  await store.update((view) => view.update('node', Node.create({ ...view.get('node', 'a'), withdrawal: {} })))
  assert.equal(
    store.view((view) => findDeparture(view, service, running)),
    undefined,
  )
})

test('a planned reboot interrupts neither a job nor a task that nothing would start again', async () => {
  const { store, service, running } = await deploy({})
  await store.update((view) =>
    view.update('node', { ...node('a'), meta: view.get('node', 'a')?.meta, plannedReboot: {} }),
  )
  const departureOf = (changes: DeepPartial<Service>) =>
    store.view((view) => findDeparture(view, Service.create({ ...service, ...changes }), running))
  assert.equal(departureOf({}), 'reboot')
  assert.equal(departureOf({ jobStatus: {} }), undefined)
  assert.equal(departureOf({ spec: { task: { restart: { condition: RestartCondition.NONE } } } }), undefined)
})

test('a container is given up for a fresh one only between failed starts, and only if it has no files', async () => {
  const { service } = await deploy({})
  const isGivenUp = (state: TaskState, phase: ProcessPhase, hasKeptFiles?: boolean): boolean =>
    needsFreshContainer(task(service, 1, { status: { state, process: { phase, hasKeptFiles } } }))
  assert.equal(isGivenUp(TaskState.STARTING, ProcessPhase.DOWN, false), true)
  assert.equal(isGivenUp(TaskState.STARTING, ProcessPhase.DOWN, true), false)
  assert.equal(isGivenUp(TaskState.STARTING, ProcessPhase.DOWN), false)
  assert.equal(isGivenUp(TaskState.STARTING, ProcessPhase.STARTING, false), false)
  assert.equal(isGivenUp(TaskState.READY, ProcessPhase.DOWN, false), false)
})

const REPLICAS: readonly (readonly [string, DeepPartial<Task>, boolean])[] = [
  ['runs', {}, true],
  ['is stopped', { stop: {}, desiredState: TaskState.READY, status: { state: TaskState.READY } }, false],
  ['is outdated', { specVersion: 7, spec: { forceUpdate: 1 } }, false],
]

for (const [state, fields, moves] of REPLICAS)
  test(`a replica that ${state} is ${moves ? 'moved' : 'not moved'} from a node that is short of memory`, async () => {
    const web = plainService('web', { sources: [] })
    const store = await storeWith({ services: [web], tasks: [task(web, 1, { nodeId: 'a', ...fields })] })
    const targets = store.view((view) => {
      const footprint = { currentMemory: 20, peakMemory: 20 }
      const balanceOf = ((each: Node) => ({
        node: each,
        tasks: new Map([...view.tasks({ nodeId: each.id })].map((own) => [own, footprint])),
        capacity: 100,
        headroom: 100,
        available: each.id === 'a' ? 1 : 100,
      })) as unknown as BalanceOf
      return [...listReliefs(view, balanceOf(view.get('node', 'a')!)!, balanceOf, 0)].map(({ target }) => target.id)
    })
    assert.deepEqual(targets, moves ? ['b'] : [])
  })
