import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { Turns, type JobPlan } from '../../../../src/data/backup/turns.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'

const { signal } = new AbortController()

test('five dumps that hang keep only the jobs of their own repositories waiting', async () => {
  const clock = new ManualClock()
  const turns = new Turns(clock)
  const started: string[] = []
  const save = (id: string, nodeId: string, hasDump: boolean): void =>
    void turns.take({ kind: 'save', repositories: [id], nodeId, hasDump }, signal).then(() => started.push(id))
  for (const [index, id] of ['a', 'b', 'c', 'd', 'e'].entries()) save(id, `node${index % 4}`, true)
  save('a', 'node0', false)
  await clock.advance(60_000)
  save('other', 'node0', false)
  await clock.advance(1)
  assert.deepEqual(started.sort(), ['a', 'b', 'c', 'd', 'e', 'other'])
})

function mayOverlap(left: JobPlan, right: JobPlan): boolean {
  const kinds = [left.kind, right.kind].sort().join(' ')
  if (kinds === 'test test') return false
  const isShared = left.repositories.some((id) => right.repositories.includes(id))
  return !isShared || kinds === 'save test' || kinds === 'test verify'
}

test('any jobs all get their turn, even if others give up, and those that conflict never overlap', async () => {
  const job = fc.record({
    kind: fc.constantFrom('save', 'prune', 'verify', 'test'),
    repositories: fc.shuffledSubarray(['a', 'b', 'c'], { minLength: 1 }),
    nodeId: fc.constantFrom('n1', 'n2'),
    hasDump: fc.boolean(),
    seconds: fc.integer({ min: 1, max: 30 }),
    givesUp: fc.boolean(),
  })
  const property = fc.property(fc.array(job, { maxLength: 8 }), async (plans) => {
    const clock = new ManualClock()
    const turns = new Turns(clock)
    const running = new Set<JobPlan>()
    const impatient = new AbortController()
    const conflicts: JobPlan[] = []
    let ended = 0
    const run = async (plan: (typeof plans)[number]): Promise<void> => {
      using turn = await turns.take(plan, plan.givesUp ? impatient.signal : signal).catch(() => null)
      if (turn === null) return
      conflicts.push(...[...running].filter((other) => !mayOverlap(plan, other)))
      running.add(plan)
      await new Promise<void>((resolve) => clock.after(plan.seconds * 1_000, resolve))
      running.delete(plan)
    }
    for (const plan of plans) void run(plan).then(() => (ended += 1))
    clock.after(5_000, () => impatient.abort())
    await clock.advance(300_000)
    assert.deepEqual([conflicts, ended], [[], plans.length])
  })
  await fc.assert(property)
})

test("the cluster's state does not wait for the backups of volumes", async () => {
  const turns = new Turns(new ManualClock())
  for (const id of ['a', 'b', 'c']) await turns.take({ kind: 'save', repositories: [id], nodeId: id }, signal)
  using turn = await turns.take({ kind: 'save', repositories: ['cluster'] }, signal)
  assert.equal(turn.isAside, false)
})
