/** `essaim compose run`. See docs/design/runs.md#from-the-compose-file. */
import type { ReleaseRequest } from '../../shared/api-types/releases.ts'
import type { StackRunRequest } from '../../shared/api-types/routes/runs.ts'
import type { ComposeFile } from '../../shared/compose/load.ts'
import type { ProjectRelease } from '../../shared/compose/release.ts'
import { toClusterName } from '../../shared/compose/cluster-name.ts'
import type { Cli, CommandSpec, OptionValues } from '../command.ts'
import type { ResultCli } from '../json-result.ts'
import { toLines } from '../output/releases.ts'
import { Flags } from '../parse/given-flags.ts'
import { readEnvFile } from '../service/values.ts'
import { askForConsent } from '../stack/consent.ts'
import { CONFIRM, readConsents, STORE_VARIABLES, UNTRACKED } from '../stack/options.ts'
import type { LocalProject } from '../stack/project.ts'
import { deployProject, IMAGE_OPTIONS } from '../stack/release-commands.ts'
import { attachToRun, startDetachedRun, toOverrides } from '../stack/run.ts'
import { storeVariables } from '../stack/variables.ts'
import { openProject, type Project } from './project.ts'
import { createRunEdit } from './run-settings.ts'
import { checkUpFlags, PULL_POLICIES, toPullPolicy } from './up-scope.ts'
import { toDeployOptions } from './up.ts'

/** Where the cluster finds the settings of a command. */
type RunSettings = Pick<StackRunRequest, 'Service' | 'Release' | 'Project'>

const NO_PORTS = 'a command publishes no ports; use --detach, and then "essaim port-forward ID PORT"'

export const run: CommandSpec = {
  name: 'run',
  arguments: '<service> [command...]',
  usage: 'SERVICE [COMMAND] [ARG...]',
  help: 'Run a one-off command with the settings that a service has in the Compose file',
  passThrough: true,
  options: [
    { flags: '--build', help: 'Build the image from the present files' },
    { flags: '--cap-add <list>', list: true, help: 'Add Linux capabilities' },
    { flags: '--cap-drop <list>', list: true, help: 'Drop Linux capabilities' },
    { flags: '-d, --detach', help: 'Run in the background, and print an id for "docker logs"' },
    { flags: '--entrypoint <string>', help: 'Override the entrypoint' },
    { flags: '-e, --env <list>', list: true, help: 'Set environment variables' },
    { flags: '--env-from-file <file>', list: true, help: 'Read environment variables from a file' },
    { flags: '-i, --interactive', bool: true, help: 'Pass the standard input on (default true)' },
    { flags: '-l, --label <list>', list: true, help: 'Add or override a label' },
    { flags: '--no-deps', help: 'Do not start the services that it depends on' },
    { flags: '--no-recreate', hidden: true, help: 'Has no effect: a dependency that runs is never recreated' },
    { flags: '-t, --tty', hidden: true, help: 'Has no effect: a terminal is used if there is one' },
    { flags: '-T, --no-tty', help: 'Use pipes, also at a terminal' },
    { flags: '--no-TTY', hidden: true, help: 'The spelling of --no-tty in Compose 2' },
    {
      flags: '--pull <policy>',
      choices: PULL_POLICIES,
      default: 'policy',
      help: 'With "always", take the current version of each image',
    },
    { flags: '-q, --quiet', help: 'Suppress progress output' },
    { flags: '--quiet-build', hidden: true, help: 'The same as --quiet' },
    { flags: '--quiet-pull', hidden: true, help: 'Has no effect: pulls print no progress' },
    { flags: '--rm', help: 'Remove the container after its end, instead of a day later' },
    { flags: '-u, --user <string>', help: 'User name or UID (<name|uid>[:<group|gid>])' },
    { flags: '-v, --volume <list>', list: true, help: 'Mount a volume, or a read-only copy of local files' },
    { flags: '-w, --workdir <string>', help: 'Working directory inside the container' },
    CONFIRM,
    ...IMAGE_OPTIONS,
    STORE_VARIABLES,
    UNTRACKED,
  ],
  unsupported: {
    '--name': 'the cluster names the container; --detach prints its id',
    '--publish': NO_PORTS,
    '-p': NO_PORTS,
    '--service-ports': NO_PORTS,
    '-P': NO_PORTS,
    '--remove-orphans': 'use it with "essaim compose up"',
    '--use-aliases': 'a command must not get the requests of its service; use "essaim compose up SERVICE"',
  },
  async run(cli, [service = '', ...words], options) {
    checkUpFlags(options)
    const flags = new Flags(options)
    const isDetached = options['detach'] === true
    const removes = options['rm'] === true
    const stdin = options['interactive'] !== false
    const wantsTty = !isDetached && options['tty'] !== false && options['TTY'] !== false
    const tty = wantsTty && [cli.stdin, cli.stdout].every(({ isTTY }) => isTTY)
    const overrides = toOverrides(flags, cli)
    const fromFiles = (flags.list('env-from-file') ?? []).flatMap((path) => readEnvFile(path, cli.env))

    // The standard output belongs to the command, because it may be a dump.
    const reporting = { ...cli, stdout: cli.stderr }
    const project = await openProject(reporting, options, 'use')
    const settings = await prepareSettings(reporting, project, service, options)
    if (settings === undefined) return 1

    const body = {
      ...overrides,
      ...settings,
      Env: [...fromFiles, ...(overrides.Env ?? [])],
      Cmd: words[0] === '--' ? words.slice(1) : words,
      Tty: tty,
      NoDeps: options['deps'] === false,
      ...(isDetached && { Detach: true, AutoRemove: removes }),
    }
    const { ID } = await cli.client().call('POST /stacks/{name}/runs', { params: { name: project.stack }, body })
    if (!isDetached) return await attachToRun(cli, ID, { stack: project.stack, tty, stdin, removes })
    await startDetachedRun(cli, ID)
    cli.stdout.write(`${ID}\n`)
    return 0
  },
}

