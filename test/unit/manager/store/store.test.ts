import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Config, Node, Service, StoreTransaction, Task } from '../../../../proto/gen/objects.ts'
import { hasCode } from '../../../../src/shared/base/errors.ts'
import { updateEach, createStore, type Commit, type Store } from '../../../../src/manager/store/index.ts'
import { ManualClock, settle } from '../../../kit/manual-clock.ts'
import { MemoryProposer } from '../../../kit/memory-proposer.ts'

interface Cluster {
  readonly leader: Store
  readonly follower: Store
  readonly proposer: MemoryProposer
  readonly clock: ManualClock
}

function open(): Cluster {
  const proposer = new MemoryProposer()
  const clock = new ManualClock()
  const leader = createStore({ proposer, clock })
  const follower = createStore({ proposer, clock })
  proposer.attach(leader)
  proposer.attach(follower)
  return { leader, follower, proposer, clock }
}

const service = (id: string, name = id): Service =>
  Service.fromPartial({
    id,
    spec: { annotations: { name }, task: { runtime: { $case: 'container', value: { image: 'demo' } } } },
  })
const node = (id: string): Node => Node.fromPartial({ id, spec: { annotations: { name: id } } })
const code = (expected: string) => (error: unknown) => hasCode(error, expected)

test('an object has the index of its entry and the times of its creation and last change', async () => {
  const { leader, clock } = open()
  await leader.update((view) => view.create('service', service('s1')))
  const created = leader.view((view) => view.get('service', 's1'))
  const unchanged = { createdAtMs: 1_000_000, specBase: 0, createdDateMs: undefined, updatedDateMs: undefined }
  assert.deepEqual(created?.meta, { ...unchanged, version: 1, updatedAtMs: 1_000_000 })
  await clock.advance(500)
  await leader.update((view) => view.update('service', { ...created, specVersion: 1 }))
  assert.deepEqual(
    leader.view((view) => view.get('service', 's1')?.meta),
    { ...unchanged, version: 2, updatedAtMs: 1_000_500 },
  )
})

test('an object has the version of its last spec change', async () => {
  const { leader } = open()
  const change = async (changed: Partial<Service>): Promise<unknown> => {
    await leader.update((view) => view.update('service', { ...(view.get('service', 's1') as Service), ...changed }))
    return leader.view((view) => view.get('service', 's1')?.meta?.specBase)
  }
  await leader.update((view) => view.create('service', service('s1')))
  assert.equal(await change({ specVersion: 7 }), 0)
  assert.equal(await change({ spec: service('s1').spec }), 2)
  assert.equal(await change({ specVersion: 8 }), 2)
  const twice = leader.update((view) =>
    view.update('service', { ...(view.get('service', 's1') as Service), spec: service('s1').spec }),
  )
  const shared = leader.update((view) =>
    view.update('service', { ...(view.get('service', 's1') as Service), specVersion: 9 }),
  )
  await Promise.all([twice, shared])
  assert.equal(
    leader.view((view) => view.get('service', 's1')?.meta?.specBase),
    4,
  )
  await leader.update((view) => view.create('service', service('s2')))
  assert.equal(
    leader.view((view) => view.get('service', 's2')?.meta?.specBase),
    5,
    'whoever read something of that name before has not seen it',
  )
})

test('a transaction that cannot be encoded does not affect others in its entry', async () => {
  const { leader, follower } = open()
  const nameless = { ...node('bad'), spec: { annotations: { labels: {} } } } as unknown as Node
  const outcomes = await Promise.allSettled(
    [node('a'), nameless, node('b')].map((object) => leader.update((view) => view.create('node', object))),
  )
  assert.deepEqual(
    outcomes.map(({ status }) => status),
    ['fulfilled', 'rejected', 'fulfilled'],
  )
  for (const store of [leader, follower])
    assert.deepEqual(
      store.view((view) => [...view.list('node')].map(({ id, meta }) => [id, meta?.version])),
      [
        ['a', 1],
        ['b', 1],
      ],
    )
})

