/** Derives and checks the token that accepts exactly the risks of one plan. See docs/design/releases.md#consent. */
import { ReleaseOrigin, ReleaseState, type Release } from '../../../../../proto/gen/objects.ts'
import type { ReleaseRequest } from '../../../../../proto/gen/releases.ts'
import type { ReleasePlan, ReleaseQuestion } from '../../../../shared/api-types/releases.ts'
import { describeInvalidConsent, toConsentToken } from '../../../../shared/releases/consent.ts'
import { conflict, failedPrecondition, invalidArgument } from '../../../../shared/base/errors.ts'
import { formatRiskLines, type RiskQuestion } from '../../../../shared/risks/index.ts'
import type { ReadView } from '../../../store/index.ts'
import { listReleases } from '../model/records.ts'

export interface Consent {
  /** The token that the request lacks, or ''. */
  readonly missingToken: string
  /** For `Release.acceptedRisks`. */
  readonly acceptedRisks: readonly string[]
}

/** The error must fit into a header of 16 KiB, where encoding can triple its size. */
const MAX_LISTED_BYTES = 4_000

const toDigest = ({ ID, Text, facts }: RiskQuestion): string => toConsentToken(ID, [JSON.stringify(facts ?? Text)])

/** Finds out whether the request accepts all of these risks, by a token or by standing consents. */
export function planConsent(
  view: ReadView,
  { stack, confirmed }: ReleaseRequest,
  risks: readonly RiskQuestion[],
): Consent {
  const hasStandingConsent = ({ standingConsent }: RiskQuestion): boolean =>
    standingConsent !== undefined && confirmed.includes(standingConsent)
  const open = risks.filter((risk) => !hasStandingConsent(risk)).map(toDigest)
  if (open.length === 0) return { missingToken: '', acceptedRisks: [] }

  const releases = listReleases(view, stack)
  const lastComplete = findLastDeployed(releases)
  // Include the service ids: release numbers restart when a stack is recreated, but ids never repeat.
  const subject = JSON.stringify([stack, lastComplete?.number, lastComplete?.steps.map(({ serviceId }) => serviceId)])
  const toToken = (digests: readonly string[]): string => toConsentToken(subject, digests)
  // Some risks of a failed attempt may be gone, for example because it has already taken a port. Its token stays valid
  // for the remaining risks.
  const attempts = releases
    .filter(({ number }) => number > (lastComplete?.number ?? 0))
    .map(({ acceptedRisks }) => acceptedRisks)
  // A user may add a standing consent after the refusal, so the token for all risks is valid too.
  const candidates = [open, risks.map(toDigest), ...attempts]
  const coversOpenRisks = (digests: readonly string[]): boolean => new Set(open).isSubsetOf(new Set(digests))
  const accepted = candidates.find((digests) => confirmed.includes(toToken(digests)) && coversOpenRisks(digests))
  if (accepted === undefined) return { missingToken: toToken(open), acceptedRisks: [] }
  return { missingToken: '', acceptedRisks: accepted }
}

/**
 * Returns the release whose completion has made the earlier tokens expire. A recorded change of single services
 * completes some seconds later, often between a refusal and its confirmation. So it counts only once such records may
 * have displaced a deployment from the history.
 *
 * @param releases the newest first
 */
function findLastDeployed(releases: readonly Release[]): Release | undefined {
  const complete = releases.filter(({ state }) => state === ReleaseState.COMPLETE)
  const deployed = complete.find(({ origin }) => origin !== ReleaseOrigin.SERVICES)
  return deployed ?? (releases.at(-1)?.number === 1 ? undefined : complete[0])
}

/**
 * Checks that the plan is still the plan that the user saw, and that the request accepts all of its risks.
 * @throws conflict `plan-changed`; failed-precondition `not-confirmed`; invalid-argument `bad-consent`
 */
export function requireConsent(
  { Digest, Questions, Token }: ReleasePlan,
  { planDigest, confirmed }: ReleaseRequest,
): void {
  if (planDigest !== '' && planDigest !== Digest)
    throw conflict(
      'plan-changed',
      'the stack has changed since the plan was made; look at the new plan, and deploy again',
    )
  if (Token) throw toRefusal(Token, Questions)
  const problem = describeInvalidConsent(confirmed)
  if (problem !== undefined) throw invalidArgument('bad-consent', `${problem}; repeat the command without it`)
}

/**
 * Creates the error `not-confirmed`, which lists the risks after its first line. If the list is too long, the
 * error omits both the risks and the fact `token`.
 */
function toRefusal(token: string, questions: readonly ReleaseQuestion[]): Error {
  const risks = formatRiskLines(questions).join('\n')
  if (Buffer.byteLength(risks) > MAX_LISTED_BYTES)
    return failedPrecondition('not-confirmed', 'nothing was changed, because the risks in the plan need its token')
  return failedPrecondition(
    'not-confirmed',
    `nothing was changed, because these risks need --confirm ${token}:\n${risks}`,
    { facts: { token } },
  )
}
