/** The commands for stacks that follow a repository: `essaim stack deploy --git`, `stack update` and `stack git`. */
import { setTimeout as delay } from 'node:timers/promises'
import {
  MAX_BRANCHES,
  shortCommit,
  type FollowedBranch,
  type StackGit,
  type StackGitUpdate,
} from '../../shared/api-types/git.ts'
import { EssaimError, failedPrecondition, invalidArgument } from '../../shared/base/errors.ts'
import { ageNs, sizeBytes } from '../../shared/base/units.ts'
import { readText } from '../../shared/compose/files.ts'
import type { Cli, CommandSpec, OptionSpec, OptionValues } from '../command.ts'
import { toLines } from '../output/releases.ts'
import { renderTable } from '../output/table.ts'
import { registryAuthOf } from '../registry-auth.ts'
import { readTextInput } from '../text-files.ts'
import { announceWait } from '../waiting.ts'
import { currentDirectory } from './directory.ts'
import { isRefusal, showRelease } from './follow.ts'
import { addToResult, warn } from '../json-result.ts'
import {
  COMPOSE_FILE,
  CONFIRM,
  PULL_IMAGES,
  readConsents,
  SKIP_CHECK,
  stackParams,
  UPGRADE,
  WAIT_OPTIONS,
} from './options.ts'

export const GIT_OPTIONS: readonly OptionSpec[] = [
  {
    flags: '--git <url>',
    help: 'Follow a branch or tag of a repository, as URL#NAME, and deploy each push (Essaim only)',
  },
  {
    flags: '--git-admin [bool]',
    bool: true,
    help: "Give its releases an admin's permissions: whoever can push becomes root",
  },
  { flags: '--git-ca <file>', help: "Trust this CA for the repository's server" },
  { flags: '--git-host-key <key>', help: 'Pin this SSH host key (default: the first that the server shows)' },
  { flags: '--git-registry <domain>', list: true, help: 'Let its releases use your login to this registry' },
  { flags: '--git-token-file <file>', help: 'Read a token for the repository from a file, or "-" for stdin' },
  { flags: '--git-web-url <url>', help: "The repository's page, if commit statuses must go to another host or port" },
]

const PREVIEW_OPTIONS: readonly OptionSpec[] = [
  { flags: '--previews <pattern>', help: "Give each branch that matches a preview, such as 'preview/*' ('': none)" },
  { flags: '--preview-data-from <stack>', help: "Start new previews with a copy of this stack's volumes" },
  { flags: '--preview-domain <domain>', help: "The domain of the previews, such as '*.test.example.org'" },
  { flags: '--preview-expire <duration>', help: 'Remove a preview after this time without use (default 7d)' },
  { flags: '--preview-limit <uint>', help: 'Number of previews (default 10)' },
  { flags: '--preview-memory <bytes>', help: 'Memory limit of each task of a preview (default 1G)' },
  { flags: '--preview-sleep <duration>', help: 'Stop a preview after this time without a request (default 15m)' },
]

const POLL_MS = 200
/** The leader may have other repositories to fetch first. */
const PATIENCE_MS = 10 * 60_000

/** Leaves out the fields without a value. */
const given = <T extends object>(fields: { readonly [K in keyof T]: T[K] | undefined }): T =>
  Object.fromEntries(Object.entries(fields).filter(([, value]) => value !== undefined)) as T

async function readUpdate(cli: Cli, options: OptionValues): Promise<StackGitUpdate> {
  const text = (name: string) => options[name] as string | undefined
  const list = (name: string) => options[name] as readonly string[] | undefined
  const readFile = async (path: string | undefined): Promise<string | undefined> =>
    path && (path === '-' ? await readTextInput(cli.stdin) : readText(currentDirectory(), path)).trim()
  const Previews = given<NonNullable<StackGitUpdate['Previews']>>({
    Pattern: text('previews'),
    Domain: text('previewDomain'),
    DataFrom: text('previewDataFrom'),
    Limit: parse('--preview-limit', text('previewLimit'), NUMBER),
    SleepMs: parse('--preview-sleep', text('previewSleep'), DURATION),
    ExpireMs: parse('--preview-expire', text('previewExpire'), DURATION),
    MemoryBytes: parse('--preview-memory', text('previewMemory'), SIZE),
  })
  const consents = readConsents(options)
  const logins = list('gitRegistry')?.map((domain) => [domain, readLogin(cli, domain)] as const)
  return given<StackGitUpdate>({
    URL: text('git'),
    Files: list('composeFile')?.filter((path) => path !== ''),
    Token: await readFile(text('gitTokenFile')),
    CA: await readFile(text('gitCa')),
    HostKey: text('gitHostKey'),
    WebURL: text('gitWebUrl'),
    RegistryAuth: logins && Object.fromEntries(logins),
    AdminRights: options['gitAdmin'] as boolean | undefined,
    Previews: Object.keys(Previews).length > 0 ? Previews : undefined,
    Confirmed: consents.length > 0 ? consents : undefined,
    RotateWebhook: options['rotateWebhook'] === true || undefined,
  })
}

