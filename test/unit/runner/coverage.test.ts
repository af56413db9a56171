/** How `npm run coverage` adds up counters, and what it counts. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ScriptCounters } from '../../coverage/counters.ts'
import { findStatements } from '../../coverage/statements.ts'

const range = (startOffset: number, endOffset: number, count: number) => ({ startOffset, endOffset, count })

test('code counts if it has run in any process, but an inner function only if it was called', () => {
  const counters = new ScriptCounters()
  counters.add({ ranges: [range(0, 8, 256), range(2, 8, 0)] })
  counters.add({ ranges: [range(4, 5, 0)] })
  counters.add({ ranges: [range(0, 8, 0), range(3, 7, 1)] })
  assert.equal(counters.toMarks(8).join(''), '11010110')
})

test('the error on the line of its condition is a statement of its own, and constants are none', () => {
  const source = 'const LIMIT = 1\nfunction check(size: number) {\nif (size > LIMIT) throw new Error()\n}'
  assert.deepEqual(findStatements(source, [{ line: 2, column: 4 }]), [
    { line: 3, text: 'if (size > LIMIT) throw new Error()', hasRun: true },
    { line: 3, text: 'throw new Error()', hasRun: false },
  ])
})
