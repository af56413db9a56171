import assert from 'node:assert/strict'
import { test } from 'node:test'
import { FaultQueue } from '../../sweep/fault-queue.ts'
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

test('a sweep fails one call of each step, and other seeds choose the other calls', () => {
  const read = ['open', 'stat', 'read'].map((call) => `essaimd ${call} /etc/subuid`)
  const search = ['/usr/bin', '/usr/sbin'].map((directory) => `essaimd stat ${directory}/crun`)
  const write = ['open', 'write', 'fsync'].map((call) => `essaimd ${call} /run/state`)
  const calls = [...read, ...search, ...write]
  const plans = Array.from({ length: 9 }, (_, seed) => planFaults({ operation: 'run', host: 'm1' }, [calls], seed))
  for (const plan of plans) assert.equal(plan.length, 2 * (1 + 1 + write.length))
  assert.deepEqual(new Set(plans.flat().map(({ shape }) => shape)), new Set(calls))
})

test('a fault that shares a cycle is done only when no refusal hides it, and the checks have run', () => {
  const calls = ['tolerated', 'fatal', 'skipped'].map((name) => `essaimd open /${name}`)
  const faults = calls.map((call) => parseFault(`startup once m1 ${call} @0`)!)
  const queue = new FaultQueue(faults, 8)
  assert.deepEqual(queue.settle(queue.peek(), { failed: calls.slice(0, 2), refusal: 'exit', isDeferred: true }), [])
  assert.deepEqual(queue.peek(), [faults[0], faults[2]])
  const done = queue.settle(queue.peek(), { failed: calls.slice(0, 1), harm: 'lost' })
  assert.deepEqual(
    done.map(([{ shape }, { harm }]) => [shape, harm]),
    [
      [calls[1], 'lost'],
      [calls[0], 'lost'],
    ],
  )
  assert.deepEqual(queue.peek(), [faults[2]])
})
