/** The commands `essaim alert …`, which docker does not have. */
import { describeSubscription, toTargetUpdate } from '../../shared/api-types/alert-subscriptions.ts'
import { ALERT_FORMATS, ALERT_SEVERITIES } from '../../shared/api-types/status.ts'
import type { AlertSeverity, AlertTarget } from '../../shared/api-types/status.ts'
import { failedPrecondition, invalidArgument, notFound, unavailable } from '../../shared/base/errors.ts'
import type { Cli, CommandSpec, GroupSpec } from '../command.ts'
import { forEach } from '../each.ts'
import { renderListing, type Fields } from '../output/listing.ts'
import { Flags } from '../parse/given-flags.ts'
import { LIST_FORMAT } from '../shared-options.ts'
import { readTextFile, readValueFile } from '../text-files.ts'

const listTargets = (cli: Cli): Promise<readonly AlertTarget[]> => cli.client().call('GET /alerts')

const SUBSCRIPTION_OPTIONS = [
  { flags: '--releases [bool]', bool: true, help: 'Also send each completed release and rollback' },
  {
    flags: '--severity <string>',
    choices: ALERT_SEVERITIES,
    help: 'Lowest severity to send: warning (as for a new target), critical, or none for only releases',
  },
  { flags: '--stack <list>', list: true, help: 'Send only what affects this stack' },
]

const readSubscription = (flags: Flags) => ({
  Stacks: flags.list('stack'),
  Severity: flags.text('severity') as AlertSeverity | undefined,
  Releases: flags.flag('releases'),
})

/** A misspelt name would silence the target. It is no error, because a stack may be deployed later. */
async function warnOfUnknownStacks(cli: Cli, { Name, Stacks = [] }: AlertTarget): Promise<void> {
  if (Stacks.length === 0) return
  const known = (await cli.client().call('GET /stacks')).map(({ Stack }) => Stack)
  for (const stack of Stacks.filter((each) => !known.includes(each)))
    cli.stderr.write(`There is no stack ${stack} yet. ${Name} hears of it once it is deployed.\n`)
}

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
    ...SUBSCRIPTION_OPTIONS,
  ],
  async run(cli, [url = ''], options) {
    const flags = new Flags(options)
    const caCert = flags.text('ca-cert')
    const subscription = readSubscription(flags)
    const body = {
      ...subscription,
      URL: url === '-' ? (await readValueFile(url, cli.stdin)).trim() : url,
      Name: flags.text('name'),
      Format: flags.text('type'),
      To: flags.list('to'),
      From: flags.text('from'),
      CA: typeof caCert === 'string' ? readTextFile(caCert) : undefined,
    }
    const target = await cli.client().call('POST /alerts/create', { body })
    // An earlier manager ignores the subscription, and would send everything.
    if (target.Severity === undefined && Object.values(subscription).some((value) => value !== undefined)) {
      await cli.client().call('DELETE /alerts/{name}', { params: { name: target.Name } })
      throw failedPrecondition(
        'feature-level',
        '--stack, --severity and --releases need a newer Essaim on the managers',
      )
    }
    cli.stdout.write(`${target.Name}\n`)
    await warnOfUnknownStacks(cli, target)
    return 0
  },
}

const update: CommandSpec = {
  name: 'update',
  arguments: '<name>',
  help: 'Change what a target gets; --stack replaces its list of stacks',
  options: [{ flags: '--all-stacks', help: 'Remove the limit to stacks' }, ...SUBSCRIPTION_OPTIONS],
  async run(cli, [name = ''], options) {
    const flags = new Flags(options)
    const { Stacks, Severity, Releases } = readSubscription(flags)
    const followsAll = flags.flag('all-stacks') === true
    if (followsAll && Stacks !== undefined)
      throw invalidArgument('bad-option', 'conflicting options: use either --stack or --all-stacks')
    const stored = (await listTargets(cli)).find(({ Name }) => Name === name)
    if (stored === undefined)
      throw notFound('no-such-alert-target', `alert target ${name} not found; "essaim alert ls" lists them`)
    const body = toTargetUpdate(stored, {
      Stacks: followsAll ? [] : (Stacks ?? stored.Stacks),
      Severity: Severity ?? stored.Severity,
      Releases: Releases ?? stored.Releases,
    })
    const target = await cli.client().call('POST /alerts/{name}/update', { params: { name }, body })
    cli.stdout.write(`${name}\n`)
    await warnOfUnknownStacks(cli, target)
    return 0
  },
}

const TARGET_FIELDS: Fields<AlertTarget> = {
  Name: ['NAME', ({ Name }) => Name],
  Type: ['TYPE', ({ Format }) => Format],
  URL: ['SERVER', ({ URL }) => URL],
  To: ['TO', ({ To }) => To.join()],
  Stacks: ['STACKS', ({ Stacks = [] }) => Stacks.join()],
  Severity: ['SEVERITY', ({ Severity = 'warning' }) => Severity],
  Releases: ['RELEASES', ({ Releases = false }) => Releases],
  Gets: ['GETS', describeSubscription],
  Error: ['ERROR', ({ Error }) => Error],
}

const ls: CommandSpec = {
  name: 'ls',
  aliases: ['list'],
  help: 'List the targets of alerts',
  options: [LIST_FORMAT],
  async run(cli, _args, options) {
    const format = options['format'] as string | undefined
    const columns = '{{.Name}}\t{{.Type}}\t{{.URL}}\t{{.To}}\t{{.Gets}}\t{{.Error}}'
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

const alert: GroupSpec = { name: 'alert', help: 'Manage where alerts are sent', commands: [add, ls, rm, test, update] }

export default [alert]
