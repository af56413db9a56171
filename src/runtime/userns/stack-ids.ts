/** Chooses the host's ids for a stack. Pure. */
import { createHash } from 'node:crypto'
import { resourceExhausted } from '../../shared/base/errors.ts'
import type { IdRange } from './subordinate-ids.ts'

/** 65,536 would be too few: archives that were packed on Windows have files of the user 197609. */
export const STACK_ID_COUNT = 2 ** 20
/** Above the ranges of useradd and LXD. */
const FIRST_ID = 0x4000_0000
/** The end of the ids that systemd leaves to containers (https://systemd.io/UIDS-GIDS). */
const END_ID = 0x7000_0000
const RANGE_COUNT = (END_ID - FIRST_ID) / STACK_ID_COUNT

const overlap = (one: IdRange, other: IdRange): boolean =>
  one.first < other.first + other.count && other.first < one.first + one.count

/**
 * Returns a range that overlaps none of `taken`. The search begins at a hash of the name, so that a stack usually keeps
 * its ids, and a new stack rarely gets the ids of a removed stack.
 *
 * @throws resource-exhausted `no-free-ids`
 */
export function chooseStackIds(stack: string, taken: readonly IdRange[]): IdRange {
  const start = createHash('sha256').update(stack).digest().readUInt32BE()
  for (let step = 0; step < RANGE_COUNT; step += 1) {
    const index = (start + step) % RANGE_COUNT
    const range = { first: FIRST_ID + index * STACK_ID_COUNT, count: STACK_ID_COUNT }
    if (!taken.some((other) => overlap(range, other))) return range
  }
  throw resourceExhausted(
    'no-free-ids',
    `other stacks, /etc/subuid or /etc/subgid have taken all user ids from ${FIRST_ID} to ${END_ID - 1} on this node`,
  )
}
