/** The credentials of users: keys, passkeys, sessions and links. Each records the credential that created it. */
import {
  Credential,
  type StoredUser,
  type StoredUser_Certificate,
  type UserSession,
} from '../../../proto/gen/objects.ts'
import { CLOCK_SKEW_MS, isInFuture } from '../base/dates.ts'
import { nameOf } from '../service-spec/lookups.ts'

export const DEFAULT_KEY_LIFE_MS = 365 * 24 * 3_600_000
export const DEFAULT_RENEWABLE_MS = 2 * DEFAULT_KEY_LIFE_MS

export interface HeldCredential extends Credential {
  readonly user: StoredUser
  /** `key link` is for `essaim login`, and `link` for the dashboard. */
  readonly kind: 'key' | 'passkey' | 'session' | 'link' | 'key link'
  /** The value by which a caller proves that it holds the credential. See `UserCaller`. */
  readonly proof: string
  readonly notAfterMs: number
}

/**
 * Creates the record for a credential that an earlier build stored without one. Such a credential cannot be renewed,
 * and cannot create a credential that outlives it.
 */
const ofEarlierBuild = (id: string, lastDateMs: number): Credential =>
  Credential.create({ id, lastDateMs, keyLifeMs: DEFAULT_KEY_LIFE_MS })

/** Derives a key's id from its first fingerprint. The key keeps this id when it is renewed. */
export const toKeyId = (fingerprint: string): string => fingerprint.replaceAll(':', '').slice(0, 16).toLowerCase()

export const credentialOfKey = ({ credential, fingerprint, notAfterMs }: StoredUser_Certificate): Credential =>
  credential ?? ofEarlierBuild(toKeyId(fingerprint), notAfterMs)

const kindOf = ({ started, makesKey }: UserSession) => (started ? 'session' : makesKey === true ? 'key link' : 'link')

export function listCredentials(user: StoredUser): readonly HeldCredential[] {
  return [
    ...user.certificates.map((key): HeldCredential => {
      return { ...credentialOfKey(key), user, kind: 'key', proof: key.fingerprint, notAfterMs: key.notAfterMs }
    }),
    ...user.passkeys.map(({ credential = Credential.create() }): HeldCredential => {
      return { ...credential, user, kind: 'passkey', proof: '', notAfterMs: credential.lastDateMs }
    }),
    ...user.sessions.map((session): HeldCredential => {
      const { id, secretHash, notAfterMs, credential = ofEarlierBuild(id, notAfterMs) } = session
      return { ...credential, user, kind: kindOf(session), proof: secretHash, notAfterMs }
    }),
  ]
}

export const isLasting = ({ kind }: HeldCredential): boolean => kind === 'key' || kind === 'passkey'

/** Describes a credential for messages, such as "the key laptop of ana". */
export const describeCredential = ({ kind, name, id, user }: HeldCredential): string =>
  `the ${kind} ${name || id} of ${nameOf(user)}`

export function withoutCredentials(user: StoredUser, ids: ReadonlySet<string>): StoredUser {
  return {
    ...user,
    certificates: user.certificates.filter((key) => !ids.has(credentialOfKey(key).id)),
    passkeys: user.passkeys.filter(({ credential }) => !ids.has(credential?.id ?? '')),
    sessions: user.sessions.filter(({ id }) => !ids.has(id)),
  }
}

/**
 * Returns whether a login is still valid. A creation date in the future makes it invalid, because a session or link
 * that was created while the clock was ahead would last too long.
 */
export function isInForce(
  { createdAtMs = 0, notAfterMs }: { readonly createdAtMs?: number; readonly notAfterMs: number },
  nowMs: number,
): boolean {
  return notAfterMs > nowMs && !isInFuture(createdAtMs, nowMs, CLOCK_SKEW_MS)
}
