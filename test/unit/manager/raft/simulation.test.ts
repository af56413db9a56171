/** A short run of the simulation. `npm run sim -- --seeds A..B` runs more seeds. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { runRaftSeed } from '../../../sim/raft-run.ts'

for (const seed of [1, 2, 3]) {
  test(`seed ${seed}: a simulated minute of faults violates no invariant`, async () => {
    const { violations, covered } = await runRaftSeed(seed, 1)
    assert.deepEqual(violations, [], `run again: node test/sim/main.ts --part raft --seed ${seed} --minutes 1`)
    assert.ok((covered['writes'] ?? 0) > 20)
  })
}
