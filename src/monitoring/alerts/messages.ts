/** Writes an alert in the form that each kind of target expects. Pure. Its text may quote a hostile container. */
import type { AlertMessage, AlertNotice, Problem, ReleaseNotice } from '../../shared/api-types/status.ts'
import { formatRfc3339 } from '../../shared/base/units.ts'
import type { DueAlert, DueMessage } from './ledger.ts'
import type { ReleaseEntry } from './releases.ts'

/** Discord refuses a longer message. */
const DISCORD_MAX_LENGTH = 2_000
/** ntfy turns a message of 4,096 bytes into an attachment, or refuses it. */
const NTFY_MAX_BYTES = 4_095
const CUT_MARK = '… (shortened)'
const LISTED_SERVICES = 10
const LISTED_NOTICES = 10

/** A fault of a machine is the likely cause of other failures at the same time. A fault of a plain container is not. */
const isOfMachine = ({ Subject, Kind }: Problem): boolean =>
  Subject.Type === 'node' && Kind !== 'crash-loop' && Kind !== 'out-of-memory'
const rank = ({ alert: { problem } }: DueAlert): number =>
  (problem.Severity === 'critical' ? 0 : 2) + (isOfMachine(problem) || problem.Subject.Type === 'cluster' ? 0 : 1)

/**
 * Returns one message about problems that have all begun, about problems that have all ended, or about releases.
 *
 * @throws Error if there are no alerts
 */
export function toMessage(round: readonly DueMessage[], clusterId: string): AlertMessage {
  const sorted = round.filter((due) => due.state !== 'release').sort((a, b) => rank(a) - rank(b))
  const releases = round.filter((due) => due.state === 'release').map(({ entry }) => toReleaseNotice(entry, clusterId))
  const Alerts = [...sorted.map((due) => toNotice(due, clusterId)), ...releases.reverse()]
  const [first] = Alerts
  if (first === undefined) throw new Error('a message needs an alert')
  if (Alerts.length === 1) return { ...first, Alerts }
  if (first.State === 'release') {
    const lines = [`${Alerts.length} releases, the newest first:`, ...formatList(Alerts.map(({ Text }) => Text))]
    return { ...first, Text: lines.join('\n'), Alerts }
  }
  const problems = sorted.map(({ alert }) => alert.problem)
  const listed = formatList(problems.map(({ Message }) => Message))
  const lines =
    first.State === 'firing'
      ? [...formatHeadline(problems), ...listed, '"essaim status" has advice for each.']
      : [`Resolved: ${problems.length} problems.`, ...listed]
  return { ...first, Text: lines.join('\n'), Alerts }
}

function formatList(texts: readonly string[]): readonly string[] {
  const more = texts.length > LISTED_NOTICES ? [`and ${texts.length - LISTED_NOTICES} more.`] : []
  return [...texts.slice(0, LISTED_NOTICES), ...more].map((text) => `- ${text}`)
}

/** Names the fault of a machine, or else the reason that most problems share. */
function formatHeadline(problems: readonly Problem[]): readonly string[] {
  const toReason = ({ Reason = '' }: Problem): string => Reason
  const [[reason, sharing] = ['', []]] = [...Map.groupBy(problems, toReason)]
    .filter(([text]) => text !== '')
    .sort(([, a], [, b]) => b.length - a.length)
  const title = `${problems[0]?.Severity === 'critical' ? 'Critical' : 'Warning'}: ${problems.length} problems`
  const machine = problems.find(isOfMachine)
  if (machine) return [`${title}, among them: ${machine.Message}`, machine.Advice]
  if (sharing.length < 2) return [`${title}.`]
  return [
    `${title}, ${sharing.length === problems.length ? 'all' : `${sharing.length} of them`} with one cause: ${reason}.`,
  ]
}

function toNotice({ alert, state }: DueAlert, clusterId: string): AlertNotice {
  const { id, problem, startedMs, endedMs } = alert
  const { Message, Advice, Services, Severity } = problem
  const more = Services.length > LISTED_SERVICES ? ` and ${Services.length - LISTED_SERVICES} more` : ''
  const affected = Services.length === 0 ? [] : [`Affected: ${Services.slice(0, LISTED_SERVICES).join(', ')}${more}.`]
  const minutes = Math.max(1, Math.round((endedMs - startedMs) / 60_000))
  const lines =
    state === 'firing'
      ? [`${Severity === 'critical' ? 'Critical' : 'Warning'}: ${Message}`, ...affected, Advice]
      : [`Resolved after ${minutes} min: ${Message}`]
  return {
    ID: id,
    State: state,
    Cluster: clusterId,
    Text: lines.join('\n'),
    StartedAt: formatRfc3339(startedMs),
    EndedAt: state === 'firing' ? null : formatRfc3339(endedMs),
    Problem: problem,
  }
}

