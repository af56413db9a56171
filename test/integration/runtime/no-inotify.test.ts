/** A machine on which all inotify instances are in use. */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { promisify } from 'node:util'

const SOURCES = join(import.meta.dirname, '../../../src')
const TIMEOUT_MS = 120_000

/** Prints the exit code of a container and a late line of its log, when it is notified of them. */
const PROGRAM = `
  import { appendFileSync, mkdirSync, writeFileSync } from 'node:fs'
  import { ExitWatch } from '${SOURCES}/runtime/container/exit-watch.ts'
  import { readLog } from '${SOURCES}/runtime/log/index.ts'
  const id = 'a'.repeat(64)
  const line = (text) => '2026-01-01T00:00:00.000000000Z stdout F ' + text + '\\n'
  mkdirSync('exits')
  writeFileSync('log', line('first'))
  const exited = Promise.withResolvers()
  const watch = new ExitWatch('exits', (_, code) => exited.resolve(code))
  watch.start()
  const signal = new AbortController()
  const options = { stdout: true, stderr: true, follow: true }
  for await (const batch of readLog('log', 1, options, () => () => undefined, signal.signal)) {
    if (batch.length === 0) continue
    console.log(batch[0].line.toString().trim())
    if (batch[0].line.toString().includes('late')) break
    // Write repeatedly, because the first line may arrive before the files are first read.
    setInterval(() => appendFileSync('log', line('late')), 1_000).unref()
  }
  const later = setInterval(() => {
    writeFileSync('exits/' + id, '7')
    writeFileSync('exits/' + performance.now(), '')
  }, 1_000)
  console.log(await exited.promise)
  clearInterval(later)
  watch.stop()
`

test('the end of a container and new lines of its log are noticed when inotify is used up', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'essaim-no-inotify-'))
  try {
    // A user namespace has a limit of its own.
    const script = 'echo 0 >/proc/sys/user/max_inotify_instances && exec "$@"'
    const command = [process.execPath, '--input-type=module', '--eval', PROGRAM]
    const { stdout } = await promisify(execFile)(
      'unshare',
      ['--user', '--map-root-user', 'sh', '-ec', script, 'sh', ...command],
      { cwd: directory, timeout: TIMEOUT_MS },
    )
    assert.equal(stdout, 'first\nlate\n7\n')
  } finally {
    rmSync(directory, { recursive: true })
  }
})
