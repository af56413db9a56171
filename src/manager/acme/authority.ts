/**
 * The calls to an ACME authority (RFC 8555). They never wait, because orders.ts stores each wait for the next leader.
 */
import { createPrivateKey, createPublicKey, type KeyObject } from 'node:crypto'
import { calculateJwkThumbprint, FlattenedSign, type FlattenedJWS, type JWK, type JWSHeaderParameters } from 'jose'
import * as z from 'zod/mini'
import type { AcmeAccount } from '../../../proto/gen/objects.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { failedPrecondition, unavailable, type EssaimError } from '../../shared/base/errors.ts'
import { parseRetryAfterMs } from '../../shared/base/retry-after.ts'
import { webRequest, type WebReply } from '../../shared/base/web-request.ts'

const PROBLEM_PREFIX = 'urn:ietf:params:acme:error:'
/** A request whose nonce is refused so often fails with that error. */
const MAX_NONCE_ATTEMPTS = 6

const DIRECTORY = z.object({ newNonce: z.string(), newAccount: z.string(), newOrder: z.string() })
const ORDER = z.object({
  status: z.string(),
  authorizations: z.nullish(z.array(z.string())),
  finalize: z.nullish(z.string()),
  certificate: z.nullish(z.string()),
  error: z.optional(z.unknown()),
})
/** Challenges of other types need not have a token. */
const CHALLENGE = z.object({
  type: z.string(),
  url: z.string(),
  status: z.string(),
  token: z.nullish(z.string()),
  error: z.optional(z.unknown()),
})
const AUTHORIZATION = z.object({ status: z.string(), challenges: z.nullish(z.array(CHALLENGE)) })

export type AcmeOrder = z.infer<typeof ORDER>
export type AcmeChallenge = z.infer<typeof CHALLENGE>

export interface AcmeAuthorization {
  readonly status: string
  readonly challenges: readonly AcmeChallenge[]
}

export interface AuthorityOptions {
  /** Its key is an ECDSA P-256 key. Its URL is '' until it is registered. */
  readonly account: Pick<AcmeAccount, 'id' | 'keyPem' | 'url'>
  readonly caPem: string
  readonly clock: Clock
  readonly signal: AbortSignal
}

/** An account at the authority's own site (RFC 8555, 7.3.4). Both fields are '' without one. */
interface Binding {
  readonly keyId: string
  /** In base64url. */
  readonly hmacKey: string
}

interface Reply extends WebReply {
  readonly json: unknown
}

/**
 * A client for one account at an ACME authority. Its calls throw `acme-refused`, `acme-account-unknown`,
 * `acme-rate-limited`, `acme-unavailable` or `web-request-failed`. The fact `retryAfterMs` is the wait that the
 * authority demands.
 */
export class Authority {
  /** The Retry-After of the last reply; 0 without one. */
  retryAfterMs = 0
  readonly #options: AuthorityOptions
  readonly #key: KeyObject
  readonly #publicKey: JWK
  #accountUrl: string
  #directory: z.infer<typeof DIRECTORY> | undefined
  /** The nonce of the last reply, until a request uses it. */
  #nonce: string | undefined

  constructor(options: AuthorityOptions) {
    this.#options = options
    this.#key = createPrivateKey(options.account.keyPem)
    this.#publicKey = createPublicKey(options.account.keyPem).export({ format: 'jwk' })
    this.#accountUrl = options.account.url
  }

