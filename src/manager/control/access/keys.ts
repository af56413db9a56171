/** Handlers for the keys and passkeys of users. Users reach them through essaimd, which names their credential. */
import { createPublicKey, X509Certificate } from 'node:crypto'
import type {
  AddPasskeyRequest,
  ApiCertificate,
  ApiCertificateRequest,
  Empty,
  RemoveAccessRequest,
  RemovedAccess,
  UserCaller,
} from '../../../../proto/gen/control.ts'
import type { Credential, StoredUser, StoredUser_Certificate as Certificate } from '../../../../proto/gen/objects.ts'
import {
  credentialOfKey,
  describeCredential,
  isLasting,
  refusal,
  toKeyId,
  withoutCredentials,
  type HeldCredential,
} from '../../../shared/access/index.ts'
import { nameOf } from '../../../shared/service-spec/lookups.ts'
import type { DateRange } from '../../../shared/base/clock.ts'
import { readDate } from '../../../shared/base/dates.ts'
import { failedPrecondition, invalidArgument, unlessMalformed } from '../../../shared/base/errors.ts'
import { newClusterObjectId } from '../../../shared/base/ids.ts'
import { signApiLeaf } from '../../ca/authority.ts'
import type { ReadView, WriteView } from '../../store/contract.ts'
import {
  checkName,
  correctLifetime,
  endLinksOf,
  findCaller,
  inherit,
  isAdmin,
  listAllCredentials,
  listDependents,
  MAX_VALID_MS,
  removeCredentials,
} from './credentials.ts'
import type { ControlParts } from '../parts.ts'
import { missing } from '../refusals.ts'
import { badField } from '../../../shared/validation/bad-field.ts'
import { changeSettings, findUser, requireSettings } from './users.ts'

/** For each user, and for keys and passkeys separately. */
const MAX_KEYS = 10

export function keyHandlers(parts: ControlParts) {
  const { store, random, systemClock = store.clock } = parts
  return {
    issueApiCertificate: (request: ApiCertificateRequest) => issueCertificate(parts, request),

    /** Notes the time, and completes a renewal if the caller has shown the new key. */
    async useKey({ userId, proof }: UserCaller): Promise<Empty> {
      await store.update((view) => {
        const user = view.get('user', userId)
        const key = user?.certificates.find(({ fingerprint, next }) => [fingerprint, next?.fingerprint].includes(proof))
        if (user === undefined || key === undefined) return
        const current = key.next?.fingerprint === proof ? key.next : key
        const credential = { ...credentialOfKey(key), usedAtMs: systemClock.wallMs() }
        const used = withRealDates({ ...current, credential }, readDate(systemClock))
        view.update('user', { ...user, certificates: user.certificates.map((each) => (each === key ? used : each)) })
        if (current !== key || used.notAfterMs !== key.notAfterMs) changeSettings(view)
      })
      return {}
    },

    async addPasskey({ caller, passkey }: AddPasskeyRequest): Promise<Empty> {
      const id = newClusterObjectId(random)
      await store.update((view) => {
        const nowMs = systemClock.wallMs()
        const session = findCaller(view, caller, nowMs)
        if (session?.kind !== 'session' || passkey === undefined) throw badField('', 'a passkey needs a session')
        const { user } = session
        // A copied id must not hide the passkey of somebody else.
        if ([...view.list('user')].some(({ passkeys }) => passkeys.some(({ handle }) => handle === passkey.handle)))
          throw badField('Response', 'this passkey was already added')
        const { earliestMs } = readDate(systemClock)
        const kept = user.passkeys.filter(({ credential }) => (credential?.lastDateMs ?? 0) > earliestMs)
        if (kept.length >= MAX_KEYS) throw tooMany(user, 'passkeys')
        const credential = { ...inherit(session, user.id, nowMs), id, name: checkName(passkey.credential?.name ?? '') }
        view.update('user', { ...user, passkeys: [...kept, { ...passkey, credential }] })
        changeSettings(view)
      })
      return {}
    },

    removeCredential: (request: RemoveAccessRequest): Promise<RemovedAccess> =>
      store.update((view) => {
        const caller = findCaller(view, request.caller, systemClock.wallMs())
        const removed = listRemoved(view, request, caller)
        removeCredentials(view, removed)
        changeSettings(view)
        return { descriptions: removed.map(describeCredential) }
      }),
  }
}