test('an update of what was read before another change is out of sequence', async () => {
  const { leader } = open()
  await leader.update((view) => view.create('node', node('n1')))
  const read = leader.view((view) => view.get('node', 'n1')) as Node
  await leader.update((view) => view.update('node', { ...read, ordinal: 1 }))
  const stale = leader.update((view) => view.update('node', { ...read, ordinal: 2 }))
  await assert.rejects(
    stale,
    (error: Error) => hasCode(error, 'out-of-sequence') && error.message === 'update out of sequence',
  )
})

test('an update is also out of sequence when the other change is in the same entry', async () => {
  const { leader } = open()
  await leader.update((view) => view.create('node', node('n1')))
  const read = leader.view((view) => view.get('node', 'n1')) as Node
  const [first, second] = await Promise.allSettled([
    leader.update((view) => view.update('node', { ...read, ordinal: 1 })),
    leader.update((view) => view.update('node', { ...read, ordinal: 2 })),
  ])
  assert.equal(first.status, 'fulfilled')
  assert.ok(second.status === 'rejected' && hasCode(second.reason, 'out-of-sequence'))
  assert.equal(
    leader.view((view) => view.get('node', 'n1')?.ordinal),
    1,
  )
})

test('transactions of one turn share an entry and fail independently', async () => {
  const { leader, proposer } = open()
  const results = await Promise.allSettled([
    leader.update((view) => view.create('node', node('n1'))),
    leader.update((view) => {
      view.create('node', node('n2'))
      throw new Error('no')
    }),
    leader.update((view) => view.create('node', node('n3'))),
  ])
  assert.deepEqual(
    results.map(({ status }) => status),
    ['fulfilled', 'rejected', 'fulfilled'],
  )
  assert.equal(proposer.log.length, 1)
  assert.deepEqual(
    leader.view((view) => [...view.list('node')].map(({ id }) => id)),
    ['n1', 'n3'],
  )
})

test('a transaction sees what its entry holds already', async () => {
  const { leader } = open()
  await leader.update((view) => view.create('service', service('s1')))
  await Promise.all([
    leader.update((view) =>
      view.create('task', Task.fromPartial({ id: 't1', serviceId: 's1', slot: 1, nodeId: 'n1' })),
    ),
    leader.update((view) => {
      assert.deepEqual(
        [...view.tasks({ serviceId: 's1', slot: 1 })].map(({ id }) => id),
        ['t1'],
      )
      assert.deepEqual(
        [...view.tasks({ nodeId: 'n1' })].map(({ id }) => id),
        ['t1'],
      )
      const task = view.get('task', 't1') as Task
      view.update('task', { ...task, nodeId: 'n2' })
      assert.deepEqual([...view.tasks({ nodeId: 'n1' })], [])
      view.remove('service', 's1')
      assert.equal(view.byName('service', 's1').length, 0)
      view.create('service', service('s2', 's1'))
      assert.equal(view.count('service'), 1)
    }),
  ])
  assert.deepEqual(
    leader.view((view) => [...view.list('service')].map(({ id }) => id)),
    ['s2'],
  )
  assert.equal(
    leader.view((view) => view.get('task', 't1')?.nodeId),
    'n2',
  )
})

test('a callback without changes proposes nothing', async () => {
  const { leader, proposer } = open()
  assert.equal(await leader.update((view) => view.count('node')), 0)
  assert.equal(proposer.log.length, 0)
})

test('a loop of empty transactions does not block the event loop', async () => {
  const { leader, clock } = open()
  let looked = 0
  const loop = (async () => {
    for (; looked < 100; looked += 1) await leader.update(() => clock.stall(4))
  })()
  await settle()
  const inFirstTurn = looked
  let turns = 0
  for (; looked < 100; turns += 1) await clock.advance(0)
  await loop
  assert.ok(inFirstTurn < 10, `${inFirstTurn} at a time`)
  assert.ok(turns > 10, `${turns} turns`)
})

