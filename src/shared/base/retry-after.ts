/** Reads how long a server asks its client to wait. Pure. */

/** The longest rate limit of Let's Encrypt lasts a week. A longer Retry-After is shortened to that. */
const MAX_RETRY_AFTER_MS = 7 * 24 * 3_600_000

/**
 * Reads seconds or a date (RFC 9110, 10.2.3). A date is compared with the server's clock, if the reply has it. Returns
 * 0 without a valid header.
 */
export function parseRetryAfterMs(headers: NodeJS.Dict<string | string[]>, nowMs: number): number {
  const value = String(headers['retry-after'] ?? '')
  const waitMs = /^\d+$/.test(value)
    ? Number(value) * 1000
    : Date.parse(value) - (Date.parse(String(headers['date'])) || nowMs)
  return waitMs > 0 ? Math.min(waitMs, MAX_RETRY_AFTER_MS) : 0
}
