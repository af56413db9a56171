/** The command `essaim dashboard`, which docker does not have. */
import { invalidArgument } from '../../base/errors.ts'
import type { CommandSpec, GroupSpec } from '../command.ts'

const serve: CommandSpec = {
  name: 'serve',
  help: 'Serve the dashboard on this machine, and print a link to it (the default)',
  options: [{ flags: '-p, --port <port>', help: 'Port on 127.0.0.1 (default: any free one)' }],
  async run(cli, _args, { port = '0' }) {
    if (!/^\d+$/.test(String(port)) || Number(port) > 65_535)
      throw invalidArgument('bad-option', `invalid argument "${String(port)}" for "--port": use 1 to 65535`)
    const { serveLocalDashboard } = await import('../local-dashboard.ts')
    await serveLocalDashboard(cli, Number(port))
    return 0
  },
}

const dashboard: GroupSpec = {
  name: 'dashboard',
  help: 'See and manage the cluster in a browser',
  defaultCommand: 'serve',
  commands: [serve],
}

export default [dashboard]
