/** Checks the invariants of docs/design/slots.md for every small state of a slot. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { test } from 'node:test'
import { decideSlot } from '../../../../src/manager/orchestrator/slot/index.ts'
import { messageOf } from '../../../../src/shared/base/errors.ts'
import { INVARIANTS, type SettledSlot } from './slot-checker.ts'
import { applyStep, describeSlot, listSmallSlots, toInput, type SmallSlot } from './small-slots.ts'

/** A replacement, the end of the old tasks and a start need one decision each. */
const MAX_DECISIONS = 5

/** Applies decisions until they change nothing. No node or scheduler acts meanwhile. */
function settle(slot: SmallSlot): SettledSlot {
  let { tasks } = slot
  for (let count = 0; count < MAX_DECISIONS; count += 1) {
    const decision = decideSlot(toInput(slot, tasks))
    if (decision.steps.length === 0) return { slot, tasks, decision }
    for (const step of decision.steps) tasks = applyStep(slot, tasks, step)
  }
  return assert.fail('9: the decisions come to rest')
}

function listViolations(slot: SmallSlot): readonly string[] {
  try {
    const settled = settle(slot)
    return INVARIANTS.filter(([, holds]) => !holds(settled)).map(([name]) => name)
  } catch (error) {
    return [messageOf(error)]
  }
}

test('every small state of a slot satisfies the invariants', () => {
  const violations = new Map<string, { states: number; readonly example: string }>()
  let count = 0
  for (const slot of listSmallSlots()) {
    count += 1
    for (const name of listViolations(slot)) {
      const violation = violations.get(name) ?? { states: 0, example: describeSlot(slot) }
      violation.states += 1
      violations.set(name, violation)
    }
  }
  assert.deepEqual([...violations], [])
  assert.equal(count, 636_440)
})

test('the invariants of a slot import no code of the orchestrator, which could share its bugs', () => {
  const paths = ['../../../../src/manager/orchestrator/slot/invariants.ts', 'slot-checker.ts', 'small-slots.ts']
  const imported = paths.flatMap((path) => {
    const source = readFileSync(new URL(path, import.meta.url), 'utf8')
    return [...source.matchAll(/^import (?!type )[^']*'([^']+)'/gm)].map(([, specifier]) => specifier)
  })
  const allowed = ['node:assert/strict', '../../../../proto/gen/objects.ts', './small-slots.ts', './builders.ts']
  assert.deepEqual(new Set(imported), new Set(allowed))
})