type Unit = readonly [example: string, toNumber: (text: string) => number | undefined]
const NUMBER: Unit = ['a number', (text) => (/^\d{1,9}$/.test(text) ? Number(text) : undefined)]
const DURATION: Unit = ['a duration such as 30m or 7d', (text) => Math.round((ageNs(text) ?? NaN) / 1e6)]
const SIZE: Unit = ['a size such as 512M or 2G', sizeBytes]

function parse(flag: string, text: string | undefined, [example, toNumber]: Unit): number | undefined {
  const value = text === undefined ? undefined : (toNumber(text) ?? NaN)
  if (!Number.isNaN(value)) return value
  throw invalidArgument('flag-value', `invalid argument "${text ?? ''}" for "${flag}": use ${example}`)
}

function readLogin({ configDir }: Cli, domain: string): string {
  const login = registryAuthOf(configDir, `${domain}/image`, 'refused')
  if (Buffer.from(login, 'base64url').toString() !== '{}') return login
  throw failedPrecondition('no-login', `you have no login to ${domain}; run "essaim login ${domain}" first`)
}

/**
 * Serves `stack deploy --git`.
 *
 * @throws invalid-argument `flag`, `flag-value` for invalid flags
 * @throws failed-precondition `automation-paused`, `git-slow` if the deployment does not start
 */
export async function deployFromGit(cli: Cli, stack: string, options: OptionValues): Promise<number> {
  const other = ['data-from', 'store-variables', 'timeout', 'untracked', 'with-registry-auth'].find(
    (flag) => options[flag.replaceAll(/-(.)/g, (_, letter: string) => letter.toUpperCase())] !== undefined,
  )
  if (other !== undefined) throw invalidArgument('flag', `--${other} cannot be combined with --git`)
  if (options['git'] === undefined)
    throw invalidArgument(
      'flag',
      `the flags --git-… need --git; to change only them, use "essaim stack update ${stack}"`,
    )
  return await change(cli, stack, { ...(await readUpdate(cli, options)), Redeploy: true }, options)
}

/**
 * Deploys the commit of each preview again, one after another. Returns the exit status.
 *
 * @throws failed-precondition `automation-paused`, `git-slow` if a deployment does not start
 */
export async function redeployPreviews(cli: Cli, stack: string, options: OptionValues): Promise<number> {
  const { Branches } = await cli.client().call('GET /stacks/{name}/git', { params: stackParams(stack) })
  const previews = Branches.filter(({ Stack, State }) => Stack !== stack && Stack !== '' && State !== 'removing')
  if (previews.length === 0) cli.stdout.write(`${stack} has no previews.\n`)
  const body = { Redeploy: true, Confirmed: readConsents(options) }
  let status = 0
  for (const { Stack } of previews)
    status = Math.max(status, await change(cli, Stack, body, { ...options, quiet: true }))
  return status
}

const UNTIL_RESUMED = 'until an admin runs "essaim backup resume", because the cluster was restored'

function describeDelegation(stack: string, granted: string): string {
  return toLines([
    `${stack} is now delegated: it must fit its grants, also for admins. This is permanent once a commit is released.`,
    ...(granted === '' ? [] : [`It may use: ${granted}`]),
  ])
}

const explainStopped = (stack: string): string =>
  `the new commit waits, because ${stack} has stopped services; run "essaim stack start ${stack}"`

