import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { committedIndex, voteResult, type Vote } from '../../../../src/manager/raft/core/quorum.ts'

const voters = fc.uniqueArray(fc.integer({ min: 1, max: 50 }), { maxLength: 9 })

test('the committed index matches a simple count of the majority', async () => {
  await fc.assert(
    fc.property(voters, fc.array(fc.integer({ min: 0, max: 12 }), { minLength: 9, maxLength: 9 }), (ids, indexes) => {
      const held = (id: number): number => indexes[ids.indexOf(id)] ?? 0
      let expected = 0
      for (let index = 0; index <= 12 && ids.length > 0; index += 1) {
        if (ids.filter((id) => held(id) >= index).length * 2 > ids.length) expected = index
      }
      assert.equal(committedIndex(ids, held), expected)
    }),
  )
})

test('the vote result matches a search over all outstanding votes', async () => {
  const responses = fc.array(fc.constantFrom<Vote | undefined>('granted', 'weak', 'rejected', undefined), {
    minLength: 5,
    maxLength: 5,
  })
  await fc.assert(
    fc.property(fc.integer({ min: 1, max: 5 }), responses, (count, given) => {
      const ids = Array.from({ length: count }, (_, at) => at + 1)
      const votes = new Map<number, Vote>()
      ids.forEach((id, at) => {
        const vote = given[at]
        if (vote !== undefined) votes.set(id, vote)
      })
      const wins = (all: ReadonlyMap<number, Vote>): boolean => {
        const granted = ids.filter((id) => all.get(id) === 'granted').length
        return granted * 2 > count || ids.every((id) => all.get(id) === 'granted' || all.get(id) === 'weak')
      }
      const best = new Map(ids.map((id) => [id, votes.get(id) ?? 'granted']))
      const expected = wins(votes) ? 'won' : wins(best) ? 'pending' : 'lost'
      assert.equal(voteResult(ids, votes), expected)
    }),
  )
})
