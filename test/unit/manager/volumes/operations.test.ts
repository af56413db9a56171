/** What an operation on a volume refuses, and what its commit records. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Volume } from '../../../../proto/gen/objects.ts'
import {
  acceptOlderData,
  commitOperation,
  keptSuffix,
  startOperation,
  type NewOperation,
} from '../../../../src/manager/volumes/operations.ts'
import { storeWith, volume } from './world.ts'

type Fields = NonNullable<Parameters<typeof volume>[2]>

const REPLICATION = { ownerId: 'a', copies: [{ nodeId: 'b', current: true }] }

for (const [state, fields] of [
  ['has another one', { operation: { id: 'earlier', nodeId: 'c' } }],
  ['is being removed', { removing: true }],
] as const)
  test(`no operation starts on a volume that ${state}`, async () => {
    const busy = volume('data@a', {}, fields)
    const store = await storeWith({ volumes: [busy] })
    const move: NewOperation = {
      id: 'o',
      nodeId: 'b',
      kind: { $case: 'move', value: { automatic: false, privileged: false } },
    }
    await assert.rejects(
      store.update((view) => startOperation(view, [busy], move)),
      { code: 'volume-busy' },
    )
  })

test('the data from before a restore is not kept under the name of an existing volume', async () => {
  const store = await storeWith({ volumes: [volume('data.before-19700101T000000@a')] })
  const suffix = store.view((view) => keptSuffix(view, [{ name: 'log' }, { name: 'data' }], 'before', 0))
  assert.equal(suffix, '.before-19700101T000001')
})

/** Commits an operation that brings the volume from node a to node b. */
async function commit(operation: NonNullable<Fields['operation']>, more: Fields = {}): Promise<Volume> {
  const fields = { ...more, operation: { id: 'o', nodeId: 'b', dataId: 'new', ...operation } }
  const store = await storeWith({ volumes: [volume('data@a', {}, fields)] })
  await store.update((view) => commitOperation(view, 'o'))
  return store.view((view) => view.get('volume', 'data@a')!)
}

for (const [operation, $case, fenced, automatic, mayBeServed] of [
  ['a move', 'move', false, true, false],
  ['a restore without the owner', 'restore', true, true, true],
  ['a manual failover', 'takeover', true, false, true],
  ['a failover after the end of the lease', 'takeover', true, true, false],
] as const)
  test(`after ${operation}, the former owner ${mayBeServed ? 'may still write' : 'no longer writes'} to its data`, async () => {
    const replication = { ...REPLICATION, terms: { automatic } }
    const { former } = await commit({ kind: { $case, value: {} }, fenced }, { replication })
    assert.equal(former[0]?.mayBeServed === true, mayBeServed)
  })

for (const $case of ['restore', 'point', 'copy', 'upgrade'] as const)
  test(`after an operation of the kind ${$case}, no replica with the earlier files counts as current`, async () => {
    const { replication } = await commit({ nodeId: 'a', kind: { $case, value: {} } }, { replication: REPLICATION })
    assert.deepEqual([replication?.epoch, replication?.copies[0]?.current], [1, false])
  })

test('older data can be accepted only after a node has reported it, and then replaces that of the replicas', async () => {
  const accept = async (setBack: boolean): Promise<Volume> => {
    const store = await storeWith({ volumes: [volume('data@a', {}, { setBack, replication: REPLICATION })] })
    await store.update((view) => acceptOlderData(view, view.get('volume', 'data@a')!))
    return store.view((view) => view.get('volume', 'data@a')!)
  }
  await assert.rejects(accept(false), { code: 'volume-not-set-back' })
  const { replication } = await accept(true)
  assert.deepEqual([replication?.epoch, replication?.copies[0]?.current], [1, false])
})
