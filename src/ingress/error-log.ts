/** Chooses the failed and slow requests that are logged by default, and removes possible secrets from them. */
import type { AccessLogEntry } from '../shared/api-types/http.ts'
import type { Clock } from '../shared/base/clock.ts'
import { RateLimit } from '../shared/base/rate-limit.ts'
import type { LoggedRequest } from './haproxy/index.ts'
import { SLOW_MS } from './task-meter.ts'

const MAX_KEYS = 2_000
const MAX_URL_LENGTH = 300
/** A word, a number of up to five digits, or a word with a short number such as `v2`. */
const PLAIN_WORD = /^([A-Z]?[a-z]{0,15}|[a-z]{1,6}\d{1,2}|\d{1,5})$/

/** Up to three words, such as `getUser`. */
const CAMEL_CASE = /^(?=.{4,15}$)[A-Z]?[a-z]{2,}([A-Z][a-z]+){1,2}$/
/** Random strings often have such a run of consonants, and words rarely do. */
const CONSONANTS = /[b-df-hj-np-tv-xz]{6}/i
/** A date has eight digits. More may be the number of a card or a phone. */
const MAX_DIGITS = 8

function isReadable(segment: string): boolean {
  if (CONSONANTS.test(segment) || segment.replaceAll(/\D/g, '').length > MAX_DIGITS) return false
  const words = segment.split(/[-_.]/)
  if (words.every((word) => PLAIN_WORD.test(word))) return true
  // In base64, "-" and "_" would divide a token into short words.
  return segment.split('.').every((word) => PLAIN_WORD.test(word) || CAMEL_CASE.test(word))
}

/** Returns the name of a stack's log. No service or container can have it. */
export const toStackLogName = (stack: string): string => `stack:${stack}`

/** Replaces each segment of the path that may be a token or an email address by `*`. */
export function maskUrl(url: string): string {
  const [scheme = '', , host = '', ...segments] = url.split('/')
  const masked = segments.map((segment) => (isReadable(segment) ? segment : '*'))
  return [scheme, '', host, ...masked].join('/').slice(0, MAX_URL_LENGTH)
}

/** Time in a planned pause does not count, because it says nothing about the page. */
export function isFailedOrSlow({ status, latencyMs, durationMs, heldMs, server }: LoggedRequest): boolean {
  const waitedMs = latencyMs >= 0 ? latencyMs : durationMs - heldMs
  return status >= 500 || (server !== '' && waitedMs > SLOW_MS)
}

export class ErrorLogFilter {
  /** One broken page, or long polls, must not hide the other pages. */
  readonly #perPage: RateLimit
  readonly #perService: RateLimit

  constructor(components: { readonly clock: Clock }) {
    this.#perPage = new RateLimit(components, { perSecond: 1 / 60, burst: 3, maxKeys: MAX_KEYS })
    this.#perService = new RateLimit(components, { perSecond: 1, burst: 30, maxKeys: MAX_KEYS })
  }

  /** Returns the entry as it may be logged, or undefined if a rate limit is reached. */
  admit(service: string, entry: AccessLogEntry): AccessLogEntry | undefined {
    const URL = maskUrl(entry.URL)
    // /product/1 and /product/2 are one page.
    const page = URL.replaceAll(/\d+/g, '0')
    const isAdmitted = this.#perPage.take(`${service} ${entry.Status} ${page}`) && this.#perService.take(service)
    return isAdmitted ? { ...entry, URL, Client: '' } : undefined
  }
}
