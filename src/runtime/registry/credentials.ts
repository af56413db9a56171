/**
 * Authorises requests to a registry: with basic authentication, or with bearer tokens from a token server. Credentials
 * are never logged or stored.
 */
import type { Dispatcher } from 'undici'
import type { Clock } from '../../shared/base/clock.ts'
import { EssaimError, unauthenticated, unlessMalformed } from '../../shared/base/errors.ts'
import type { AuthConfig } from '../../shared/api-types/images.ts'
import { DOWNLOAD_HEADERS } from './destinations.ts'
import { parseChallenges, type Challenge } from './headers.ts'
import { followRedirects } from './redirects.ts'
import { networkError, registryError } from './registry-error.ts'

/** Lifetime of a token whose response does not state one. Source: distribution's token specification. */
const DEFAULT_TOKEN_SECONDS = 60

/** Tokens are renewed this long before they expire, so that they stay valid during a request. */
const RENEWAL_MARGIN_MS = 10_000

/** Only this much of a token server's response is read, in bytes. */
const LONGEST_RESPONSE = 256 << 10

export class Credentials {
  readonly #auth: AuthConfig
  readonly #dispatcher: Dispatcher
  readonly #clock: Clock
  readonly #tokens = new Map<string, { readonly token: string; readonly endsMs: number }>()
  /**
   * The scopes that the registry has demanded, by those of the request. It may have other names for them than we
   * expect, as ECR Public and caching proxies do.
   */
  readonly #demandedScopes = new Map<string, readonly string[]>()
  #challenge: Challenge | undefined

  constructor(options: { readonly auth: AuthConfig; readonly dispatcher: Dispatcher; readonly clock: Clock }) {
    this.#auth = options.auth
    this.#dispatcher = options.dispatcher
    this.#clock = options.clock
  }

