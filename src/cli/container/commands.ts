/** The commands `run`, `create` and `attach`. */
import type { CommandSpec } from '../command.ts'
import { toCreateBody } from './config.ts'
import { createContainer } from './create.ts'
import { CREATE_OPTIONS, RUN_OPTIONS } from './options.ts'
import { attachContainer, runContainer } from './run.ts'

export const run: CommandSpec = {
  name: 'run',
  arguments: '<image> [command...]',
  usage: 'IMAGE [COMMAND] [ARG...]',
  knownAs: ['container run', 'run'],
  help: 'Create and run a new container from an image',
  options: RUN_OPTIONS,
  passThrough: true,
  run: (cli, [image = '', ...command], options) => runContainer(cli, image, command, options),
}

export const create: CommandSpec = {
  name: 'create',
  arguments: '<image> [command...]',
  usage: 'IMAGE [COMMAND] [ARG...]',
  knownAs: ['container create', 'create'],
  help: 'Create a new container',
  options: CREATE_OPTIONS,
  passThrough: true,
  async run(cli, [image = '', ...command], options) {
    const id = await createContainer(cli, toCreateBody(image, command, options, cli.env, false), options)
    cli.stdout.write(`${id}\n`)
    return 0
  },
}

export const attach: CommandSpec = {
  name: 'attach',
  arguments: '<container>',
  knownAs: ['container attach', 'attach'],
  help: 'Attach local standard input, output, and error streams to a running container',
  options: [
    { flags: '--detach-keys <string>', help: 'Override the key sequence for detaching a container' },
    { flags: '--no-stdin', help: 'Do not attach STDIN' },
    { flags: '--sig-proxy [bool]', bool: true, default: true, help: 'Proxy all received signals to the process' },
  ],
  run: (cli, [reference = ''], options) => attachContainer(cli, reference, options),
}
