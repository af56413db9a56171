import assert from 'node:assert/strict'
import { test } from 'node:test'
import { removalOrder, takeFreeSlot } from '../../../../src/manager/orchestrator/scale.ts'

test('the lowest free slots are used', () => {
  const slots = { occupied: new Set([1, 3]), lowestFree: 1 }
  assert.deepEqual([takeFreeSlot(slots), takeFreeSlot(slots), takeFreeSlot(slots)], [2, 4, 5])
  assert.deepEqual(slots, { occupied: new Set([1, 2, 3, 4, 5]), lowestFree: 6 })
})

const on = (nodeId: string) => [nodeId]
const idle = undefined
const cases: readonly (readonly [string, readonly (readonly string[] | undefined)[], readonly number[]])[] = [
  [
    'scaling down removes slots without a running task first, the highest number first',
    [idle, on('a'), idle],
    [3, 1, 2],
  ],
  ['scaling down takes from the fullest node, one slot at a time', [on('a'), on('a'), on('a'), on('b')], [3, 2, 4, 1]],
  ['equal nodes lose the highest numbers', [on('a'), on('b'), on('a'), on('b')], [4, 3, 2, 1]],
]
for (const [name, places, order] of cases) {
  test(name, () => {
    assert.deepEqual(
      removalOrder(
        places.map((_, at) => at + 1),
        (slot) => places[slot - 1],
      ),
      order,
    )
  })
}
