import assert from 'node:assert/strict'
import { test } from 'node:test'
import { hasCode } from '../../../../src/shared/base/errors.ts'
import { planUlimits } from '../../../../src/runtime/spec/index.ts'

test("the container's ulimits override the daemon's", () => {
  const { rlimits } = planUlimits(
    [{ Name: 'nofile', Soft: 5, Hard: 6 }],
    [
      { Name: 'nofile', Soft: 1, Hard: 2 },
      { Name: 'nproc', Soft: 3, Hard: 3 },
    ],
    undefined,
  )
  assert.deepEqual(rlimits, [
    { type: 'RLIMIT_NOFILE', soft: 5, hard: 6 },
    { type: 'RLIMIT_NPROC', soft: 3, hard: 3 },
  ])
})

test('a limit that the daemon may not raise is lowered with a warning', () => {
  const { rlimits, warnings } = planUlimits([{ Name: 'nofile', Soft: 100, Hard: 200 }], [], { nofile: 50 })
  assert.deepEqual(rlimits, [{ type: 'RLIMIT_NOFILE', soft: 50, hard: 50 }])
  assert.equal(warnings.length, 1)
})

test('an unknown name and a soft limit above the hard one are refused', () => {
  for (const requested of [
    { Name: 'nothing', Soft: 1, Hard: 1 },
    { Name: 'core', Soft: 2, Hard: 1 },
  ])
    assert.throws(
      () => planUlimits([requested], [], undefined),
      (error) => hasCode(error, 'bad-ulimit'),
    )
})
