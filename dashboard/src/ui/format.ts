/** Formats numbers, times and commands for people. */
import { listedImage } from '../../../src/shared/syntax/image-reference.ts'

const scale = (value: number): string => String(Number(value.toFixed(value < 10 ? 1 : 0)))

/** Formats a number of CPU cores: `0.25 cores`. */
export function formatCores(cores: number): string {
  if (cores > 0 && cores < 0.01) return '< 0.01 cores'
  return Number.isInteger(cores) ? formatCount(cores, 'core') : `${cores.toFixed(cores < 10 ? 2 : 1)} cores`
}

/** Formats a share between 0 and 1: `37%`. */
export const formatPercent = (share: number): string => `${scale(share * 100)}%`

/** Formats `1 task` or `1,200 tasks`. */
export const formatCount = (count: number, one: string, many = `${one}s`): string =>
  `${count.toLocaleString('en')} ${count === 1 ? one : many}`

const LIST_FORMAT = new Intl.ListFormat('en-GB')

/** Formats `a, b and c`. Names beyond the limit are counted. */
export function formatList(names: readonly string[], limit = 4): string {
  const shown = names.length > limit ? [...names.slice(0, limit - 1), `${names.length - limit + 1} more`] : names
  return LIST_FORMAT.format(shown)
}

/** Formats a duration in its largest unit: `3 minutes`. */
export function formatSpan(ms: number): string {
  const seconds = Math.max(0, Math.floor(ms / 1_000))
  if (seconds < 60) return formatCount(seconds, 'second')
  if (seconds < 3_600) return formatCount(Math.floor(seconds / 60), 'minute')
  if (seconds < 48 * 3_600) return formatCount(Math.floor(seconds / 3_600), 'hour')
  return formatCount(Math.floor(seconds / 86_400), 'day')
}

/** Formats `3 minutes ago` or `in 2 hours`. */
export function formatAgo(atMs: number, nowMs: number): string {
  // The clocks of browser and cluster differ by a few seconds.
  if (Math.abs(nowMs - atMs) < 10_000) return 'just now'
  return atMs < nowMs ? `${formatSpan(nowMs - atMs)} ago` : `in ${formatSpan(atMs - nowMs)}`
}

/** Formats a time of the API, or milliseconds since the epoch, in the browser's time zone: `26 Dec 2026, 14:03:10`. */
export const formatTime = (at: string | number): string =>
  new Date(at).toLocaleString('en-GB', { dateStyle: 'medium', timeStyle: 'medium' })

/** Removes the digest from the name of an image, unless the name has no tag. */
export const formatImage = (image: string): string => listedImage(image).replace(/(sha256:\w{12})\w+$/, '$1')

/** Starts a message of the API with a capital, and ends it with a full stop. Not for a text that starts with a name. */
export const formatSentence = (text: string): string =>
  `${text.replace(/^[a-z](?!\S*_)/, (first) => first.toUpperCase())}${/[.!?]$|^$/.test(text) ? '' : '.'}`

/** Compares names so that `web.2` comes before `web.10`. */
export const compareNames = new Intl.Collator('en', { numeric: true }).compare
