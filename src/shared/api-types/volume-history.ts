/** The history of volumes, and how clients name its entries. */
import type { VolumeHistoryEntry } from './routes/volume-history.ts'

export type * from './routes/volume-history.ts'

export function describeEntry({ Kind, BeforeRelease }: VolumeHistoryEntry): string {
  const texts = {
    periodic: 'restore point',
    release: `restore point before release ${BeforeRelease}`,
    removed: 'removed volume',
    replaced: 'replaced data',
    backup: 'backup',
  }
  return texts[Kind]
}
