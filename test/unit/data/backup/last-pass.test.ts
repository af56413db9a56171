import assert from 'node:assert/strict'
import { test } from 'node:test'
import { pauseTooLong, pauseWhenQuiet } from '../../../../src/data/backup/last-pass.ts'
import { systemClock, type Clock } from '../../../../src/shared/base/clock.ts'

interface Scene {
  readonly scanMs?: number
  /** Until then, a large file needs `fileMs`. */
  readonly busyUntilMs?: number
  readonly fileMs?: number
  readonly patienceMs?: number
  readonly failedPauses?: number
  /** Each later pass takes a second. */
  readonly firstPassMs?: number
}

/** Returns the times at which pauses of up to 500 ms have begun, and the error. */
async function capture(scene: Scene) {
  const { scanMs = 50, busyUntilMs = 0, fileMs = 5_000, patienceMs = 0, failedPauses = 0, firstPassMs = 1_000 } = scene
  let nowMs = 0
  const real = systemClock()
  const after: Clock['after'] = (delayMs, run) => {
    nowMs += delayMs
    return real.after(0, run)
  }
  const copy = {
    mark: undefined,
    pass: async () => ({ wallMs: (nowMs += nowMs === 0 ? firstPassMs : 1_000), bootMs: 0 }),
    async forecast() {
      const changesMs = nowMs < busyUntilMs ? fileMs : 10
      return { scanMs, changesMs, slowest: { name: 'base/5/1', ms: changesMs } }
    },
  }
  const pausesMs: number[] = []
  const pause = async (): Promise<void> => {
    if (pausesMs.push(nowMs) <= failedPauses) throw pauseTooLong(500)
  }
  const terms = { maxPauseMs: 500, patienceMs, signal: new AbortController().signal }
  const clock = { ...real, after, monotonicMs: () => nowMs }
  const error = await pauseWhenQuiet(clock, [copy], terms, pause).then(() => '', String)
  return { pausesMs, error, endMs: nowMs }
}

test('the pause waits for the end of a checkpoint', async () => {
  const { pausesMs, error } = await capture({ busyUntilMs: 270_000, patienceMs: 600_000 })
  assert.equal(error, '')
  assert.equal(pausesMs.length, 1)
  assert.ok(pausesMs[0]! >= 270_000 && pausesMs[0]! < 280_000)
})

test('the first copy of a database of 20 GB does not use up the time to wait for its checkpoint', async () => {
  const firstPassMs = 22 * 60_000
  const { pausesMs, error } = await capture({ firstPassMs, busyUntilMs: firstPassMs + 270_000, patienceMs: 600_000 })
  assert.deepEqual([error, pausesMs.length], ['', 1])
})

test('no pause begins if a large file never rests, and the error names the file', async () => {
  const { pausesMs, error } = await capture({ busyUntilMs: Infinity, patienceMs: 60_000 })
  assert.deepEqual(pausesMs, [])
  assert.match(error, /its file base\/5\/1 keeps changing/)
})

test('no pause begins if the scan alone is too slow, and nothing waits for a quiet moment', async () => {
  const { pausesMs, error, endMs } = await capture({ scanMs: 1_500, patienceMs: 600_000 })
  assert.deepEqual(pausesMs, [])
  assert.match(error, /going through its files takes 1.5s/)
  assert.equal(endMs, 3_000)
})

test('a failed pause is repeated once, and only if the capture has time to wait', async () => {
  assert.equal((await capture({ failedPauses: 1, patienceMs: 1 })).error, '')
  assert.equal((await capture({ failedPauses: 9, patienceMs: 1 })).pausesMs.length, 2)
  assert.equal((await capture({ failedPauses: 9 })).pausesMs.length, 1)
})

test('a pause that has failed beside a busy file is repeated only when that file rests', async () => {
  const { pausesMs } = await capture({ busyUntilMs: 100_000, fileMs: 300, failedPauses: 1, patienceMs: 600_000 })
  assert.deepEqual(
    pausesMs.map((atMs) => atMs >= 100_000),
    [false, true],
  )
})
