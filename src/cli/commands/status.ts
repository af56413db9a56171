/** The commands `essaim status` and `essaim alert …`, which docker does not have. */
import { ALERT_FORMATS, type AlertTarget } from '../../shared/api-types/status.ts'
import type { ClusterStatus, NodeDrain, Problem } from '../../shared/api-types/status.ts'
import { failedPrecondition, unavailable } from '../../shared/base/errors.ts'
import type { Cli, CommandSpec, GroupSpec } from '../command.ts'
import { describeNewerImages } from '../../shared/api-types/newer-images.ts'
import { describeStopped } from '../../shared/api-types/stops.ts'
import { forEach } from '../each.ts'
import { renderListing, type Fields } from '../output/listing.ts'
import { LIST_FORMAT } from '../shared-options.ts'
import { Flags } from '../parse/given-flags.ts'
import { readTextFile, readValueFile } from '../text-files.ts'

const PROBLEM_FIELDS: Fields<Problem> = {
  ID: ['ID', ({ ID }) => ID],
  Severity: ['SEVERITY', ({ Severity }) => Severity],
  Kind: ['KIND', ({ Kind }) => Kind],
  Name: ['NAME', ({ Subject }) => Subject.Name],
  Message: ['MESSAGE', ({ Message }) => Message],
  Advice: ['ADVICE', ({ Advice }) => Advice],
  Services: ['SERVICES', ({ Services }) => Services.join()],
  Since: ['SINCE', ({ Since }) => Since ?? ''],
}

const count = (number: number, noun: string): string => `${number} ${noun}${number === 1 ? '' : 's'}`

function renderStatus({ Problems, Nodes, Services }: ClusterStatus): string {
  if (Problems.length === 0) return `No problems on ${count(Nodes, 'node')} with ${count(Services, 'service')}.\n`
  const indent = ' '.repeat(10)
  const blocks = Problems.map(({ Severity, Message, Advice, Services }) => {
    const affected = Services.length === 0 ? '' : `${indent}Affected: ${Services.join(', ')}\n`
    return `${Severity.toUpperCase().padEnd(indent.length)}${Message}\n${affected}${indent}${Advice}\n`
  })
  return blocks.join('\n')
}

function renderDrain({ Node, WaitsFor }: NodeDrain): string {
  const lines = [`The drain of ${Node} waits for:`, ...WaitsFor.map((wait) => `- ${wait}`)]
  return `${lines.join('\n')}\n\n`
}

const status: CommandSpec = {
  name: 'status',
  help: "List the cluster's problems; the exit status is 0 only if there is none",
  options: [LIST_FORMAT],
  async run(cli, _args, options) {
    const state = await cli.client().call('GET /status')
    const format = options['format'] as string | undefined
    const listing = { fields: PROBLEM_FIELDS, columns: '{{.Severity}}\t{{.Kind}}\t{{.Name}}\t{{.Message}}', format }
    if (state.Maintenance && !format) cli.stdout.write(`${state.Maintenance}\n\n`)
    if (!format) cli.stdout.write((state.Drains ?? []).map(renderDrain).join(''))
    cli.stdout.write(format ? renderListing(state.Problems, { ...listing, quiet: undefined }) : renderStatus(state))
    if (!format) for (const line of describeStopped(state.Stopped ?? [])) cli.stdout.write(`${line}\n`)
    if (!format) for (const each of state.NewerImages ?? []) cli.stderr.write(`${describeNewerImages(each)}\n`)
    if (state.Reminder && !format) cli.stderr.write(`${state.Reminder}\n`)
    return state.Problems.length === 0 ? 0 : 1
  },
}

const listTargets = (cli: Cli): Promise<readonly AlertTarget[]> => cli.client().call('GET /alerts')

const add: CommandSpec = {
  name: 'add',
  arguments: '<url>',
  help: 'Send alerts to a webhook or a mail server; "-" reads the URL from STDIN',
  options: [
    { flags: '--ca-cert <file>', help: 'Private certificate authority of the server' },
    { flags: '--from <address>', help: 'Sender of e-mails (default: the first recipient)' },
    { flags: '--name <string>', help: 'Name of the target (default: its type)' },
    { flags: '--to <list>', list: true, help: 'Recipient of e-mails' },
    { flags: '--type <string>', choices: ALERT_FORMATS, help: `${ALERT_FORMATS.join(', ')} (default: by the URL)` },
  ],
  async run(cli, [url = ''], options) {
    const flags = new Flags(options)
    const caCert = flags.text('ca-cert')
    const body = {
      URL: url === '-' ? (await readValueFile(url, cli.stdin)).trim() : url,
      Name: flags.text('name'),
      Format: flags.text('type'),
      To: flags.list('to'),
      From: flags.text('from'),
      CA: typeof caCert === 'string' ? readTextFile(caCert) : undefined,
    }
    const { Name } = await cli.client().call('POST /alerts/create', { body })
    cli.stdout.write(`${Name}\n`)
    return 0
  },
}

const TARGET_FIELDS: Fields<AlertTarget> = {
  Name: ['NAME', ({ Name }) => Name],
  Type: ['TYPE', ({ Format }) => Format],
  URL: ['SERVER', ({ URL }) => URL],
  To: ['TO', ({ To }) => To.join()],
  Error: ['ERROR', ({ Error }) => Error],
}

const ls: CommandSpec = {
  name: 'ls',
  aliases: ['list'],
  help: 'List the targets of alerts',
  options: [LIST_FORMAT],
  async run(cli, _args, options) {
    const format = options['format'] as string | undefined
    const columns = '{{.Name}}\t{{.Type}}\t{{.URL}}\t{{.To}}\t{{.Error}}'
    cli.stdout.write(
      renderListing(await listTargets(cli), { fields: TARGET_FIELDS, columns, format, quiet: undefined }),
    )
    return 0
  },
}

const rm: CommandSpec = {
  name: 'rm',
  aliases: ['remove'],
  arguments: '<name...>',
  help: 'Remove one or more targets',
  run: (cli, names) =>
    forEach(cli, names, async (name) => {
      await cli.client().call('DELETE /alerts/{name}', { params: { name } })
      cli.stdout.write(`${name}\n`)
    }),
}

const test: CommandSpec = {
  name: 'test',
  arguments: '[name...]',
  help: 'Send a test message to the named targets, or to all',
  async run(cli, named) {
    const names = named.length > 0 ? named : (await listTargets(cli)).map(({ Name }) => Name)
    if (names.length === 0)
      throw failedPrecondition('no-alert-target', 'there is no target: run "essaim alert add URL"')
    return forEach(cli, names, async (name) => {
      const reply = await cli.client().call('POST /alerts/{name}/test', { params: { name } })
      if (reply.Error !== '') throw unavailable('alert-undelivered', `${name}: ${reply.Error}`)
      cli.stdout.write(`${name}: sent\n`)
    })
  },
}

const alert: GroupSpec = { name: 'alert', help: 'Manage where alerts are sent', commands: [add, ls, rm, test] }

export default [status, alert]
