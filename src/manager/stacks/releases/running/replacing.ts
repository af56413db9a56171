/**
 * Ends a release that its user has left, in favour of a later command. See
 * docs/design/releases.md#replacing-a-release.
 */
import { ReleaseState } from '../../../../../proto/gen/objects.ts'
import { findUninterruptibleWork } from '../model/open-work.ts'
import type { Run } from '../run.ts'
import { rollBack, stopWaiting } from './ending.ts'

/** Ends the release, and leaves its services as they are. Does nothing while it has uninterruptible work. */
export function replace(run: Run): void {
  if (findUninterruptibleWork(run.view, run.release) !== undefined) return
  if (run.release.state === ReleaseState.REVERTING) {
    stopWaiting(run)
    return
  }
  run.change({ skipsRollback: true })
  rollBack(run, { cause: { code: 'superseded' }, service: '' })
}
