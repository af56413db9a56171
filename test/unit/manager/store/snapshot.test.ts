import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Node, Service, Task } from '../../../../proto/gen/objects.ts'
import { systemClock } from '../../../../src/shared/base/clock.ts'
import { hasCode } from '../../../../src/shared/base/errors.ts'
import { updateEach, createStore, type Commit, type Store } from '../../../../src/manager/store/index.ts'
import { MemoryProposer } from '../../../kit/memory-proposer.ts'

function open(): Store {
  const proposer = new MemoryProposer({ keepLog: false })
  const store = createStore({ proposer, clock: systemClock() })
  proposer.attach(store)
  return store
}

async function* replay(chunks: readonly Uint8Array[]): AsyncGenerator<Uint8Array, void> {
  await Promise.resolve()
  yield* chunks
}

function collect(store: Store): Promise<Uint8Array[]> {
  return gather(store.snapshot().chunks)
}

async function gather(chunks: AsyncIterable<Uint8Array>): Promise<Uint8Array[]> {
  const gathered: Uint8Array[] = []
  for await (const chunk of chunks) gathered.push(chunk)
  return gathered
}

const many = Array.from({ length: 2_500 }, (_, at) => `n${String(at).padStart(5, '0')}`)

test('a snapshot shows objects as they were when it started', async () => {
  const store = open()
  await updateEach(store, many, (view, id) => view.create('node', Node.fromPartial({ id, ordinal: 1 })))
  const cut = store.snapshot()
  const chunks: Uint8Array[] = []
  let round = 0
  for await (const chunk of cut.chunks) {
    chunks.push(chunk)
    round += 1
    await store.update((view) => {
      for (const id of many.slice(round * 50, round * 50 + 50)) view.remove('node', id)
      for (const id of many.slice(-50)) view.update('node', { ...(view.get('node', id) as Node), ordinal: round + 1 })
      view.create('node', Node.fromPartial({ id: `z${String(round)}` }))
    })
  }
  const restored = open()
  await restored.restore(cut.index, replay(chunks))
  assert.ok(round > 1, 'it took more than one chunk')
  assert.deepEqual(
    restored.view((view) => [...view.list('node')].map(({ id, ordinal }) => `${id} ${String(ordinal)}`)),
    many.map((id) => `${id} 1`),
  )
})

test('tasks share their specs after a restore, and keep specs that their service no longer has', async () => {
  const store = open()
  await store.update((view) =>
    view.create(
      'service',
      Service.fromPartial({
        id: 's',
        spec: { task: { runtime: { $case: 'container', value: { image: 'new' } } } },
        specVersion: 2,
      }),
    ),
  )
  await store.update((view) => {
    const spec = view.get('service', 's')?.spec?.task
    for (const id of ['t1', 't2'])
      view.create('task', { ...Task.fromPartial({ id, serviceId: 's', specVersion: 2 }), spec })
    view.create(
      'task',
      Task.fromPartial({
        id: 't0',
        serviceId: 's',
        specVersion: 1,
        spec: { runtime: { $case: 'container', value: { image: 'old' } } },
      }),
    )
  })
  const restored = open()
  await restored.restore(9, replay(await collect(store)))
  const image = (id: string): string | undefined => {
    const runtime = restored.view((view) => view.get('task', id)?.spec?.runtime)
    return runtime?.$case === 'container' ? runtime.value.image : undefined
  }
  assert.deepEqual(['t0', 't1', 't2'].map(image), ['old', 'new', 'new'])
  const [one, two, shared] = restored.view((view) => [
    view.get('task', 't1')?.spec,
    view.get('task', 't2')?.spec,
    view.get('service', 's')?.spec?.task,
  ])
  assert.ok(one === shared && two === shared)
})

test('chunks can be split at any byte', async () => {
  const store = open()
  await updateEach(store, many.slice(0, 300), (view, id) => view.create('node', Node.fromPartial({ id })))
  const bytes = Buffer.concat(await collect(store))
  const pieces = Array.from({ length: Math.ceil(bytes.length / 7) }, (_, at) => bytes.subarray(at * 7, at * 7 + 7))
  const restored = open()
  await restored.restore(1, replay(pieces))
  assert.equal(
    restored.view((view) => view.count('node')),
    300,
  )
})

test('a truncated snapshot is refused and leaves the store unchanged', async () => {
  const store = open()
  await updateEach(store, many.slice(0, 300), (view, id) => view.create('node', Node.fromPartial({ id })))
  const bytes = Buffer.concat(await collect(store))
  const restored = open()
  for (const length of [0, 3, 100, bytes.length - 1]) {
    const cut = restored.restore(1, replay([bytes.subarray(0, length)]))
    await assert.rejects(cut, (error) => hasCode(error, 'snapshot-corrupt'), String(length))
  }
  assert.equal(
    restored.view((view) => view.count('node')),
    0,
  )
})

test('subscribers see a restore as one commit with the difference', async () => {
  const source = open()
  await source.update((view) => {
    view.create('node', Node.fromPartial({ id: 'changed', ordinal: 2 }))
    view.create('node', Node.fromPartial({ id: 'new' }))
  })
  const store = open()
  await store.update((view) => view.create('node', Node.fromPartial({ id: 'gone' })))
  await store.update((view) => view.create('node', Node.fromPartial({ id: 'changed', ordinal: 1 })))
  const heard: Commit[] = []
  store.onCommit((commit) => heard.push(commit))
  const { watch } = store.watch(() => undefined)
  await store.restore(50, replay(await collect(source)))
  const news = heard.flatMap(({ index, changes }) =>
    changes.map(({ type, object }) => `${String(index)} ${type} ${object.id}`),
  )
  assert.deepEqual(news, ['50 remove gone', '50 update changed', '50 create new'])
  for await (const commit of watch.commits) {
    assert.equal(commit.index, 50)
    break
  }
})

test('the oldest of too many snapshots is abandoned', async () => {
  const store = open()
  await store.update((view) => view.create('node', Node.fromPartial({ id: 'n' })))
  const [first, ...others] = [1, 2, 3, 4, 5].map(() => store.snapshot())
  await assert.rejects(gather((first as ReturnType<Store['snapshot']>).chunks), (error) =>
    hasCode(error, 'snapshot-superseded'),
  )
  for (const other of others) assert.ok((await gather(other.chunks)).length > 0)
})