function withRealDates(key: Certificate, date: DateRange): Certificate {
  const stored = credentialOfKey(key)
  const credential = correctLifetime(stored, date)
  if (credential === stored) return key
  const notAfterMs = Math.min(key.notAfterMs, date.latestMs + credential.keyLifeMs, credential.lastDateMs)
  return { ...key, notAfterMs, credential }
}

const tooMany = (user: StoredUser, kind: string): Error =>
  failedPrecondition('too-many-keys', `user ${nameOf(user)} has ${MAX_KEYS} ${kind}; remove one with "essaim key rm"`)

/** Only admins find the credentials of other users. */
function listRemoved(
  view: ReadView,
  request: RemoveAccessRequest,
  caller: HeldCredential | undefined,
): readonly HeldCredential[] {
  const { reference: id } = request
  const isVisible = ({ user }: HeldCredential): boolean => isAdmin(caller) || user.id === caller?.user.id
  const all = listAllCredentials(view).filter(isVisible)
  // A thief can make a key with a session, and log out. The id of that session must still remove the key.
  const isGone = view.get('user', id) === undefined && listAllCredentials(view).every((each) => each.id !== id)
  if (isGone && all.some(({ creatorIds }) => creatorIds.includes(id))) {
    // An admin may have kept these keys on purpose, so it has to choose again.
    const userId = caller === undefined || isAdmin(caller) ? '' : caller.user.id
    return listDependents(view, { id, userId }, request, caller).filter(isVisible)
  }
  const found = findCredential(all, id)
  return [found, ...listDependents(view, { id: found.id, userId: found.user.id }, request, caller)]
}

/** @param reference an id, or the name of a key or passkey */
function findCredential(all: readonly HeldCredential[], reference: string): HeldCredential {
  // Users choose the names, so one must not stand in for an id.
  const byId = all.filter(({ id }) => id === reference)
  const [found, ...others] = byId.length > 0 ? byId : all.filter((each) => isLasting(each) && each.name === reference)
  if (found === undefined || reference === '') throw missing('key', reference)
  if (others.length === 0) return found
  throw invalidArgument('key-ambiguous', `several keys have the name ${reference}; use an ID of "essaim key ls"`)
}

/** Whose key is certified, and how it is stored. */
interface KeyPlan {
  readonly user: StoredUser
  readonly notAfterMs: number
  readonly lastDateMs: number
  /** Drops the keys that had expired at `earliestMs`. */
  store(view: WriteView, issued: Certificate, earliestMs: number): void
}

async function issueCertificate(parts: ControlParts, request: ApiCertificateRequest): Promise<ApiCertificate> {
  const { store, random, systemClock = store.clock } = parts
  const nowMs = systemClock.wallMs()
  const { caPem, caKeyPem } = store.view(requireSettings)
  const isServer = request.user === '' && request.serverNames.length > 0
  const plan = isServer ? undefined : store.view((view) => planKey(view, request, nowMs))
  // A server keeps its certificate until it restarts, so the end must not depend on the clock at its start.
  const { notAfterMs = new X509Certificate(caPem).validToDate.getTime(), lastDateMs } = plan ?? {}
  const leaf = {
    publicKey: parsePublicKey(request.publicKeyPem),
    commonName: plan === undefined ? 'essaim-api' : nameOf(plan.user),
    serverNames: isServer ? request.serverNames : [],
    notAfterMs,
  }
  const certificatePem = await signApiLeaf(random, { certificatePem: caPem, keyPem: caKeyPem }, leaf)
  const issued = { fingerprint: new X509Certificate(certificatePem).fingerprint256, notAfterMs }
  if (plan !== undefined)
    await store.update((view) => {
      // The link may have been used, or the caller removed, during the signing.
      planKey(view, { ...request, user: request.user && plan.user.id }, nowMs).store(
        view,
        issued,
        readDate(systemClock).earliestMs,
      )
      changeSettings(view)
    })
  return { certificatePem, caPem, notAfterMs, lastDateMs }
}

