/** The check of client histories detects each kind of violation. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { SetHistory, type Addition } from '../../kit/set-history.ts'

type Call = readonly [value: string, startMs: number, endMs: number, outcome: Addition['outcome']]
type Read = readonly [startMs: number, endMs: number, ...values: string[]]

function violations(calls: readonly Call[], reads: readonly Read[]): readonly string[] {
  const history = new SetHistory()
  for (const [value, startMs, endMs, outcome] of calls) Object.assign(history.add(value, startMs), { endMs, outcome })
  for (const [startMs, endMs, ...values] of reads) history.observe({ startMs, endMs, values: new Set(values) })
  return history.violations()
}

const A: Call = ['a', 0, 10, 'acknowledged']
const B: Call = ['b', 20, 30, 'acknowledged']

test('linearizable histories have no violation', () => {
  assert.deepEqual(
    violations(
      [A, B],
      [
        [5, 6],
        [12, 15, 'a'],
        [25, 26, 'a', 'b'],
        [40, 41, 'a', 'b'],
      ],
    ),
    [],
  )
  assert.deepEqual(
    violations(
      [A, ['x', 0, Infinity, 'unknown']],
      [
        [12, 15, 'a'],
        [50, 60, 'a', 'x'],
      ],
    ),
    [],
  )
  assert.deepEqual(
    violations(
      [
        ['p', 0, 50, 'acknowledged'],
        ['q', 0, 50, 'acknowledged'],
      ],
      [
        [10, 20, 'q'],
        [30, 40, 'p', 'q'],
      ],
    ),
    [],
  )
})

const BROKEN: readonly (readonly [what: string, calls: readonly Call[], reads: readonly Read[], found: RegExp])[] = [
  ['an acknowledged write is lost', [A], [[11, 12]], /a was acknowledged but is missing/],
  ['a value comes from nowhere', [A], [[11, 12, 'a', 'z']], /z was read but never added/],
  ['a refused write took place', [['r', 0, 5, 'refused']], [[11, 12, 'r']], /r was refused but appears in a read/],
  ['a read sees the future', [A, B], [[11, 12, 'a', 'b']], /b was seen before it was added/],
  [
    'a read goes back',
    [['x', 0, Infinity, 'unknown']],
    [
      [1, 2, 'x'],
      [3, 4],
    ],
    /fewer values than an earlier one/,
  ],
  [
    'two reads see different halves',
    [
      ['p', 0, 50, 'acknowledged'],
      ['q', 0, 50, 'acknowledged'],
    ],
    [
      [10, 20, 'q'],
      [10, 20, 'p'],
    ],
    /not in a larger one/,
  ],
  [
    'writes change their order',
    [
      ['p', 0, 10, 'acknowledged'],
      ['q', 20, 60, 'acknowledged'],
    ],
    [[5, 30, 'q']],
    /p is missing in a read that has a later addition/,
  ],
]

for (const [what, calls, reads, found] of BROKEN) {
  test(`it is noticed when ${what}`, () => {
    assert.match(violations(calls, reads).join('\n'), found)
  })
}
