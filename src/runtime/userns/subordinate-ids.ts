/** Finds the subordinate ids that `--userns-remap` uses for containers: subuid(5), subgid(5). Pure. */
import { invalidArgument } from '../../shared/base/errors.ts'
import type { Owner } from '../tree/index.ts'

export interface IdRange {
  /** The host's id for root in containers. */
  readonly first: number
  readonly count: number
}

export interface IdRanges {
  readonly uids: IdRange
  readonly gids: IdRange
}

/** Returns a line of `uid_map` or `gid_map`. */
export const formatRange = ({ first, count }: IdRange): string => `0 ${first} ${count}`

export interface AccountTexts {
  readonly passwd: string
  readonly subuid: string
  readonly subgid: string
}

/** Account for `--userns-remap=default`, the same as dockerd's. */
export const DEFAULT_ACCOUNT = 'dockremap'

/** Minimum number of ids. Images have files of the user `nobody`, 65534. */
const LEAST_IDS = 65_535

/**
 * Returns the account name for the option.
 *
 * @param setting `default`, or a user by name or id; a group after a colon is ignored, as in dockerd
 * @throws invalid-argument `configuration`
 */
export function accountOf(setting: string, passwd: string): string {
  const [user = ''] = setting.split(':')
  if (user === 'default') return DEFAULT_ACCOUNT
  const accounts = passwd.split('\n').map((line) => line.split(':'))
  const found = accounts.find(([name]) => name === user) ?? accounts.find(([, , uid]) => uid === user)
  if (found?.[0] === undefined || user === '')
    throw invalidArgument('configuration', `--userns-remap: there is no user "${user}" on this machine`)
  return found[0]
}

/**
 * Returns the account's first range that is long enough.
 *
 * @throws invalid-argument `configuration`
 */
export function subordinateIds(account: string, { passwd, subuid, subgid }: AccountTexts): IdRanges {
  const uid = passwd
    .split('\n')
    .map((line) => line.split(':'))
    .find(([name]) => name === account)?.[2]
  const rangeIn = (file: string, text: string): IdRange => {
    const own = text
      .split('\n')
      .map((line) => line.trim().split(':'))
      .filter(([owner]) => owner === account || (uid !== undefined && owner === uid))
    const range = own
      .map(([, first, count]) => ({ first: Number(first), count: Number(count) }))
      .find(({ first, count }) => first > 0 && count >= LEAST_IDS)
    if (range === undefined)
      throw invalidArgument(
        'configuration',
        `--userns-remap: ${file} does not give ${account} a range of ${LEAST_IDS + 1} ids`,
        { hint: `usermod --add-subuids 100000-165535 --add-subgids 100000-165535 ${account}` },
      )
    return range
  }
  return { uids: rangeIn('/etc/subuid', subuid), gids: rangeIn('/etc/subgid', subgid) }
}

/** Returns all ranges in the text of /etc/subuid or /etc/subgid. */
export function parseRanges(text: string): readonly IdRange[] {
  return text
    .split('\n')
    .map((line) => line.split(':'))
    .map(([, first, count]) => ({ first: Number(first), count: Number(count) }))
    .filter(({ first, count }) => Number.isInteger(first + count))
}

/** Returns a range after all assigned ids, for an account that has none. */
export function freeRange(...texts: readonly string[]): IdRange {
  const ends = texts.flatMap(parseRanges).map(({ first, count }) => first + count)
  return { first: Math.max(100_000, ...ends), count: LEAST_IDS + 1 }
}

/** The kernel shows ids that are not mapped as this one. */
export const OVERFLOW_ID = 65_534

/** Returns the ids that a container sees for ids of the host. */
export function ownerInside({ uid, gid }: Owner, { uids, gids }: IdRanges): Owner {
  const inside = (id: number, { first, count }: IdRange): number =>
    id >= first && id < first + count ? id - first : OVERFLOW_ID
  return { uid: inside(uid, uids), gid: inside(gid, gids) }
}

/**
 * Returns the host's ids for a container's ids.
 *
 * @throws invalid-argument `id-not-mapped`
 */
export function ownerOnHost({ uid, gid }: Owner, { uids, gids }: IdRanges): Owner {
  return { uid: hostId(uid, uids), gid: hostId(gid, gids) }
}

/** The advice for an id that a user namespace does not have. */
export const HIGH_ID_ADVICE = 'use a lower id, or let an admin set "userns_mode: host" or --userns=host'

function hostId(id: number, { first, count }: IdRange): number {
  if (id >= count)
    throw invalidArgument(
      'id-not-mapped',
      `Container ID ${id} cannot be mapped to a host ID: the user namespace has the ids 0 to ${count - 1}; ${HIGH_ID_ADVICE}`,
    )
  return first + id
}
