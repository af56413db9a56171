import assert from 'node:assert/strict'
import { test } from 'node:test'
import { untilHealthy, type ReadinessComponents } from '../../../../src/data/backup/readiness.ts'
import { HEALTH_DEADLINE_MS } from '../../../../src/shared/api-types/containers.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'

function watch(Status: string) {
  const clock = new ManualClock()
  const State = { Running: true, ExitCode: 1, Health: { Status } }
  const engine = { inspectBriefly: async () => ({ State }) } as unknown as ReadinessComponents['engine']
  return { clock, State, waiting: untilHealthy({ clock, engine }, 'db', new AbortController().signal) }
}

test('a service may be unhealthy during its first start, and starting for as long as its check allows', async () => {
  for (const [status, durationMs] of [
    ['unhealthy', HEALTH_DEADLINE_MS - 1_000],
    ['starting', HEALTH_DEADLINE_MS + 1_000],
  ] as const) {
    const { clock, State, waiting } = watch(status)
    await clock.advance(durationMs)
    State.Health.Status = 'healthy'
    await Promise.all([waiting, clock.advance(500)])
  }
})

test('a service fails if it stays unhealthy, and immediately if it exits', async () => {
  const ill = watch('unhealthy')
  await Promise.all([assert.rejects(ill.waiting, { code: 'restore-failed' }), ill.clock.advance(HEALTH_DEADLINE_MS)])
  const ended = watch('unhealthy')
  ended.State.Running = false
  await Promise.all([assert.rejects(ended.waiting, { code: 'restore-failed' }), ended.clock.advance(500)])
})
