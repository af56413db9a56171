import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  FailureAction,
  Service,
  TaskState,
  UpdateState,
  type DeepPartial,
  type UpdateConfig,
} from '../../../../proto/gen/objects.ts'
import { decideUpdate, UpdateProgress, type UpdateDecision } from '../../../../src/manager/orchestrator/update.ts'
import { updateConfigOf } from '../../../../src/manager/task-rules/update-status.ts'
import { NOW_MS, service, task } from './builders.ts'

const { PENDING, RUNNING, COMPLETE, FAILED, SHUTDOWN } = TaskState

/** A service in an update, its slots, and time. */
class Update {
  nowMs = NOW_MS
  service: Service
  progress: UpdateProgress | undefined
  readonly outdated: Set<number>
  readonly busy = new Set<number>()
  readonly notServing = new Set<number>()

  constructor(config: DeepPartial<UpdateConfig>, slots: number, more: DeepPartial<Service> = {}) {
    this.service = service({ specVersion: 2, ...more, spec: { update: config, rollback: config } })
    this.outdated = new Set(Array.from({ length: slots }, (_, at) => at + 1))
  }

  /** Makes a decision and applies it. The task of slot n is `t<n>`. */
  decide(): UpdateDecision {
    const decision = decideUpdate({
      service: this.service,
      progress: this.progress,
      outdated: this.outdated,
      incoming: new Map(),
      busy: this.busy,
      isServing: (key) => !this.notServing.has(Number(key)),
      nowMs: this.nowMs,
    })
    this.progress = decision.progress
    if (decision.service !== undefined) this.service = decision.service
    for (const key of decision.replace) {
      this.progress?.made(key, { id: `t${String(key)}` }, this.nowMs)
      this.outdated.delete(Number(key))
    }
    return decision
  }

  see(slot: number, state: TaskState, more: Parameters<typeof task>[2] = {}): void {
    this.progress?.observe(slot, task(`t${String(slot)}`, state, more), updateConfigOf(this.service), this.nowMs)
  }

  get status(): string {
    return `${Object.entries(UpdateState).find(([, value]) => value === this.service.updateStatus?.state)?.[0] ?? 'none'}: ${this.service.updateStatus?.message ?? ''}`
  }
}

test('no update begins when no task is outdated', () => {
  const update = new Update({}, 0)
  assert.deepEqual(update.decide().replace, [])
  assert.equal(update.status, 'none: ')
})

test('an update replaces one slot at a time, in order, and the next when the task runs', () => {
  const update = new Update({ parallelism: 1 }, 3)
  assert.deepEqual(update.decide().replace, [1])
  assert.equal(update.status, 'UPDATING: update in progress')
  assert.deepEqual(update.decide().replace, [])
  update.see(1, RUNNING)
  assert.deepEqual(update.decide().replace, [2])
})

test('the delay applies after each slot', () => {
  const update = new Update({ parallelism: 2, delayNs: 10e9 }, 4)
  assert.deepEqual(update.decide().replace, [1, 2])
  update.see(1, RUNNING)
  update.nowMs += 4_000
  update.see(2, RUNNING)
  const waiting = update.decide()
  assert.deepEqual([waiting.replace, waiting.wakeAtMs], [[], NOW_MS + 10_000])
  update.nowMs = NOW_MS + 10_000
  assert.deepEqual(update.decide().replace, [3])
  update.nowMs = NOW_MS + 14_000
  assert.deepEqual(update.decide().replace, [4])
})

test('an update with parallelism 0 replaces all slots at the same time', () => {
  assert.deepEqual(new Update({ parallelism: 0 }, 4).decide().replace, [1, 2, 3, 4])
})

test('a replacement without a place fails after the monitor period, which begins when the old task has ended', () => {
  const update = new Update({ parallelism: 1, monitorNs: 1e9 }, 1)
  update.decide()
  update.see(1, PENDING, { nodeId: '', status: { error: 'no suitable node' } })
  const old = (state: TaskState): void =>
    update.progress?.observe(
      1,
      task('old', state, { desiredState: SHUTDOWN }),
      updateConfigOf(update.service),
      update.nowMs,
    )
  old(RUNNING)
  update.nowMs += 10_000
  update.decide()
  assert.equal(update.status, 'UPDATING: update in progress')
  old(SHUTDOWN)
  update.nowMs += 1_000
  update.decide()
  assert.match(update.status, /^PAUSED/)
})

test('an update is complete when the monitor period after the last task has passed', () => {
  const update = new Update({ parallelism: 1, monitorNs: 3e9 }, 1)
  update.decide()
  update.nowMs += 1_000
  update.see(1, RUNNING)
  assert.equal(update.decide().wakeAtMs, NOW_MS + 4_000)
  update.nowMs += 3_000
  update.decide()
  assert.equal(update.status, 'COMPLETED: update completed')
})

test('the monitor period defaults to five seconds', () => {
  const update = new Update({ parallelism: 1 }, 1)
  update.decide()
  update.see(1, RUNNING)
  assert.equal(update.decide().wakeAtMs, NOW_MS + 5_000)
})

