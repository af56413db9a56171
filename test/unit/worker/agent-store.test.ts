import assert from 'node:assert/strict'
import { mkdtemp, readdir, readFile, rm, writeFile } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import type { AssignmentChange } from '../../../proto/gen/dispatcher.ts'
import { Config, Network, Secret, TaskState, TaskStatus } from '../../../proto/gen/objects.ts'
import { AgentStore } from '../../../src/worker/state/agent-store.ts'
import { LevelDatabase, type AgentDatabase, type Operation } from '../../../src/worker/state/level-database.ts'
import { AssignmentSet } from '../../../src/worker/state/assignment-set.ts'
import { flipBit } from '../../kit/bit-rot.ts'
import { assignedTask } from '../../kit/manager-group.ts'

async function directory(context: TestContext): Promise<string> {
  const path = await mkdtemp(join(tmpdir(), 'essaim-agent-store-'))
  context.after(() => rm(path, { recursive: true, force: true }))
  return path
}

const upsert = (item: NonNullable<AssignmentChange['item']>): AssignmentChange => ({ removed: false, item })

async function written(path: string): Promise<AgentStore> {
  const store = new AgentStore(path)
  await store.open('w1')
  const set = new AssignmentSet()
  const container = { image: 'private/app', registryAuth: 'cmVnaXN0cnktY3JlZGVudGlhbHM' }
  const changes = [
    upsert({
      $case: 'task',
      value: assignedTask({ id: 't1', nodeId: 'w1', spec: { runtime: { $case: 'container', value: container } } }),
    }),
    upsert({ $case: 'task', value: assignedTask({ id: 't2', nodeId: 'w1', slot: 2 }) }),
    upsert({
      $case: 'secret',
      value: Secret.fromPartial({ id: 's1', spec: { data: Buffer.from('top-secret-payload') } }),
    }),
    upsert({ $case: 'config', value: Config.fromPartial({ id: 'c1', spec: { data: Buffer.from('configuration') } }) }),
    upsert({ $case: 'network', value: Network.fromPartial({ id: 'n1', vni: 4096 }) }),
  ]
  const taken = set.take({ complete: true, sequence: 1, storeIndex: 42, changes, last: true })
  assert.equal(taken.verdict, 'taken')
  await store.writeChanges(set.items, taken.changes, set.seenStoreIndex)
  await store.writeStatuses(
    new Map([['t1', TaskStatus.fromPartial({ state: TaskState.RUNNING, container: { containerId: 'c' } })]]),
  )
  await store.writeFacts({
    managers: { managers: [{ nodeId: 'm1', address: '192.0.2.1:2377' }] },
    dataPathPort: 4790,
    clusterId: 'abc',
  })
  return store
}

test('a restart finds tasks, statuses, networks, configs and managers again', async (context) => {
  const path = await directory(context)
  await (await written(path)).close()
  const again = new AgentStore(path)
  const kept = await again.open('w1')
  assert.deepEqual([...kept.items.tasks.keys()].sort(), ['t1', 't2'])
  assert.equal(kept.statuses.get('t1')?.state, TaskState.RUNNING)
  assert.equal(kept.items.networks.get('n1')?.vni, 4096)
  assert.equal(kept.items.configs.get('c1')?.spec?.data.toString(), 'configuration')
  assert.deepEqual(kept.managers.managers, [{ nodeId: 'm1', address: '192.0.2.1:2377' }])
  assert.deepEqual([kept.seenStoreIndex, kept.network.dataPathPort, kept.network.clusterId], [42, 4790, 'abc'])
  await again.close()
})

test('no secret and no registry credential is in any file', async (context) => {
  const path = await directory(context)
  await (await written(path)).close()
  for (const name of await readdir(path)) {
    const bytes = await readFile(join(path, name))
    for (const hidden of ['top-secret-payload', 'cmVnaXN0cnktY3JlZGVudGlhbHM']) {
      assert.equal(bytes.includes(hidden), false, `${name} holds ${hidden}`)
    }
  }
  const again = new AgentStore(path)
  assert.deepEqual(
    [...(await again.open('w1')).withoutAuth],
    ['t1'],
    'the task waits for a manager to send its credentials',
  )
  await again.close()
})

test('a task that is gone leaves nothing', async (context) => {
  const path = await directory(context)
  const store = await written(path)
  const empty = new AssignmentSet().items
  await store.writeChanges(empty, [{ kind: 'tasks', key: 't1', removed: true }], 43)
  await store.close()
  const again = new AgentStore(path)
  const kept = await again.open('w1')
  assert.deepEqual([...kept.items.tasks.keys()], ['t2'])
  assert.deepEqual([kept.statuses.size, kept.withoutAuth.size, kept.seenStoreIndex], [0, 0, 43])
  await again.close()
})

