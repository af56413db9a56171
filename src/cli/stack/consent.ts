/** The one question before a release. A script answers it with the plan's token. */
import type { ReleaseOptions, ReleasePlan } from '../../shared/api-types/releases.ts'
import {
  describeInvalidConsent,
  FIRST_DEPLOYMENT,
  isConsentToken,
  isStandingConsent,
} from '../../shared/releases/consent.ts'
import { failedPrecondition, invalidArgument } from '../../shared/base/errors.ts'
import { formatCommand } from '../../shared/syntax/shell.ts'
import type { Cli, OptionValues } from '../command.ts'
import { confirmed } from '../confirm.ts'
import { formatChanges, formatQuestions } from '../output/releases.ts'
import { listImpliedConsents, readConsents } from './options.ts'

/**
 * Shows the plan's risks, and asks at a terminal. Returns the fields that bind the release to the answer.
 *
 * @throws failed-precondition `unconfirmed`, `feature-level`; invalid-argument `bad-consent`
 */
export async function askForConsent(cli: Cli, plan: ReleasePlan, options: OptionValues): Promise<ReleaseOptions> {
  const given = readConsents(options)
  const implied = listImpliedConsents(options)
  const token = plan.Token ?? ''
  const questions = plan.Questions.filter(({ ID }) => !implied.includes(ID))
  const replacesData = options['data'] === true
  if (token !== '' && questions.some(({ ID }) => ID === FIRST_DEPLOYMENT)) cli.stderr.write(formatChanges(plan.Changes))
  if (token !== '') cli.stderr.write(formatQuestions(questions))

  const tokens = token === '' ? given.filter(isConsentToken) : [token]
  const consents = [...given.filter((each) => isStandingConsent(each) && !implied.includes(each)), ...tokens]
  const command = formatRepetition(
    cli,
    consents.flatMap((each) => ['--confirm', each]),
  )
  const advice = `Nothing was changed. ${token === '' ? 'Run' : 'To accept these risks, run'}:\n  ${command}`
  const problem = describeInvalidConsent(given)
  if (problem !== undefined) throw invalidArgument('bad-consent', `${problem}. ${advice}`)
  if (token !== '' && given.some(isConsentToken))
    cli.stderr.write('The token in --confirm is for other risks, or a release has completed since.\n')

  // The replaced data is kept, so a script needs no consent for that.
  const asksAboutData = replacesData && cli.stdin.isTTY && options['yes'] !== true
  const isAccepted = (token === '' && !asksAboutData) || (await askAtTerminal(cli, plan, asksAboutData))
  if (!isAccepted) throw failedPrecondition('unconfirmed', token === '' ? 'Nothing was changed' : advice)
  return { Confirmed: [...new Set([...given, ...tokens])], ...(replacesData && { PlanDigest: plan.Digest }) }
}

async function askAtTerminal(cli: Cli, plan: ReleasePlan, asksAboutData: boolean): Promise<boolean> {
  if (!cli.stdin.isTTY) return false
  const loss = 'The stack will no longer have what was written since then (--keep VOLUME leaves one as it is).'
  return await confirmed(cli, asksAboutData ? `${formatChanges(plan.Changes)}${loss} Continue?` : 'Continue?')
}

/** Returns the user's command without its `--confirm`, and with further flags. */
export function formatRepetition(
  { argv, passedWords = 0 }: Pick<Cli, 'argv' | 'passedWords'>,
  added: readonly string[],
): string {
  const flagsEnd = argv.length - passedWords
  const kept = argv
    .slice(0, flagsEnd)
    .filter((word, at) => !/^--(confirm(=.*)?)?$/.test(word) && argv[at - 1] !== '--confirm')
  const words = ['essaim', ...kept, ...added, ...argv.slice(flagsEnd)]
  return formatCommand(words)
}
