/** Formats durations and sizes like Docker (docker/go-units). */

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
