/** The commands that plan, start and show releases: `essaim stack deploy|diff|history|rollback|cancel`. */
import { isDeepStrictEqual } from 'node:util'
import { isEdit } from '../../shared/api-types/release-texts.ts'
import { isInProgress, type Release, type ReleasePlan } from '../../shared/api-types/releases.ts'
import type { ApplyRequest, ReleaseRequest, RollbackRequest } from '../../shared/api-types/releases.ts'
import { toRepeatConsent } from '../../shared/releases/repeats.ts'
import { describeInvalidConsent } from '../../shared/releases/consent.ts'
import { failedPrecondition, invalidArgument, notFound } from '../../shared/base/errors.ts'
import { containerOf } from '../../shared/compose/specs.ts'
import type { Cli, CommandSpec, OptionSpec, OptionValues } from '../command.ts'
import { renderListing } from '../output/listing.ts'
import {
  formatChanges,
  formatQuestions,
  formatRelease,
  HISTORY_COLUMNS,
  HISTORY_FIELDS,
  SUBJECT_COLUMNS,
  toLines,
} from '../output/releases.ts'
import { parseDuration } from '../values.ts'
import { askForConsent } from './consent.ts'
import { describeEnd, followRelease, isRefusal, showRelease } from './follow.ts'
import { deployFromGit, GIT_OPTIONS } from './git.ts'
import { withJsonResult, addToResult, warn, type ResultCli } from '../json-result.ts'
import { formatLastLines } from './logs.ts'
import {
  COMPOSE_FILE,
  CONFIRM,
  PULL_IMAGES,
  readConsents,
  REGISTRY_AUTH,
  SKIP_CHECK,
  stackParams,
  STORE_VARIABLES,
  UNTRACKED,
  UPGRADE,
  WAIT_OPTIONS,
} from './options.ts'
import type { LocalProject, ProjectScope } from './project.ts'
import { chooseRepeated } from './repeats.ts'
import { replacingRelease } from './replace.ts'
import type { ProjectSource } from './source.ts'
import { awaitAction } from './stops.ts'
import { storeVariables } from './variables.ts'

const RESOLVE_MODES: readonly string[] = ['always', 'changed', 'never']

/** The options for services that get another image. */
export const IMAGE_OPTIONS: readonly OptionSpec[] = [
  {
    flags: '--resolve-image <mode>',
    choices: RESOLVE_MODES,
    default: 'always',
    help: 'Query the registry to resolve image digest and supported platforms ("always", "changed", "never")',
  },
  UPGRADE,
  REGISTRY_AUTH,
]

/** The options that decide what is deployed. */
const PROJECT_OPTIONS: readonly OptionSpec[] = [
  COMPOSE_FILE,
  CONFIRM,
  {
    flags: '--data-from <stack>',
    help: "Fill the volumes with a copy of another stack's (Essaim only)",
  },
  UNTRACKED,
  { flags: '--prune', help: 'Prune services that are no longer referenced' },
  PULL_IMAGES,
  ...IMAGE_OPTIONS,
]

export const START_OPTIONS: readonly OptionSpec[] = [
  ...WAIT_OPTIONS,
  SKIP_CHECK,
  { flags: '--timeout <duration>', help: 'Fail if the release takes longer than this (Essaim only)' },
]

/** `essaim compose` also says where the project is, and which part of it to deploy. */
interface Deployment {
  /** Is called when the project has been read. If it returns false, no release is made. */
  readonly needsRelease?: (project: LocalProject) => Promise<boolean>
  readonly stack: string
  readonly source?: ProjectSource
  readonly scope?: ProjectScope
}

async function readProject(cli: Cli, { stack, source, scope }: Deployment, options: OptionValues, asks: boolean) {
  const resolveImage = String(options['resolveImage'])
  if (!RESOLVE_MODES.includes(resolveImage))
    throw invalidArgument('flag', `Invalid option ${resolveImage} for flag --resolve-image`)
  // The parser of Compose files is large, and most commands do not need it.
  return (await import('./project.ts')).readProject(cli, stack, options, asks, source, scope)
}

