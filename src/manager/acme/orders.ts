/**
 * Executes the steps of a plan. Each key and challenge is stored before it is used, and each step first asks the
 * authority how far the order is. So a step can be interrupted anywhere, and the next leader repeats it.
 */
import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import {
  AcmeAccount,
  AcmeCertificate,
  AcmeCertificate_Order,
  type AcmeFailure,
  type AcmeSettings,
} from '../../../proto/gen/objects.ts'
import { computeBackoffMs, type BackoffSchedule } from '../../shared/base/backoff.ts'
import { sleep, type Clock } from '../../shared/base/clock.ts'
import { deadlineExceeded, EssaimError, hasCode, messageOf, unavailable } from '../../shared/base/errors.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { toSafeText } from '../../shared/base/safe-text.ts'
import type { Store } from '../store/contract.ts'
import { Authority, parseProblem, refusal, type AcmeAuthorization, type AcmeOrder } from './authority.ts'
import { changeRecord, recordNameFor, untilVisible, type DnsAccess } from './dns.ts'
import { createKey, createRequest } from './keys.ts'
import { readKeyedChain } from './own.ts'
import { chargeOrder, countFailure, type CertificateStep } from './plan.ts'
import { credentialIn, directoryOf } from './settings.ts'

/**
 * Timeout for all nodes to receive the challenge. Then the authority is asked to validate anyway, because its
 * request may go to a node that has the challenge.
 */
const NODES_LIMIT_MS = 15_000
const NODES_POLL_MS = 50
/** After this time with an undecided order, the attempt ends. The next one continues the order. */
const DECISION_LIMIT_MS = 120_000
const DECISION_POLL: BackoffSchedule = { firstMs: 250, maxMs: 5_000 }
/** The least time before a failed challenge is submitted again (RFC 8555, 8.2). */
const CHALLENGE_RETRY_MS = 10_000
/** The reason for a failure quotes the reply of another server, so it is cut to this length. */
const MAX_REASON_CHARACTERS = 500
/** Valid tokens (RFC 8555, 8.1). They are checked because they are passed on to the proxies of all nodes. */
const TOKEN = /^[\w-]{1,256}$/

export interface AcmeComponents {
  readonly store: Store
  /** The machine's clock. */
  readonly clock: Clock
  readonly logger: Logger
  /** Tells whether all nodes have applied their assignments up to an index of the store. */
  readonly programmed: { allProgrammedSince(storeIndex: number): boolean }
}

interface Context extends AcmeComponents {
  readonly settings: AcmeSettings
  readonly signal: AbortSignal
}

type OrderStep = Extract<CertificateStep, { kind: 'order' }>

/** Runs a step, and stores its result or its failure. Rejects only if it is aborted or cannot write the store. */
export function applyStep(context: Context, step: CertificateStep): Promise<void> {
  switch (step.kind) {
    case 'register':
      return register(context).catch((error: unknown) => accountFailed(context, error))
    case 'order':
      return obtain(context, step).catch((error: unknown) => orderFailed(context, step.domain, error))
    case 'abandon':
      return endOrder(context, step.domain, {})
    case 'forget':
      return context.store.update((view) => view.remove('acmeCertificate', step.domain), context.signal)
  }
}

async function register(context: Context): Promise<void> {
  const { store, settings } = context
  const keyPem = accountOf(context).keyPem || createKey()
  await changeAccount(context, () => ({ keyPem }))
  const binding = { keyId: settings.eabKeyId, hmacKey: store.view((view) => credentialIn(view, settings.eabSecret)) }
  const { email } = settings
  const url = await connect(context).register(email === '' ? [] : [`mailto:${email}`], binding)
  await changeAccount(context, () => ({ url, email, failure: undefined }))
}

