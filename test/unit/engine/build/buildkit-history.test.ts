/** What the history of builds leaves out: passwords, old builds and long output. */
import assert from 'node:assert/strict'
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { systemClock } from '../../../../src/shared/base/clock.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import { BuildHistory } from '../../../../src/engine/build/buildkit/history.ts'
import { Trace } from '../../../../src/engine/build/buildkit/trace.ts'

function emptyHistory(t: TestContext) {
  const clock = systemClock()
  const historyDirectory = mkdtempSync(join(tmpdir(), 'essaim-history-'))
  t.after(() => rmSync(historyDirectory, { recursive: true }))
  const history = new BuildHistory({ clock, logger: silentLogger, historyDirectory })
  /** Records a build with one step. */
  async function build(ref: string, step: (trace: Trace) => Promise<void>): Promise<void> {
    const trace = new Trace(clock)
    await history.record(ref, {}, trace, async () => {
      await trace.built('id')
      await step(trace)
      await trace.finish()
      return {}
    })
  }
  const files = (): string[] => readdirSync(historyDirectory).map((name) => join(historyDirectory, name))
  return { history, build, files }
}

test('the password of a URL is not stored with a step, its output or its error', async (t) => {
  const { build, files } = emptyHistory(t)
  const url = 'https://ann:secret@a.test/é'
  const failed = build('ref', async (trace) => {
    await trace.output('stderr', Buffer.from(`output ${url}`))
    await trace.within(`name ${url}`, () => Promise.reject(new Error(`error ${url}`)))
  })
  await assert.rejects(failed)
  const stored = Buffer.concat(files().map((file) => readFileSync(file))).toString()
  assert.doesNotMatch(stored, /secret/)
  for (const part of ['output', 'name', 'error'])
    assert.ok(stored.includes(`${part} https://xxxxx:xxxxx@a.test/é`), part)
})

test('only the last 50 builds are kept', async (t) => {
  const { history, build, files } = emptyHistory(t)
  for (let ref = 1; ref <= 52; ref += 1) await build(String(ref), () => Promise.resolve())
  assert.deepEqual(
    ['1', '2', '3', '52'].map((ref) => history.logOf(ref) !== undefined),
    [false, false, true, true],
  )
  assert.equal(files().length, 2 * 50)
})

test('output is cut after a MiB, but the end of its step is kept', async (t) => {
  const { history, build } = emptyHistory(t)
  await build('ref', async (trace) => {
    for (let chunk = 0; chunk < 64; chunk += 1) await trace.output('stdout', Buffer.alloc(64 * 1024))
  })
  const log = history.logOf('ref') ?? []
  assert.equal(log.flatMap(({ logs }) => logs).length, 16)
  assert.notEqual(log.at(-1)?.vertexes[0]?.completed, undefined)
})
