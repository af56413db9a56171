/** The commands `import`, `load` and `save`, which read and write images as archives. */
import { createReadStream, existsSync } from 'node:fs'
import { dirname } from 'node:path'
import type { Readable } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import { failedPrecondition, invalidArgument, messageOf, systemErrorCode } from '../../shared/base/errors.ts'
import type { CommandSpec, OptionValues } from '../command.ts'
import { writeOutput } from '../output-file.ts'
import { showProgress } from '../output/progress.ts'
import { platformQuery, splitReference } from '../../shared/syntax/image-reference.ts'

function fileStream(file: string): Readable {
  const stream = createReadStream(file)
  stream.on('error', (error) => {
    // Report the error here, with the file's name. The request would fail too, but with a connection error.
    process.stderr.write(
      `open ${file}: ${systemErrorCode(error) === 'ENOENT' ? 'no such file or directory' : messageOf(error)}\n`,
    )
    process.exit(1)
  })
  return stream
}

function checkOutput(file: string): void {
  const directory = dirname(file)
  if (!existsSync(directory))
    throw invalidArgument(
      'output',
      `failed to save image: invalid output path: stat ${directory}: no such file or directory`,
    )
}

export const importCommand: CommandSpec = {
  name: 'import',
  arguments: '<file|url|-> [reference]',
  usage: 'file|URL|- [REPOSITORY[:TAG]]',
  help: 'Import the contents from a tarball to create a filesystem image',
  options: [
    { flags: '-c, --change <list>', list: true, help: 'Apply Dockerfile instruction to the created image' },
    { flags: '-m, --message <string>', help: 'Set commit message for imported image' },
    { flags: '--platform <string>', help: 'Set platform if server is multi-platform capable' },
  ],
  async run(cli, [source = '', reference = ''], options) {
    const remote = /^https?:\/\//.test(source)
    const { name, tag } = splitReference(reference)
    const messages = cli.client().lines('POST /images/create', {
      query: {
        fromSrc: remote ? source : '-',
        repo: name,
        tag,
        message: options['message'],
        changes: options['change'],
        platform: options['platform'],
      },
      ...(remote ? {} : { stream: source === '-' ? cli.stdin : fileStream(source) }),
    })
    await showProgress(messages, cli.stdout)
    return 0
  },
}

function parsePlatforms(options: OptionValues): readonly string[] | undefined {
  const lists = options['platform'] as readonly string[] | undefined
  return lists?.flatMap((list) => list.split(',')).flatMap((text) => platformQuery(text) ?? [])
}

export const load: CommandSpec = {
  name: 'load',
  help: 'Load an image from a tar archive or STDIN',
  options: [
    { flags: '-i, --input <file>', help: 'Read from tar archive file, instead of STDIN' },
    { flags: '-q, --quiet', help: 'Suppress the load output' },
    { flags: '--platform <strings>', list: true, help: 'Load only the given platforms, separated by commas' },
  ],
  async run(cli, _args, options) {
    const input = options['input'] as string | undefined
    if (input === undefined && cli.stdin.isTTY)
      throw invalidArgument('load', 'requested load from stdin, but stdin is empty')
    const messages = cli.client().lines('POST /images/load', {
      query: { quiet: options['quiet'] === true ? '1' : '0', platform: parsePlatforms(options) },
      stream: input === undefined ? cli.stdin : fileStream(input),
    })
    await showProgress(messages, cli.stdout)
    return 0
  },
}

export const save: CommandSpec = {
  name: 'save',
  arguments: '<image...>',
  help: 'Save one or more images to a tar archive (streamed to STDOUT by default)',
  options: [
    { flags: '-o, --output <file>', help: 'Write to a file, instead of STDOUT' },
    { flags: '--platform <strings>', list: true, help: 'Save only the given platforms, separated by commas' },
  ],
  async run(cli, args, options) {
    const output = options['output'] as string | undefined
    if (output === undefined && cli.stdout.isTTY)
      throw failedPrecondition('save', 'cowardly refusing to save to a terminal. Use the -o flag or redirect')
    if (output !== undefined) checkOutput(output)
    const response = await cli.client().raw('GET', '/images/get', {
      query: { names: args, platform: parsePlatforms(options) },
      signal: cli.signal,
    })
    await (output === undefined ? pipeline(response, cli.stdout) : writeOutput(response, output))
    return 0
  },
}