const failures: readonly (readonly [string, (update: Update) => void, boolean])[] = [
  ['failing before it ran', (update) => update.see(1, FAILED), true],
  ['ending with success before it was seen running', (update) => update.see(1, COMPLETE), true],
  [
    'failing within the monitor period',
    (update) => {
      update.see(1, RUNNING)
      update.nowMs += 4_999
      update.see(1, FAILED)
    },
    true,
  ],
  [
    'failing after it',
    (update) => {
      update.see(1, RUNNING)
      update.nowMs += 5_001
      update.see(1, FAILED)
    },
    false,
  ],
  ['being stopped', (update) => update.see(1, SHUTDOWN), false],
  [
    'losing its node',
    (update) => {
      update.see(1, RUNNING)
      update.see(1, TaskState.ORPHANED)
    },
    false,
  ],
  ['a task that the update did not make', (update) => update.see(9, FAILED), false],
]
for (const [name, happen, counts] of failures) {
  test(`${name} ${counts ? 'counts' : 'does not count'} as a failure`, () => {
    const update = new Update({ parallelism: 1 }, 2)
    update.decide()
    happen(update)
    update.decide()
    assert.equal(update.status.startsWith('PAUSED'), counts, update.status)
  })
}

test("a failure beyond the ratio pauses, with Docker's messages", () => {
  const update = new Update({ parallelism: 0, maxFailureRatio: 0.3 }, 4)
  update.decide()
  update.see(1, FAILED)
  update.decide()
  assert.equal(update.status, 'UPDATING: update in progress')
  update.see(3, FAILED)
  assert.deepEqual(update.decide().replace, [])
  assert.equal(
    update.status,
    'PAUSED: update paused due to failure or early termination of task t3'.replace('t3', 't3'),
  )
  assert.deepEqual(update.decide().replace, [])
})

test('an update with the failure action continue goes on after any number of failures', () => {
  const update = new Update({ parallelism: 1, failureAction: FailureAction.CONTINUE }, 3)
  for (const slot of [1, 2, 3]) {
    assert.deepEqual(update.decide().replace, [slot])
    update.see(slot, FAILED)
  }
  update.nowMs += 5_000
  update.decide()
  assert.equal(update.status, 'COMPLETED: update completed')
})

test('rollback restores the previous spec, forgets it, and pauses when it fails itself', () => {
  const before = service().spec as NonNullable<Service['spec']>
  const config = { parallelism: 1, failureAction: FailureAction.ROLLBACK }
  const update = new Update(config, 2, { previousSpec: { ...before, rollback: config }, previousSpecVersion: 1 })
  update.decide()
  update.see(1, FAILED)
  update.decide()
  assert.equal(update.status, 'ROLLBACK_STARTED: update rolled back due to failure or early termination of task t1')
  assert.deepEqual([update.service.specVersion, update.service.previousSpec], [1, undefined])
  update.outdated.clear()
  update.outdated.add(1)
  assert.deepEqual(update.decide().replace, [1])
  update.see(1, FAILED)
  update.decide()
  assert.equal(update.status, 'ROLLBACK_PAUSED: rollback paused due to failure or early termination of task t1')
})

test('a rollback that succeeds reports it', () => {
  const update = new Update({}, 0, { updateStatus: { state: UpdateState.ROLLBACK_STARTED } })
  update.decide()
  assert.equal(update.status, 'ROLLBACK_COMPLETED: rollback completed')
})

test('a failed update pauses if there is no previous spec to roll back to', () => {
  const update = new Update({ parallelism: 1, failureAction: FailureAction.ROLLBACK }, 1)
  update.decide()
  update.see(1, FAILED)
  update.decide()
  assert.match(update.status, /^PAUSED/)
})

test('a task that nothing can place is a failure after a monitor period that the user set', () => {
  const stuck = { nodeId: '', status: { error: 'no suitable node' } }
  const update = new Update({ parallelism: 1, monitorNs: 2e9 }, 1)
  update.decide()
  update.see(1, PENDING, stuck)
  assert.equal(update.decide().wakeAtMs, NOW_MS + 2_000)
  update.nowMs += 2_000
  update.decide()
  assert.match(update.status, /^PAUSED/)
  const patient = new Update({ parallelism: 1 }, 1)
  patient.decide()
  patient.see(1, PENDING, stuck)
  patient.nowMs += 3_600_000
  patient.decide()
  assert.match(patient.status, /^UPDATING/)
})

test('an update replaces each slot once; later failures follow the restart policy', () => {
  const update = new Update({ parallelism: 1, failureAction: FailureAction.CONTINUE }, 1)
  update.decide()
  update.see(1, FAILED)
  update.outdated.add(1)
  assert.deepEqual(update.decide().replace, [])
})

test('another spec begins another update', () => {
  const update = new Update({ parallelism: 1 }, 2)
  update.decide()
  update.service = { ...update.service, specVersion: 3, updateStatus: undefined }
  update.outdated.add(1)
  assert.deepEqual(update.decide().replace, [1])
})

test('an update takes the slots without a serving task first', () => {
  const update = new Update({ parallelism: 1 }, 3)
  update.notServing.add(3)
  assert.deepEqual(update.decide().replace, [3])
})

test('an update shares its limit with a slot that is being moved or restarted', () => {
  const update = new Update({ parallelism: 2 }, 3)
  update.busy.add(4)
  assert.deepEqual([update.decide().replace, update.decide().replace], [[1], []])
  update.busy.clear()
  assert.deepEqual(update.decide().replace, [2])
})

test('an update does not wait for a slot that had no node before, nor for its delay', () => {
  const config = { parallelism: 1, delayNs: 60e9, monitorNs: 1e9 }
  const update = new Update(config, 2)
  update.notServing.add(2)
  assert.deepEqual(update.decide().replace, [2])
  const refused = task('t2', PENDING, { nodeId: '', hadNoNode: true, status: { error: 'no suitable node' } })
  update.progress?.observe(2, refused, updateConfigOf(update.service), update.nowMs)
  assert.deepEqual([update.decide().replace, update.progress?.failures], [[1], []])
})
