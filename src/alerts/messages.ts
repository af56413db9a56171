/** Writes an alert in the form that each kind of target expects. Pure. Its text may quote a hostile container. */
import type { AlertMessage } from '../api-types/status.ts'
import { formatRfc3339 } from '../base/units.ts'
import type { DueMessage } from './ledger.ts'

const DISCORD_MAX_LENGTH = 2_000
const LISTED_SERVICES = 10

export function toMessage({ alert, state }: DueMessage, clusterId: string): AlertMessage {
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

export function createTestMessage(id: string, clusterId: string, nowMs: number): AlertMessage {
  const [Text, StartedAt] = ['Test: alerts of your Essaim cluster arrive here.', formatRfc3339(nowMs)]
  return { ID: id, State: 'test', Cluster: clusterId, Text, StartedAt, EndedAt: null, Problem: null }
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
      const content = Text.replaceAll(/[\\*_~`|[\]]/g, '\\$&')
        .slice(0, DISCORD_MAX_LENGTH)
        .toWellFormed()
      return post({ content, allowed_mentions: { parse: [] } })
    }
    case 'ntfy': {
      const isUrgent = State === 'firing' && Problem?.Severity === 'critical'
      const tags = State === 'firing' ? 'warning' : 'white_check_mark'
      return { method: 'POST', headers: { title: 'Essaim', priority: isUrgent ? 'high' : 'default', tags }, text: Text }
    }
    default:
      return post(message)
  }
}

/** A recovery answers its alert, so mail programs show both in one thread. */
export function toMail({ ID, State, Text, Cluster, Problem }: AlertMessage) {
  const formatId = (state: string): string => `<${ID}.${state}.${Problem?.Severity ?? 'none'}@${Cluster}.essaim>`
  return {
    subject: `[Essaim] ${(Text.split('\n')[0] ?? '').slice(0, 150)}`,
    text: `${Text}\n\nCluster: ${Cluster}\nAlert: ${ID}\n`,
    messageId: formatId(State),
    ...(State === 'resolved' && { inReplyTo: formatId('firing'), references: formatId('firing') }),
  }
}
