/**
 * The token with which a user accepts the risks that a command has shown. It is no secret, and grants no permission.
 */
import { hash } from 'node:crypto'
import { RELEASE_CHOICES, START_STOPPED } from './choices.ts'

/** The standing consent for a CI job that writes an env file with new values for each deployment. */
export const LOCAL_VARIABLES = 'local-variables'

/** The standing consents for the untracked files of one mounted path, for one secret or config, and for one service. */
const NAMED_CONSENT = /^(local-(files|secret|config)|repeat)=./

/** The id of the question about the differences from `docker stack deploy`. */
export const FIRST_DEPLOYMENT = 'first-deployment'

/** 96 bits. A deployer chooses parts of the risks, and must not find two lists of them with the same token. */
const TOKEN_LENGTH = 24
const TOKEN = RegExp(`^[0-9a-f]{${TOKEN_LENGTH}}$`)

/**
 * @param subject what would be changed, in its present state
 * @param risks in any order; without times, sizes or secrets
 */
export function toConsentToken(subject: string, risks: readonly string[]): string {
  return hash('sha256', JSON.stringify([subject, [...new Set(risks)].sort()])).slice(0, TOKEN_LENGTH)
}

export const isConsentToken = (text: string): boolean => TOKEN.test(text)

/** Returns whether a value of `--confirm` accepts one effect in every release. See `standingConsent` in ../risks. */
export const isStandingConsent = (text: string): boolean =>
  text === LOCAL_VARIABLES || text === START_STOPPED || NAMED_CONSENT.test(text)

/** Returns undefined if all values are valid. */
export function describeInvalidConsent(values: readonly string[]): string | undefined {
  const invalid = values.find(
    (each) => !isConsentToken(each) && !isStandingConsent(each) && !RELEASE_CHOICES.includes(each),
  )
  if (invalid === undefined) return undefined
  return `--confirm ${invalid} is not valid: the option takes the token that a refusal prints`
}
