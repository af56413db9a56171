/** When a user may remove a volume, and when the cluster forgets one. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ListRequest } from '../../../../proto/gen/control.ts'
import {
  NodeState,
  ServiceStop,
  StopOrder,
  TaskState,
  type Service,
  type Volume,
} from '../../../../proto/gen/objects.ts'
import type { ControlParts } from '../../../../src/manager/control/parts.ts'
import { removeVolume, toDetails, volumeHandlers } from '../../../../src/manager/control/volumes.ts'
import { isObsolete } from '../../../../src/manager/volumes/loop.ts'
import { EssaimError } from '../../../../src/shared/base/errors.ts'
import { systemRandom } from '../../../../src/shared/base/ids.ts'
import { node, service, storeWith, task, volume, type World } from './world.ts'

const db = service('db')
const data = (more: Parameters<typeof volume>[2] = {}): Volume => volume('data@a', { db: [1] }, more)
const taskIn = (state: TaskState) => task(db, 1, { nodeId: 'a', volumeIds: ['data@a'], status: { state } })
const stopped = (isDown: boolean, state: TaskState = TaskState.READY): World => ({
  services: [{ ...db, stop: ServiceStop.fromPartial({ isWhole: true, isDown }) }],
  tasks: [{ ...taskIn(state), desiredState: TaskState.READY, stop: StopOrder.create() }],
})
const A_IS_DOWN = [node('a', { state: NodeState.DOWN })]
const FAILED_OVER = [data({ former: [{ nodeId: 'b', dataId: 'old', keepAs: 'data.lost', released: true }] })]
const B_IS_DOWN = [node('a'), node('b', { state: NodeState.DOWN })]

/** Returns `deleted` if the node is told to delete the data, `forgotten` if only the record goes, or an error code. */
async function remove(world: World, force: boolean): Promise<string> {
  const store = await storeWith({ volumes: [data()], ...world })
  try {
    await store.update((view) => removeVolume(view, view.get('volume', 'data@a')!, force))
  } catch (error) {
    assert.ok(error instanceof EssaimError)
    return error.code
  }
  return store.view((view) => view.get('volume', 'data@a')?.removing === true) ? 'deleted' : 'forgotten'
}

/** The volume, and the outcomes without and with --force. */
const REMOVALS: readonly (readonly [string, World, string, string])[] = [
  ['that nothing uses', {}, 'deleted', 'deleted'],
  ['that its node has not created', { volumes: [data({ dataId: '' })] }, 'forgotten', 'forgotten'],
  ['of a service without tasks', { services: [db] }, 'volume-in-use', 'deleted'],
  [
    'of a service whose task has ended',
    { services: [db], tasks: [taskIn(TaskState.FAILED)] },
    'volume-in-use',
    'deleted',
  ],
  ['of a running service', { services: [db], tasks: [taskIn(TaskState.RUNNING)] }, 'volume-in-use', 'volume-in-use'],
  ['of a stopped service', stopped(false), 'volume-in-use', 'volume-in-use'],
  ['of a service after "compose down"', stopped(true), 'volume-in-use', 'deleted'],
  ['of a service during "compose down"', stopped(true, TaskState.RUNNING), 'volume-in-use', 'volume-in-use'],
  ['of a task that outlives its service', { tasks: [taskIn(TaskState.RUNNING)] }, 'volume-in-use', 'volume-in-use'],
  ['that a new service will look for', { services: [service('new')] }, 'volume-in-use', 'deleted'],
  ['of a plain container', { volumes: [data({ hasContainers: true })] }, 'volume-in-use', 'volume-in-use'],
  ['that is moving', { volumes: [data({ operation: { id: 'move', nodeId: 'b' } })] }, 'volume-busy', 'volume-busy'],
  ['on a node that is down', { nodes: A_IS_DOWN }, 'node-down', 'forgotten'],
  [
    'of a task that outlives its service on a node that is down',
    { nodes: A_IS_DOWN, tasks: [taskIn(TaskState.RUNNING)] },
    'node-down',
    'forgotten',
  ],
  ['of a service on a node that is down', { nodes: A_IS_DOWN, services: [db] }, 'volume-in-use', 'forgotten'],
  ['whose former node is down', { nodes: B_IS_DOWN, volumes: FAILED_OVER }, 'deleted', 'deleted'],
  [
    'whose former node is down with its task',
    { nodes: B_IS_DOWN, volumes: FAILED_OVER, tasks: [{ ...taskIn(TaskState.RUNNING), nodeId: 'b' }] },
    'deleted',
    'deleted',
  ],
  ['whose former node has left the swarm', { nodes: [node('a')], volumes: FAILED_OVER }, 'deleted', 'deleted'],
  ['whose data is missing', { services: [db], volumes: [data({ missing: true })] }, 'volume-in-use', 'forgotten'],
]

for (const [which, world, plain, forced] of REMOVALS)
  test(`the removal of a volume ${which} ends as ${plain}, and with --force as ${forced}`, async () => {
    assert.deepEqual([await remove(world, false), await remove(world, true)], [plain, forced])
  })

test('a refusal says if the task that uses the volume is about to end', async () => {
  const refuse = async (desiredState: TaskState): Promise<void> => {
    const store = await storeWith({ volumes: [data()], tasks: [{ ...taskIn(TaskState.RUNNING), desiredState }] })
    await store.update((view) => removeVolume(view, view.get('volume', 'data@a')!, false))
  }
  await assert.rejects(refuse(TaskState.REMOVE), /in use by task \S+, which is still stopping; try again/)
  await assert.rejects(refuse(TaskState.RUNNING), /in use by task \S+$/)
  await assert.rejects(refuse(TaskState.COMPLETE), /in use by task \S+$/)
})

for (const [which, lost, isForgotten] of [
  ['a missing volume that a slot waits for', data({ missing: true }), false],
  ['a missing volume without claims', volume('data@a', {}, { missing: true }), true],
  ['an unused volume', volume('data@a'), false],
  ['the volume of a slot on a removed node', volume('data@gone', { db: [1] }), false],
  ['the volume of a global service on a removed node', volume('data@gone', { agent: [0] }), true],
  [
    'a removed volume of a removed node',
    volume('data@gone', { db: [1] }, { removing: true, replication: { copies: [{ nodeId: 'b' }] } }),
    true,
  ],
] as const)
  test(`the cluster ${isForgotten ? 'forgets' : 'remembers'} ${which}`, async () => {
    const store = await storeWith({})
    assert.equal(
      store.view((view) => isObsolete(view, lost)),
      isForgotten,
    )
  })

test('a volume counts as in use, and so is not pruned, while anything needs it', async () => {
  const isInUse = async (stored: Volume, services: readonly Service[] = []): Promise<boolean> =>
    (await storeWith({ services })).view((view) => toDetails(view, stored).inUse)
  assert.equal(await isInUse(data()), false)
  assert.equal(await isInUse(data(), [db]), true)
  for (const fields of [{ needed: true }, { hasContainers: true }, { operation: { id: 'o' } }])
    assert.equal(await isInUse(data(fields)), true, JSON.stringify(fields))
})

test('the list of dangling volumes, which a prune removes, has only those that nothing uses', async () => {
  const store = await storeWith({ services: [db], volumes: [data(), volume('old@a')] })
  const handlers = volumeHandlers({ store, clock: store.clock, random: systemRandom } as ControlParts)
  const { volumes } = await handlers.listVolumes(ListRequest.create({ filters: { dangling: { values: ['true'] } } }))
  assert.deepEqual(
    volumes.map((details) => details.volume?.name),
    ['old'],
  )
})