test('what was kept for another node is forgotten', async (context) => {
  const path = await directory(context)
  await (await written(path)).close()
  const again = new AgentStore(path)
  const kept = await again.open('w2')
  assert.deepEqual([kept.items.tasks.size, kept.seenStoreIndex, kept.managers.managers.length], [0, 0, 0])
  await again.close()
})

async function applyOperation(path: string, operation: Operation): Promise<void> {
  const database = new LevelDatabase(path)
  await database.open()
  await database.batch([operation], { sync: true })
  await database.close()
}

test('a database of a later format is refused and kept, and one without a format opens', async (context) => {
  const path = await directory(context)
  await (await written(path)).close()
  await applyOperation(path, { type: 'put', key: 'fact:format', value: Buffer.from('2') })
  const refusing = new AgentStore(path)
  await assert.rejects(refusing.open('w1'), { code: 'format-too-new', facts: { found: 2, supported: 1 } })
  await refusing.close()

  await applyOperation(path, { type: 'del', key: 'fact:format' })
  const again = new AgentStore(path)
  assert.equal((await again.open('w1')).items.tasks.size, 2)
  await again.close()
})

const corruptions: readonly (readonly [sentence: string, corrupt: (path: string) => Promise<void>])[] = [
  ['an empty CURRENT, as after a power cut', (path) => writeFile(join(path, 'CURRENT'), '')],
  [
    'a missing MANIFEST',
    async (path) => {
      for (const name of await readdir(path)) if (name.startsWith('MANIFEST')) await rm(join(path, name))
    },
  ],
  [
    'a bit has flipped in a table',
    async (path) => {
      // Opening moves the log into a table.
      const store = new AgentStore(path)
      await store.open('w1')
      await store.close()
      const table = join(path, (await readdir(path)).find((name) => name.endsWith('.ldb')) ?? '')
      flipBit(table, 8 * (await readFile(table)).indexOf('private'))
    },
  ],
]
for (const [sentence, corrupt] of corruptions) {
  test(`a corrupt database is recreated: ${sentence}`, async (context) => {
    const path = await directory(context)
    await (await written(path)).close()
    await corrupt(path)
    const again = new AgentStore(path)
    const found: unknown[] = []
    const kept = await again.open('w1', (error) => found.push(error))
    assert.deepEqual([found.length, kept.items.tasks.size, kept.nodeId], [1, 0, 'w1'])
    await again.close()
  })
}

test('failed writes are retried, and do not prevent leaving', async () => {
  const disk = new Map<string, Uint8Array>()
  let isFull = false
  const database: AgentDatabase = {
    open: () => Promise.resolve(),
    close: () => Promise.resolve(),
    iterator: async function* () {
      yield* disk
    },
    remove: async () => disk.clear(),
    isCorruption: () => false,
    batch: async (operations: Operation[]) => {
      if (isFull) throw new Error('no space left on device')
      for (const each of operations) if (each.type === 'put') disk.set(each.key, each.value)
    },
  }
  const store = new AgentStore(database)
  await store.open('w1')
  isFull = true
  await assert.rejects(store.writeFacts({ clusterId: 'c1' }), /no space left/)
  isFull = false
  await store.writeFacts({ dataPathPort: 4790 })
  assert.deepEqual([...disk.keys()].sort(), ['fact:clusterId', 'fact:dataPathPort', 'fact:format', 'fact:nodeId'])
  isFull = true
  await assert.rejects(store.writeFacts({ clusterId: 'c2' }), /no space left/)
  await store.remove()
  assert.equal(disk.size, 0)
})

test('only endpoints and the steps before a start are written without a sync', async (context) => {
  const database = new LevelDatabase(await directory(context))
  const store = new AgentStore(database)
  await store.open('w1')
  const batch = context.mock.method(database, 'batch')
  const change = (kind: 'endpoints' | 'tasks') =>
    store.writeChanges(new AssignmentSet().items, [{ kind, key: 't1', removed: true }], 1)
  const report = (state: TaskState) => store.writeStatuses(new Map([['t1', TaskStatus.fromPartial({ state })]]))
  await change('endpoints')
  await report(TaskState.READY)
  await report(TaskState.STARTING)
  await Promise.all([change('tasks'), change('endpoints')])
  await change('endpoints')
  await store.close()
  assert.deepEqual(
    batch.mock.calls.map((call) => call.arguments[1].sync),
    [false, false, true, true, false],
  )
})
