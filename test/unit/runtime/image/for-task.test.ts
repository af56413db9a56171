import assert from 'node:assert/strict'
import { test } from 'node:test'
import { notFound, resourceExhausted, unavailable } from '../../../../src/shared/base/errors.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import { fetchForTask } from '../../../../src/runtime/image/for-task.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'

const HAS_IT_NOT = notFound('no-peer', 'no other node has the image')
const SILENT = unavailable('peer-silent', 'node a could not be asked')
const UNKNOWN = notFound('manifest-unknown', 'manifest unknown')

/**
 * The nodes give these responses in order, and repeat the last. A string is the image. Returns the result, and which
 * node was asked when.
 */
async function fetch(
  responses: readonly (string | Error)[],
  registry: string | Error = UNKNOWN,
): Promise<{ readonly came: unknown; readonly asked: readonly string[]; readonly tookMs: number }> {
  const clock = new ManualClock()
  const startMs = clock.monotonicMs()
  const asked: string[] = []
  const respond = async (who: string, what: string | Error): Promise<string> => {
    asked.push(who)
    if (what instanceof Error) throw what
    return what
  }
  let over = false
  const fetching = fetchForTask({
    clock,
    signal: undefined,
    logger: silentLogger,
    fromNodes: () =>
      respond(
        'nodes',
        responses[Math.min(asked.filter((who) => who === 'nodes').length, responses.length - 1)] ?? HAS_IT_NOT,
      ),
    fromRegistry: () => respond('registry', registry),
  })
    .catch((error: unknown) => error)
    .finally(() => (over = true))
  await clock.advance(0)
  while (!over) await clock.advance(50)
  return { came: await fetching, asked, tookMs: clock.monotonicMs() - startMs }
}

test('an image that a node has comes from there, and the registry is not asked', async () => {
  assert.deepEqual(await fetch(['image']), { came: 'image', asked: ['nodes'], tookMs: 0 })
})

test("an image that exists nowhere fails immediately with the registry's message", async () => {
  assert.deepEqual(await fetch([HAS_IT_NOT]), { came: UNKNOWN, asked: ['nodes', 'registry'], tookMs: 0 })
})

test("a full disk during a transfer from another node is reported instead of the registry's error", async () => {
  const full = resourceExhausted('no-space', 'write /blob: no space left on device')
  assert.deepEqual(await fetch([full]), { came: full, asked: ['nodes'], tookMs: 0 })
})

test('while a node is silent the others are asked again, the registry is not', async () => {
  const { came, asked } = await fetch([SILENT, SILENT, SILENT, 'image'])
  assert.equal(came, 'image')
  assert.deepEqual(asked, ['nodes', 'registry', 'nodes', 'nodes', 'nodes'])
})

test("the registry's error is reported when no node has the image", async () => {
  assert.equal((await fetch([SILENT, SILENT, HAS_IT_NOT])).came, UNKNOWN)
})

test('a node that stays silent is abandoned, and named', async () => {
  const { came, tookMs } = await fetch([SILENT])
  assert.match(String(came), /manifest unknown; node a could not be asked/)
  assert.ok(tookMs <= 15_000)
})