  /** Creates the account, or updates its contact (RFC 8555, 7.3). Returns its URL. */
  async register(contact: readonly string[], { keyId, hmacKey }: Binding): Promise<string> {
    const account = { termsOfServiceAgreed: true, contact }
    if (this.#accountUrl === '') {
      const { newAccount: url } = await this.#readDirectory()
      const externalAccountBinding =
        keyId === '' || hmacKey === ''
          ? undefined
          : await sign({ alg: 'HS256', kid: keyId, url }, this.#publicKey, Buffer.from(hmacKey, 'base64url'))
      const reply = await this.#post(url, { ...account, externalAccountBinding })
      this.#accountUrl = locationOf(reply)
      // With 200, the key already has an account, which keeps its old contact.
      if (reply.status === 201) return this.#accountUrl
    }
    await this.#post(this.#accountUrl, account)
    return this.#accountUrl
  }

  /** Returns the URL of a new order. */
  async createOrder(domain: string): Promise<string> {
    const { newOrder } = await this.#readDirectory()
    return locationOf(await this.#post(newOrder, { identifiers: [{ type: 'dns', value: domain }] }))
  }

  async fetchOrder(url: string): Promise<AcmeOrder> {
    return parseReply(ORDER, await this.#post(url))
  }

  /** An order for one name has one authorization. */
  async fetchAuthorization(order: AcmeOrder): Promise<AcmeAuthorization> {
    const url = order.authorizations?.[0]
    if (url === undefined) throw refusal(order.error)
    const { status, challenges } = parseReply(AUTHORIZATION, await this.#post(url))
    return { status, challenges: challenges ?? [] }
  }

  /** Returns the text that proves a challenge (RFC 8555, 8.1). */
  async toKeyAuthorization(token: string): Promise<string> {
    return `${token}.${await calculateJwkThumbprint(this.#publicKey)}`
  }

  /** Asks the authority to check the challenge. */
  async submit({ url }: AcmeChallenge): Promise<void> {
    await this.#post(url, {})
  }

  /** @param request a certificate request in DER */
  async finalize({ finalize }: AcmeOrder, request: Buffer): Promise<AcmeOrder> {
    return parseReply(ORDER, await this.#post(finalize ?? '', { csr: request.toString('base64url') }))
  }

  /** Returns the chain as PEM. */
  async fetchCertificate({ certificate }: AcmeOrder): Promise<string> {
    return (await this.#post(certificate ?? '')).text
  }

  async #readDirectory(): Promise<z.infer<typeof DIRECTORY>> {
    this.#directory ??= parseReply(DIRECTORY, this.#requireSuccess(await this.#send('GET', this.#options.account.id)))
    return this.#directory
  }

  /** Sends a signed request (RFC 8555, 6.2). Without a payload, it only reads. */
  async #post(url: string, payload?: object): Promise<Reply> {
    const signer = this.#accountUrl === '' ? { jwk: this.#publicKey } : { kid: this.#accountUrl }
    for (let attempt = 1; ; attempt += 1) {
      const header = { alg: 'ES256', url, nonce: await this.#takeNonce(), ...signer }
      const reply = await this.#send('POST', url, await sign(header, payload, this.#key))
      const isBadNonce = parseProblem(reply.json).type === 'badNonce'
      if (!isBadNonce || attempt === MAX_NONCE_ATTEMPTS) return this.#requireSuccess(reply)
    }
  }

  async #takeNonce(): Promise<string> {
    if (this.#nonce === undefined)
      this.#requireSuccess(await this.#send('HEAD', (await this.#readDirectory()).newNonce))
    const nonce = this.#nonce
    this.#nonce = undefined
    if (nonce === undefined) throw malformedReply()
    return nonce
  }

  async #send(method: string, url: string, json?: unknown): Promise<Reply> {
    const { caPem, signal, clock } = this.#options
    if (!url.startsWith('https://')) throw refusal({ detail: 'it names a URL without TLS' })
    const headers = { 'content-type': 'application/jose+json' }
    const reply = await webRequest(new URL(url), { method, headers, json, caPem, signal })
    this.retryAfterMs = parseRetryAfterMs(reply.headers, clock.wallMs())
    this.#nonce = reply.headers['replay-nonce'] as string | undefined
    const isJson = reply.text !== '' && reply.headers['content-type']?.includes('json') === true
    return { ...reply, json: isJson ? JSON.parse(reply.text) : undefined }
  }

  #requireSuccess(reply: Reply): Reply {
    if (reply.status >= 300) throw toError(reply.status, reply.json, this.retryAfterMs)
    return reply
  }
}

function sign(
  header: JWSHeaderParameters,
  payload: object | undefined,
  key: KeyObject | Buffer,
): Promise<FlattenedJWS> {
  const bytes = Buffer.from(payload === undefined ? '' : JSON.stringify(payload))
  return new FlattenedSign(bytes).setProtectedHeader(header).sign(key)
}

const malformedReply = (): EssaimError => unavailable('acme-unavailable', 'the reply of the authority is not ACME')

function parseReply<T>(schema: z.ZodMiniType<T>, { json }: Reply): T {
  const { success, data } = schema.safeParse(json)
  if (!success) throw malformedReply()
  return data
}

function locationOf({ headers: { location } }: Reply): string {
  if (location === undefined) throw malformedReply()
  return location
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

export function parseProblem(document: unknown): { readonly type: string; readonly detail: string | undefined } {
  const { type, detail } = (document ?? {}) as Record<string, unknown>
  return { type: String(type).replace(PROBLEM_PREFIX, ''), detail: typeof detail === 'string' ? detail : undefined }
}