/** Changes the settings, and waits for the release that this causes. */
async function change(cli: Cli, stack: string, body: StackGitUpdate, options: OptionValues): Promise<number> {
  let git = await cli.client().call('POST /stacks/{name}/git', { params: stackParams(stack), body })
  if (git.Granted !== undefined) cli.stderr.write(describeDelegation(stack, git.Granted))
  const deploys = isDue(git, stack) && options['detach'] !== true
  if (deploys && git.Paused === true)
    throw failedPrecondition('automation-paused', `the settings are stored, but nothing is deployed ${UNTIL_RESUMED}`)
  if (deploys) git = await announceWait(cli.stderr, 'Reading the repository', awaitCommit(cli, stack))
  if (options['quiet'] !== true || git.Error !== undefined) cli.stdout.write(formatSettings(git))
  return deploys ? await showOutcome(cli, git, stack, options) : 0
}

const findBranch = ({ Branches }: StackGit, stack: string) => Branches.find(({ Stack }) => Stack === stack)

const isDue = (git: StackGit, stack: string): boolean =>
  git.Error === undefined && findBranch(git, stack)?.Commit === undefined

async function awaitCommit(cli: Cli, stack: string): Promise<StackGit> {
  for (const startMs = cli.now(); cli.now() - startMs < PATIENCE_MS;) {
    await delay(POLL_MS, undefined, { signal: cli.signal })
    try {
      const git = await cli.client().call('GET /stacks/{name}/git', { params: stackParams(stack), signal: cli.signal })
      if (!isDue(git, stack) || findBranch(git, stack)?.State === 'stopped') return git
    } catch (error) {
      if (isRefusal(error)) throw error
    }
  }
  throw failedPrecondition('git-slow', `the commit is still waiting; "essaim stack git ${stack}" shows its state`)
}

async function showOutcome(cli: Cli, git: StackGit, stack: string, options: OptionValues): Promise<number> {
  const { Commit = '', Subject = '', State, Error, Release: number, Warnings = [] } = findBranch(git, stack) ?? {}
  if (git.Error !== undefined) {
    const next = `The cluster keeps trying. To try now, run "essaim stack update --redeploy ${stack}".`
    addToResult(cli, { Error: { Code: 'git-unreachable', Message: git.Error } })
    cli.stderr.write(toLines([`Cannot read ${git.URL}: ${git.Error}`, next]))
    return 1
  }
  if (State === 'stopped') throw failedPrecondition('stack-stopped', explainStopped(stack))
  if (State === 'refused') {
    warn(cli, Warnings)
    const next = `Push a fix, or try again with "essaim stack update --redeploy ${stack}".`
    addToResult(cli, { Error: { Code: 'commit-refused', Message: Error ?? '' } })
    cli.stderr.write(toLines([`Commit ${shortCommit(Commit)} cannot be deployed:`, ...(Error ?? '').split('\n'), next]))
    return 1
  }
  if (options['quiet'] !== true) cli.stdout.write(toLines([`Commit ${shortCommit(Commit)}: ${Subject}`]))
  const params = { name: stack, number: number ?? 0 }
  const hasRelease = State !== 'unchanged' && State !== 'sleeping'
  const release = hasRelease && (await cli.client().call('GET /stacks/{name}/releases/{number}', { params }))
  const status = release ? await showRelease(cli, release, options) : 0
  // The release has started anyway, and its progress would hide them.
  warn(cli, Warnings)
  return status
}

function formatSettings(git: StackGit): string {
  const { Previews: previews } = git
  const lines = {
    Repository: git.URL + (git.Branch && `#${git.Branch}`),
    Paused: git.Paused === true ? UNTIL_RESUMED : '',
    'Compose files': git.Files.join(', '),
    Permissions: git.AdminRights ? "an admin's" : `those of "essaim stack grant ${git.Stack}"`,
    'Deploy key': git.DeployKey,
    'Host key': git.HostKey,
    Registries: git.Registries.join(', '),
    Webhook:
      git.WebhookPath && `${findBranch(git, git.Stack)?.URL ?? 'https://ANY-DOMAIN-OF-THE-CLUSTER'}${git.WebhookPath}`,
    'Commit statuses': git.StatusError ?? (git.HasToken ? '' : 'none, because there is no token'),
    Previews: previews && `${previews.Pattern} at ${previews.Domain}, at most ${previews.Limit}`,
    Ignored: git.Branches.length < MAX_BRANCHES ? '' : `all but ${MAX_BRANCHES} branches; delete the merged ones`,
    'Previews copy': previews?.DataFrom,
    'Changed by hand': git.Drift.join(', '),
  }
  return toLines(Object.entries(lines).flatMap(([name, value]) => (value ? `${name}:`.padEnd(17) + value : [])))
}

