/** The commands `login`, `logout` and `search`. They follow docker/cli, cli/command/registry. */
import { LOGIN_FRAGMENT } from '../../shared/api-types/dashboard.ts'
import { KEY_LINK_SCHEME } from '../../shared/api-types/keys.ts'
import { EssaimError, failedPrecondition, invalidArgument, messageOf } from '../../shared/base/errors.ts'
import type { CommandSpec, Cli, OptionValues } from '../command.ts'
import { ask } from '../confirm.ts'
import { describeUse } from '../context/store.ts'
import {
  eraseCredentials,
  HUB,
  registryAuthOf,
  storeCredentials,
  storedCredentials,
  toServerName,
} from '../registry-auth.ts'
import { ellipsis } from '../output/container-rows.ts'
import { renderListing } from '../output/listing.ts'
import { LIST_FORMAT } from '../shared-options.ts'
import { readValueFile } from '../text-files.ts'
import { parseFilters } from '../values.ts'

const login: CommandSpec = {
  name: 'login',
  arguments: '[server]',
  help: 'Authenticate to a registry\n\nThe default server is Docker Hub. With a link of "essaim user link", make a key for that cluster.',
  options: [
    { flags: '--context <string>', help: 'With a link: name of the new context (default "essaim")' },
    { flags: '--name <string>', help: "With a link: name of the key (default: this machine's)" },
    { flags: '-p, --password <string>', help: 'Password or Personal Access Token (PAT)' },
    { flags: '--password-stdin', help: 'Take the Password or Personal Access Token (PAT) from stdin' },
    { flags: '-u, --username <string>', help: 'Username' },
  ],
  async run(cli, [server = ''], options) {
    if (server.startsWith(KEY_LINK_SCHEME)) return await joinCluster(cli, server, options)
    // Its code must not go to a registry, or appear in an error.
    if (server.includes(LOGIN_FRAGMENT))
      throw invalidArgument('login', 'open this link in a browser; "essaim user link" makes one for this command')
    if (options['context'] !== undefined || options['name'] !== undefined)
      throw invalidArgument('login', `--context and --name need a link that starts with ${KEY_LINK_SCHEME}`)
    const registry = toServerName(server)
    const username = options['username'] as string | undefined
    const given = await readPassword(
      cli,
      options['password'] as string | undefined,
      options['passwordStdin'] === true,
      username,
    )
    const known =
      (username ?? '') === '' && (given ?? '') === ''
        ? storedCredentials(cli.configDir, registry)
        : { username: '', password: '' }
    if (known.username !== '' && known.password !== '' && (await loggedInAgain(cli, registry, known))) return 0
    await logIn(cli, registry, await askForMissing(cli, known.username, username, given))
    return 0
  },
}

async function joinCluster(cli: Cli, link: string, options: OptionValues): Promise<number> {
  const keys = await import('../context/login.ts')
  const context = (options['context'] as string | undefined) ?? cli.context.name
  const name = options['name'] as string | undefined
  const { user, reply, ...stored } = await keys.logIn(cli, link, { context, name })
  cli.stdout.write(
    `You are ${user}, with a new key in the context ${stored.context}. ${keys.describeLife(reply)}\n` +
      describeUse(stored.context),
  )
  const variable = ['DOCKER_HOST', 'DOCKER_CONTEXT'].find((each) => cli.env[each])
  if (variable !== undefined) cli.stderr.write(`WARNING: ${variable} is set, and overrides the context\n`)
  return 0
}

/** Logs in with the stored credentials. Returns false when the registry no longer accepts them. */
async function loggedInAgain(cli: Cli, registry: string, known: Credentials): Promise<boolean> {
  const { stderr } = cli
  stderr.write(`Authenticating with existing credentials... [Username: ${known.username}]\n`)
  stderr.write("\n Info -> To login with a different account, run 'essaim logout' followed by 'essaim login'\n\n\n")
  try {
    await logIn(cli, registry, known)
    return true
  } catch (error) {
    if (!(error instanceof EssaimError) || error.code !== 'engine') throw error
    stderr.write(
      error.class === 'unauthenticated'
        ? 'Stored credentials invalid or expired\n'
        : `Login did not succeed, error: ${messageOf(error)}\n`,
    )
    return false
  }
}