test('invalid changes are refused with their error codes', async () => {
  const { leader } = open()
  await leader.update((view) => view.create('service', service('s1', 'web')))
  const refused: readonly [string, (store: Store) => Promise<unknown>][] = [
    ['name-conflict', (store) => store.update((view) => view.create('service', service('s2', 'web')))],
    ['already-exists', (store) => store.update((view) => view.create('service', service('s1', 'other')))],
    ['not-found', (store) => store.update((view) => view.remove('service', 's9'))],
    ['not-found', (store) => store.update((view) => view.update('service', service('s9')))],
    [
      'transaction-too-large',
      (store) =>
        store.update((view) => {
          for (let at = 0; at <= 200; at += 1) view.create('node', node(`n${String(at)}`))
        }),
    ],
    [
      'transaction-too-large',
      (store) =>
        store.update((view) =>
          view.create('config', Config.fromPartial({ id: 'c', spec: { data: Buffer.alloc(2 ** 20) } })),
        ),
    ],
  ]
  for (const [expected, write] of refused) await assert.rejects(write(leader), code(expected), expected)
  assert.equal(
    leader.view((view) => view.count('node')),
    0,
  )
  const aborted = AbortSignal.abort(new Error('gone'))
  await assert.rejects(
    leader.update((view) => view.create('node', node('n')), aborted),
    /gone/,
  )

  await assert.rejects(leader.update((() => Promise.resolve()) as unknown as () => undefined), TypeError)
})

test('names of nodes may be shared, and hostnames find them too', async () => {
  const { leader } = open()
  await leader.update((view) => {
    view.create('node', Node.fromPartial({ id: 'n1', description: { hostname: 'host' } }))
    view.create('node', Node.fromPartial({ id: 'n2', spec: { annotations: { name: 'host' } } }))
  })
  assert.deepEqual(
    leader.view((view) => view.byName('node', 'host').map(({ id }) => id)),
    ['n1', 'n2'],
  )
})

test('services are found by what they use, as long as they use it', async () => {
  const { leader } = open()
  const using = Service.fromPartial({
    id: 's1',
    spec: {
      task: {
        networks: [{ target: 'net' }],
        runtime: { $case: 'container', value: { secrets: [{ objectId: 'sec' }], configs: [{ objectId: 'con' }] } },
      },
    },
  })
  await leader.update((view) => view.create('service', using))
  const users = (kind: 'network' | 'secret' | 'config', id: string): number =>
    leader.view((view) => [...view.servicesUsing(kind, id)].length)
  assert.deepEqual([users('network', 'net'), users('secret', 'sec'), users('config', 'con')], [1, 1, 1])
  await leader.update((view) => view.update('service', { ...(view.get('service', 's1') as Service), spec: undefined }))
  assert.deepEqual([users('network', 'net'), users('secret', 'sec'), users('config', 'con')], [0, 0, 0])
})

test('an update is out of sequence only when its rival is committed', async () => {
  const { leader, proposer } = open()
  await leader.update((view) => view.create('node', node('n1')))
  const read = (): Node => leader.view((view) => view.get('node', 'n1')) as Node
  const race = (ordinal: number): Promise<unknown> => {
    const changed = { ...read(), ordinal }
    leader.update((view) => view.update('node', changed)).catch(() => undefined)
    return leader.update((view) => view.update('node', changed))
  }
  const propose = proposer.propose.bind(proposer)
  proposer.propose = (data) => new Promise((resolve) => setImmediate(resolve)).then(() => propose(data))
  await assert.rejects(race(1), code('out-of-sequence'))
  assert.equal(read().ordinal, 1)
  proposer.propose = () => Promise.reject(new Error('leadership lost'))
  await assert.rejects(race(2), /leadership lost/)
})

test('an entry with an unknown outcome that is committed later does not break later entries', async () => {
  const { leader, follower, proposer } = open()
  await leader.update((view) => view.create('node', node('n1')))
  const late: Uint8Array[] = []
  const propose = proposer.propose.bind(proposer)
  proposer.propose = (data) => {
    late.push(data)
    return Promise.reject(new Error('outcome unknown'))
  }
  await assert.rejects(
    leader.update((view) => view.update('node', { ...(view.get('node', 'n1') as Node), ordinal: 7 })),
    /outcome unknown/,
  )
  proposer.propose = (data) => {
    proposer.commit(late[0] as Uint8Array)
    return propose(data)
  }
  const second = leader.update((view) => view.update('node', { ...(view.get('node', 'n1') as Node), ordinal: 8 }))
  await assert.rejects(second, code('out-of-sequence'))
  for (const store of [leader, follower])
    assert.equal(
      store.view((view) => view.get('node', 'n1')?.ordinal),
      7,
    )
})

