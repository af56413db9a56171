import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Task } from '../../../proto/gen/objects.ts'
import { internalError, invalidArgument } from '../../../src/shared/base/errors.ts'
import type { KnownCondition } from '../../../src/shared/causes/conditions.ts'
import { FaultGuard } from '../../../src/worker/tasks/node-faults.ts'
import { afterExit } from '../../../src/worker/tasks/transitions.ts'
import { ManualClock } from '../../kit/manual-clock.ts'

const READ_ONLY: KnownCondition = { kind: 'disk-read-only', detail: '' }
const IO_ERROR = Object.assign(new Error('i/o error'), { code: 'EIO' })

function createNode(fault?: KnownCondition, isStored = true) {
  const clock = new ManualClock()
  const state = { fault, startProbes: 0 }
  const faults = {
    isDiskHung: false,
    current: () => state.fault,
    checkDisks: async () => state.fault,
    checkStart: async () => void (state.startProbes += 1),
  }
  const guard = new FaultGuard({ clock, faults, isFaultStored: () => isStored })
  /** Runs a step that fails with each of the errors, and then succeeds. */
  function run(...errors: Error[]): Promise<void> {
    const step = async (): Promise<void> => {
      const error = errors.shift()
      if (error) throw error
    }
    return guard.run(Task.create(), step, () => undefined, new AbortController().signal)
  }
  return { clock, state, guard, run }
}

test('a task outlasts a long fault of its node', async () => {
  const { clock, state, run } = createNode(READ_ONLY)
  const started = run(IO_ERROR)
  await clock.advance(120_000)
  state.fault = undefined
  await Promise.all([started, clock.advance(2_000)])
})

test('a task stops waiting if the managers do not store the condition', async () => {
  const { clock, run } = createNode(READ_ONLY, false)
  await Promise.all([assert.rejects(run(IO_ERROR), { code: 'node-fault' }), clock.advance(40_000)])
})

test('on a working node, a failed system call is retried once', async () => {
  const { clock, run } = createNode()
  const netlinkError = internalError('kernel-refused', 'no buffer space', { facts: { errno: 'ENOBUFS' } })
  for (const error of [IO_ERROR, netlinkError])
    await Promise.all([run(error), assert.rejects(run(error, error), error), clock.advance(5_000)])
})

test('a bad command causes no start probe, and a service that keeps failing causes one', async () => {
  const { state, run } = createNode()
  await assert.rejects(run(invalidArgument('cannot-run-command', 'missing')))
  assert.equal(state.startProbes, 0)
  for (let count = 0; count < 3; count += 1) await assert.rejects(run(internalError('start-failed', 'bad sysctl')))
  assert.equal(state.startProbes, 1)
})

test('a crash counts against the node only while its disk fails', async () => {
  const crash = afterExit({ exitCode: 1, error: '' })
  assert.equal((await createNode().guard.attribute(crash)).cause?.code, 'exited')
  assert.equal((await createNode(READ_ONLY).guard.attribute(crash)).cause?.code, 'node-fault')
})
