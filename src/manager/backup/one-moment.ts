/**
 * Keeps a restore from leaving the volumes of a task at different times, such as a database's tables and its log. Pure.
 */
import { PointKind, type Volume } from '../../../proto/gen/objects.ts'
import { failedPrecondition, invalidArgument } from '../../shared/base/errors.ts'
import type { ReadView } from '../store/index.ts'
import type { NewOperation } from '../volumes/operations.ts'
import { listCompanions } from '../volumes/writers.ts'

interface Restore {
  readonly kind: NewOperation['kind']
  readonly timeMs: number
  /** Undefined if the data goes into a new volume. */
  readonly replaced: Volume | undefined
}

/** Volumes that one operation has replaced share the id of their points, but not the millisecond. */
const toMoment = ({ kind, timeMs }: Restore): string | number => (kind.$case === 'point' ? kind.value.id : timeMs)

/** A removed volume was not captured together with any other volume. */
const isRemoval = ({ kind }: Restore): boolean => kind.$case === 'point' && kind.value.kind === PointKind.REMOVED

/**
 * @param keep the names of the volumes that the user wants to stay as they are
 * @throws failed-precondition `restore-split`; invalid-argument `bad-restore`
 */
export function requireOneMoment(view: ReadView, restores: readonly Restore[], keep: readonly string[]): void {
  for (const restore of restores) {
    const { replaced } = restore
    if (replaced === undefined) continue
    if (keep.includes(replaced.name))
      throw invalidArgument('bad-restore', `volume ${replaced.name} cannot be both restored and kept`)
    const together = restores.filter((other) => toMoment(other) === toMoment(restore))
    const apart = listCompanions(view, replaced)
      .filter(({ id, name }) => !keep.includes(name) && together.every((other) => other.replaced?.id !== id))
      .map(({ name }) => name)
    if (apart.length > 0 && !isRemoval(restore)) throw explainSplit(replaced.name, apart)
  }
}

function explainSplit(name: string, others: readonly string[]): Error {
  const flags = others.map((other) => `--keep ${other}`).join(' ')
  return failedPrecondition(
    'restore-split',
    `the tasks of volume ${name} also write to ${others.join(', ')}, and may fail on data from different times; ` +
      `restore all to one time by naming "${[name, ...others].join(' ')}", or only ${name} by adding "${flags}"`,
  )
}
