/** One token accepts all risks of a plan, and nothing else. See docs/design/releases.md#consent. */
import { ReleaseState } from '../../../../proto/gen/objects.ts'
import type { ReleaseRequest } from '../../../../proto/gen/releases.ts'
import type { ReleasePlan, ReleaseQuestion } from '../../../shared/api-types/releases.ts'
import { describeInvalidConsent, LOCAL_VARIABLES, toConsentToken } from '../../../shared/base/consent.ts'
import { conflict, failedPrecondition, invalidArgument } from '../../../shared/base/errors.ts'
import { CONSENT_LEVEL } from '../../../shared/base/feature-level.ts'
import type { ReadView } from '../../store/index.ts'
import { listReleases } from './records.ts'

export interface Risk extends ReleaseQuestion {
  /** What the token covers instead of the text. Needed if the text omits an object, or may differ in a retry. */
  readonly facts?: readonly (string | number)[]
}

export interface Consent {
  /** The token that the request lacks, or ''. */
  readonly missingToken: string
  /** For `Release.acceptedRisks`. */
  readonly acceptedRisks: readonly string[]
}

/** An error travels in a header of 16 KiB, in which each byte may take three. */
const MAX_LISTED_BYTES = 4_000

const toDigest = ({ ID, Text, facts }: Risk): string => toConsentToken(ID, [JSON.stringify(facts ?? Text)])

export function planConsent(view: ReadView, { stack, confirmed }: ReleaseRequest, risks: readonly Risk[]): Consent {
  const open = risks.filter(({ ID }) => ID !== LOCAL_VARIABLES || !confirmed.includes(ID)).map(toDigest)
  if (open.length === 0) return { missingToken: '', acceptedRisks: [] }

  const releases = listReleases(view, stack)
  const lastComplete = releases.find(({ state }) => state === ReleaseState.COMPLETE)
  // The numbers begin again after a stack was removed, but the ids of its services do not recur.
  const subject = JSON.stringify([stack, lastComplete?.number, lastComplete?.steps.map(({ serviceId }) => serviceId)])
  const toToken = (digests: readonly string[]): string => toConsentToken(subject, digests)
  // A failed attempt may have settled some of its risks, as by taking a port. Its token still accepts the others.
  const attempts = releases
    .filter(({ number }) => number > (lastComplete?.number ?? 0))
    .map(({ acceptedRisks }) => acceptedRisks)
  const accepted = [open, risks.map(toDigest), ...attempts].find(
    (digests) => confirmed.includes(toToken(digests)) && new Set(open).isSubsetOf(new Set(digests)),
  )
  if (accepted === undefined) return { missingToken: toToken(open), acceptedRisks: [] }
  return { missingToken: '', acceptedRisks: (view.cluster()?.featureLevel ?? 0) >= CONSENT_LEVEL ? accepted : [] }
}

/** @throws conflict `plan-changed`; failed-precondition `not-confirmed`; invalid-argument `bad-consent` */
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

/** The error has the fact `token` only if it lists every risk, one in each line after the first. */
function toRefusal(token: string, questions: readonly ReleaseQuestion[]): Error {
  const risks = questions.map(({ Text }) => Text).join('\n')
  if (Buffer.byteLength(risks) > MAX_LISTED_BYTES)
    return failedPrecondition('not-confirmed', 'nothing was changed, because the risks in the plan need its token')
  return failedPrecondition(
    'not-confirmed',
    `nothing was changed, because these risks need --confirm ${token}:\n${risks}`,
    { facts: { token } },
  )
}
