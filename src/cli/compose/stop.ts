/** `essaim compose stop`. */
import type { CommandSpec } from '../command.ts'
import { parseSeconds, runStackAction, TIMEOUT } from '../stack/stops.ts'
import { openProject, toServiceName } from './project.ts'

export const stop: CommandSpec = {
  name: 'stop',
  arguments: '[service...]',
  help: 'Stop services, and keep them stopped',
  options: [TIMEOUT],
  async run(cli, services, options) {
    const { timeout } = options
    const project = await openProject(cli, options, 'interrupt')
    await runStackAction(cli, project.stack, 'stop', {
      Services: services.map((service) => toServiceName(project, service)),
      ...(typeof timeout === 'string' && { Timeout: parseSeconds(timeout) }),
    })
    return 0
  },
}