/** Takes an order through its states (RFC 8555, 7.1.6), and stores the certificate. */
async function obtain(context: Context, step: OrderStep): Promise<void> {
  const { domain } = step
  const authority = connect(context)
  const { url, keyPem, accountId } =
    certificateOf(context, domain).order ?? (await beginOrder(context, authority, domain))
  let order = await authority.fetchOrder(url)
  if (order.status === 'pending') {
    await prove(context, authority, step, await authority.fetchAuthorization(order))
    order = await untilChanged(context, authority, url, order.status)
  }
  if (order.status === 'ready') order = await authority.finalize(order, await createRequest(domain, keyPem))
  if (order.status === 'processing') order = await untilChanged(context, authority, url, order.status)
  if (order.status !== 'valid') {
    const { challenges } = await authority.fetchAuthorization(order)
    throw refusal(challenges.find(({ error }) => error)?.error ?? order.error)
  }
  const { domains, ...chain } = readKeyedChain(`${keyPem}\n${await authority.fetchCertificate(order)}`)
  if (!domains.includes(domain)) throw refusal({ detail: 'it has issued a certificate for another name' })
  const issued = { ...chain, accountId, receivedAtMs: context.store.clock.wallMs() }
  await endOrder(context, domain, { issued, failure: undefined })
  context.logger.info({ domain, expires: new Date(chain.notAfterMs).toISOString() }, 'a certificate is issued')
}

async function beginOrder(context: Context, authority: Authority, domain: string): Promise<AcmeCertificate_Order> {
  const url = await authority.createOrder(domain)
  const order = AcmeCertificate_Order.create({
    accountId: directoryOf(context.settings),
    url,
    keyPem: createKey(),
  })
  await changeAccount(context, (account) => chargeOrder(account, context.store.clock.wallMs()))
  await changeCertificate(context, domain, { order })
  return order
}

/**
 * Publishes the response to the challenge, and asks the authority to check it. A challenge whose check has failed may
 * stay `processing`, with or without an error, until the client asks again (RFC 8555, 8.2).
 */
async function prove(
  context: Context,
  authority: Authority,
  step: OrderStep,
  authorization: AcmeAuthorization,
): Promise<void> {
  const { status, challenges } = authorization
  const isRetry = certificateOf(context, step.domain).failure?.refused === false
  const openStates = isRetry ? ['pending', 'processing'] : ['pending']
  if (status !== 'pending' || !challenges.every((each) => openStates.includes(each.status))) return
  const challenge = challenges.find(({ type, token }) => type === step.challenge && TOKEN.test(token ?? ''))
  if (!challenge?.token) throw refusal({ detail: `it offers no ${step.challenge} challenge` })
  const response = await authority.toKeyAuthorization(challenge.token)
  if (step.challenge === 'http-01') {
    await changeOrder(context, step.domain, { httpToken: challenge.token, httpKeyAuthorization: response })
    await untilNodesRespond(context)
  } else {
    const dns = dnsAccessOf(context)
    const record = { name: await recordNameFor(dns, step.domain), value: hash('sha256', response, 'base64url') }
    await changeOrder(context, step.domain, { dnsName: record.name, dnsValue: record.value })
    await changeRecord(dns, 'present', record)
    await untilVisible(dns, record)
  }
  await authority.submit(challenge)
}

async function untilNodesRespond({ store, clock, programmed, signal }: Context): Promise<void> {
  const index = store.view((view) => view.index)
  const limitMs = clock.monotonicMs() + NODES_LIMIT_MS
  while (!programmed.allProgrammedSince(index) && clock.monotonicMs() < limitMs)
    await sleep(clock, NODES_POLL_MS, signal)
}

/** Polls the order until it has another status. */
async function untilChanged(
  { clock, signal }: Context,
  authority: Authority,
  url: string,
  status: string,
): Promise<AcmeOrder> {
  const limitMs = clock.monotonicMs() + DECISION_LIMIT_MS
  for (let polls = 1; ; polls += 1) {
    const { retryAfterMs } = authority
    const pauseMs = Math.max(computeBackoffMs(DECISION_POLL, polls), retryAfterMs)
    if (clock.monotonicMs() + pauseMs > limitMs)
      throw deadlineExceeded('acme-undecided', `the order is still ${status} at the authority`, {
        facts: { retryAfterMs },
      })
    await sleep(clock, pauseMs, signal)
    const current = await authority.fetchOrder(url)
    if (current.status !== status) return current
    if (current.status === 'pending') await throwIfChallengeFails(authority, current)
  }
}

/** @throws unavailable `acme-challenge-failing` if a check has failed, and the authority allows another */
async function throwIfChallengeFails(authority: Authority, order: AcmeOrder): Promise<void> {
  const { challenges } = await authority.fetchAuthorization(order)
  const { detail } = parseProblem(challenges.find(({ status }) => status === 'processing')?.error)
  if (detail === undefined) return
  throw unavailable('acme-challenge-failing', `the authority cannot validate the name: ${detail}`, {
    facts: { retryAfterMs: Math.max(authority.retryAfterMs, CHALLENGE_RETRY_MS) },
  })
}