const deploy: CommandSpec = {
  name: 'deploy',
  aliases: ['up'],
  arguments: '<stack>',
  help: 'Deploy a new stack or update an existing stack',
  options: [...PROJECT_OPTIONS, ...GIT_OPTIONS, ...START_OPTIONS, STORE_VARIABLES],
  async run(cli, [stack = ''], options) {
    if (Object.entries(options).some(([name, value]) => name.startsWith('git') && value !== undefined))
      return deployFromGit(cli, stack, options)
    // Docker's command of this name takes the newest version of every tag, and CI jobs rely on that.
    return deployProject(cli, { stack }, { ...options, expectsNewImages: true })
  },
}

/**
 * Deploys the project on this machine, and returns the exit status. Only a build finds out that its base image reads
 * further files. The deployment is then repeated with these.
 *
 * @param repeatedFor the cause of the failure for which this is the second attempt
 * @throws the errors of `readProject` and of the routes for releases
 */
export async function deployProject(
  cli: ResultCli,
  deployment: Deployment,
  options: OptionValues,
  repeatedFor?: unknown,
): Promise<number> {
  const { result = {} } = cli
  const recording: ResultCli = { ...cli, result }
  const project = await readProject(cli, deployment, options, true)
  if (project.request.BuildOnly === true && project.request.Services.length === 0) {
    cli.stderr.write('No service needs a build.\n')
    return 0
  }
  if ((await deployment.needsRelease?.(project)) === false) return 0
  const status = await release(recording, { stack: deployment.stack, ...project }, options)
  if (result.Plan?.Changes.some(isEdit) === false) cli.stderr.write(toLines(project.reminders))
  const cause = result.Release?.Cause
  const hasReadStdin = (options['composeFile'] as string[] | undefined)?.includes('-') === true
  if (cause?.Code !== 'context-incomplete' || isDeepStrictEqual(cause, repeatedFor) || hasReadStdin) return status
  delete result.Error
  cli.stderr.write('Deploying again, with the whole context.\n')
  return deployProject(cli, deployment, options, cause)
}

const diff: CommandSpec = {
  name: 'diff',
  arguments: '<stack>',
  help: 'Show what "stack deploy" would change (Essaim only)',
  options: [...PROJECT_OPTIONS, { flags: '--exit-code', help: 'Exit with status 2 if something would change' }],
  async run(cli, [stack = ''], options) {
    const { request, reminders } = await readProject(cli, { stack }, options, false)
    const plan = await showPlan(cli, stack, { ...request, NamesNewerImages: true, Confirmed: readConsents(options) })
    if (!plan.Changes.some(isEdit)) cli.stderr.write(toLines(reminders))
    // Every deployment runs the finished services again, so that is no difference.
    const differs = plan.Changes.some(({ Action, Kind }) => Action !== 'run' || Kind !== 'service')
    return options['exitCode'] === true && differs ? 2 : 0
  },
}

const rollback: CommandSpec = {
  name: 'rollback',
  arguments: '<stack> [number]',
  help: 'Return all services of a stack to an earlier release (Essaim only)',
  options: [
    ...START_OPTIONS,
    CONFIRM,
    { flags: '--data', help: 'Also return the volumes to their restore points; the present data is kept' },
    { flags: '--keep <volume>', list: true, help: 'With --data: Leave this volume as it is' },
    { flags: '-y, --yes', help: 'With --data: Do not ask before data is replaced' },
    { flags: '--dry-run', help: 'Only show what would change' },
    { flags: '--old-variables', help: "Also return the stack's variables to the values of that release" },
    { flags: '--older-databases', help: 'Also give databases their earlier image and volumes, after a question' },
  ],
  async run(cli, [stack = '', number], options) {
    const request: RollbackRequest = {
      RollbackTo: number === undefined ? 0 : parseNumber(number),
      OlderDatabases: options['olderDatabases'] === true,
      ...(options['oldVariables'] === true && { OldVariables: true }),
      ...(options['data'] === true && { Data: true }),
      ...(options['keep'] !== undefined && { Keep: options['keep'] as string[] }),
    }
    if (options['dryRun'] !== true) return release(cli, { stack, request }, options)
    await showPlan(cli, stack, { ...request, Confirmed: readConsents(options) })
    return 0
  },
}

