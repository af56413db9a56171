import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { closeSync, mkdtempSync, openSync, rmSync } from 'node:fs'
import { open } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { WriteProbe } from '../../../../src/shared/base/write-probe.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'

test('the write probe gets its result while all threads of the pool are blocked', { timeout: 60_000 }, async (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'probe-'))
  const fifo = join(directory, 'fifo')
  execFileSync('mkfifo', [fifo])
  const readers = Array.from({ length: 32 }, () => open(fifo, 'r'))
  t.after(async () => {
    const writer = openSync(fifo, 'r+')
    for (const reader of await Promise.all(readers)) await reader.close()
    closeSync(writer)
    rmSync(directory, { recursive: true })
  })
  const clock = new ManualClock()
  const probes = ['/dev/null', '/dev/full'].map((file) => new WriteProbe(clock, file))
  await Promise.all([...probes.map((probe) => probe.check()), clock.advance(60_000)])
  assert.deepEqual(
    probes.map(({ failure, unwritableMs }) => [failure?.kind, unwritableMs]),
    [
      [undefined, 0],
      ['disk-full', 0],
    ],
  )
})
