/** The allocator and the scheduler give replicas their identities. The tests play the orchestrator and the nodes. */
import assert from 'node:assert/strict'
import { afterEach, beforeEach, describe, it } from 'node:test'
import {
  MountType,
  NetworkSpec,
  TaskState,
  TaskStatus,
  UpdateOrder,
  VolumeOperation,
} from '../../../../proto/gen/objects.ts'
import type { Service, Task } from '../../../../proto/gen/objects.ts'
import { toEndpoint, withDerivedFacts } from '../../../../src/manager/dispatcher/assignments/items.ts'
import { describeSlotAddresses } from '../../../../src/manager/identity/index.ts'
import { newTask } from '../../../../src/manager/orchestrator/task-factory.ts'
import { commitOperation } from '../../../../src/manager/volumes/operations.ts'
import { HOSTNAMES_LABEL } from '../../../../src/shared/api-types/migration-labels.ts'
import { systemRandom } from '../../../../src/shared/base/ids.ts'
import { CONFINED_LABEL } from '../../../../src/shared/base/stack-labels.ts'
import { call, serviceSpec, startCluster, type TestCluster } from '../control/cluster.ts'
import { makeNode } from '../scheduler/builders.ts'

/** The beginning of the SHA-256 of `db.1`. */
const DERIVED = '03d163f5c1e6'
const OLD_HOSTNAME = '0123456789ab'

let cluster: TestCluster

const readService = (): Service => cluster.store.view((view) => view.byName('service', 'db')[0]!)
const read = ({ id }: Task): Task => cluster.store.view((view) => view.get('task', id)!)
const addressOf = (task: Task): string => read(task).networks[0]!.addresses[0]!
const listSlotAddresses = () => describeSlotAddresses(readService(), readService().spec!.task!.networks[0]!.target)

async function write(change: Parameters<TestCluster['store']['update']>[0]): Promise<void> {
  await cluster.store.update(change)
  await cluster.settle()
}

/** Does what a release does to a service of Docker's client. */
const convertService = () => write((view) => view.update('service', { ...readService(), behavesAsInCompose: true }))

interface Options {
  readonly source?: string
  readonly replicas?: number
  readonly order?: UpdateOrder
  readonly labels?: Readonly<Record<string, string>>
  readonly behavesAsInCompose?: boolean
}

async function createService(options: Options = {}): Promise<void> {
  const { source = '/srv/db', replicas = 1, order = UpdateOrder.STOP_FIRST, labels = {} } = options
  const type = source.startsWith('/') ? MountType.BIND : MountType.VOLUME
  const value = { image: 'app', mounts: [{ type, source, target: '/data' }] }
  const spec = serviceSpec('db', {
    annotations: { name: 'db', labels },
    task: { runtime: { $case: 'container', value }, networks: [{ target: 'back' }] },
    mode: { mode: { $case: 'replicated', value: { replicas } } },
    update: { order },
  })
  await cluster.control.createService({ spec }, call)
  await cluster.settle()
  const service = { ...readService(), behavesAsInCompose: options.behavesAsInCompose ?? true }
  await write((view) => view.update('service', service))
}

async function addTask(nodeId: string, desiredState: TaskState = TaskState.RUNNING, slot = 1): Promise<Task> {
  cluster.clock.advance(1_000)
  const context = { cluster: undefined, containment: undefined, startAfterMs: 0, nowMs: 0, random: systemRandom }
  const task = newTask({ ...context, service: readService(), slot, nodeId, desiredState })
  await write((view) => view.create('task', task))
  return read(task)
}

function report(task: Task, state: TaskState): Promise<void> {
  const status = TaskStatus.fromPartial({ state, container: { containerId: OLD_HOSTNAME.padEnd(64, 'f') } })
  return write((view) => view.update('task', { ...read(task), status }))
}

/** Returns true if the task's node may start it, and the other nodes send its address there. */
function mayStart(task: Task): boolean {
  const assigned = cluster.store.view((view) => withDerivedFacts(view, read(task)))
  const hasEndpoint = toEndpoint(read(task), task.networks[0]!.networkId, undefined, false) !== undefined
  assert.equal(assigned.desiredState === TaskState.RUNNING, hasEndpoint)
  return hasEndpoint
}