async function logIn(cli: Cli, registry: string, credentials: Credentials): Promise<void> {
  const { Status, IdentityToken } = await cli.client().call('POST /auth', {
    body: { ...credentials, serveraddress: registry },
  })
  const token = IdentityToken ?? ''
  const plain = storeCredentials(
    cli.configDir,
    registry,
    token === '' ? credentials : { ...credentials, password: '', identitytoken: token },
  )
  if (plain !== undefined)
    cli.stderr.write(
      `\nWARNING! Your credentials are stored unencrypted in '${plain}'.\n` +
        'Configure a credential helper to remove this warning. See\n' +
        'https://docs.docker.com/go/credential-store/\n\n',
    )
  cli.stdout.write(`${Status}\n`)
}

async function readPassword(
  { stdin, stderr }: Cli,
  password: string | undefined,
  fromStdin: boolean,
  username: string | undefined,
): Promise<string | undefined> {
  if (password !== undefined) {
    if (fromStdin)
      throw invalidArgument('login', 'conflicting options: cannot specify both --password and --password-stdin')
    stderr.write('WARNING! Using --password via the CLI is insecure. Use --password-stdin.\n')
    return password
  }
  if (!fromStdin) return undefined
  if (username === undefined)
    throw invalidArgument('login', 'the --password-stdin option requires --username to be set')
  return (await readValueFile('-', stdin)).replace(/[\r\n]+$/, '')
}

interface Credentials {
  readonly username: string
  readonly password: string
}

/** Asks for the user name and password that were not given. Offers the stored user name as the default. */
async function askForMissing(
  cli: Cli,
  known: string,
  username: string | undefined,
  password: string | undefined,
): Promise<Credentials> {
  if (username !== undefined && password !== undefined) return { username, password }
  if (!cli.stdin.isTTY)
    throw failedPrecondition('login', 'Error: Cannot perform an interactive login from a non TTY device')
  const name = username ?? (await ask(cli, `Username${known === '' ? '' : ` (${known})`}: `, false))
  const chosen = name.trim() === '' ? known : name.trim()
  if (chosen === '') throw invalidArgument('login', 'Error: Non-null Username Required')
  const secret = password ?? (await ask(cli, 'Password: ', true))
  if (secret === '') throw invalidArgument('login', 'Error: Password Required')
  return { username: chosen, password: secret }
}

const logout: CommandSpec = {
  name: 'logout',
  arguments: '[server]',
  help: 'Log out from a registry\n\nThe default server is Docker Hub.',
  async run(cli, [server = '']) {
    const registry = toServerName(server)
    const shown = server === '' ? HUB : registry
    cli.stdout.write(`Removing login credentials for ${shown}\n`)
    // Older clients may have stored the credentials under one of the other names.
    const names = server === '' ? [HUB] : [server, registry, `http://${registry}`, `https://${registry}`]
    const failed = eraseCredentials(cli.configDir, names)
    if (failed.size < names.length) return 0
    cli.stderr.write('WARNING: could not erase credentials:\n')
    for (const [name, why] of failed) cli.stderr.write(`${name}: ${why}\n`)
    return 0
  },
}

const MAX_DESCRIPTION = 45

const search: CommandSpec = {
  name: 'search',
  arguments: '<term>',
  help: 'Search Docker Hub for images',
  options: [
    { flags: '-f, --filter <filter>', list: true, help: 'Filter output based on conditions provided' },
    LIST_FORMAT,
    { flags: '--limit <int>', help: 'Max number of search results' },
    { flags: '--no-trunc', help: "Don't truncate output" },
  ],
  async run(cli, [term = ''], options) {
    const found = await cli.client().call('GET /images/search', {
      query: { term, limit: options['limit'], filters: parseFilters(options['filter'] as string[] | undefined) },
      headers: { 'X-Registry-Auth': registryAuthOf(cli.configDir, term, 'anonymous') },
    })
    const whole = options['trunc'] === false
    cli.stdout.write(
      renderListing(
        [...found].sort((a, b) => b.star_count - a.star_count),
        {
          fields: {
            Name: ['NAME', ({ name }) => name],
            Description: [
              'DESCRIPTION',
              ({ description }) =>
                whole
                  ? description.replaceAll('\n', ' ')
                  : ellipsis(description.replaceAll('\n', ' '), MAX_DESCRIPTION),
            ],
            StarCount: ['STARS', ({ star_count: stars }) => String(stars)],
            IsOfficial: ['OFFICIAL', ({ is_official: official }) => (official ? '[OK]' : '')],
          },
          columns: '{{.Name}}\t{{.Description}}\t{{.StarCount}}\t{{.IsOfficial}}',
          format: options['format'] as string | undefined,
        },
      ),
    )
    return 0
  },
}

export default [login, logout, search]
