/** The progress of a build for BuildKit's clients. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { systemClock } from '../../../../src/shared/base/clock.ts'
import { Trace } from '../../../../src/engine/build/buildkit/trace.ts'

test('a client that does not read blocks its build until the build is cancelled', async () => {
  const trace = new Trace(systemClock())
  const giving = new AbortController()
  trace.stopWaitingOn(giving.signal)
  const asked = Promise.withResolvers<undefined>()
  await trace.read(() => {
    asked.resolve(undefined)
    return new Promise(() => undefined)
  })
  let ended = false
  const work = trace.within('x', async () => 'done').finally(() => (ended = true))
  await asked.promise
  assert.equal(ended, false)
  giving.abort()
  assert.equal(await work, 'done')
})
