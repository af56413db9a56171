/** `essaim compose down`. Manuals run it before `up`, so it stops the stack and removes nothing. */
import type { Mount } from '../../shared/api-types/containers.ts'
import { failedPrecondition } from '../../shared/base/errors.ts'
import type { Cli, CommandSpec } from '../command.ts'
import { formatCommand } from '../stack/consent.ts'
import { TIMEOUT } from '../stack/stops.ts'
import { findServices, openProject, type OpenedProject } from './project.ts'
import { readTimeout, runAction, withFirstServices } from './stops.ts'

export const down: CommandSpec = {
  name: 'down',
  arguments: '[service...]',
  help: 'Stop the stack, so that the next "up" starts it in new containers',
  options: [
    { flags: '--remove-orphans', help: 'Has no effect: all services stop, and "up --remove-orphans" removes orphans' },
    TIMEOUT,
    { flags: '-v, --volumes', help: 'Only print the commands that remove the stack and its volumes' },
  ],
  unsupported: { '--rmi': 'nodes delete unused images by themselves; "pull" and "build --no-cache" get new ones' },
  async run(cli, Services, options) {
    const opened = await openProject(cli, options, 'interrupt')
    if (options['volumes'] === true) await refuseRemoval(cli, opened, Services)
    const project = await withFirstServices(cli, opened)
    if (findServices(project, Services).length === 0) cli.stderr.write(`Nothing to stop in stack: ${project.stack}\n`)
    else await runAction(cli, project, 'stop', { Services, Down: true, ...readTimeout(options) })
    return 0
  },
}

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
  const lines = commands.map((words) => `  ${formatCommand({ argv: [...toEndpointFlags(cli), ...words] }, [])}`)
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