  /**
   * Returns the `authorization` header, or undefined while the registry has not demanded one.
   *
   * @throws unauthenticated `no-token` if the token server returns no token
   * @throws a network or registry error if the request fails
   */
  async header(scopes: readonly string[], signal?: AbortSignal): Promise<string | undefined> {
    if (this.#auth.registrytoken !== undefined && this.#auth.registrytoken !== '')
      return `Bearer ${this.#auth.registrytoken}`
    if (this.#challenge?.scheme === 'basic') return this.#basic()
    if (this.#challenge?.scheme === 'bearer') return `Bearer ${await this.#token(this.#challenge, scopes, signal)}`
    return undefined
  }

  /**
   * Reads the challenge of a 401 response to a request with these scopes.
   *
   * @param sent the request's `authorization`. A concurrent request may have learned the scheme since then
   * @returns whether a retry can succeed
   * @throws unauthenticated `no-basic-auth`
   */
  learn(header: string, scopes: readonly string[], sent: string | undefined): boolean {
    const challenges = parseChallenges(header)
    const bearer = challenges.find(
      (challenge) => challenge.scheme === 'bearer' && challenge.parameters['realm'] !== undefined,
    )
    const basic = challenges.find((challenge) => challenge.scheme === 'basic')
    const next = bearer ?? basic
    if (next === undefined) return false
    if (next === basic && this.#basic() === undefined)
      throw unauthenticated('no-basic-auth', 'no basic auth credentials', { facts: { registryCode: 'UNAUTHORIZED' } })
    this.#challenge = next
    this.#demandedScopes.set(scopes.join(' '), next.parameters['scope']?.split(' ') ?? [])
    // A token may have expired, so a new one is requested. Refused basic credentials stay refused.
    if (sent !== undefined) this.#tokens.clear()
    return next === bearer || sent !== this.#basic()
  }

  #basic(): string | undefined {
    const { username, password, auth } = this.#auth
    if (username !== undefined && username !== '')
      return `Basic ${Buffer.from(`${username}:${password ?? ''}`).toString('base64')}`
    return auth === undefined || auth === '' ? undefined : `Basic ${auth}`
  }

  async #token(challenge: Challenge, scopes: readonly string[], signal?: AbortSignal): Promise<string> {
    const key = scopes.join(' ')
    const known = this.#tokens.get(key)
    if (known !== undefined && known.endsMs - RENEWAL_MARGIN_MS > this.#clock.monotonicMs()) return known.token
    const requestedScopes = [...new Set([...scopes, ...(this.#demandedScopes.get(key) ?? [])])].filter(Boolean)
    const response = await this.#askTokenServer(challenge, requestedScopes, signal)
    const token =
      typeof response['token'] === 'string' && response['token'] !== '' ? response['token'] : response['access_token']
    if (typeof token !== 'string' || token === '')
      throw unauthenticated('no-token', 'authorization server did not include a token in the response')
    const seconds =
      typeof response['expires_in'] === 'number'
        ? Math.max(response['expires_in'], DEFAULT_TOKEN_SECONDS)
        : DEFAULT_TOKEN_SECONDS
    this.#tokens.set(key, { token, endsMs: this.#clock.monotonicMs() + seconds * 1000 })
    return token
  }

  async #askTokenServer(
    challenge: Challenge,
    scopes: readonly string[],
    signal?: AbortSignal,
  ): Promise<Readonly<Record<string, unknown>>> {
    const realm = URL.parse(challenge.parameters['realm'] ?? '')
    if (realm === null || !['http:', 'https:'].includes(realm.protocol))
      throw unauthenticated('no-token', `the registry's token server is not an HTTP URL: ${String(realm)}`)
    const service = challenge.parameters['service'] ?? ''
    const identity = this.#auth.identitytoken
    const method = identity === undefined || identity === '' ? 'GET' : 'POST'
    const headers: Record<string, string> = { ...DOWNLOAD_HEADERS }
    let body: string | null = null
    if (identity !== undefined && identity !== '') {
      headers['content-type'] = 'application/x-www-form-urlencoded'
      body = new URLSearchParams({
        grant_type: 'refresh_token',
        service,
        client_id: 'essaim',
        refresh_token: identity,
        scope: scopes.join(' '),
      }).toString()
    } else {
      if (service !== '') realm.searchParams.set('service', service)
      for (const scope of scopes) realm.searchParams.append('scope', scope)
      const basic = this.#basic()
      if (basic !== undefined) headers['authorization'] = basic
      if (this.#auth.username !== undefined && this.#auth.username !== '')
        realm.searchParams.set('account', this.#auth.username)
    }
    return await this.#ask(realm, method, headers, body, signal)
  }

  async #ask(
    realm: URL,
    method: 'GET' | 'POST',
    headers: Record<string, string>,
    body: string | null,
    signal?: AbortSignal,
  ): Promise<Readonly<Record<string, unknown>>> {
    const { authorization: _login, ...anonymous } = headers
    const send = (url: URL): Promise<Dispatcher.ResponseData> =>
      this.#dispatcher.request({
        origin: url.origin,
        path: `${url.pathname}${url.search}`,
        method,
        headers: url.origin === realm.origin ? headers : anonymous,
        body,
        ...(signal === undefined ? {} : { signal }),
      })
    let response: Dispatcher.ResponseData
    let text: string
    try {
      // The body of a POST is a credential too.
      response = await followRedirects(realm, send, ({ origin }) => method === 'GET' || origin === realm.origin)
      text = await readText(response, LONGEST_RESPONSE)
    } catch (error) {
      signal?.throwIfAborted()
      throw error instanceof EssaimError ? error : networkError(method, realm.origin + realm.pathname, error)
    }
    const { statusCode: status } = response
    if (status < 200 || status > 299)
      throw registryError({ status, url: realm, headers: response.headers, body: text }, this.#clock.wallMs())
    const document = unlessMalformed((): unknown => JSON.parse(text))
    if (typeof document !== 'object' || document === null)
      throw unauthenticated('no-token', 'unable to decode token response')
    return document as Readonly<Record<string, unknown>>
  }
}

/** Returns the start of the body as text. Discards everything after `limit` bytes. */
export async function readText(response: Dispatcher.ResponseData, limit: number): Promise<string> {
  const parts: Buffer[] = []
  let length = 0
  for await (const chunk of response.body as AsyncIterable<Buffer>) {
    parts.push(chunk)
    length += chunk.length
    if (length >= limit) break
  }
  return Buffer.concat(parts).subarray(0, limit).toString('utf8')
}
