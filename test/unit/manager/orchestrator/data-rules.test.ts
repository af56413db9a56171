/** The rules that keep a task with data from being moved, doubled or restarted without a need. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  MountType,
  Node,
  PublishMode,
  Release,
  ReleaseContent,
  Service,
  TaskState,
  UpdateOrder,
  UpdateState,
} from '../../../../proto/gen/objects.ts'
import type { DeepPartial, Mount, Task } from '../../../../proto/gen/objects.ts'
import { newTask } from '../../../../src/manager/orchestrator/index.ts'
import { findDeparture } from '../../../../src/manager/task-rules/departure.ts'
import { withChosenOrder } from '../../../../src/manager/task-rules/start-first.ts'
import { findSupervision } from '../../../../src/manager/task-rules/supervision.ts'
import { seededRandom } from '../../../../src/shared/base/random.ts'
import { STACK_LABEL } from '../../../../src/shared/base/stack-labels.ts'
import { node, storeWith, task } from '../volumes/world.ts'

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
