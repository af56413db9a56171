/**
 * Prints the result of `GET /logs`, for `stack logs` and for the options of `service logs` that Docker does not have.
 */
import type { LogLineJson, LogSearchMessage } from '../../shared/api-types/logs.ts'
import { unavailable } from '../../shared/base/errors.ts'
import { drained } from '../../shared/base/streams.ts'
import type { Cli, CommandSpec, ExitStatus, OptionSpec, OptionValues } from '../command.ts'
import { toOutputText } from '../output/terminal-text.ts'
import { parseInstant } from '../values.ts'
import { Flags } from '../parse/given-flags.ts'

export const LOG_OPTIONS: readonly OptionSpec[] = [
  { flags: '-f, --follow', help: 'Follow log output' },
  { flags: '--grep <pattern>', help: 'Show only lines that match a regular expression (Essaim only)' },
  { flags: '-i, --ignore-case', help: 'Ignore the case of letters in --grep (Essaim only)' },
  { flags: '--no-resolve', help: 'Do not map IDs to Names in output' },
  { flags: '--no-task-ids', help: 'Do not include task IDs in output' },
  { flags: '--no-trunc', help: 'Do not truncate output' },
  { flags: '--raw', help: 'Do not neatly format logs' },
  {
    flags: '--since <string>',
    help: 'Show logs since timestamp (e.g. "2013-01-02T13:23:37Z"), time of day (e.g. "14:30") or relative (e.g. "42m")',
  },
  { flags: '-n, --tail <string>', help: 'Number of lines to show from the end of the logs', default: 'all' },
  { flags: '-t, --timestamps', help: 'Show timestamps' },
  { flags: '--until <string>', help: 'Show logs before a timestamp or a relative time (Essaim only)' },
]

export const stackLogsCommand: CommandSpec = {
  name: 'logs',
  arguments: '[stack]',
  help: 'Fetch or search the logs of a stack, or without a name of the whole cluster (Essaim only)',
  options: LOG_OPTIONS,
  run: (cli, [stack], options) => printSearch(cli, stack === undefined ? {} : { stack }, options),
}

/**
 * Returns 1 if the lines of a node are missing.
 *
 * @throws unavailable `search-failed` if the search reports an error or ends early
 */
export async function printSearch(
  cli: Cli,
  subject: Readonly<Partial<Record<'service' | 'stack' | 'task', string>>>,
  options: OptionValues,
): Promise<ExitStatus> {
  const since = parseInstant(options['since'] as string | undefined, cli.now())
  const query = {
    service: subject.service ? [subject.service] : [],
    stack: subject.stack ? [subject.stack] : [],
    task: subject.task,
    since,
    until: parseInstant(options['until'] as string | undefined, cli.now(), since),
    grep: options['grep'] as string | undefined,
    ignoreCase: options['ignoreCase'] === true,
    tail: options['tail'] === 'all' ? undefined : new Flags(options).integer('tail'),
    follow: options['follow'] === true,
  }
  const messages = cli.client().lines('GET /logs', { query, signal: cli.signal })
  return printMessages(cli, messages, (line) => `${formatPrefix(line, options)}${line.Text}\n`)
}

/**
 * Prints the messages of `GET /logs`. Returns 1 if the lines of a node are missing.
 *
 * @param format returns a line's text with its line feed, or '' to leave it out
 * @param onSearched runs between the stored lines and the new ones
 * @throws unavailable `search-failed` if the search reports an error or ends early
 */
export async function printMessages(
  cli: Cli,
  messages: AsyncIterable<LogSearchMessage & { readonly error?: string }>,
  format: (line: LogLineJson) => string,
  onSearched?: () => Promise<unknown>,
): Promise<number> {
  const warnings = new Set<string>()
  let isComplete = false
  for await (const { Lines = [], Missing, Searched, error } of messages) {
    if (error !== undefined) throw unavailable('search-failed', error)
    // All lines go to standard output, so that a pipe gets the whole result.
    const text = Lines.map(format).join('')
    if (!cli.stdout.write(toOutputText(cli.stdout, text))) await drained(cli.stdout)
    if (Searched === true) await onSearched?.()
    isComplete ||= Searched === true
    if (Missing === undefined) continue
    // Each task of a lost node gives the same reason.
    const warning = `warning: lines of node ${Missing.Node} are missing: ${Missing.Reason}\n`
    if (!warnings.has(warning)) cli.stderr.write(toOutputText(cli.stderr, warning))
    warnings.add(warning)
  }
  if (!isComplete) throw unavailable('search-failed', 'the search has ended early')
  return warnings.size > 0 ? 1 : 0
}

function formatPrefix(line: LogLineJson, options: OptionValues): string {
  const time = options['timestamps'] === true ? `${line.Time} ` : ''
  if (options['raw'] === true) return time
  const [service, node] = options['resolve'] === false ? [line.ServiceID, line.NodeID] : [line.Service, line.Node]
  const task =
    options['taskIds'] === false ? '' : `.${options['trunc'] === false ? line.TaskID : line.TaskID.slice(0, 12)}`
  return `${time}${service}.${line.Slot || line.NodeID}${task}@${node}    | `
}