/**
 * Removes the order with its challenge. A TXT record that cannot be removed is harmless, so it only causes a warning.
 */
async function endOrder(context: Context, domain: string, result: Partial<AcmeCertificate>): Promise<void> {
  const { dnsName: name = '', dnsValue: value = '' } = certificateOf(context, domain).order ?? {}
  try {
    if (name !== '') await changeRecord(dnsAccessOf(context), 'cleanup', { name, value })
  } catch (error) {
    context.signal.throwIfAborted()
    context.logger.warn({ name, error: messageOf(error) }, 'cannot remove the TXT record of a challenge')
  }
  await changeCertificate(context, domain, { ...result, order: undefined })
}

async function accountFailed(context: Context, error: unknown): Promise<void> {
  const failure = toFailure(context, accountOf(context).failure, error)
  context.logger.warn({ reason: failure.reason }, 'the account at the certificate authority cannot be used')
  await changeAccount(context, ({ url }) => ({ failure, url: hasCode(error, 'acme-account-unknown') ? '' : url }))
}

async function orderFailed(context: Context, domain: string, error: unknown): Promise<void> {
  const failure = toFailure(context, certificateOf(context, domain).failure, error)
  context.logger.warn({ domain, reason: failure.reason }, 'cannot obtain a certificate')
  const accountLost = hasCode(error, 'acme-account-unknown')
  // If an overloaded authority asks for a pause, the pause applies to all names.
  if (accountLost || (hasCode(error, 'acme-unavailable') && failure.retryAfterMs > 0))
    await accountFailed(context, error)
  await (failure.refused || accountLost ? endOrder : changeCertificate)(context, domain, { failure })
}

/** @throws the signal's reason if the step was aborted, which does not count as a failure */
function toFailure(
  { store, settings, signal }: Context,
  previous: AcmeFailure | undefined,
  error: unknown,
): AcmeFailure {
  signal.throwIfAborted()
  const retryAfterMs = error instanceof EssaimError ? Number(error.facts['retryAfterMs'] ?? 0) : 0
  const limitedForUnknownTime = hasCode(error, 'acme-rate-limited') && retryAfterMs === 0
  return countFailure(previous, {
    reason: toSafeText(messageOf(error)).slice(0, MAX_REASON_CHARACTERS),
    refused: hasCode(error, 'acme-refused') || hasCode(error, 'bad-certificate') || limitedForUnknownTime,
    atMs: store.clock.wallMs(),
    retryAfterMs,
    settingsRevision: settings.revision,
    accountId: directoryOf(settings),
  })
}

function connect(context: Context): Authority {
  return new Authority({ ...context, account: accountOf(context), caPem: context.settings.caPem })
}

function dnsAccessOf({ store, settings, clock, signal }: Context): DnsAccess {
  return { settings, clock, signal, credential: store.view((view) => credentialIn(view, settings.dnsSecret)) }
}

function accountOf({ store, settings }: Context): AcmeAccount {
  const id = directoryOf(settings)
  return store.view((view) => view.get('acmeAccount', id)) ?? AcmeAccount.create({ id })
}

function certificateOf({ store }: Context, id: string): AcmeCertificate {
  return store.view((view) => view.get('acmeCertificate', id)) ?? AcmeCertificate.create({ id })
}

/** Several orders change the account at the same time, so `change` runs inside the transaction. */
function changeAccount(
  { store, settings, signal }: Context,
  change: (account: AcmeAccount) => Partial<AcmeAccount>,
): Promise<void> {
  const id = directoryOf(settings)
  return store.update((view) => {
    const account = view.get('acmeAccount', id) ?? AcmeAccount.create({ id })
    view[account.meta ? 'update' : 'create']('acmeAccount', { ...account, ...change(account) })
  }, signal)
}

function changeCertificate({ store, signal }: Context, id: string, change: Partial<AcmeCertificate>): Promise<void> {
  return store.update((view) => {
    const certificate = view.get('acmeCertificate', id) ?? AcmeCertificate.create({ id })
    view[certificate.meta ? 'update' : 'create']('acmeCertificate', { ...certificate, ...change })
  }, signal)
}

function changeOrder(context: Context, domain: string, change: Partial<AcmeCertificate_Order>): Promise<void> {
  const { order } = certificateOf(context, domain)
  assert(order, 'only one step at a time works on a name')
  return changeCertificate(context, domain, { order: { ...order, ...change } })
}
