/** The command `essaim dashboard`, which docker does not have. */
import type { DashboardSession, DashboardStatus } from '../../shared/api-types/dashboard.ts'
import { invalidArgument } from '../../shared/base/errors.ts'
import type { Cli, CommandSpec, GroupSpec } from '../command.ts'
import { forEach } from '../each.ts'
import { renderListing, type Fields } from '../output/listing.ts'
import { LIST_FORMAT } from '../shared-options.ts'

const serve: CommandSpec = {
  name: 'serve',
  help: 'Serve the dashboard on this machine, and print a link to it (the default)',
  options: [{ flags: '-p, --port <port>', help: 'Port on 127.0.0.1 (default: any free one)' }],
  async run(cli, _args, { port = '0' }) {
    if (!/^\d+$/.test(String(port)) || Number(port) > 65_535)
      throw invalidArgument('bad-option', `invalid argument "${String(port)}" for "--port": use 1 to 65535`)
    const { serveLocalDashboard } = await import('../local-dashboard.ts')
    await serveLocalDashboard(cli, Number(port))
    return 0
  },
}

function printStatus(cli: Cli, { URL, Warnings }: DashboardStatus): number {
  cli.stdout.write(`Dashboard: ${URL || 'disabled'}\n`)
  for (const warning of Warnings) cli.stderr.write(`WARNING: ${warning}\n`)
  return 0
}

const enable: CommandSpec = {
  name: 'enable',
  help: 'Let the managers serve the dashboard through the HTTP ingress',
  options: [{ flags: '--domain <string>', help: 'Host name whose DNS records lead to the managers' }],
  async run(cli, _args, { domain: Domain }) {
    if (typeof Domain !== 'string')
      throw invalidArgument('bad-option', '"--domain" is required: use a host name such as cluster.example.org')
    printStatus(cli, await cli.client().call('POST /dashboard/enable', { body: { Domain } }))
    cli.stdout.write(
      'Its DNS records must lead to the managers, and to no worker. "essaim http status" shows its certificate.\n' +
        'To log in, run "essaim dashboard link USER". To create a user, run "essaim user add USER --role admin".\n',
    )
    return 0
  },
}

const disable: CommandSpec = {
  name: 'disable',
  help: 'Stop serving the dashboard on the managers, and end all sessions',
  run: async (cli) => printStatus(cli, await cli.client().call('POST /dashboard/disable')),
}

const status: CommandSpec = {
  name: 'status',
  help: 'Show where the managers serve the dashboard',
  run: async (cli) => printStatus(cli, await cli.client().call('GET /dashboard')),
}

const link: CommandSpec = {
  name: 'link',
  arguments: '[user]',
  help: 'Print a link that logs you or another user in, once',
  options: [{ flags: '-q, --quiet', help: 'Only display the link, without a QR code' }],
  async run(cli, [User], { quiet }) {
    const reply = await cli.client().call('POST /dashboard/links', { body: { User } })
    if (quiet !== true) {
      const { renderUnicodeCompact } = await import('uqr')
      // White on black in every terminal: not every camera reads an inverted code.
      const paint = (line: string): string => (cli.stdout.isTTY ? `\u001b[97;40m${line}\u001b[0m` : line)
      cli.stdout.write(`${renderUnicodeCompact(reply.URL, { border: 2 }).split('\n').map(paint).join('\n')}\n\n`)
      cli.stdout.write(`This link logs in ${reply.User}. It works once, until ${formatTime(reply.Expires)}:\n`)
    }
    cli.stdout.write(`${reply.URL}\n`)
    return 0
  },
}

const formatTime = (time: string): string => `${time.slice(0, 10)} ${time.slice(11, 16)} UTC`

const SESSION_FIELDS: Fields<DashboardSession> = {
  ID: ['ID', ({ ID }) => ID],
  User: ['USER', ({ User }) => User],
  Browser: ['BROWSER', ({ Started, Browser }) => (Started ? Browser : '(unused link)')],
  Address: ['ADDRESS', ({ Address }) => Address],
  Created: ['CREATED', ({ Created }) => formatTime(Created)],
  Expires: ['EXPIRES', ({ Expires }) => formatTime(Expires)],
}

const sessions: CommandSpec = {
  name: 'sessions',
  help: 'List sessions and unused links',
  options: [LIST_FORMAT, { flags: '-q, --quiet', help: 'Only display IDs' }],
  async run(cli, _args, { format, quiet }) {
    const listing = renderListing(await cli.client().call('GET /dashboard/sessions'), {
      fields: SESSION_FIELDS,
      columns: '{{.ID}}\t{{.User}}\t{{.Browser}}\t{{.Address}}\t{{.Created}}\t{{.Expires}}',
      format: format as string | undefined,
      quiet: quiet === true ? ({ ID }) => ID : undefined,
    })
    cli.stdout.write(listing)
    return 0
  },
}

const logout: CommandSpec = {
  name: 'logout',
  arguments: '<session...>',
  help: 'End sessions, or take back unused links',
  run: (cli, ids) =>
    forEach(cli, ids, async (id) => {
      await cli.client().call('DELETE /dashboard/sessions/{id}', { params: { id } })
      cli.stdout.write(`${id}\n`)
    }),
}

const dashboard: GroupSpec = {
  name: 'dashboard',
  help: 'See and manage the cluster in a browser',
  defaultCommand: 'serve',
  commands: [disable, enable, link, logout, serve, sessions, status],
}

export default [dashboard]