function formatBranches(branches: readonly FollowedBranch[]): string {
  const rows = branches.map(({ Name, Stack, Commit = '', State, URL = '' }) => [
    Name,
    Stack,
    shortCommit(Commit),
    State,
    URL,
  ])
  const notes = branches.flatMap(({ Name, Stack, State, Error, Warnings }) => {
    const lines = State === 'stopped' ? [explainStopped(Stack)] : [...(Error?.split('\n') ?? []), ...Warnings]
    return lines.map((line) => `${Name}: ${line}`)
  })
  return `\n${renderTable([['BRANCH', 'STACK', 'COMMIT', 'STATE', 'URL'], ...rows])}${notes.length > 0 ? '\n' : ''}${toLines(notes)}`
}

/** Makes a stack stop following its repository, or removes a preview. Returns undefined if it is neither. */
export async function disconnect(cli: Cli, stack: string): Promise<'stack' | 'preview' | undefined> {
  try {
    // A removal that finds nothing would be a failure in the audit log.
    const { Stack } = await cli.client().call('GET /stacks/{name}/git', { params: stackParams(stack) })
    await cli.client().call('DELETE /stacks/{name}/git', { params: stackParams(stack) })
    const preview = `Removing the preview ${stack} with its volumes; it returns with the next commit`
    cli.stdout.write(toLines([Stack === stack ? `Disconnecting the repository of ${stack}` : preview]))
    return Stack === stack ? 'stack' : 'preview'
  } catch (error) {
    // Docker's engine does not know the route.
    if (error instanceof EssaimError && ['not-found', 'not-implemented', 'invalid-argument'].includes(error.class))
      return undefined
    throw error
  }
}

export const stackUpdate: CommandSpec = {
  name: 'update',
  arguments: '<stack>',
  help: 'Change the repository or the previews of a stack (Essaim only)',
  needsFlags: true,
  options: [
    { ...COMPOSE_FILE, help: 'Path of a Compose file in the repository' },
    CONFIRM,
    UPGRADE,
    PULL_IMAGES,
    SKIP_CHECK,
    ...GIT_OPTIONS,
    ...PREVIEW_OPTIONS,
    { flags: '--disconnect', help: 'Stop following the repository, and remove the previews; the stack keeps running' },
    { flags: '--redeploy', help: 'Deploy the newest commit of the stack or preview again' },
    { flags: '--rotate-webhook', help: 'Give the webhook a new path; the old one stops working' },
    ...WAIT_OPTIONS,
  ],
  async run(cli, [stack = ''], options) {
    const body = { ...(await readUpdate(cli, options)), ...(options['redeploy'] === true && { Redeploy: true }) }
    if (options['disconnect'] !== true) return await change(cli, stack, body, options)
    if (Object.keys(body).length > 0) throw invalidArgument('flag', '--disconnect cannot be combined with other flags')
    const { Stack } = await cli.client().call('GET /stacks/{name}/git', { params: stackParams(stack) })
    if (Stack !== stack) throw invalidArgument('flag', `${stack} is a preview of ${Stack}; "stack rm" removes it`)
    await cli.client().call('DELETE /stacks/{name}/git', { params: stackParams(stack) })
    cli.stdout.write(`${stack} no longer follows a repository.\n`)
    return 0
  },
}

export const stackGit: CommandSpec = {
  name: 'git',
  arguments: '<stack>',
  help: 'Show the repository, the commit and the previews of a stack (Essaim only)',
  options: [{ flags: '--format <string>', choices: ['json'], help: "Format output ('json')" }],
  async run(cli, [stack = ''], { format }) {
    if (format !== undefined && format !== 'json') throw invalidArgument('flag', '--format must be json')
    const git = await cli.client().call('GET /stacks/{name}/git', { params: stackParams(stack) })
    if (format === 'json') cli.stdout.write(`${JSON.stringify(git)}\n`)
    else {
      const error = toLines(git.Error === undefined ? [] : [`Cannot be read:  ${git.Error}`])
      cli.stdout.write(formatSettings(git) + error + formatBranches(git.Branches))
    }
    return 0
  },
}
