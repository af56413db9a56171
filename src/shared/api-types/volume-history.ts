/** The history of volumes, and how clients name its entries. */
import { formatSize } from '../base/units.ts'
import type { VolumeHistoryEntry, VolumeLoss } from './routes/volume-history.ts'

export type * from './routes/volume-history.ts'

export function describeEntry({ Kind, BeforeRelease, LackingBytes }: VolumeHistoryEntry): string {
  const texts = {
    periodic: 'restore point',
    release: `restore point before release ${BeforeRelease}`,
    manual: 'manual restore point',
    removed: 'removed volume',
    replaced: 'replaced data',
    backup: 'backup',
  }
  return LackingBytes ? `${texts[Kind]}; a restore needs ${formatSize(LackingBytes)} more free space` : texts[Kind]
}

/** Formats a span of `VolumeLoss`. It rounds up, so that it promises no more than is kept. */
export function formatLoss(seconds: number): string {
  if (seconds < 0) return 'everything'
  if (seconds < 60) return `${seconds} s`
  if (seconds < 2 * 3_600) return `${Math.ceil(seconds / 60)} min`
  return seconds < 2 * 86_400 ? `${Math.ceil(seconds / 3_600)} h` : `${Math.ceil(seconds / 86_400)} days`
}

export const FIRST_POINT =
  'the first point usually comes five minutes after "essaim stack deploy", and "essaim volume point create" makes one now'

const USE_SNAPSHOTS = 'the driver "replicated" has no such limit'

/** Each text continues a sentence whose subject is the volume. */
export const LOSS_OBSTACLES: Readonly<Record<VolumeLoss['Obstacle'], string>> = {
  '': '',
  'too-large': `is too large for periodic restore points; ${USE_SNAPSHOTS}`,
  'too-busy': `gets fewer restore points, because they would pause its tasks too long; ${USE_SNAPSHOTS}`,
  'no-space': 'gets no periodic restore points, because its node is short of disk space',
  failed: 'did not get its last periodic restore point; the log of its node says why',
  'no-response': 'may have restore points, but its node has not listed them',
}