const cancel: CommandSpec = {
  name: 'cancel',
  arguments: '<stack>',
  help: 'Stop the release in progress, as if it had failed (Essaim only)',
  options: WAIT_OPTIONS,
  async run(cli, [stack = ''], options) {
    const running = (await listReleases(cli, stack)).find(isInProgress)
    if (running === undefined) throw failedPrecondition('no-release', `the stack ${stack} has no release in progress`)
    const cancelled = await cli
      .client()
      .call('POST /stacks/{name}/releases/{number}/cancel', { params: { name: running.Stack, number: running.Number } })
    if (options['detach'] === true) return 0
    const ended = await followRelease(cli, cancelled, { quiet: options['quiet'] === true })
    cli.stdout.write(toLines([describeEnd(ended), ...ended.Notes]))
    return ended.State === 'complete' ? 1 : 0
  },
}

const history: CommandSpec = {
  name: 'history',
  arguments: '<stack> [number]',
  help: 'List the releases of a stack, or show one of them (Essaim only)',
  options: [
    {
      flags: '--format <string>',
      help: "Format output using a custom template ('table', 'table TEMPLATE', 'json', 'TEMPLATE')",
    },
  ],
  async run(cli, [stack = '', number], options) {
    const format = options['format'] as string | undefined
    const all = await listReleases(cli, stack)
    const one = number === undefined ? undefined : findRelease(all, parseNumber(number))
    const columns = HISTORY_COLUMNS + (all.some(({ CommitSubject }) => CommitSubject) ? SUBJECT_COLUMNS : '')
    if (one !== undefined && format === undefined)
      cli.stdout.write(formatRelease(one) + (await formatLastLines(cli, one)))
    else cli.stdout.write(renderListing(one ? [one] : all, { fields: HISTORY_FIELDS, columns, format }))
    return 0
  },
}

export const RELEASE_COMMANDS = [
  cancel,
  withJsonResult(deploy),
  withJsonResult(diff),
  history,
  withJsonResult(rollback),
]

function parseNumber(text: string): number {
  if (/^[1-9]\d{0,8}$/.test(text)) return Number(text)
  throw invalidArgument('release-number', `invalid release "${text}": use a number from "essaim stack history"`)
}

async function listReleases(cli: Cli, stack: string): Promise<readonly Release[]> {
  const all = await cli.client().call('GET /stacks/{name}/releases', { params: stackParams(stack) })
  if (all.length === 0) throw notFound('stack', `stack ${stack} has no releases; "essaim stack ls" lists the stacks`)
  return all
}

function findRelease(all: readonly Release[], number: number): Release {
  const found = all.find(({ Number }) => Number === number)
  if (found !== undefined) return found
  throw notFound(
    'release',
    `there is no release ${number}; the cluster keeps ${all.map((each) => each.Number).join(', ')}`,
  )
}

type Request = ReleaseRequest | RollbackRequest | ApplyRequest

const fetchPlan = (cli: Cli, stack: string, body: Request): Promise<ReleasePlan> =>
  cli.client().call('POST /stacks/{name}/plan', { params: stackParams(stack), body, signal: cli.signal })

/** @param shown the warnings that the user has already seen */
function reportPlan(cli: Cli, plan: ReleasePlan, body: Request, shown: readonly string[] = []): void {
  addToResult(cli, { Plan: plan })
  const news = plan.Warnings.filter((warning) => !shown.includes(warning))
  warn(cli, news)
  if (plan.Changes.length === 0 && 'Sources' in body) warn(cli, describeCopiedDirectories(body))
}

/** Explains an empty plan to a user who has edited a file that git ignores. No warning names such files. */
function describeCopiedDirectories({ Services }: ReleaseRequest): readonly string[] {
  const mounts = Services.flatMap(({ Spec }) => containerOf(Spec).Mounts ?? [])
  const seeds = mounts.flatMap(({ VolumeOptions }) => VolumeOptions?.Seed ?? [])
  const directories = new Set(seeds.filter(({ Untracked }) => Untracked === 'copy').map(({ Directory }) => Directory))
  if (directories.size === 0) return []
  const names = [...directories].join(', ')
  return [`the untracked files of ${names} were copied only once. To change one in production, use "essaim cp"`]
}