test('an entry of a later version stops the manager', () => {
  const { leader } = open()
  const later: readonly [string, Uint8Array][] = [
    ['feature level', StoreTransaction.encode({ featureLevel: 99, actions: [] }).finish()],
    [
      'kind of action',
      StoreTransaction.encode({
        featureLevel: 1,
        actions: [{ kind: 9 as never, target: { $case: 'node', value: node('n') }, shared: 0 }],
      }).finish(),
    ],
    [
      'kind of object',
      StoreTransaction.encode({ featureLevel: 1, actions: [{ kind: 1, target: undefined, shared: 0 }] }).finish(),
    ],
    [
      'shared part',
      StoreTransaction.encode({
        featureLevel: 1,
        actions: [{ kind: 1, target: { $case: 'task', value: Task.fromPartial({ id: 't' }) }, shared: 1 << 20 }],
      }).finish(),
    ],
  ]
  for (const [what, data] of later) assert.throws(() => leader.apply(1, data), code('store-entry-unknown'), what)
})

test('tasks of one spec version share its spec in memory, on every manager', async () => {
  const { leader, follower } = open()
  await leader.update((view) => view.create('service', service('s1')))
  await leader.update((view) => {
    const spec = view.get('service', 's1')?.spec
    for (const id of ['t1', 't2'])
      view.create('task', {
        ...Task.fromPartial({ id, serviceId: 's1' }),
        spec: spec?.task,
        serviceAnnotations: spec?.annotations,
      })
    view.create('task', { ...Task.fromPartial({ id: 't3', serviceId: 's1' }), spec: structuredClone(spec?.task) })
  })
  await leader.update((view) => view.update('task', { ...(view.get('task', 't2') as Task), nodeId: 'n1' }))
  for (const store of [leader, follower]) {
    const specs = store.view((view) => [...view.list('task')].map(({ spec }) => spec))
    const shared = store.view((view) => view.get('service', 's1')?.spec?.task)
    assert.equal(specs.length, 3)
    for (const spec of specs) assert.equal(spec, shared)
  }
})

test('an updated task keeps its spec after the service has changed', async () => {
  const { leader, follower } = open()
  await leader.update((view) => view.create('service', service('s1')))
  await leader.update((view) =>
    view.create('task', {
      ...Task.fromPartial({ id: 't1', serviceId: 's1' }),
      spec: view.get('service', 's1')?.spec?.task,
    }),
  )
  for (const image of ['second', 'third']) {
    await leader.update((view) => {
      const stored = view.get('service', 's1') as Service
      const spec = Service.fromPartial({ spec: { task: { runtime: { $case: 'container', value: { image } } } } }).spec
      view.update('service', {
        ...stored,
        spec,
        previousSpec: stored.spec,
        specVersion: stored.specVersion + 1,
        previousSpecVersion: stored.specVersion,
      })
    })
  }
  await leader.update((view) => view.update('task', { ...(view.get('task', 't1') as Task), nodeId: 'n1' }))
  for (const store of [leader, follower]) {
    const task = store.view((view) => view.get('task', 't1'))
    assert.equal(task?.nodeId, 'n1')
    assert.ok(task.spec?.runtime?.$case === 'container' && task.spec.runtime.value.image === 'demo')
  }
})

test('a new task and a change of its service may share an entry', async () => {
  const { leader, follower } = open()
  await leader.update((view) => view.create('service', service('s1')))
  await Promise.all([
    leader.update((view) =>
      view.create('task', {
        ...Task.fromPartial({ id: 't1', serviceId: 's1' }),
        spec: view.get('service', 's1')?.spec?.task,
      }),
    ),
    leader.update((view) =>
      view.update('service', { ...(view.get('service', 's1') as Service), spec: undefined, specVersion: 5 }),
    ),
  ])
  for (const store of [leader, follower]) {
    const spec = store.view((view) => view.get('task', 't1')?.spec)
    assert.ok(spec?.runtime?.$case === 'container' && spec.runtime.value.image === 'demo')
  }
})

