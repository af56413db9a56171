/** Connects `acme-client` to an authority, and turns the authority's problem documents into errors. */
// The X.509 library of acme-client needs this import to run first.
import 'reflect-metadata'
import acme from 'acme-client'
import type { AcmeAccount } from '../../../proto/gen/objects.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { failedPrecondition, unavailable, type EssaimError } from '../../shared/base/errors.ts'
import { parseRetryAfterMs } from '../../shared/base/retry-after.ts'
import { webRequest, type WebReply } from '../../shared/base/web-request.ts'

const PROBLEM_PREFIX = 'urn:ietf:params:acme:error:'

export interface AuthorityOptions {
  readonly account: Pick<AcmeAccount, 'id' | 'keyPem' | 'url'>
  readonly binding?: acme.ClientExternalAccountBindingOptions
  readonly caPem: string
  readonly clock: Clock
  readonly signal: AbortSignal
}

/**
 * A client for one account at an ACME authority. The calls of `client` throw `acme-refused`, `acme-account-unknown`,
 * `acme-rate-limited`, `acme-unavailable` or `web-request-failed`. The fact `retryAfterMs` is the wait that the
 * authority demands.
 */
export class Authority {
  readonly client: acme.Client
  /** The Retry-After of the last reply; 0 without one. */
  retryAfterMs = 0
  readonly #options: AuthorityOptions

  constructor(options: AuthorityOptions) {
    const { account, binding } = options
    this.#options = options
    this.client = new acme.Client({
      directoryUrl: account.id,
      accountKey: account.keyPem,
      accountUrl: account.url,
      ...(binding && { externalAccountBinding: binding }),
    })
    // Replace the HTTP transport of acme-client. It cannot be aborted, and has one list of root certificates for the
    // whole process. It also sleeps during a Retry-After, but that wait must be stored for the next leader.
    Object.assign((this.client as unknown as { http: object }).http, { request: this.#request.bind(this) })
  }

  async #request(
    url: string,
    method: string,
    body?: { readonly data?: unknown },
  ): Promise<WebReply & { data: unknown }> {
    const { caPem, signal, clock } = this.#options
    if (!url.startsWith('https://')) throw refusal({ detail: 'it names a URL without TLS' })
    const headers = { 'content-type': 'application/jose+json' }
    const reply = await webRequest(new URL(url), { method, headers, json: body?.data, caPem, signal })
    const isJson = reply.text !== '' && reply.headers['content-type']?.includes('json') === true
    const data: unknown = isJson ? JSON.parse(reply.text) : reply.text
    this.retryAfterMs = parseRetryAfterMs(reply.headers, clock.wallMs())
    // The library repeats a request whose nonce was refused.
    if (reply.status < 300 || parseProblem(data).type === 'badNonce') return { ...reply, data }
    throw toError(reply.status, data, this.retryAfterMs)
  }
}

function toError(status: number, document: unknown, retryAfterMs: number): EssaimError {
  const { type, detail = `HTTP status ${status}` } = parseProblem(document)
  const extra = { facts: { retryAfterMs } }
  if (status === 429 || type === 'rateLimited')
    return unavailable('acme-rate-limited', `rate limit of the authority: ${detail}`, extra)
  if (status >= 500) return unavailable('acme-unavailable', `the authority is unavailable: ${detail}`, extra)
  if (type === 'accountDoesNotExist')
    return unavailable('acme-account-unknown', 'the authority no longer knows the account')
  return refusal({ detail })
}

/** Returns the error for a problem document (RFC 8555, 6.7). */
export function refusal(document: unknown): EssaimError {
  return failedPrecondition(
    'acme-refused',
    `the authority refuses: ${parseProblem(document).detail ?? 'it gives no reason'}`,
  )
}

function parseProblem(document: unknown): { readonly type: string; readonly detail: string | undefined } {
  const { type, detail } = (document ?? {}) as Record<string, unknown>
  return { type: String(type).replace(PROBLEM_PREFIX, ''), detail: typeof detail === 'string' ? detail : undefined }
}

/** Returns a new ECDSA P-256 key as PEM. */
export async function createKey(): Promise<string> {
  return (await acme.crypto.createPrivateEcdsaKey()).toString()
}

/** Returns a certificate request. It has no common name, which could not be longer than 64 characters. */
export async function createRequest(domain: string, keyPem: string): Promise<Buffer> {
  const [, request] = await acme.crypto.createCsr({ altNames: [domain] }, keyPem)
  return request
}
