import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Node } from '../../../../proto/gen/objects.ts'
import { untilServable } from '../../../../src/manager/dispatcher/admission.ts'
import { createStore, type Store } from '../../../../src/manager/store/index.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'
import { MemoryProposer } from '../../../kit/memory-proposer.ts'

const CATCH_UP_MS = 2_000

function setUp(): { readonly clock: ManualClock; readonly store: Store } {
  const clock = new ManualClock()
  const proposer = new MemoryProposer()
  const store = createStore({ proposer, clock })
  proposer.attach(store)
  return { clock, store }
}

test('a session opens as soon as its node is in the store', async () => {
  const { clock, store } = setUp()
  const admitted = untilServable({ clock, store }, { nodeId: 'w1', seenStoreIndex: 0 }, new AbortController().signal)
  await store.update((view) => view.create('node', Node.fromPartial({ id: 'w1' })))
  await admitted
})

test('the error names the node or index that did not arrive in time', async () => {
  const { clock, store } = setUp()
  const { signal } = new AbortController()
  const unknown = untilServable({ clock, store }, { nodeId: 'w1', seenStoreIndex: 0 }, signal)
  const behind = untilServable({ clock, store }, { nodeId: 'w1', seenStoreIndex: 9 }, signal)
  const refused = Promise.all([
    assert.rejects(unknown, { code: 'node-not-found' }),
    assert.rejects(behind, { code: 'store-behind' }),
  ])
  await clock.advance(CATCH_UP_MS)
  await refused
})

test('the wait ends when the agent disconnects', async () => {
  const { clock, store } = setUp()
  await assert.rejects(untilServable({ clock, store }, { nodeId: 'w1', seenStoreIndex: 0 }, AbortSignal.abort()), {
    code: 'node-not-found',
  })
  const gone = new AbortController()
  const waiting = assert.rejects(untilServable({ clock, store }, { nodeId: 'w1', seenStoreIndex: 0 }, gone.signal), {
    code: 'node-not-found',
  })
  gone.abort()
  await waiting
})
