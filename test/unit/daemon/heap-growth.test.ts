import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { test } from 'node:test'
import { Task } from '../../../proto/gen/objects.ts'
import { systemClock } from '../../../src/shared/base/clock.ts'
import { BOUNDED, FAST, flagFor, HeapGrowth, SMALL, TRANSFER } from '../../../src/daemon/process/heap-growth.ts'
import { createStateMachine } from '../../../src/manager/manager.ts'
import { updateEach, createStore, type Store } from '../../../src/manager/store/index.ts'
import { MemoryProposer } from '../../kit/memory-proposer.ts'

function newStore(): Store {
  const proposer = new MemoryProposer({ keepLog: false })
  const store = createStore({ proposer, clock: systemClock() })
  proposer.attach(store)
  return store
}

const ids = (count: number): readonly string[] => Array.from({ length: count }, (_, at) => `t${at}`)

test('the heap of a manager grows freely while it has many tasks, and is kept small again when they are gone', async () => {
  const store = newStore()
  const flags: string[] = []
  new HeapGrowth((flag) => flags.push(flag)).follow(store)
  await updateEach(store, ids(1_000), (view, id) => view.create('task', Task.fromPartial({ id })))
  assert.deepEqual(flags, [SMALL])
  await updateEach(store, ids(4_000).slice(1_000), (view, id) => view.create('task', Task.fromPartial({ id })))
  assert.deepEqual(flags, [SMALL, FAST])
  await updateEach(store, ids(2_000), (view, id) => view.remove('task', id))
  assert.deepEqual(flags, [SMALL, FAST])
  await updateEach(store, ids(4_000).slice(2_000), (view, id) => view.remove('task', id))
  assert.deepEqual(flags, [SMALL, FAST, SMALL])
})

test('the heap grows freely while a snapshot is restored, and as before after it, also when the snapshot is corrupt', async () => {
  const flags: string[] = []
  const growth = new HeapGrowth((flag) => flags.push(flag))
  growth.follow(newStore())
  flags.length = 0
  const machine = growth.restoringFast(createStateMachine(newStore()))
  await machine.restore(newStore().snapshot().chunks, 1)
  assert.deepEqual(flags, [FAST, SMALL])
  await assert.rejects(
    machine.restore(newStore().snapshot().chunks, 0).then(() =>
      machine.restore(
        (async function* () {
          yield new Uint8Array(1)
        })(),
        2,
      ),
    ),
  )
  assert.deepEqual(flags.slice(-2), [FAST, SMALL])
})

test('the heap setting does not oscillate at the threshold, and is limited for a very large store', () => {
  const after = (counts: readonly number[]): readonly string[] => {
    let flag = SMALL
    return counts.map((tasks) => (flag = flagFor(tasks, flag)))
  }
  assert.deepEqual(after([2_999, 3_000, 2_999, 1_500, 1_499, 2_999]), [SMALL, FAST, FAST, FAST, SMALL, SMALL])
  assert.deepEqual(after([50_000, 100_000, 200_000, 100_000, 99_999, 199_999]), [
    FAST,
    FAST,
    BOUNDED,
    BOUNDED,
    FAST,
    FAST,
  ])
})

test('this version of Node.js knows all the flags', () => {
  // At run time, V8 only prints an unknown flag. On the command line, Node.js refuses it.
  for (const flags of [SMALL, FAST, BOUNDED, TRANSFER])
    execFileSync(process.execPath, [...flags.split(' '), '--eval', '0'])
})
