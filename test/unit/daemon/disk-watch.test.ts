import assert from 'node:assert/strict'
import { test } from 'node:test'
import { silentLogger } from '../../../src/shared/base/logger.ts'
import { DiskWatch } from '../../../src/daemon/disk/watch.ts'
import { ManualClock } from '../../kit/manual-clock.ts'

const MIB = 2 ** 20

for (const [sentence, totalMiB, looks] of [
  [
    'has less than 5 % free',
    1000,
    [
      [51, false],
      [49, true],
    ],
  ],
  [
    'has less than 256 MiB free, if it is large',
    100_000,
    [
      [257, false],
      [255, true],
    ],
  ],
  [
    'has not twice as much free again',
    1000,
    [
      [49, true],
      [99, true],
      [101, false],
      [51, false],
    ],
  ],
] as const) {
  test(`a disk is nearly full when it ${sentence}`, async () => {
    let freeMiB = 0
    const changes: boolean[] = []
    const watch = new DiskWatch({
      space: async () => ({ freeBytes: freeMiB * MIB, totalBytes: totalMiB * MIB }),
      clock: new ManualClock(0),
      logger: silentLogger,
      onChange: (isNearlyFull) => changes.push(isNearlyFull),
    })
    for (const [free, expected] of looks) {
      freeMiB = free
      await watch.check()
      assert.equal(watch.isNearlyFull, expected, `${free} MiB`)
    }
    assert.deepEqual(changes, changes.length === 2 ? [true, false] : [true])
  })
}