/** Makes the release that the command needs, if any. Returns undefined if that has failed. */
async function prepareSettings(
  cli: Cli,
  project: Project,
  service: string,
  given: OptionValues,
): Promise<RunSettings | undefined> {
  const { stack } = project
  const options = { ...toDeployOptions(given), quiet: given['quiet'] === true || given['quietBuild'] === true }
  let settings: RunSettings = { Service: service }
  let remarks: readonly string[] = []

  const adjust = (selected: ProjectRelease, file: ComposeFile): ProjectRelease => {
    // These say how a cluster treats the file, which a console need not repeat.
    remarks = selected.warnings.filter((warning) => !file.warnings.includes(warning))
    settings = { Service: toClusterName(file, stack, service) }
    const Services = selected.request.Services.map((each) => ({ ...each, ...toPullPolicy(given) }))
    const Rebuild = given['build'] === true ? 'changed' : 'missing'
    return {
      ...selected,
      request: { ...selected.request, Services, Run: settings.Service, Rebuild },
      warnings: file.warnings,
    }
  }
  const needsRelease = async (local: LocalProject): Promise<boolean> => {
    const accepted = await acceptWithoutRelease(cli, stack, local, options)
    if (accepted === undefined) cli.stderr.write(toLines(remarks))
    settings = { ...settings, Project: accepted }
    return accepted === undefined
  }

  const edit = createRunEdit(cli, service, new Flags(given))
  const scope = { services: [service], withDependencies: given['deps'] !== false, edit, adjust }
  const recording: ResultCli = { ...cli, result: {} }
  const status = await deployProject(recording, { ...project, scope, needsRelease }, options)
  return status === 0 ? { ...settings, Release: recording.result?.Release?.Number } : undefined
}

/** Returns the request with the user's consent, or undefined if the command needs a release. */
async function acceptWithoutRelease(
  cli: Cli,
  stack: string,
  { request, newVariables }: LocalProject,
  options: OptionValues,
): Promise<ReleaseRequest | undefined> {
  const body = { ...request, Confirmed: readConsents(options) }
  const plan = await cli
    .client()
    .call('POST /stacks/{name}/plan', { params: { name: stack }, body, signal: cli.signal })
  if (plan.NeedsRelease === true) return undefined
  const consent = await askForConsent(cli, plan, options)
  await storeVariables(cli, stack, newVariables)
  return { ...request, ...consent }
}
