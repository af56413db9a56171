/**
 * Finds the credential of a call, passes its terms on to new ones, and removes credentials with all that they have
 * made.
 */
import type { RemoveAccessRequest, UserCaller } from '../../../../proto/gen/control.ts'
import { Credential } from '../../../../proto/gen/objects.ts'
import {
  describeCredential,
  hasRole,
  isLasting,
  listCredentials,
  refusal,
  withoutCredentials,
  type HeldCredential,
} from '../../../shared/access/index.ts'
import type { DateRange } from '../../../shared/base/clock.ts'
import { toPossibleDates } from '../../../shared/base/dates.ts'
import { conflict, failedPrecondition, unauthenticated } from '../../../shared/base/errors.ts'
import type { ReadView, WriteView } from '../../store/contract.ts'
import { badField } from '../../../shared/validation/bad-field.ts'

export const MAX_VALID_MS = 10 * 365 * 24 * 3_600_000
/** A link and the credential created from it count as one. */
const MAX_CREATORS = 50

/**
 * Returns undefined for the local socket. A request with a stolen key may be on its way while an admin removes the key,
 * so call this in the transaction.
 *
 * @throws unauthenticated `certificate-unknown`
 */
export function findCaller(view: ReadView, caller: UserCaller | undefined, nowMs: number): HeldCredential | undefined {
  if (caller === undefined) return undefined
  const user = view.get('user', caller.userId)
  const found = user && listCredentials(user).find(({ proof }) => proof !== '' && proof === caller.proof)
  if (found !== undefined && found.notAfterMs > nowMs) return found
  throw unauthenticated('certificate-unknown', 'the key, session or link was removed, replaced or used up')
}

export const isAdmin = (caller: HeldCredential | undefined): boolean => !caller || hasRole(caller.user, 'admin')

/**
 * Returns the terms of a credential that is made with another one. An admin may then choose other dates.
 *
 * @throws failed-precondition `too-many-creators` if the chain of credentials is too long
 */
export function inherit(creator: HeldCredential | undefined, userId: string, nowMs: number): Credential {
  if (creator === undefined) return Credential.create({ createdAtMs: nowMs })
  const { id, user, lastDateMs, keyLifeMs } = creator
  const creatorIds = [...new Set([id, ...(user.id === userId ? [] : [user.id]), ...creator.creatorIds])]
  if (creatorIds.length > MAX_CREATORS)
    throw failedPrecondition('too-many-creators', 'too many logins have led to this one; ask an admin for a new link')
  return Credential.create({ createdAtMs: nowMs, creatorIds, lastDateMs, keyLifeMs })
}

/**
 * Admins read these names on their terminals.
 *
 * @throws invalid-argument `bad-spec` for an invalid name
 */
export function checkName(name: string): string {
  if (/^[\p{L}\p{N}][\p{L}\p{N} .,'()@_-]{0,63}$/u.test(name)) return name
  throw badField('Name', 'Name must be up to 64 letters, digits, spaces and .,()@_-')
}

/** A credential that was created while the clock was ahead would last too long. Its lifetime begins now instead. */
export function correctLifetime(credential: Credential, date: DateRange): Credential {
  if (credential.createdAtMs <= toPossibleDates(date).lastMs) return credential
  const errorMs = credential.createdAtMs - date.latestMs
  return { ...credential, createdAtMs: date.latestMs, lastDateMs: credential.lastDateMs - errorMs }
}

export const listAllCredentials = (view: ReadView): readonly HeldCredential[] =>
  [...view.list('user')].flatMap(listCredentials)

/** @param id of a credential or a user */
export const listMadeWith = (view: ReadView, id: string): readonly HeldCredential[] =>
  listAllCredentials(view).filter(({ creatorIds }) => creatorIds.includes(id))

export function removeCredentials(view: WriteView, credentials: readonly HeldCredential[]): void {
  const ids = new Set(credentials.map(({ id }) => id))
  for (const userId of new Set(credentials.map(({ user }) => user.id))) {
    const user = view.get('user', userId)
    if (user !== undefined) view.update('user', withoutCredentials(user, ids))
  }
}

/** Ends the links that a user has made for others, and their sessions: the user may have opened them itself. */
export function endLinksOf(view: WriteView, userId: string): void {
  const made = listMadeWith(view, userId).filter((each) => !isLasting(each))
  removeCredentials(view, made)
}

/**
 * Returns the credentials that are removed together with a credential or a user. This needs an explicit choice, so that
 * users do not lock out colleagues or themselves by accident.
 *
 * @throws conflict `made-with-it`
 */
export function listDependents(
  view: ReadView,
  removed: { readonly id: string; readonly userId: string },
  { force, keepMade = false }: RemoveAccessRequest,
  caller: HeldCredential | undefined,
): readonly HeldCredential[] {
  if (caller !== undefined && keepMade && !isAdmin(caller))
    throw refusal(caller.user, 'keep-made', 'keep what was made with a removed key')
  if (force && keepMade) throw badField('keep-made', 'use either --force or --keep-made')
  const isOfOthers = ({ user }: HeldCredential): boolean => user.id !== removed.userId
  // A former admin has no say over the keys that it once made for others.
  const isKept = (each: HeldCredential): boolean =>
    isLasting(each) && (keepMade || (isOfOthers(each) && !isAdmin(caller)))
  const made = listMadeWith(view, removed.id).filter((each) => !isKept(each))
  const surprising = made.filter((each) => isLasting(each) && (isOfOthers(each) || each.id === caller?.id))
  if (force || surprising.length === 0) return made
  const list = surprising.map((each) => describeCredential(each) + (each.id === caller?.id ? ' (in use now)' : ''))
  const keep = isAdmin(caller) ? 'use --keep-made' : 'ask an admin to use --keep-made'
  const advice = `If it may be in the wrong hands, remove them too with --force. Otherwise ${keep}`
  throw conflict('made-with-it', `nothing was removed, because these were made with it: ${list.join(', ')}. ${advice}`)
}
