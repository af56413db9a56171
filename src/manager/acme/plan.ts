/**
 * Decides when to register, order, renew and forget. Pure. The limits stay below the rate limits of Let's Encrypt
 * (https://letsencrypt.org/docs/rate-limits/).
 */
import type {
  AcmeAccount,
  AcmeCertificate,
  AcmeCertificate_Issued,
  AcmeFailure,
  AcmeSettings,
} from '../../../proto/gen/objects.ts'
import { computeBackoffMs, type BackoffSchedule } from '../../shared/base/backoff.ts'
import { withoutWildcard } from '../../shared/syntax/domains.ts'
import { directoryOf } from './settings.ts'
import type { CertificateSource, DesiredOrder } from './desired-names.ts'

const MINUTE_MS = 60_000
/** Further steps wait until one has ended. */
export const MAX_RUNNING_STEPS = 4
/**
 * Let's Encrypt allows an account 300 orders in a burst, and then one every 36 seconds. A token bucket keeps the orders
 * below that.
 */
const ORDER_REFILL_MS = 36_000
const ORDER_BURST = 250
/**
 * Domains that only a worker's containers ask for may use only this many tokens, so that tokens remain for services.
 */
const WORKER_ORDER_BURST = 50
/** A name may fail five validations per hour. This backoff allows four attempts in the first hour. */
const AFTER_REFUSAL: BackoffSchedule = { firstMs: MINUTE_MS, factor: 4, maxMs: 6 * 60 * MINUTE_MS }
const AFTER_INTERRUPTION: BackoffSchedule = { firstMs: 2_000, maxMs: 10 * MINUTE_MS }

export type CertificateStep =
  | { readonly kind: 'register' }
  /** Begins an order, or continues the stored one. */
  | { readonly kind: 'order'; readonly domain: string; readonly challenge: DesiredOrder['challenge'] }
  /** Ends an order that nobody needs any more. */
  | { readonly kind: 'abandon'; readonly domain: string }
  | { readonly kind: 'forget'; readonly domain: string }

export interface PlanInput {
  readonly settings: AcmeSettings | undefined
  /** The account at the authority of the settings. */
  readonly account: AcmeAccount | undefined
  readonly desired: ReadonlyMap<string, CertificateSource>
  readonly certificates: ReadonlyMap<string, AcmeCertificate>
  readonly running: readonly CertificateStep[]
  /** By the store's clock, for backoffs. */
  readonly nowMs: number
  /** By the machine's clock, for the dates in certificates. */
  readonly dateMs: number
  /** Earlier than `dateMs` after that clock has jumped forward. */
  readonly earliestDateMs?: number
}

interface Scheduled {
  readonly step: CertificateStep
  readonly inMs: number
}

/** Returns the steps to start now, and the time until another one is due (Infinity if none is). */
export function planCertificates(input: PlanInput): {
  readonly steps: readonly CertificateStep[]
  readonly wakeInMs: number
} {
  const busy = new Set(input.running.map(subjectOf))
  const steps: CertificateStep[] = []
  let wakeInMs = Infinity
  for (const { step, inMs } of [...cleaning(input), ...ordering(input)]) {
    if (inMs > 0) wakeInMs = Math.min(wakeInMs, inMs)
    if (inMs > 0 || busy.has(subjectOf(step)) || busy.size >= MAX_RUNNING_STEPS) continue
    busy.add(subjectOf(step))
    steps.push(step)
  }
  return { steps, wakeInMs }
}

/** Steps with the same subject run one after another. A name and its wildcard use the same TXT record. */
const subjectOf = (step: CertificateStep): string => (step.kind === 'register' ? '' : withoutWildcard(step.domain))

function ordering(input: PlanInput): readonly Scheduled[] {
  const { settings, account, nowMs } = input
  const orders = [...input.desired].flatMap(([domain, source]) =>
    source.from === 'authority' ? [{ domain, ...source }] : [],
  )
  if (!settings || orders.length === 0) return []
  const accountInMs = retryAtMs(account?.failure, settings) - nowMs
  if (!account || account.url === '' || account.email !== settings.email || account.failure)
    return [{ step: { kind: 'register' }, inMs: accountInMs }]
  return orders.map(({ domain, challenge, trusted }) => {
    const { issued, order, failure } = input.certificates.get(domain) ?? {}
    const bucketInMs = account.bucketFullAtMs - nowMs - (trusted ? ORDER_BURST : WORKER_ORDER_BURST) * ORDER_REFILL_MS
    const neededInMs = issued?.accountId === account.id ? renewalInMs(issued, input) : 0
    const beginInMs = order?.accountId === account.id ? 0 : Math.max(bucketInMs, neededInMs)
    return {
      step: { kind: 'order', domain, challenge },
      inMs: Math.max(beginInMs, retryAtMs(failure, settings) - nowMs),
    }
  })
}

/**
 * Renews after two thirds of the lifetime. A leader whose clock is far ahead sees each new certificate as expired. So a
 * renewal always waits for at least a tenth of the lifetime.
 */
function renewalInMs(issued: AcmeCertificate_Issued, { nowMs, dateMs }: PlanInput): number {
  const lifeMs = issued.notAfterMs - issued.notBeforeMs
  return Math.max(issued.notAfterMs - lifeMs / 3 - dateMs, issued.receivedAtMs + lifeMs / 10 - nowMs)
}

/** Certificates and backoffs outlive their routes, so that removing and deploying a stack causes no new order. */
function cleaning(input: PlanInput): readonly Scheduled[] {
  const { certificates, desired, settings, account, nowMs, earliestDateMs = input.dateMs } = input
  return [...certificates.values()].flatMap(({ id: domain, issued, order, failure }): Scheduled[] => {
    const isDesired = desired.get(domain)?.from === 'authority'
    if (order && (!isDesired || order.accountId !== account?.id))
      return [{ step: { kind: 'abandon', domain }, inMs: 0 }]
    if (isDesired) return []
    const inMs = Math.max((issued?.notAfterMs ?? 0) - earliestDateMs, retryAtMs(failure, settings) - nowMs)
    return [{ step: { kind: 'forget', domain }, inMs }]
  })
}

/**
 * Returns the time of the next attempt. New settings end our own backoff, but not the wait that the authority demands.
 */
export function retryAtMs(failure: AcmeFailure | undefined, settings: AcmeSettings | undefined): number {
  if (!failure || (settings && failure.accountId !== directoryOf(settings))) return 0
  const backoff = failure.refused ? AFTER_REFUSAL : AFTER_INTERRUPTION
  const current = failure.settingsRevision === settings?.revision
  const backoffMs = current ? computeBackoffMs(backoff, failure.count) : 0
  return failure.atMs + Math.max(backoffMs, failure.retryAfterMs)
}

/** Returns the failure with `count`, the number of similar failures in a row. */
export function countFailure(previous: AcmeFailure | undefined, failure: Omit<AcmeFailure, 'count'>): AcmeFailure {
  const similar = previous?.refused === failure.refused && previous.settingsRevision === failure.settingsRevision
  return { ...failure, count: similar ? previous.count + 1 : 1 }
}

/** Returns the account with one order less in its token bucket. */
export function chargeOrder(account: AcmeAccount, nowMs: number): AcmeAccount {
  return { ...account, bucketFullAtMs: Math.max(account.bucketFullAtMs, nowMs) + ORDER_REFILL_MS }
}