describe('the identity of a replica', () => {
  beforeEach(async () => {
    cluster = await startCluster()
    for (const id of ['n1', 'n2']) await cluster.addNode(makeNode(id))
    // Five addresses are free.
    const spec = NetworkSpec.fromPartial({
      annotations: { name: 'back' },
      ipam: { configs: [{ subnet: '10.7.0.0/29' }] },
    })
    await cluster.control.createNetwork({ spec }, call)
  })
  afterEach(() => cluster.stop())

  it('passes to a successor only when the old task has ended, also under a new leader', async () => {
    await createService()
    const old = await addTask('n1')
    const successor = await addTask('n1')
    assert.deepEqual([old.hostname, successor.hostname], [DERIVED, DERIVED])
    assert.deepEqual([old, successor].map(mayStart), [true, false])
    await cluster.allocator.stop()
    await report(old, TaskState.SHUTDOWN)
    await cluster.allocator.start()
    await cluster.settle()
    assert.ok(mayStart(successor))
    assert.equal(addressOf(successor), addressOf(old))
  })

  it('gets a new address only when the successor must start beside the old task', async () => {
    await createService()
    const old = await addTask('n1')
    const successor = await addTask('n2', TaskState.READY)
    assert.equal(addressOf(successor), addressOf(old))
    await write((view) => view.update('task', { ...read(successor), desiredState: TaskState.RUNNING }))
    assert.ok(mayStart(successor))
    assert.notEqual(addressOf(successor), addressOf(old))
    assert.deepEqual(listSlotAddresses(), [
      { address: addressOf(successor), isName: true, leadsToService: true },
      { address: addressOf(old), isName: false, leadsToService: true },
    ])
  })

  for (const [what, fenced] of [
    ['keeps its address when the old node has locked the data, but not reported the stop', false],
    ['gets a new address when the data is replaced without the old node', true],
  ] as const)
    it(what, async () => {
      await createService({ source: 'rows' })
      const old = await addTask('n1')
      const operation = VolumeOperation.create({ id: 'operation', nodeId: 'n2', dataId: 'new', fenced })
      await write((view) => view.update('volume', { ...view.byName('volume', 'rows')[0]!, dataId: 'old', operation }))
      const successor = await addTask('n2')
      assert.ok(!mayStart(successor))
      await write((view) => commitOperation(view, operation.id))
      assert.deepEqual([old, successor].map(mayStart), [fenced, true])
      assert.equal(addressOf(successor) !== addressOf(old), fenced)
    })

  it('keeps its address without a task, and that address leads to no other member', async () => {
    await createService({ replicas: 5 })
    const first = await addTask('n1')
    await report(first, TaskState.FAILED)
    for (const slot of [2, 3, 4]) await addTask('n1', TaskState.RUNNING, slot)
    assert.match((await addTask('n1', TaskState.RUNNING, 5)).status!.error, /no free address/)
    assert.deepEqual(listSlotAddresses()[0], { address: addressOf(first), isName: false, leadsToService: false })
    assert.equal(addressOf(await addTask('n2')), addressOf(first))
  })

  for (const [what, state] of [
    ['runs', TaskState.RUNNING],
    ['has crashed', TaskState.FAILED],
  ] as const)
    it(`is inherited from a task without an identity that ${what}, and the hostname outlasts the service`, async () => {
      await createService({ behavesAsInCompose: false })
      const old = await addTask('n1')
      await report(old, state)
      assert.deepEqual([old.hostname, readService().identities], [undefined, undefined])
      await convertService()
      assert.equal(addressOf(await addTask('n1')), addressOf(old))
      await cluster.control.removeService({ reference: 'db', force: false }, call)
      await createService()
      assert.equal((await addTask('n1')).hostname, OLD_HOSTNAME)
    })

  it('is inherited from a task that was assigned before the conversion, and starts after it', async () => {
    await createService({ behavesAsInCompose: false })
    const old = await addTask('n1')
    await convertService()
    await report(old, TaskState.RUNNING)
    assert.equal((await addTask('n1')).hostname, OLD_HOSTNAME)
  })

  it('returns after a task that has overlapped under a hostname of its own', async () => {
    await createService()
    await report(await addTask('n1'), TaskState.SHUTDOWN)
    const service = readService()
    await write((view) => view.update('service', { ...service, startFirstVersion: service.specVersion }))
    await report(await addTask('n1'), TaskState.RUNNING)
    await write((view) => view.update('service', { ...view.get('service', service.id)!, startFirstVersion: undefined }))
    assert.equal((await addTask('n1')).hostname, DERIVED)
  })

  it('is inherited from a container that was migrated while it was stopped', async () => {
    await createService({ replicas: 0, labels: { [HOSTNAMES_LABEL]: OLD_HOSTNAME } })
    await cluster.control.removeService({ reference: 'db', force: false }, call)
    await createService()
    assert.equal((await addTask('n1')).hostname, OLD_HOSTNAME)
  })

  for (const [what, options, hostname] of [
    ["a service of Docker's client has none", { behavesAsInCompose: false }, undefined],
    ['overlapping tasks have none', { order: UpdateOrder.START_FIRST }, undefined],
    ["Docker's socket is not data", { source: '/var/run/docker.sock' }, undefined],
    ['a migration brings its hostname', { labels: { [HOSTNAMES_LABEL]: OLD_HOSTNAME } }, OLD_HOSTNAME],
    ['a deployer cannot choose it', { labels: { [HOSTNAMES_LABEL]: OLD_HOSTNAME, [CONFINED_LABEL]: '' } }, DERIVED],
  ] as const)
    it(what, async () => {
      await createService(options)
      assert.equal((await addTask('n1')).hostname, hostname)
    })
})