function planKey(view: ReadView, request: ApiCertificateRequest, nowMs: number): KeyPlan {
  const caller = findCaller(view, request.caller, nowMs)
  if (request.user !== '') return planIssue(view, request, caller, nowMs)
  if (caller?.kind === 'key link') return planLogin(caller, checkName(request.name ?? ''), nowMs)
  if (caller?.kind === 'key') return planRenewal(caller, nowMs)
  throw failedPrecondition('no-key', 'this needs the key of a user, or a link of "essaim user link"')
}

/** For a file that an admin hands over. */
function planIssue(
  view: ReadView,
  request: ApiCertificateRequest,
  caller: HeldCredential | undefined,
  nowMs: number,
): KeyPlan {
  const { validMs, renewableMs = 0, keepOld, name = 'file' } = request
  if (caller !== undefined && !isAdmin(caller)) throw refusal(caller.user, '', 'make keys')
  if (validMs < 1_000 || validMs > MAX_VALID_MS)
    throw badField('ValidSeconds', 'a certificate lasts from 1 s to 10 years')
  if (renewableMs < 0 || renewableMs > MAX_VALID_MS)
    throw badField('RenewableSeconds', 'the last date is within 10 years')
  const user = findUser(view, request.user)
  const lastDateMs = nowMs + Math.max(validMs, renewableMs)
  const terms = { ...inherit(caller, user.id, nowMs), name: checkName(name), lastDateMs, keyLifeMs: validMs }
  const store: KeyPlan['store'] = (writable, issued, earliestMs) => {
    // Passkeys and sessions are revoked with the old keys, because the holder of an old key may have created them.
    addKey(
      writable,
      keepOld ? user : { ...user, certificates: [], passkeys: [], sessions: [] },
      issued,
      terms,
      earliestMs,
    )
    if (!keepOld) endLinksOf(writable, user.id)
  }
  return { user, notAfterMs: nowMs + validMs, lastDateMs, store }
}

function planLogin(link: HeldCredential, name: string, nowMs: number): KeyPlan {
  const { user, id, creatorIds, lastDateMs, keyLifeMs } = link
  const terms = { id, name, createdAtMs: nowMs, usedAtMs: 0, creatorIds, lastDateMs, keyLifeMs }
  const store: KeyPlan['store'] = (view, issued, earliestMs) =>
    addKey(view, withoutCredentials(user, new Set([id])), issued, terms, earliestMs)
  return { user, notAfterMs: Math.min(nowMs + keyLifeMs, lastDateMs), lastDateMs, store }
}

function planRenewal({ user, proof, notAfterMs, lastDateMs, keyLifeMs }: HeldCredential, nowMs: number): KeyPlan {
  if (lastDateMs <= notAfterMs) {
    const advice = `an admin can make a link for a new one with "essaim user link ${nameOf(user)}"`
    const date = new Date(lastDateMs).toISOString().slice(0, 10)
    throw failedPrecondition('last-date', `this key cannot last longer than ${date}; ${advice}`)
  }
  const store: KeyPlan['store'] = (view, next) => {
    const certificates = user.certificates.map((key) => (key.fingerprint === proof ? { ...key, next } : key))
    view.update('user', { ...user, certificates })
  }
  return { user, notAfterMs: Math.min(nowMs + keyLifeMs, lastDateMs), lastDateMs, store }
}

/** Drops the expired keys. */
function addKey(view: WriteView, user: StoredUser, issued: Certificate, terms: Credential, earliestMs: number): void {
  const kept = user.certificates.filter((key) => (key.next ?? key).notAfterMs > earliestMs)
  if (kept.length >= MAX_KEYS) throw tooMany(user, 'keys')
  const credential = { ...terms, id: toKeyId(issued.fingerprint) }
  view.update('user', { ...user, certificates: [...kept, { ...issued, credential }] })
}

function parsePublicKey(pem: string): Uint8Array {
  const key = unlessMalformed(() => createPublicKey(pem))
  if (key?.asymmetricKeyDetails?.namedCurve === 'prime256v1') return key.export({ type: 'spki', format: 'der' })
  throw badField('PublicKey', 'PublicKey must be an ECDSA P-256 key in PEM format')
}
