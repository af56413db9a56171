/** The command `essaim stack export`. */
import type { NetworkResource } from '../../shared/api-types/networks.ts'
import type { StackSpecs } from '../../shared/api-types/releases.ts'
import { notFound } from '../../shared/base/errors.ts'
import type { CommandSpec } from '../command.ts'
import { stackPath } from './options.ts'

export const stackExportCommand: CommandSpec = {
  name: 'export',
  arguments: '<stack>',
  help: 'Print a Compose file that describes a running stack (Essaim only)',
  async run(cli, [stack = '']) {
    const [{ Specs }, networks, { formatStack }] = await Promise.all([
      cli.client().json<StackSpecs>('GET', stackPath(stack)),
      cli.client().json<NetworkResource[]>('GET', '/networks'),
      import('../../shared/compose/export.ts'),
    ])
    if (Specs.length === 0) throw notFound('stack', `nothing found in stack: ${stack}`)
    cli.stdout.write(formatStack(stack, Specs, networks))
    return 0
  },
}