/** @throws invalid-argument `bad-consent` if the consent is not valid for the plan */
export async function showPlan(cli: Cli, stack: string, request: Request): Promise<ReleasePlan> {
  const plan = await fetchPlan(cli, stack, request)
  reportPlan(cli, plan, request)
  cli.stdout.write(formatChanges(plan.Changes) || 'Nothing would change.\n')
  cli.stderr.write(formatQuestions(plan.Questions))
  if (plan.Token) cli.stderr.write(`This needs --confirm ${plan.Token}\n`)
  const problem = describeInvalidConsent(request.Confirmed ?? [])
  if (problem !== undefined) throw invalidArgument('bad-consent', problem)
  return plan
}

interface Submission {
  readonly stack: string
  readonly request: Request
  /** Sends the files that the builds need. It runs only when the plan is accepted. */
  readonly upload?: (() => Promise<void>) | undefined
  /** They are stored when the release has started. */
  readonly newVariables?: Readonly<Record<string, string>>
}

/** Starts a release and, unless told otherwise, waits for it. Returns the exit status. */
export async function release(
  cli: Cli,
  { stack, request, upload, newVariables = {} }: Submission,
  options: OptionValues,
): Promise<number> {
  const timeout = options['timeout'] as string | undefined
  const limit = timeout === undefined ? {} : { TimeoutMs: Math.ceil(parseDuration('timeout', timeout) / 1e6) }
  const { plan, started } = await planAndSubmit(cli, { stack, request: { ...request, ...limit }, upload }, options)
  await storeVariables(cli, stack, newVariables)
  if (plan.OnlyStarts !== undefined && !isInProgress(started)) {
    addToResult(cli, { Release: started })
    if (options['detach'] !== true) await awaitAction(cli, stack, 'start', plan.OnlyStarts)
    return 0
  }
  if (plan.Changes.length === 0 && !isInProgress(started)) {
    addToResult(cli, { Release: started })
    cli.stdout.write(`Nothing to change in ${stack}.\n`)
    return 0
  }
  return showRelease(cli, started, options)
}

/** Returns the plan, and the values of `--confirm` with the user's consent to repeat finished services. */
async function planWithRepeats(cli: Cli, stack: string, request: Request, options: OptionValues) {
  const planWith = async (confirm: readonly string[]) => {
    const plan = await fetchPlan(cli, stack, { ...request, Confirmed: readConsents({ ...options, confirm }) })
    return { plan, confirm }
  }
  const first = await planWith((options['confirm'] as string[] | undefined) ?? [])
  const repeated = await chooseRepeated(cli, first.plan.Unrepeated ?? [], options['named'] as string[] | undefined)
  return repeated.length === 0 ? first : planWith([...first.confirm, ...repeated.map(toRepeatConsent)])
}

/**
 * An earlier release is replaced only when this one is valid and has its consent. The stack may have changed by the
 * time that release has ended, so the plan is then made again.
 */
async function planAndSubmit(cli: Cli, { stack, request, upload }: Submission, options: OptionValues) {
  const { plan, confirm } = await planWithRepeats(cli, stack, request, options)
  reportPlan(cli, plan, request)
  const consent = await askForConsent(cli, plan, { ...options, confirm })
  await upload?.()
  const start = async () => ({ plan, started: await submit(cli, stack, { ...request, ...consent }) })
  if (!changesVersion(request)) return start()

  return replacingRelease(cli, stack, start, async () => {
    const next = await fetchPlan(cli, stack, { ...request, Confirmed: consent.Confirmed ?? [] })
    reportPlan(cli, next, request, plan.Warnings)
    const isCovered = !next.Token && consent.PlanDigest === undefined
    const renewed = isCovered ? consent : await askForConsent(cli, next, { ...options, confirm })
    return { plan: next, started: await submit(cli, stack, { ...request, ...renewed }) }
  })
}

/** Returns true for a deployment or a rollback. Other requests would not finish the work of a release that they end. */
function changesVersion(request: Request): boolean {
  if ('ApplyVariables' in request) return false
  return 'RollbackTo' in request || (request.BuildOnly !== true && request.Run === undefined)
}

async function submit(cli: Cli, stack: string, body: Request): Promise<Release> {
  try {
    return await cli.client().call('POST /stacks/{name}/releases', { params: stackParams(stack), body })
  } catch (error) {
    // The leader may have died after it had stored the release.
    if (!isRefusal(error))
      cli.stderr.write(`The release may have started all the same. "essaim stack history ${stack}" shows it.\n`)
    throw error
  }
}
