/** The log on a real disk. The simulated disk cannot show whether the kernel was asked for a durable write. */
import assert from 'node:assert/strict'
import { constants, mkdtempSync, readdirSync, readFileSync, readlinkSync, realpathSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { dirname, join } from 'node:path'
import { test } from 'node:test'
import { openNodeDisk, openRaftLog } from '../../../../src/manager/raft/log/index.ts'
import { systemClock } from '../../../../src/shared/base/clock.ts'
import { seededRandom } from '../../../../src/shared/base/random.ts'

/** Returns the flags with which this process has opened the files of a directory. */
function listOpenFlags(directory: string): readonly number[] {
  const descriptors = readdirSync('/proc/self/fd').filter((fd) => {
    try {
      return dirname(readlinkSync(`/proc/self/fd/${fd}`)) === directory
    } catch {
      // The descriptor of the listing itself is closed by now.
      return false
    }
  })
  return descriptors.map((fd) => {
    const [, octal = ''] = /^flags:\s+(\d+)$/m.exec(readFileSync(`/proc/self/fdinfo/${fd}`, 'utf8')) ?? []
    return Number.parseInt(octal, 8)
  })
}

test('the log is opened with O_DSYNC, so that an acknowledged entry survives a power cut', async (context) => {
  const directory = realpathSync(mkdtempSync(join(tmpdir(), 'essaim-raft-log-')))
  context.after(() => rmSync(directory, { recursive: true }))
  const { store } = await openRaftLog({
    disk: await openNodeDisk(directory),
    keys: { current: new Uint8Array(32).fill(1) },
    random: seededRandom(1),
    clock: systemClock(),
    segmentBytes: 4096,
    onFull: () => undefined,
    onFatal: (error) => assert.fail(error as Error),
  })
  try {
    await store.write({
      hardState: { term: 1, vote: 1, commit: 0, catchingUp: false },
      entries: [{ index: 1, term: 1, type: 'normal', data: new Uint8Array([1]) }],
    })
    assert.ok(listOpenFlags(directory).some((flags) => (flags & constants.O_DSYNC) !== 0))
  } finally {
    await store.stop()
  }
})
