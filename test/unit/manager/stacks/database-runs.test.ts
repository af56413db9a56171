/** The command of `essaim stack run` may write to a database's files only while no server can have them open. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MountType, Service, TaskState, type DeepPartial, type Task } from '../../../../proto/gen/objects.ts'
import { CreateRunRequest } from '../../../../proto/gen/runs.ts'
import { toCommandTask } from '../../../../src/manager/stacks/runs/tasks.ts'
import { storeWith, task } from '../volumes/world.ts'

const { READY, RUNNING, SHUTDOWN } = TaskState
const ORDER = { id: 'stop1' }

/** Returns how the command mounts the database, while the service has this one task. */
async function findAccess(server: DeepPartial<Task>, command: readonly string[] = ['sh']): Promise<string> {
  const mounts = [{ type: MountType.VOLUME, source: 'data', target: '/var/lib/postgresql/data' }]
  const runtime = { $case: 'container', value: { image: 'postgres:16', mounts } } as const
  const stop = server.stop && { order: ORDER, isWhole: true }
  const service = Service.create({ id: 'db', spec: { annotations: { name: 'db' }, task: { runtime } }, stop })
  const store = await storeWith({ services: [service], tasks: [task(service, 1, { nodeId: 'a', ...server })] })
  const model = { service, spec: { ...service.spec!, task: service.spec!.task! } }
  const request = CreateRunRequest.create({ command })
  const { spec } = store.view((view) => toCommandTask(view, model, request, { id: 'run', userId: '', nowMs: 0 }))
  assert.equal(spec?.runtime?.$case, 'container')
  return spec.runtime.value.mounts.map(({ readOnly }) => (readOnly ? 'ro' : 'rw')).join()
}

for (const [name, stopping, stopped] of [
  ['is shut down', { desiredState: SHUTDOWN }, { state: SHUTDOWN }],
  ['is stopped with its stack', { desiredState: READY, stop: ORDER }, { state: READY, confirmedStopId: ORDER.id }],
] as const)
  test(`a command writes to a database that ${name} only after its server has ended`, async () => {
    const running = { ...stopping, status: { state: RUNNING } }
    assert.equal(await findAccess(running), 'ro')
    await assert.rejects(findAccess(running, []), { code: 'database-in-use' })
    assert.equal(await findAccess({ ...stopping, status: stopped }), 'rw')
  })