function toReleaseNotice({ id, release, startedMs, endedMs }: ReleaseEntry, clusterId: string): AlertNotice {
  return {
    ID: id,
    State: 'release',
    Cluster: clusterId,
    Text: formatRelease(release),
    StartedAt: formatRfc3339(startedMs),
    EndedAt: formatRfc3339(endedMs),
    Problem: null,
    Release: release,
  }
}

function formatRelease({ Stack, Number, Outcome, RollbackTo, User, Commit, CommitSubject }: ReleaseNotice): string {
  const outcome = {
    deployed: 'is complete',
    rollback: `is complete, as a rollback to release ${RollbackTo}`,
    reverted: 'did not complete, and has rolled back',
  }[Outcome]
  // The suffix "-dirty" stays.
  const shortCommit = Commit.replace(/^([\da-f]{12})[\da-f]+/, '$1')
  const commit = Commit && ` Commit ${shortCommit}${CommitSubject ? `: ${CommitSubject}` : '.'}`
  return `Release ${Number} of ${Stack}${User && ` by ${User}`} ${outcome}.${commit}`
}

export function createTestMessage(id: string, clusterId: string, nowMs: number): AlertMessage {
  const Text = 'Test: alerts of your Essaim cluster arrive here.'
  const StartedAt = formatRfc3339(nowMs)
  return { ID: id, State: 'test', Cluster: clusterId, Text, StartedAt, EndedAt: null, Problem: null, Alerts: [] }
}

export interface WebhookRequest {
  readonly method: string
  readonly headers: Readonly<Record<string, string>>
  readonly json?: unknown
  readonly text?: string
}

export function toWebhookRequest(format: string, message: AlertMessage): WebhookRequest {
  const { Text, State, Problem } = message
  const post = (json: unknown): WebhookRequest => ({
    method: 'POST',
    headers: { 'content-type': 'application/json' },
    json,
  })
  switch (format) {
    case 'heartbeat':
      return { method: 'GET', headers: {} }
    case 'slack':
      // In angle brackets, a text could notify a whole channel or hide a link.
      return post({ text: Text.replaceAll('&', '&amp;').replaceAll('<', '&lt;').replaceAll('>', '&gt;') })
    case 'discord': {
      const escaped = Array.from(Text, (character) => character.replace(/[\\*_~`|[\]]/, '\\$&'))
      const content = joinWithin(escaped, DISCORD_MAX_LENGTH, ({ length }) => length)
      return post({ content, allowed_mentions: { parse: [] } })
    }
    case 'ntfy': {
      const isUrgent = State === 'firing' && Problem?.Severity === 'critical'
      const tags = State === 'firing' ? 'warning' : 'white_check_mark'
      const text = joinWithin(Array.from(Text), NTFY_MAX_BYTES, (piece) => Buffer.byteLength(piece))
      return { method: 'POST', headers: { title: 'Essaim', priority: isUrgent ? 'high' : 'default', tags }, text }
    }
    default:
      return post(message)
  }
}

/** Joins the pieces. If they exceed the limit, it cuts between two of them, and marks the cut. */
function joinWithin(pieces: readonly string[], limit: number, sizeOf: (text: string) => number): string {
  const whole = pieces.join('')
  if (sizeOf(whole) <= limit) return whole
  let size = sizeOf(CUT_MARK)
  const excess = pieces.findIndex((piece) => (size += sizeOf(piece)) > limit)
  return pieces.slice(0, excess).join('') + CUT_MARK
}

/** A recovery is a reply to its alert, so mail programs show both in one thread. */
export function toMail({ ID, State, Text, Cluster, Problem }: AlertMessage) {
  const formatId = (state: string): string => `<${ID}.${state}.${Problem?.Severity ?? 'none'}@${Cluster}.essaim>`
  return {
    subject: `[Essaim] ${(Text.split('\n')[0] ?? '').slice(0, 150)}`,
    text: `${Text}\n\nCluster: ${Cluster}\nAlert: ${ID}\n`,
    messageId: formatId(State),
    ...(State === 'resolved' && { inReplyTo: formatId('firing'), references: formatId('firing') }),
  }
}
