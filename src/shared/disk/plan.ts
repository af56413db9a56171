/**
 * Decides what a node deletes when it needs disk space. Pure. src/daemon/disk/collection.ts carries the plans out, and
 * docs/design/memory.md gives the reasons.
 */
import { computeThreshold, DISK_LIMITS, findLack } from '../base/disk-limits.ts'
import type { Amount, Space, SpaceLimit } from '../base/disk-limits.ts'

/** The three classes of data, in the order of their deletion. Previews are stopped after the first. */
export const DATA_CLASSES = ['caches', 'previews', 'history', 'kept'] as const
export type DataClass = (typeof DATA_CLASSES)[number]

/** The data root, the local volumes, and the pool of replicated ones. The first two usually share a file system. */
export const PLACES = ['root', 'disk', 'pool'] as const
export type Place = (typeof PLACES)[number]

export interface SpaceNeed {
  /** For the log, such as "move". */
  readonly purpose: string
  readonly place: Place
  /** So many bytes must fit, and leave `limit` free. */
  readonly bytes: number
  readonly limit: SpaceLimit
  /** What may be deleted. */
  readonly classes: readonly DataClass[]
  /** Less space is of no use, so the deletion stops if it cannot free enough. */
  readonly isExact: boolean
  /** Something fails without the space. Otherwise, recent data stays. */
  readonly isUrgent: boolean
}

const { ample, short, reserve, critical } = DISK_LIMITS
const PRODUCTION = { classes: ['caches', 'history'], isExact: true, isUrgent: true } as const
const PRECAUTION = { ...PRODUCTION, isUrgent: false }
const BUILD = { classes: ['caches'], isExact: false, isUrgent: true } as const

/** What stays must not make space short. Temporary work may use the margin down to the reserve. */
export const PURPOSES = {
  'periodic point': { ...PRECAUTION, limit: ample },
  'best-effort point': { ...PRECAUTION, limit: ample },
  'manual point': { ...PRODUCTION, limit: short },
  'restore point': { ...PRODUCTION, limit: short },
  'restore or backup': { ...PRODUCTION, limit: reserve },
  move: { ...PRODUCTION, limit: reserve },
  'image of a task': { ...PRODUCTION, limit: reserve, isExact: false },
  // For the test of a backup.
  'test copy': { ...PRECAUTION, limit: reserve },
  // For a preview or a staging stack.
  'data copy': { ...BUILD, limit: short, isExact: true },
  build: { ...BUILD, limit: reserve },
  'build of a preview': { ...BUILD, limit: short },
  prune: { classes: ['history'], isExact: false, isUrgent: true, limit: reserve },
} as const satisfies Record<string, Omit<SpaceNeed, 'purpose' | 'place' | 'bytes'>>

export interface CopyNeed extends Pick<SpaceNeed, 'place' | 'bytes'> {
  readonly purpose: keyof typeof PURPOSES
}

export const toBuildPurpose = (isPreview = false) => (isPreview ? 'build of a preview' : 'build')

export const toNeed = (need: CopyNeed): SpaceNeed => ({ ...PURPOSES[need.purpose], ...need })

/** A cleanup frees this share of the disk beyond `--collect-at`, so that the next cleanup has nothing to do. */
const CLEANUP_SHARE = 0.05

/** Returns the need that brings the data root below `--collect-at`; undefined if it is below. */
export function toCleanupNeed({ freeBytes, totalBytes }: Space, atPercent: number): SpaceNeed | undefined {
  if (freeBytes > (totalBytes * (100 - atPercent)) / 100) return undefined
  const limit = { share: 1 - atPercent / 100 + CLEANUP_SHARE, bytes: Infinity, inodes: 0 }
  return { purpose: 'cleanup', place: 'root', bytes: 0, limit, classes: ['caches'], isExact: true, isUrgent: false }
}

/** Returns true if the disk is about as full as a cleanup leaves it. More caches would only push others out. */
export function isCrowded({ freeBytes, totalBytes }: Space, atPercent: number): boolean {
  return atPercent > 0 && freeBytes < Math.min(totalBytes * (1 - atPercent / 100 + 3 * CLEANUP_SHARE), 2 * ample.bytes)
}

/** The state of the builds, pulls and copies that use the margin for a while. `ending` work is about to free it. */
export type TemporaryWork = 'none' | 'running' | 'ending'

/**
 * Returns when a class is deleted to keep the writes of containers working; undefined if it must stay for now. A
 * shortage that temporary work may have caused passes by itself, so it must cost as little as possible.
 */
export function toShortageNeed(place: Place, dataClass: DataClass, work: TemporaryWork): SpaceNeed | undefined {
  if (work === 'ending' && dataClass !== 'caches') return undefined
  if (work === 'running' && dataClass === 'kept') return undefined
  const limit = work === 'none' && dataClass !== 'kept' ? short : critical
  return { purpose: 'shortage', place, bytes: 0, limit, classes: [dataClass], isExact: false, isUrgent: true }
}

/** Returns how much must be freed; undefined if the need is met. */
export function computeLack({ bytes, limit }: Pick<SpaceNeed, 'bytes' | 'limit'>, space: Space): Amount | undefined {
  const threshold = computeThreshold(space, limit)
  const lack = {
    bytes: Math.max(0, Math.ceil(bytes + threshold.bytes - space.freeBytes)),
    files: Math.max(0, Math.ceil(threshold.files - (space.freeInodes ?? 0))),
  }
  return lack.bytes + lack.files > 0 ? lack : undefined
}

interface Offer {
  readonly dataClass: DataClass
  readonly source: { readonly measure?: unknown; readonly isUrgentOnly?: boolean }
}

/**
 * Returns the data that may be deleted for a need, in the order of its deletion. Within a class, data of unknown size
 * comes first, so that it is known whether the rest would be enough.
 */
export function planDeletions<Each extends Offer>(need: SpaceNeed, offers: readonly Each[]): readonly Each[] {
  const rankOf = ({ dataClass, source }: Offer): number =>
    2 * DATA_CLASSES.indexOf(dataClass) + (source.measure === undefined ? 0 : 1)
  return offers
    .filter(({ dataClass, source }) => need.classes.includes(dataClass) && (need.isUrgent || !source.isUrgentOnly))
    .sort((left, right) => rankOf(left) - rankOf(right))
}

/** Less than this share of `DISK_LIMITS.critical` neither causes a shortage nor ends one. */
const NEGLIGIBLE_SHARE = 0.1

/**
 * Returns the pieces that matter for a shortage, in their order. It leaves out the smallest ones, as long as their sum
 * is negligible. Deleting those would not help, and they are not to blame.
 */
export function listSignificant<Piece extends Amount>(pieces: readonly Piece[], space: Space): readonly Piece[] {
  const unit = findScarceUnit(space)
  let allowance = computeThreshold(space, critical)[unit] * NEGLIGIBLE_SHARE
  const significant = new Set<Piece>()
  for (const piece of pieces.toSorted((a, b) => a[unit] - b[unit])) {
    allowance -= piece[unit]
    if (allowance < 0) significant.add(piece)
  }
  return pieces.filter((piece) => significant.has(piece))
}

/** Returns the resource that a file system will run out of first. */
export const findScarceUnit = (space: Space): keyof Amount =>
  findLack(space, critical) ?? findLack(space, short) ?? findLack(space, ample) ?? 'bytes'
