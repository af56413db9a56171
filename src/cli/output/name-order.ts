/** The order of names in lists. */

/** `localeCompare` with options would make a new one for each comparison. */
let collator: Intl.Collator | undefined

/** Compares numbers in texts by value, so that `web.2` comes before `web.10`. */
export function compareNames(a: string, b: string): number {
  collator ??= new Intl.Collator('en', { numeric: true })
  return collator.compare(a, b)
}
