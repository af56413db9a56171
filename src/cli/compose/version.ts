/** `essaim compose version`. Installation scripts call it to find out whether Compose is there. */
import type { CommandSpec } from '../command.ts'
import { VERSION } from '../version.ts'

export const version: CommandSpec = {
  name: 'version',
  help: 'Show the version of this client',
  options: [{ flags: '--short', help: 'Only show the number' }],
  async run(cli, _args, { short }) {
    cli.stdout.write(short === true ? `${VERSION}\n` : `Essaim version ${VERSION}\n`)
    return 0
  },
}
