import assert from 'node:assert/strict'
import { mkdtempDisposableSync, statSync } from 'node:fs'
import { tmpdir, userInfo } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { CacheFolders } from '../../../../src/engine/build/cache-folders.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'

test('a cache mount has the requested mode, whatever the umask is', async () => {
  using root = mkdtempDisposableSync(join(tmpdir(), 'essaim-caches-'))
  process.umask(0o022)
  const { uid, gid } = userInfo()
  const request = { id: 'npm', sharing: 'shared', mode: 0o777, uid, gid } as const
  const { folder } = await new CacheFolders(root.path, new ManualClock()).take(request, new AbortController().signal)
  assert.equal(statSync(folder).mode & 0o7777, 0o777)
})
