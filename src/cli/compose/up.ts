/** `essaim compose up`: a release of the project, or of some of its services. */
import type { ComposeFile } from '../../shared/compose/load.ts'
import type { ProjectRelease } from '../../shared/compose/release.ts'
import { enableServices, listSelected, narrowRelease } from '../../shared/compose/selection.ts'
import type { Cli, CommandSpec, OptionSpec, OptionValues } from '../command.ts'
import type { ResultCli } from '../json-result.ts'
import { toLines } from '../output/releases.ts'
import { CONFIRM, SKIP_CHECK, STORE_VARIABLES, UNTRACKED } from '../stack/options.ts'
import { deployProject, IMAGE_OPTIONS } from '../stack/release-commands.ts'
import { NO_DEPS, runStackAction, TIMEOUT } from '../stack/stops.ts'
import { findServices, loadProject, openProject, toServiceName, type OpenedProject } from './project.ts'
import { isJob, listReplicas, listServices, readStates } from './replicas.ts'
import { checkUpFlags, PULL_POLICIES, withScales, withUpFlags } from './up-scope.ts'
import { attach, awaitReady } from './up-watch.ts'

const OPTIONS: readonly OptionSpec[] = [
  { flags: '--always-recreate-deps', help: 'Replace the containers of the dependencies too' },
  { flags: '--attach-dependencies', help: 'Also show the logs of the dependencies' },
  { flags: '--build', help: 'Build as the file says, even after "build --build-arg". Changed files are built anyway' },
  { flags: '-d, --detach', help: 'Exit when the release has ended, instead of showing the logs' },
  { flags: '--force-recreate', help: 'Replace the containers even if nothing has changed' },
  { flags: '--no-build', key: 'skipsBuild', help: 'Use the present images even if their files have changed' },
  { flags: '--no-color', help: 'Do not colour the names in the logs' },
  NO_DEPS,
  { flags: '--no-log-prefix', help: 'Do not print the name before each log line' },
  { flags: '--no-recreate', help: 'Only start the services that exist, and do not change them' },
  {
    flags: '--pull <policy>',
    choices: PULL_POLICIES,
    default: 'policy',
    help: 'Take the newest images ("always"), or keep the present ones ("missing", "never")',
  },
  { flags: '--remove-orphans', help: 'Remove the services that are no longer in the file' },
  { flags: '--scale <SERVICE=NUMBER>', list: true, help: "Override the number of a service's replicas" },
  TIMEOUT,
  { flags: '--timestamps', help: 'Show timestamps in the logs' },
  { flags: '--wait', help: 'Also wait until the unchanged services are healthy. Implies --detach' },
  { flags: '--wait-timeout <uint>', help: 'Fail after waiting this many seconds; the release continues' },
  CONFIRM,
  ...IMAGE_OPTIONS,
  SKIP_CHECK,
  STORE_VARIABLES,
  UNTRACKED,
  // The warnings of a plan use this name.
  { flags: '--prune', hidden: true, help: 'The same as --remove-orphans' },
  { flags: '--quiet-build', hidden: true, help: 'Suppress progress output' },
  { flags: '--quiet-pull', hidden: true, help: 'Has no effect' },
  { flags: '-y, --yes', hidden: true, help: 'Has no effect: a risk needs its own token' },
]

const USE_RUN = 'an exit never stops the stack; "essaim compose run --rm SERVICE" returns the status of a command'
const USE_LOGS = 'run "up -d", and then "logs -f" with the services that you want to see'
const KEEPS_VOLUMES =
  'anonymous volumes may have data; the label essaim.volume.scratch=PATH empties one in each new task'
const USE_UP = 'run "up -d" after a change, or "docker compose watch" on your own machine'

export const up: CommandSpec = {
  name: 'up',
  arguments: '[service...]',
  help: 'Deploy the project as a release, and start its services',
  options: OPTIONS,
  unsupported: {
    '--abort-on-container-exit': USE_RUN,
    '--abort-on-container-failure': USE_RUN,
    '--exit-code-from': USE_RUN,
    '--attach': USE_LOGS,
    '--no-attach': USE_LOGS,
    '--no-start': 'a release starts what it deploys; "build", "pull" and "run" work before the first "up"',
    '--renew-anon-volumes': KEEPS_VOLUMES,
    '-V': KEEPS_VOLUMES,
    '--watch': USE_UP,
    '-w': USE_UP,
  },
  async run(cli, names, options) {
    checkUpFlags(options)
    const project = await openProject(cli, options, 'use')
    if (options['recreate'] === false) await startStopped(cli, project, names, options)
    const { status, selected, since } = await deployOrExplain(cli, project, names, options)
    if (status !== 0) return status

    const services = (await listServices(cli, project.stack)).filter(({ Spec }) => selected.includes(Spec.Name))
    const deployed = { ...project, services }
    if (names.length === 0) await noteDownServices(cli, project.stack)
    if (options['wait'] === true) await awaitReady(cli, deployed, Number(options['waitTimeout'] ?? 0))
    if (options['wait'] === true || options['detach'] === true) return 0

    const shown = options['attachDependencies'] === true ? services : findServices(deployed, names)
    const start = since === undefined ? { tail: '0' } : { since }
    return attach(cli, { ...project, services: shown }, { ...options, ...start })
  },
}

