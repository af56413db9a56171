import assert from 'node:assert/strict'
import { mkdtempDisposableSync, statSync, readdirSync, writeFileSync } from 'node:fs'
import { tmpdir, userInfo } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { CacheDirectories } from '../../../../src/engine/build/cache-directories.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'

test('a cache mount has the requested mode, whatever the umask is', async () => {
  using root = mkdtempDisposableSync(join(tmpdir(), 'essaim-caches-'))
  process.umask(0o022)
  const { uid, gid } = userInfo()
  const request = { id: 'npm', sharing: 'shared', mode: 0o777, uid, gid } as const
  const { directory } = await new CacheDirectories(root.path, new ManualClock()).take(
    request,
    new AbortController().signal,
  )
  assert.equal(statSync(directory).mode & 0o7777, 0o777)
})

const HISTORIES = [
  ['survives a restart of the daemon', ['use'], 'first', ['file']],
  ['is dropped after a boot if it was not synced', ['use'], 'second', []],
  ['survives a boot once it is synced', ['use', 'wait'], 'second', ['file']],
  ['is dropped after a boot if it was used again after its sync', ['use', 'wait', 'use'], 'second', []],
  ['is dropped after a boot if a build had it during the sync', ['use', 'hold', 'wait'], 'second', []],
] as const

for (const [sentence, steps, bootId, files] of HISTORIES)
  test(`a cache mount ${sentence}`, async () => {
    using root = mkdtempDisposableSync(join(tmpdir(), 'essaim-caches-'))
    const { uid, gid } = userInfo()
    const take = (from: CacheDirectories) =>
      from.take({ id: 'npm', sharing: 'shared', mode: 0o755, uid, gid }, new AbortController().signal)
    const clock = new ManualClock()
    const before = new CacheDirectories(root.path, clock, 'first')
    await before.start()
    for (const step of steps) {
      if (step === 'wait') {
        await clock.advance(10_000)
        await before.stop()
        continue
      }
      const { directory, release } = await take(before)
      writeFileSync(join(directory, 'file'), 'data')
      if (step === 'use') release()
    }
    const after = new CacheDirectories(root.path, new ManualClock(), bootId)
    await after.start()
    assert.deepEqual(readdirSync((await take(after)).directory), files)
  })
