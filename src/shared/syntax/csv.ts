/**
 * Parses the long form of --mount, --publish, --secret, --config and --network: `type=bind,source=/a,readonly`. A field
 * can be quoted as in CSV.
 */
import { invalidArgument } from '../base/errors.ts'

export function splitCsv(text: string): readonly string[] {
  const fields: string[] = []
  let field = ''
  let quoted = false
  for (const char of text) {
    if (char === '"') quoted = !quoted
    else if (char === ',' && !quoted) {
      fields.push(field)
      field = ''
    } else field += char
  }
  return [...fields, field]
}

/** Returns the keys in lower case, with their values. The value is undefined for a key without `=`. */
export function csvFields(text: string): readonly (readonly [key: string, value: string | undefined])[] {
  return splitCsv(text).map((part) => {
    const at = part.indexOf('=')
    return at < 0
      ? [part.trim().toLowerCase(), undefined]
      : [part.slice(0, at).trim().toLowerCase(), part.slice(at + 1)]
  })
}

export function flagError(flag: string, text: string, why: string): Error {
  return invalidArgument('flag-value', `invalid argument ${JSON.stringify(text)} for "--${flag}" flag: ${why}`)
}

/**
 * Parses a boolean field: `readonly`, `readonly=true` or `readonly=0`.
 * @throws invalid-argument `flag-value`
 */
export function csvBool(flag: string, text: string, key: string, value: string | undefined): boolean {
  if (value === undefined || ['true', '1', 't'].includes(value.toLowerCase())) return true
  if (['false', '0', 'f'].includes(value.toLowerCase())) return false
  throw flagError(flag, text, `invalid value for ${key}: ${value}`)
}