test('a watch has every commit after its view, and only the kinds it asked for', async () => {
  const { leader } = open()
  await leader.update((view) => view.create('node', node('n1')))
  const { initial, watch } = leader.watch((view) => view.count('node'), { kinds: ['node'] })
  assert.equal(initial, 1)
  await leader.update((view) => view.create('service', service('s1')))
  await leader.update((view) => view.create('node', node('n2')))
  await leader.update((view) => view.remove('node', 'n1'))
  const seen: string[] = []
  for await (const { index, changes } of watch.commits) {
    seen.push(...changes.map(({ type, object }) => `${String(index)} ${type} ${object.id}`))
    if (seen.length === 2) break
  }
  assert.deepEqual(seen, ['3 create n2', '4 remove n1'])
})

test('a watch that falls behind its bound is closed, and reports it', async () => {
  const { leader } = open()
  const { watch } = leader.watch(() => undefined, { bound: 2 })
  for (const id of ['n1', 'n2', 'n3']) await leader.update((view) => view.create('node', node(id)))
  await assert.rejects(async () => {
    for await (const commit of watch.commits) assert.ok(commit)
  }, code('watch-overrun'))
})

test('closing a watch ends its reader', async () => {
  const { leader } = open()
  const { watch } = leader.watch(() => undefined)
  const reader = (async () => {
    for await (const commit of watch.commits) assert.fail(`commit ${String(commit.index)}`)
  })()
  await settle()
  watch.close()
  await reader
})

test('observers get every commit in order until they unsubscribe', async () => {
  const { leader, follower } = open()
  const heard: Commit[] = []
  const end = follower.onCommit((commit) => heard.push(commit))
  await leader.update((view) => view.create('node', node('n1')))
  await leader.update((view) => view.update('node', { ...(view.get('node', 'n1') as Node), ordinal: 3 }))
  end()
  await leader.update((view) => view.remove('node', 'n1'))
  assert.deepEqual(
    heard.map(({ index }) => index),
    [1, 2],
  )
  const change = heard[1]?.changes[0]
  assert.equal((change?.previous as Node).ordinal, 0)
  assert.equal((change?.object as Node).ordinal, 3)
})

test('an index can be waited for; entries without data count', async () => {
  const { leader, proposer } = open()
  const waiting = leader.waitForIndex(2)
  proposer.commit(new Uint8Array(0))
  proposer.commit(new Uint8Array(0))
  await waiting
  await assert.rejects(leader.waitForIndex(9, AbortSignal.abort(new Error('enough'))), /enough/)
  const controller = new AbortController()
  const aborted = leader.waitForIndex(9, controller.signal)
  controller.abort(new Error('late'))
  await assert.rejects(aborted, /late/)
})

test('the transactions of many objects share entries, within the limits of number and size', async () => {
  const { leader, proposer } = open()
  const ids = Array.from({ length: 450 }, (_, at) => `n${String(at)}`)
  await updateEach(leader, ids, (view, id) => view.create('node', node(id)))
  assert.equal(proposer.log.length, 3)
  const large = Array.from({ length: 3 }, (_, at) =>
    Config.fromPartial({
      id: `c${String(at)}`,
      spec: { annotations: { name: `c${String(at)}` }, data: Buffer.alloc(700_000) },
    }),
  )
  await updateEach(leader, large, (view, config) => view.create('config', config))
  assert.equal(
    leader.view((view) => view.count('config')),
    3,
  )
})

test('a number that no manager could decode fails its transaction, and not the others of its batch', async () => {
  const { leader, follower } = open()
  const create = (id: string, specVersion: number) =>
    leader.update((view) => view.create('service', { ...service(id), specVersion }))
  await Promise.all([
    create('s1', Number.MAX_SAFE_INTEGER),
    assert.rejects(create('s2', Number.MAX_SAFE_INTEGER + 1), code('number-out-of-range')),
    create('s3', 1),
  ])
  assert.deepEqual(
    follower.view((view) => [...view.list('service')].map(({ id }) => id)),
    ['s1', 's3'],
  )
})
