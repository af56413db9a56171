import assert from 'node:assert/strict'
import { test } from 'node:test'
import { formatFault, parseFault, planFaults, toRule } from '../../sweep/plan.ts'

const listCalls = (root: string, id: string, pid: number): readonly string[] => [
  `essaimd open /tmp/sweep-${root}/m1/data/containers/${id}/container.jsonl`,
  `essaimd read /proc/${pid}/stat`,
  `essaimd execve /usr/bin/crun --root /run/essaimd delete ${id}`,
  'essaimd setns',
]
const FIRST = listCalls('aB3xYz', '4f'.repeat(32), 17)
const SECOND = listCalls('qrstuv', 'ab'.repeat(32), 4_711)

test('each fault of a sweep matches only its own call, also on another cluster', () => {
  const faults = planFaults({ operation: 'run', host: 'm1' }, [[...FIRST, 'essaimd open /proc/stat'], SECOND], 1)
  assert.deepEqual(
    faults.map((fault) => SECOND.filter((call) => toRule(fault).match.test(call))),
    SECOND.flatMap((call) => [[call], [call]]),
  )
  assert.deepEqual(faults.map(formatFault).map(parseFault), faults)
})
