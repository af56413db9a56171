/** The tests of backup targets with restic 0.18 of Debian 13. Since 0.17, restic handles errors differently. */
// Needs: restic restic-debian-13 rclone
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { networkInterfaces } from 'node:os'

assert.deepEqual(Object.keys(networkInterfaces()), ['lo'], 'this test needs a machine of its own')
execFileSync('sh', ['-ec', 'mount --bind "$(command -v restic-debian-13)" /usr/bin/restic'])
assert.match(execFileSync('restic', ['version'], { encoding: 'utf8' }), /^restic 0\.18/)

await import('../integration/data/backup/targets.test.ts')
await import('../integration/data/backup/restic-memory.test.ts')
