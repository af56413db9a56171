/** `essaim compose down`. Manuals run it before `up`, so it stops the stack and removes nothing. */
import type { Mount } from '../../shared/api-types/containers.ts'
import { failedPrecondition } from '../../shared/base/errors.ts'
import type { Cli, CommandSpec, OptionValues } from '../command.ts'
import { toLines } from '../output/releases.ts'
import { formatRepetition } from '../stack/consent.ts'
import { discardRuns, hasEnded, listRuns, nameRun } from '../stack/run-tasks.ts'
import { TIMEOUT } from '../stack/stops.ts'
import { findServices, listOrphans, openProject, toServiceName, type OpenedProject } from './project.ts'
import { listReplicas, toContainerName } from './replicas.ts'
import { readTimeout, runAction, withFirstServices } from './stops.ts'

export const down: CommandSpec = {
  name: 'down',
  arguments: '[service...]',
  help: 'Stop the stack, so that the next "up" starts it in new containers',
  options: [
    {
      flags: '--remove-orphans',
      help: 'Also stop the services that are not in the file, and remove the containers of "run"',
    },
    TIMEOUT,
    { flags: '-v, --volumes', help: 'Only print the commands that remove the stack and its volumes' },
  ],
  unsupported: { '--rmi': 'nodes delete unused images by themselves; "pull" and "build --no-cache" get new ones' },
  async run(cli, Services, options) {
    const opened = await openProject(cli, options, 'interrupt')
    if (options['volumes'] === true) await refuseRemoval(cli, opened, Services)
    const project = await withFirstServices(cli, opened)
    const services = findServices(project, Services)
    // Commands stop first, because they may need the services to end cleanly.
    await settleRuns(cli, project, Services, options)
    const includesOrphans = options['removeOrphans'] === true
    if (Services.length === 0 && !includesOrphans) await warnOfOrphans(cli, project)
    if (services.length === 0) cli.stderr.write(`Nothing to stop in stack: ${project.stack}\n`)
    else await runAction(cli, project, 'stop', { Services, Down: true, includesOrphans, ...readTimeout(options) })
    return 0
  },
}

/** As in Compose, the containers of `run` are orphans: only `--remove-orphans` stops them. */
async function settleRuns(
  cli: Cli,
  project: OpenedProject,
  names: readonly string[],
  options: OptionValues,
): Promise<void> {
  const { stack } = project
  const selected = names.map((name) => toServiceName(project, name))
  const runs = (await listRuns(cli, stack)).filter(({ Run }) => names.length === 0 || selected.includes(Run.Service))
  if (options['removeOrphans'] === true) {
    await discardRuns(cli, stack, runs, readTimeout(options).Timeout)
    return
  }
  const running = runs.filter((run) => !hasEnded(run)).map((run) => nameRun(stack, run))
  cli.stderr.write(toLines(running.map(formatOrphanWarning)))
}

async function warnOfOrphans(cli: Cli, project: OpenedProject): Promise<void> {
  const names = listOrphans(project)
  const orphans = project.services.filter(({ Spec }) => names.includes(Spec.Name))
  const running = (await listReplicas(cli, orphans)).filter(({ state }) => state === 'running')
  cli.stderr.write(toLines(running.map((replica) => formatOrphanWarning(toContainerName(replica)))))
}

const formatOrphanWarning = (name: string): string => `WARNING: ${name} keeps running; "down --remove-orphans" stops it`

/** @throws failed-precondition `removes-data`, unless there is nothing to remove */
async function refuseRemoval(cli: Cli, project: OpenedProject, names: readonly string[]): Promise<void> {
  const { stack } = project
  const services = findServices(project, names)
  const { Volumes } = await cli.client().call('GET /stacks/{name}', { params: { name: stack } })
  const isWhole = names.length === 0
  const others = project.services.filter((service) => !services.includes(service))
  const isOnlyTheirs = (volume: string): boolean => isMounted(volume, services) && !isMounted(volume, others)
  const volumes = isWhole ? Volumes : Volumes.filter(isOnlyTheirs)

  const commands: (readonly string[])[] = []
  if (services.length > 0)
    commands.push(
      isWhole ? ['stack', 'rm', '--detach=false', stack] : ['service', 'rm', ...services.map(({ Spec }) => Spec.Name)],
    )
  if (volumes.length > 0) commands.push(['volume', 'rm', ...volumes.toSorted()])
  if (commands.length === 0) return
  const lines = commands.map((words) => `  ${formatRepetition({ argv: [...toEndpointFlags(cli), ...words] }, [])}`)
  const refusal =
    'Nothing was changed, because "down --volumes" would delete data of the cluster. If you mean that, run:'
  const warning = 'Check the list first: a directory such as ./data is a volume too, although Compose would keep it.'
  throw failedPrecondition('removes-data', [refusal, ...lines, ...(volumes.length > 0 ? [warning] : [])].join('\n'))
}

const listMounts = (services: OpenedProject['services']) =>
  services.flatMap(({ Spec }) => (Spec.TaskTemplate.ContainerSpec?.Mounts ?? []) as readonly Mount[])

/** The source of a mount may end with a template, which gives each replica its own volume. */
function isMounted(volume: string, services: OpenedProject['services']): boolean {
  const template = volume.replace(/\d+$/, '{{.Task.Slot}}')
  return listMounts(services).some(({ Source }) => Source === volume || Source === template)
}

/** A printed command must not reach another cluster than this one has. */
function toEndpointFlags({ context: { host, name } }: Cli): readonly string[] {
  if (host !== undefined) return ['--host', host]
  return name === undefined ? [] : ['--context', name]
}
