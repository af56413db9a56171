import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import type { EngineClient } from '../../../src/cli/client.ts'
import { withWaitingLines } from '../../../src/cli/waiting.ts'

/** Returns what is printed in the first two minutes if the engine responds after `seconds`. */
async function linesOf(t: TestContext, path: string, seconds: number, isTTY = true): Promise<readonly string[]> {
  t.mock.timers.enable({ apis: ['setTimeout'] })
  const lines = [] as string[]
  const response = Promise.withResolvers<string>()
  const engine = { endpoint: { url: 'tcp://far:2376' }, json: () => response.promise } as unknown as EngineClient
  const call = withWaitingLines(engine, { isTTY, write: (text) => lines.push(text.trim()) }).json('POST', path)
  for (let second = 0; second < 120; second += 1) {
    if (second === seconds) {
      response.resolve('done')
      assert.equal(await call, 'done')
    }
    t.mock.timers.tick(1_000)
  }
  return lines
}

test('a slow call says what it waits for, until it ends', async (t) => {
  const lines = await linesOf(t, '/backups/enable', 40)
  assert.deepEqual(lines, ['Checking the backup target (5s)', 'Checking the backup target (35s)'])
})

test('any other slow call names the engine', async (t) => {
  assert.deepEqual(await linesOf(t, '/networks/create', 6), ['Waiting for tcp://far:2376 (5s)'])
})

test('a search says that it runs, until its first lines arrive', async (t) => {
  t.mock.timers.enable({ apis: ['setTimeout'] })
  const lines = [] as string[]
  const first = Promise.withResolvers<string>()
  const engine = {
    async *messages() {
      yield* [await first.promise, 'second']
    },
  } as unknown as EngineClient
  const client = withWaitingLines(engine, { isTTY: true, write: (text) => lines.push(text.trim()) })
  const messages = client.messages('GET', '/logs')
  const found = messages.next()
  t.mock.timers.tick(6_000)
  first.resolve('first')
  assert.equal((await found).value, 'first')
  t.mock.timers.tick(60_000)
  assert.deepEqual([(await messages.next()).value, lines], ['second', ['Searching the logs (5s)']])
})

test('a quick call prints nothing', async (t) => {
  assert.deepEqual(await linesOf(t, '/backups/enable', 4), [])
})

test('a script gets no lines about waiting', async (t) => {
  assert.deepEqual(await linesOf(t, '/backups/enable', 40, false), [])
})

test('the wait for a container does not disturb its terminal', async (t) => {
  assert.deepEqual(await linesOf(t, '/containers/web/wait', 40), [])
})
