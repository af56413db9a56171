/** A node that keeps reporting the same thing, in whatever words, moves no deadline. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ControlService } from '../../../../proto/gen/control.ts'
import { NodeAvailability, NodeDescription, TaskState, TaskStatus, type Task } from '../../../../proto/gen/objects.ts'
import { writeNode, writeStatus } from '../../../../src/manager/dispatcher/leader/writes.ts'
import { SERVING_TIMEOUT_MS } from '../../../../src/manager/task-rules/departure.ts'
import { OLD_TASK_WAIT_MS } from '../../../../src/manager/task-rules/restart.ts'
import { ReleaseScene } from '../../../sim/release-scene.ts'
import { serviceSpec } from '../control/cluster.ts'

const PERIOD_MS = 20_000
/** Longer than any simulation. */
const NEVER_MS = 1e9

/** Ways to report again, without a new state. */
const REPEATS: Readonly<Record<string, (status: TaskStatus, count: number) => TaskStatus>> = {
  'another message': (status, count) => ({ ...status, message: `report ${count}` }),
  'another error': (status, count) => ({ ...status, error: `error ${count}` }),
  'another pid': (status, pid) => TaskStatus.fromPartial({ ...status, container: { ...status.container, pid } }),
  'other links': (status, sockets) => ({ ...status, links: { serviceIds: [], sockets } }),
}

const nowMsOf = (scene: ReleaseScene): number => scene.cluster.leader()?.manager?.store.clock.wallMs() ?? assert.fail()
const read = (scene: ReleaseScene, { id }: Pick<Task, 'id'>): Task => scene.view.get('task', id) ?? assert.fail()

/** Does what the leader does with a report of the task's node. */
function report(scene: ReleaseScene, task: Task, status: TaskStatus): Promise<void> {
  return scene.write((view) => void writeStatus(view, task.nodeId, { taskId: task.id, status }, nowMsOf(scene)))
}

async function repeatFor(scene: ReleaseScene, ms: number, repeat: (count: number) => Promise<void>): Promise<void> {
  for (let count = 1; count <= ms / PERIOD_MS; count += 1) {
    await repeat(count)
    await scene.run(PERIOD_MS)
  }
}

/** Starts `web` with one replica on each of the nodes w1 and w2. */
async function start() {
  const scene = await ReleaseScene.start()
  for (const { nodeId } of scene.cluster.workers.slice(2))
    await scene.cluster.respecify(nodeId, { availability: NodeAvailability.PAUSE })
  const spec = serviceSpec('web', { mode: { mode: { $case: 'replicated', value: { replicas: 2 } } } })
  await scene.ask(ControlService.createService, { spec })
  await scene.run(2 * 60_000)
  const [liar = assert.fail(), other = assert.fail()] = scene.cluster.workers
  const findTask = (nodeId: string): Task => scene.tasks('web').find((task) => task.nodeId === nodeId) ?? assert.fail()
  return { scene, liar, other, task: findTask(liar.nodeId), bystander: findTask(other.nodeId) }
}

const drain = (scene: ReleaseScene, nodeId: string): Promise<boolean> =>
  scene.cluster.respecify(nodeId, { availability: NodeAvailability.DRAIN })

for (const [what, repeat] of Object.entries(REPEATS)) {
  test(`a task that does not stop, and is reported with ${what}, holds up another node's drain only until its deadline`, async () => {
    const { scene, liar, other, task, bystander } = await start()
    for (const { nodeId } of scene.cluster.workers.slice(2))
      await scene.cluster.respecify(nodeId, { availability: NodeAvailability.ACTIVE })
    liar.stopMs = NEVER_MS
    await drain(scene, liar.nodeId)
    await scene.run(5_000)
    await drain(scene, other.nodeId)
    await scene.run(5_000)
    assert.equal(read(scene, bystander).desiredState, TaskState.RUNNING)

    await repeatFor(scene, 2 * OLD_TASK_WAIT_MS, (count) => report(scene, task, repeat(task.status!, count)))
    assert.equal(read(scene, task).status?.state, TaskState.RUNNING)
    assert.deepEqual(other.running(), [])
  })

  test(`an exit that is reported again with ${what} does not renew the time that the next task has to become ready`, async () => {
    const { scene, liar, other, task, bystander } = await start()
    // The new task is prepared, so the old one stops. Then the new one never becomes ready.
    const [, , target = assert.fail()] = scene.cluster.workers
    await scene.cluster.respecify(target.nodeId, { availability: NodeAvailability.ACTIVE })
    target.startMs = NEVER_MS
    await drain(scene, liar.nodeId)
    await scene.run(5_000)
    await drain(scene, other.nodeId)
    await scene.run(5_000)
    const ended = read(scene, task).status ?? assert.fail()
    assert.deepEqual([ended.state, read(scene, bystander).desiredState], [TaskState.SHUTDOWN, TaskState.RUNNING])

    await repeatFor(scene, SERVING_TIMEOUT_MS + PERIOD_MS, (count) => report(scene, task, repeat(ended, count)))
    assert.deepEqual(other.running(), [])
  })

  test(`a running task that is reported with ${what} keeps the time at which it started`, async () => {
    const { scene, task } = await start()
    const status = { ...task.status!, error: 'error 0' }
    await report(scene, task, status)
    const { appliedAtMs } = read(scene, task).status!
    await repeatFor(scene, 2 * PERIOD_MS, (count) => report(scene, task, repeat(status, count)))
    assert.deepEqual(read(scene, task).status, { ...repeat(status, 2), appliedAtMs })
  })
}

test('an exit that is reported after its deadline gives the next task no further time', async () => {
  const { scene, liar, other, task } = await start()
  const [, , target = assert.fail()] = scene.cluster.workers
  await scene.cluster.respecify(target.nodeId, { availability: NodeAvailability.ACTIVE })
  liar.stopMs = NEVER_MS
  target.startMs = NEVER_MS
  await drain(scene, liar.nodeId)
  await scene.run(5_000)
  await drain(scene, other.nodeId)
  await scene.run(SERVING_TIMEOUT_MS - PERIOD_MS)
  assert.equal(other.running().length, 1)
  await report(scene, task, { ...task.status!, state: TaskState.SHUTDOWN })
  await scene.run(2 * OLD_TASK_WAIT_MS)
  assert.deepEqual(other.running(), [])
})

test("a node that keeps announcing its shutdown does not hold up another node's drain", async () => {
  const { scene, liar, other } = await start()
  for (const { nodeId } of scene.cluster.workers.slice(2))
    await scene.cluster.respecify(nodeId, { availability: NodeAvailability.ACTIVE })
  const description = scene.view.get('node', liar.nodeId)?.description ?? assert.fail()
  const announcement = NodeDescription.fromPartial({ ...description, shutdown: {} })
  const describe = (next: NodeDescription): Promise<void> =>
    scene.write((view) => writeNode(view, liar.nodeId, { description: next }, nowMsOf(scene)))
  await describe(announcement)
  await drain(scene, other.nodeId)
  await scene.run(5_000)
  assert.equal(other.running().length, 1)

  await repeatFor(scene, SERVING_TIMEOUT_MS, async () => {
    await describe(description)
    await describe(announcement)
  })
  assert.deepEqual(other.running(), [])
})
