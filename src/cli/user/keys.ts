/** The commands `essaim key` and `user link`, which docker does not have. */
import type { KeyLinkRequest, UserKey } from '../../shared/api-types/keys.ts'
import { ageNs, humanDuration } from '../../shared/base/units.ts'
import { dateNs, toMs } from '../../shared/syntax/time.ts'
import type { Cli, CommandSpec, GroupSpec, OptionSpec, OptionValues } from '../command.ts'
import { describeLife, renewKey } from '../context/login.ts'
import { forEach } from '../each.ts'
import { renderListing, type Fields } from '../output/listing.ts'
import { LIST_FORMAT } from '../shared-options.ts'
import { parseOption } from './grants.ts'

export const LIFE_OPTIONS: readonly OptionSpec[] = [
  { flags: '--expires <duration>', help: 'Life of the key, and of each renewal (default 365d)' },
  {
    flags: '--last-date <string>',
    help: 'Date (2030-12-31) or time from now (90d) until which the user may renew (default 730d)',
  },
]

export function parseLife(cli: Cli, options: OptionValues): Omit<KeyLinkRequest, 'User'> {
  const toSeconds = (text: string): number => (ageNs(text) ?? 0) / 1e9 || NaN
  const until = (text: string): number => {
    const lastMinuteNs = dateNs(`${text}T23:59`, 'UTC')
    return lastMinuteNs === undefined ? toSeconds(text) : (toMs(lastMinuteNs) - cli.now()) / 1_000
  }
  return {
    ValidSeconds: parseOption(options, 'expires', 'a duration such as 12h or 90d', toSeconds),
    RenewableSeconds: parseOption(
      options,
      'last-date',
      'a future date such as 2030-12-31, or a duration such as 90d',
      until,
    ),
  }
}

export async function printLink(cli: Cli, body: KeyLinkRequest, isQuiet = false): Promise<void> {
  const { User, Link, Expires, LastDate } = await cli.client().call('POST /users/links', { body })
  if (isQuiet) return void cli.stdout.write(`${Link}\n`)
  cli.stdout.write(
    `Send this command to ${User} as you would send a password. It works once, until ${Expires.slice(0, 16).replace('T', ' ')} UTC.\n` +
      `It makes a key on that machine, which ${User} can renew until ${LastDate.slice(0, 10)}.\n\n` +
      `essaim login ${Link}\n`,
  )
}

export const link: CommandSpec = {
  name: 'link',
  arguments: '[user]',
  help: 'Print a link with which you or another user make a key on a new machine',
  options: [...LIFE_OPTIONS, { flags: '-q, --quiet', help: 'Only display the link' }],
  run: (cli, [User], options) =>
    printLink(cli, { User, ...parseLife(cli, options) }, options['quiet'] === true).then(() => 0),
}

export const REMOVAL_OPTIONS: readonly OptionSpec[] = [
  { flags: '-f, --force', help: 'Also remove the keys that were made with it for other users, or that you use now' },
  { flags: '--keep-made', help: 'Keep the keys and passkeys that were made with it (only for admins)' },
]

export const toRemovalQuery = (options: OptionValues) => ({
  force: options['force'] === true,
  'keep-made': options['keepMade'] === true,
})

/**
 * Returns a warning about the keys and passkeys that a user has made for others, or ''. The user may have kept a copy.
 */
export async function warnOfMadeKeys(cli: Cli, user: string): Promise<string> {
  const { ID } = await cli.client().call('GET /users/{id}', { params: { id: user } })
  const keys = await cli.client().call('GET /keys')
  const made = keys.filter(({ Kind, User, MadeWith }) => Kind !== 'link' && User !== user && MadeWith.includes(ID))
  const list = made.map((each) => `${each.ID} of ${each.User}`).join(', ')
  return (
    list && `WARNING: the keys that ${user} has made for others still work: ${list}. "essaim key rm" removes them\n`
  )
}

const keyFields = (nowMs: number): Fields<UserKey> => ({
  ID: ['ID', ({ ID }) => ID],
  User: ['USER', ({ User }) => User],
  Kind: ['KIND', ({ Kind }) => Kind],
  Name: ['NAME', ({ Name, Current }) => Name + (Current ? ' *' : '')],
  LastUsed: [
    'LAST USED',
    ({ LastUsed }) => (LastUsed ? `${humanDuration((nowMs - Date.parse(LastUsed)) / 1_000)} ago` : 'never'),
  ],
  Expires: ['EXPIRES', ({ Expires }) => Expires.slice(0, 10)],
  LastDate: ['LAST DATE', ({ LastDate }) => LastDate.slice(0, 10)],
  MadeWith: ['MADE WITH', ({ MadeWith }) => MadeWith[0] ?? ''],
})

const list: CommandSpec = {
  name: 'ls',
  aliases: ['list'],
  arguments: '[user]',
  help: 'List keys, passkeys and unused links',
  options: [LIST_FORMAT, { flags: '-q, --quiet', help: 'Only display IDs' }],
  async run(cli, [user], { format, quiet }) {
    const keys = (await cli.client().call('GET /keys')).filter(({ User }) => User === (user ?? User))
    const fields = keyFields(cli.now())
    const listing = renderListing(
      keys.sort((a, b) => a.User.localeCompare(b.User, 'en')),
      {
        fields,
        columns: Object.keys(fields)
          .map((name) => `{{.${name}}}`)
          .join('\t'),
        format: format as string | undefined,
        quiet: quiet === true ? ({ ID }) => ID : undefined,
      },
    )
    cli.stdout.write(listing)
    return 0
  },
}

const renew: CommandSpec = {
  name: 'renew',
  help: 'Replace the key of the current context by one that lasts longer',
  async run(cli) {
    cli.stdout.write(
      `The context has a new key, and copies of the old one no longer work. ${describeLife(await renewKey(cli))}\n`,
    )
    return 0
  },
}

const remove: CommandSpec = {
  name: 'rm',
  aliases: ['remove'],
  arguments: '<key...>',
  help: 'Remove keys or passkeys, with the keys, passkeys and sessions that were made with them',
  options: REMOVAL_OPTIONS,
  run: (cli, keys, options) =>
    forEach(cli, keys, async (id) => {
      const query = toRemovalQuery(options)
      const { Removed } = await cli.client().call('DELETE /keys/{id}', { params: { id }, query })
      for (const each of Removed) cli.stdout.write(`Removed ${each}\n`)
    }),
}

export const key: GroupSpec = {
  name: 'key',
  help: 'Manage the keys and passkeys of users',
  commands: [list, renew, remove],
}
