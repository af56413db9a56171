/** The command `essaim stack export`. */
import { notFound } from '../../shared/base/errors.ts'
import { STACK_LABEL } from '../../shared/base/stack-labels.ts'
import type { CommandSpec } from '../command.ts'
import { stackParams } from './options.ts'

export const stackExportCommand: CommandSpec = {
  name: 'export',
  arguments: '<stack>',
  help: 'Print a Compose file that describes a running stack (Essaim only)',
  options: [
    {
      flags: '-o, --output <directory>',
      help: 'Write a project for Docker Compose instead, with the volumes, secrets and images',
    },
  ],
  async run(cli, [stack = ''], { output }) {
    if (typeof output === 'string') {
      const { exportToDirectory } = await import('./export-directory.ts')
      await exportToDirectory(cli, stack, output)
      return 0
    }
    const [{ Specs }, services, networks, { formatStack }] = await Promise.all([
      cli.client().call('GET /stacks/{name}', { params: stackParams(stack) }),
      cli.client().call('GET /services', { query: { filters: { label: [`${STACK_LABEL}=${stack}`] } } }),
      cli.client().call('GET /networks'),
      import('../../shared/compose/export.ts'),
    ])
    if (Specs.length === 0) throw notFound('stack', `nothing found in stack: ${stack}`)
    const keysByName = new Map(services.map(({ Spec, ComposeKeys }) => [Spec.Name, ComposeKeys]))
    cli.stdout.write(formatStack(stack, Specs, networks, keysByName))
    return 0
  },
}
