/** Parses durations, times and sizes as Docker writes them. */

const UNIT_NS: Readonly<Record<string, number>> = { ns: 1, us: 1e3, µs: 1e3, ms: 1e6, s: 1e9, m: 60e9, h: 3_600e9 }
const UNIT_BYTES: Readonly<Record<string, number>> = { '': 1, b: 1, k: 1024, m: 1024 ** 2, g: 1024 ** 3, t: 1024 ** 4 }

/** Parses a duration of Go's form `1m30s`. Returns undefined for any other text. */
export function durationNs(text: string): number | undefined {
  if (text === '0') return 0
  if (!/^[-+]?((\d+(\.\d+)?|\.\d+)(ns|us|µs|ms|s|m|h))+$/.test(text)) return undefined
  let total = 0
  for (const [, value, unit] of text.matchAll(/([\d.]+)(ns|us|µs|ms|s|m|h)/g))
    total += Number(value) * (UNIT_NS[unit ?? ''] ?? 0)
  return Math.round(text.startsWith('-') ? -total : total)
}

/** Parses an age: a duration that may begin with days, such as `3d` or `1d12h`. */
export function ageNs(text: string): number | undefined {
  const [, days, rest] = /^(\d+)d(.*)$/.exec(text) ?? []
  if (days === undefined) return durationNs(text)
  const restNs = durationNs(rest || '0')
  return restNs === undefined ? undefined : Number(days) * 24 * 3_600e9 + restNs
}

/**
 * Parses a time as filters and parameters give it: seconds since the epoch, a date in RFC 3339 (UTC if it has no zone),
 * or a duration before `nowMs`. Returns nanoseconds since the epoch; undefined for any other text.
 */
export function instantNs(text: string, nowMs: number): bigint | undefined {
  const [, seconds, fraction] = /^(-?\d+)(?:\.(\d+))?$/.exec(text) ?? []
  // As in Go's `time.Unix`, the fraction also counts forwards from negative seconds.
  if (seconds !== undefined) return BigInt(seconds) * 1_000_000_000n + fractionNs(fraction)
  const agoNs = ageNs(text)
  if (agoNs === undefined) return dateNs(text)
  return Number.isFinite(agoNs) ? BigInt(Math.round(nowMs * 1_000)) * 1_000n - BigInt(agoNs) : undefined
}

function dateNs(text: string): bigint | undefined {
  if (!/^\d{4}-\d\d-\d\d/.test(text)) return undefined
  const ms = Date.parse(/T[\d:.]+$/.test(text) ? `${text}Z` : text)
  if (Number.isNaN(ms)) return undefined
  return BigInt(Math.floor(ms / 1_000)) * 1_000_000_000n + fractionNs(/:\d\d\.(\d+)/.exec(text)?.[1])
}

/** Converts the decimal places of a second. */
const fractionNs = (digits = ''): bigint => BigInt(digits.slice(0, 9).padEnd(9, '0'))

/** Converts nanoseconds to milliseconds. It keeps the microseconds, which a number can hold exactly. */
export const toMs = (ns: bigint): number => Number(ns / 1_000n) / 1_000

/** Parses a time like `instantNs`, and returns milliseconds since the epoch. */
export function instantMs(text: string, nowMs: number): number | undefined {
  const ns = instantNs(text, nowMs)
  return ns === undefined ? undefined : toMs(ns)
}

/** Parses a size such as `64m` or `1.5GiB`, in powers of 1024. Returns undefined for any other text. */
export function sizeBytes(text: string): number | undefined {
  const found = /^(\d+(?:\.\d+)?)\s*([bkmgt]?)(?:i?b)?$/i.exec(text.trim())
  const unit = UNIT_BYTES[(found?.[2] ?? '').toLowerCase()]
  return found?.[1] === undefined || unit === undefined ? undefined : Math.floor(Number(found[1]) * unit)
}

/** Formats nanoseconds like Go's durations: `1m30s`. */
export function formatDuration(nanoseconds: number): string {
  if (nanoseconds === 0) return '0s'
  if (nanoseconds < 1e3) return `${nanoseconds}ns`
  if (nanoseconds < 1e6) return `${nanoseconds / 1e3}µs`
  if (nanoseconds < 1e9) return `${nanoseconds / 1e6}ms`
  const seconds = nanoseconds / 1e9
  const hours = Math.floor(seconds / 3_600)
  const minutes = Math.floor((seconds % 3_600) / 60)
  const rest = `${Number((seconds % 60).toFixed(9))}s`
  return `${hours > 0 ? `${hours}h` : ''}${hours > 0 || minutes > 0 ? `${minutes}m` : ''}${rest}`
}

/** Formats bytes as Docker shows sizes, in powers of 1000: `1.23GB`. */
export function formatSize(bytes: number): string {
  const units = ['B', 'kB', 'MB', 'GB', 'TB', 'PB']
  const power = Math.min(Math.floor(Math.log10(Math.max(bytes, 1)) / 3), units.length - 1)
  return `${Number((bytes / 1_000 ** power).toPrecision(3))}${units[power] ?? ''}`
}

/** Formats milliseconds since the epoch in RFC 3339: `2027-01-31T03:00:00.000Z`. */
export const formatRfc3339 = (ms: number): string => new Date(ms).toISOString()

const MINUTE = 60
const HOUR = 60 * MINUTE
const DAY = 24 * HOUR
const WEEK = 7 * DAY
const MONTH = 30 * DAY
const YEAR = 365 * DAY

/** Formats a duration as `docker ps` does: "About a minute", "3 hours". */
export function humanDuration(seconds: number): string {
  const whole = (unit: number): string => String(Math.floor(seconds / unit))
  if (seconds < 1) return 'Less than a second'
  if (seconds < 2) return '1 second'
  if (seconds < MINUTE) return `${whole(1)} seconds`
  if (seconds < 2 * MINUTE) return 'About a minute'
  if (seconds < HOUR) return `${whole(MINUTE)} minutes`
  const hours = Math.round(seconds / HOUR)
  if (hours <= 1) return 'About an hour'
  if (hours < 48) return `${String(hours)} hours`
  const rounded = hours * HOUR
  if (rounded < 2 * WEEK) return `${Math.floor(rounded / DAY)} days`
  if (rounded < 2 * MONTH) return `${Math.floor(rounded / WEEK)} weeks`
  if (rounded < 2 * YEAR) return `${Math.floor(rounded / MONTH)} months`
  return `${whole(YEAR)} years`
}
