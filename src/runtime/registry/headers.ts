/** Reads the headers of a registry's responses. Pure. */

export function headerText(value: string | string[] | undefined): string {
  return Array.isArray(value) ? value.join(', ') : (value ?? '')
}

export interface Challenge {
  /** In lower case. */
  readonly scheme: string
  /** The keys are in lower case. */
  readonly parameters: Readonly<Record<string, string>>
}

/** Only this much of a header is parsed. Real registries send shorter ones. */
const LONGEST_HEADER = 16_384

/**
 * Returns all challenges in a `WWW-Authenticate` header. Ignores everything after a syntax error. Source: RFC 9110,
 * section 11; distribution's token authentication.
 */
export function parseChallenges(header: string): readonly Challenge[] {
  const challenges: { scheme: string; parameters: Record<string, string> }[] = []
  const pattern =
    /\s*(?:,\s*)?(?:([!#$%&'*+.^_`|~\w-]+)\s*=\s*(?:"((?:[^"\\]|\\.)*)"|([^\s,"]+))|([!#$%&'*+.^_`|~\w-]+)(?=\s|$|,))/y
  const text = header.slice(0, LONGEST_HEADER)
  while (pattern.lastIndex < text.length) {
    const match = pattern.exec(text)
    if (match === null) break
    const [, key, quoted, plain, scheme] = match
    if (scheme !== undefined) challenges.push({ scheme: scheme.toLowerCase(), parameters: {} })
    else if (key !== undefined) {
      const current = challenges.at(-1)
      if (current !== undefined)
        current.parameters[key.toLowerCase()] = quoted?.replaceAll(/\\(.)/g, '$1') ?? plain ?? ''
    }
  }
  return challenges
}