interface Outcome {
  readonly status: number
  /** The full names of the services to which the command applies. */
  readonly selected: readonly string[]
  /** When the command began to start containers. Undefined if it has started none. */
  readonly since: string | undefined
}

/** If no release comes about after `down`, for example because of a mistyped image, says that the stack stays down. */
async function deployOrExplain(
  cli: Cli,
  project: OpenedProject,
  names: readonly string[],
  options: OptionValues,
): Promise<Outcome> {
  const recording: ResultCli = { ...cli, result: {} }
  try {
    return await deploy(recording, project, names, options)
  } catch (error) {
    if (recording.result?.Release === undefined && !cli.signal.aborted) await noteStillDown(cli, project.stack)
    throw error
  }
}

async function deploy(
  cli: ResultCli,
  project: OpenedProject,
  names: readonly string[],
  options: OptionValues,
): Promise<Outcome> {
  const { stack } = project
  const states = await readStates(cli, stack)
  const down = states.filter(({ IsDown }) => IsDown).map(({ Name }) => Name)
  const existing = project.services.map(({ Spec }) => Spec.Name).filter((name) => !down.includes(name))

  const beganAt = new Date(cli.now()).toISOString()
  let selected: readonly string[] = []
  const adjust = (sent: ProjectRelease, file: ComposeFile): ProjectRelease => {
    selected = sent.request.Services.map(({ Spec }) => String(Spec['Name']))
    const release = withUpFlags(sent, file, { stack, names, options })
    if (options['recreate'] !== false || existing.length === 0) return release
    const missing = release.request.Services.filter(({ Spec }) => !existing.includes(String(Spec['Name'])))
    return narrowRelease(release, missing)
  }
  const edit = (file: ComposeFile) => withScales(file, options)
  const scope = { services: names, withDependencies: options['deps'] !== false, edit, adjust }
  const named = names.map((name) => toServiceName(project, name))
  const status = await deployProject(cli, { ...project, scope }, { ...toDeployOptions(options), named })
  const { Plan: plan, Release: release } = cli.result ?? {}
  if (plan?.OnlyStarts !== undefined) return { status, selected, since: beganAt }
  return { status, selected, since: plan?.Changes.length === 0 ? undefined : release?.CreatedAt }
}

/** `stack deploy` has flags of the same names, but with other meanings. */
export function toDeployOptions(options: OptionValues): OptionValues {
  const { detach: _detach, timeout: _timeout, pull, prune, removeOrphans, quietBuild, ...same } = options
  return {
    ...same,
    startsStopped: true,
    prune: prune === true || removeOrphans === true,
    pull: pull === 'always',
    quiet: quietBuild,
  }
}

async function noteStillDown(cli: Cli, stack: string): Promise<void> {
  // A second error must not hide that of `up`.
  const names = await listDown(cli, stack).catch(() => [])
  if (names.length === 0) return
  const advice = '"essaim compose start" starts their earlier version'
  cli.stderr.write(toLines([`These services stay down: ${names.join(', ')}. ${advice}.`]))
}

async function listDown(cli: Cli, stack: string): Promise<readonly string[]> {
  const states = await readStates(cli, stack)
  return states.filter(({ IsDown }) => IsDown).map(({ Name }) => Name)
}

/** For `--no-recreate`. It comes before the release, because new services may need these. */
async function startStopped(
  cli: Cli,
  project: OpenedProject,
  names: readonly string[],
  options: OptionValues,
): Promise<void> {
  const file = await loadProject(cli, project)
  const selection = { services: names, withDependencies: options['deps'] !== false }
  const selected = listSelected(enableServices(file, names), project.stack, selection)
  const jobs = project.services.filter(isJob).map(({ Spec }) => Spec.Name)
  const states = await readStates(cli, project.stack)
  const stopped = states.filter(({ State, IsDown }) => State === 'stopped' && !IsDown)
  const Services = stopped.map(({ Name }) => Name).filter((name) => selected.has(name) && !jobs.includes(name))
  if (Services.length > 0)
    await runStackAction(cli, project.stack, 'start', { Services, NoDeps: options['deps'] === false })
  const unstopped = states.filter(
    ({ Name, State }) => selected.has(Name) && State !== 'stopped' && !jobs.includes(Name),
  )
  await startEnded(
    cli,
    project,
    unstopped.map(({ Name }) => Name),
  )
}

/** Starts the ended replicas of these services. It names none, because that would consent to repeat an old setup. */
async function startEnded(cli: Cli, { stack, services }: OpenedProject, candidates: readonly string[]): Promise<void> {
  const replicas = await listReplicas(
    cli,
    services.filter(({ Spec }) => candidates.includes(Spec.Name)),
  )
  const ended = replicas.filter(({ state }) => state === 'exited').map(({ service }) => service.Spec.Name)
  const Exclude = services.map(({ Spec }) => Spec.Name).filter((name) => !ended.includes(name))
  if (ended.length > 0) await runStackAction(cli, stack, 'start', { Exclude })
}

async function noteDownServices(cli: Cli, stack: string): Promise<void> {
  const names = await listDown(cli, stack)
  if (names.length === 0) return
  cli.stderr.write(
    toLines([`These services stay down, because the file lacks them or their profiles are off: ${names.join(', ')}`]),
  )
}
