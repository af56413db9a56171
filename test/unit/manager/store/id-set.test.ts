import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { IdSet } from '../../../../src/manager/store/id-set.ts'

const id = fc.integer({ min: 0, max: 3_000 }).map((value) => value.toString(36).padStart(3, '0'))

test('an id set behaves like a sorted array without duplicates', async () => {
  const operations = fc.array(fc.record({ add: fc.boolean(), id }), { maxLength: 3_000, size: 'max' })
  await fc.assert(
    fc.property(operations, id, (list, start) => {
      const set = new IdSet<string>()
      const model = new Set<string>()
      for (const operation of list) {
        const changes = operation.add !== model.has(operation.id)
        assert.equal(operation.add ? set.add(operation.id, `v${operation.id}`) : set.delete(operation.id), changes)
        if (operation.add) model.add(operation.id)
        else model.delete(operation.id)
      }
      const sorted = [...model].sort()
      assert.deepEqual([...set], sorted)
      assert.deepEqual(
        [...set.values()],
        sorted.map((one) => `v${one}`),
      )
      assert.equal(set.size, sorted.length)
      assert.equal(set.has(start), model.has(start))
      assert.deepEqual(
        [...set.from(start)],
        sorted.filter((one) => one >= start),
      )
      assert.deepEqual(set.after(start, 5), sorted.filter((one) => one > start).slice(0, 5))
      assert.deepEqual(
        [...set.startingWith(start.slice(0, 2))],
        sorted.filter((one) => one.startsWith(start.slice(0, 2))),
      )
    }),
    { numRuns: 40 },
  )
})
