import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MAX_INCREMENTAL_BYTES } from '../../../../src/data/points/capture.ts'
import { computeIntervalMs, computeMaxPauseMs } from '../../../../src/data/points/schedule.ts'
import { computeLack, toNeed } from '../../../../src/shared/disk/plan.ts'

const MINUTE = 60_000
const CHANGED = { isChanging: true, tookMs: 2_000, costBytes: 20e6, failures: 0 }

for (const [volume, outcome, sharers, minutes] of [
  ['a small database', {}, 5, 5],
  ['each of five volumes under random updates', { costBytes: 180e6 }, 5, 30],
  ['a database of 3 GB', { costBytes: 8e9, tookMs: 12 * MINUTE }, 2, 60],
  ['a database whose copy takes 40 minutes', { costBytes: 40e9, tookMs: 40 * MINUTE }, 1, 160],
  ['an idle volume with many files', { isChanging: false, costBytes: 0 }, 1, 10],
  ['a volume after its first failure', { failures: 1, tookMs: 0 }, 1, 10],
  ['a database whose first copy has failed at its end', { failures: 1, tookMs: 20 * MINUTE }, 1, 30],
  ['a volume that always fails', { failures: 2_000, tookMs: 0 }, 1, 360],
] as const)
  test(`${volume} gets its next periodic copy after ${minutes} minutes`, () => {
    assert.equal(computeIntervalMs({ ...CHANGED, ...outcome }, sharers), minutes * MINUTE)
  })

test('only a volume with very many files may pause longer, and never for more than ten seconds', () => {
  const pausesMs = [0, 50_000, 500_000, 5_000_000].map((entries) => computeMaxPauseMs(500, entries))
  assert.deepEqual(pausesMs, [500, 500, 5_000, 10_000])
})

test('a database of 20 GB gets periodic copies if 11 GB stay free, at least hourly while its changes are few', () => {
  const bytes = 20e9
  const need = toNeed({ purpose: 'periodic point', place: 'disk', bytes })
  const lacks = [31e9, 30e9].map((freeBytes) => computeLack(need, { totalBytes: 80e9, freeBytes })?.bytes)
  assert.ok(bytes <= MAX_INCREMENTAL_BYTES)
  assert.deepEqual(lacks, [undefined, 1e9])
  assert.equal(computeIntervalMs({ ...CHANGED, costBytes: bytes, tookMs: 12 * MINUTE }, 1), 60 * MINUTE)
})
