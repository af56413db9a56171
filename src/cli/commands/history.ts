/** The command `essaim history`. For the name of an image, it is `docker history`. */
import { HISTORY_LEVELS, type HistoryEntry, type HistoryLevel } from '../../shared/api-types/history.ts'
import { hasClass, notFound } from '../../shared/base/errors.ts'
import type { Cli, CommandSpec } from '../command.ts'
import { history as imageHistory } from '../image/list.ts'
import { formatChange, formatLocalTime } from '../output/history.ts'
import { renderListing, type Fields } from '../output/listing.ts'
import { parseInstant } from '../values.ts'
import { Flags } from '../parse/given-flags.ts'

const OWN_OPTIONS = [
  { flags: '--level <string>', choices: HISTORY_LEVELS, help: 'Lowest level to show ("info", "warning", "error")' },
  { flags: '--since <string>', help: 'Show what happened since a time (2026-01-02T13:23:37Z) or an age (default 24h)' },
  { flags: '-n, --tail <int>', help: 'Number of entries to show from the end (default 200)' },
  { flags: '--until <string>', help: 'Show what happened before a time or an age' },
]

const history: CommandSpec = {
  name: 'history',
  arguments: '[name]',
  usage: '[SERVICE|STACK|NODE|VOLUME|IMAGE]',
  knownAs: ['image history', 'history'],
  help: 'Show what happened in the cluster, or the history of an image',
  options: [...OWN_OPTIONS, ...(imageHistory.options ?? [])],
  async run(cli, [name], options) {
    const isForCluster = ['level', 'since', 'tail', 'until'].some((flag) => options[flag] !== undefined)
    if (name !== undefined && !isForCluster && !(await hasHistory(cli, name)))
      return imageHistory.run(cli, [name], options)
    const [since, until] = ['since', 'until'].map((flag) => {
      const text = options[flag] as string | undefined
      return parseInstant(text, cli.now()) ?? text
    })
    const query = {
      name,
      since,
      until,
      level: options['level'] as HistoryLevel | undefined,
      tail: new Flags(options).integer('tail'),
    }
    const { Entries, Truncated } = await cli.client().call('GET /history', { query })
    if (name !== undefined && Entries.length === 0 && !(await hasHistory(cli, name)))
      throw notFound('no-history', `no service, stack, node or volume ${name} has a history`)
    const format = options['format'] as string | undefined
    if (Truncated) cli.stderr.write('Earlier entries or repetitions are left out: use --tail or --until.\n')
    if (format) cli.stdout.write(renderListing(Entries, { fields: FIELDS, columns: '{{.Time}}\t{{.Text}}', format }))
    else if (Entries.length === 0)
      cli.stderr.write('Nothing happened in this time. To look further back, use --since.\n')
    else cli.stdout.write(Entries.map(formatEntry).join(''))
    return 0
  },
}

/** Workers, and engines that are not Essaim, have only images. */
async function hasHistory(cli: Cli, name: string): Promise<boolean> {
  if (/[:/]/.test(name)) return false
  try {
    const query = { name, since: '0', tail: 1 }
    return (await cli.client().call('GET /history', { query })).Entries.length > 0
  } catch (error) {
    if (hasClass(error, 'not-found', 'unavailable')) return false
    throw error
  }
}

const FIELDS: Fields<HistoryEntry> = {
  ...Object.fromEntries(
    (['Time', 'LastTime', 'Count', 'Kind', 'Level', 'Text', 'Service', 'Stack', 'User', 'Task'] as const).map(
      (name) => [name, [name.toUpperCase(), (entry: HistoryEntry) => String(entry[name] ?? '')]],
    ),
  ),
  Nodes: ['NODES', ({ Nodes }) => Nodes.join(', ')],
  Changes: ['CHANGES', ({ Changes = [] }) => Changes.map(formatChange).join(', ')],
  Logs: ['LOGS', ({ Logs = [] }) => Logs.join('\n')],
}

const MARKS = { info: ' ', warning: '!', error: '✗' }

function formatEntry(entry: HistoryEntry): string {
  const { Time, LastTime, Count, Level, Text, User, Nodes, Changes = [], Logs = [] } = entry
  const notes = [
    User && `by ${User}`,
    Nodes.some((node) => !Text.includes(node)) && `on ${Nodes.join(', ')}`,
    Count > 1 &&
      `${Count} times${LastTime.slice(0, 19) === Time.slice(0, 19) ? '' : ` until ${formatLocalTime(LastTime)}`}`,
  ].filter((note) => typeof note === 'string')
  const start = `${formatLocalTime(Time)} ${MARKS[Level]} `
  const details = [...Changes.map(formatChange), ...Logs.map((line) => `| ${line}`)]
  return [
    `${start}${Text}${notes.length > 0 ? ` [${notes.join('; ')}]` : ''}\n`,
    ...details.map((line) => `${' '.repeat(start.length + 2)}${line}\n`),
  ].join('')
}

export default [history]
