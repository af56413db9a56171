/** Formats durations and sizes like Docker (docker/go-units). */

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

const DECIMAL = ['B', 'kB', 'MB', 'GB', 'TB', 'PB'] as const
const BINARY = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'] as const

/** Formats a size in powers of 1000, such as 1.23MB, with `precision` significant digits. */
export function humanSize(bytes: number, precision = 4): string {
  return scaled(bytes, 1000, DECIMAL, precision)
}

/** Formats a size in powers of 1024, such as 1.17MiB. */
export function binarySize(bytes: number, precision = 4): string {
  return scaled(bytes, 1024, BINARY, precision)
}

function scaled(bytes: number, base: number, units: readonly string[], precision: number): string {
  let value = bytes
  let unit = 0
  while (value >= base && unit < units.length - 1) {
    value /= base
    unit += 1
  }
  return `${String(Number(value.toPrecision(precision)))}${units[unit] ?? ''}`
}

/**
 * Formats a time of the API as Go prints it in UTC, but in lower case, as Docker does. Removes zeros at the end of the
 * fraction.
 */
export function goInstant(instant: string): string {
  const [whole = '', fraction = ''] = instant.replace(/Z$/, '').split('.')
  const rest = fraction.replace(/0+$/, '')
  return `${whole.replace('T', ' ')}${rest === '' ? '' : `.${rest}`} +0000 utc`
}
