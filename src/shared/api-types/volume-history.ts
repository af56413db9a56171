/** The history of volumes, and how clients name its entries. */
import { formatSize } from '../base/units.ts'
import type { VolumeHistoryEntry } from './routes/volume-history.ts'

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
