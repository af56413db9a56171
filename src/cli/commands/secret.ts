/** The commands `essaim secret …` and `essaim config …`, which differ only in their names. */
import { readFileSync } from 'node:fs'
import { buffer } from 'node:stream/consumers'
import { invalidArgument, messageOf, systemErrorCode } from '../../shared/base/errors.ts'
import { humanDuration } from '../../shared/base/units.ts'
import type { CommandSpec, GroupSpec, Cli } from '../command.ts'
import { forEach } from '../each.ts'
import { inspectObjects } from '../inspect.ts'
import { labelFields } from '../output/labels.ts'
import { printListing, type Fields } from '../output/listing.ts'
import { goInstant } from '../output/units.ts'
import { compareNames } from '../output/name-order.ts'
import { INSPECT_FORMAT } from '../shared-options.ts'
import type { NamedObject } from '../swarm-types.ts'
import { parseFilters, parsePairs } from '../values.ts'
import { LIST_OPTIONS } from './node.ts'

type Kind = 'secret' | 'config'

async function readData(cli: Cli, kind: Kind, file: string): Promise<Buffer> {
  if (file !== '-') {
    try {
      return readFileSync(file)
    } catch (error) {
      const why = systemErrorCode(error) === 'ENOENT' ? 'no such file or directory' : messageOf(error)
      throw contentError(kind, file, `error reading from ${file}: open ${file}: ${why}`)
    }
  }
  const data = await buffer(cli.stdin)
  if (data.length === 0) throw contentError(kind, file, 'error reading from STDIN: data is empty')
  return data
}

function contentError(kind: Kind, file: string, why: string): Error {
  return invalidArgument(
    'file',
    kind === 'secret' ? why : `Error reading content from ${JSON.stringify(file)}: ${why}`,
    { facts: { kind } },
  )
}

function createCommand(kind: Kind): CommandSpec {
  return {
    name: 'create',
    arguments: kind === 'secret' ? '<secret> [file|-]' : '<config> <file|->',
    usage: kind === 'secret' ? 'SECRET [file|-]' : 'CONFIG file|-',
    help: `Create a ${kind} from a file or STDIN${kind === 'secret' ? ' as content' : ''}`,
    options: [
      { flags: '-d, --driver <string>', help: 'Secret driver', hidden: kind === 'config' },
      { flags: '-l, --label <list>', list: true, help: `${kind === 'secret' ? 'Secret' : 'Config'} labels` },
      { flags: '--template-driver <string>', help: 'Template driver' },
    ],
    async run(cli, [name = '', file], options) {
      const driver = options['driver'] as string | undefined
      const template = options['templateDriver'] as string | undefined
      if (file === undefined && driver === undefined) throw invalidArgument('file', `${kind} file is required`)
      if (file !== undefined && driver !== undefined)
        throw invalidArgument('file', 'When using secret driver secret data must be empty')
      const data = file === undefined ? undefined : await readData(cli, kind, file)
      const { ID } = await cli.client().call(`POST /${kind}s/create`, {
        body: {
          Name: name,
          Labels: parsePairs(options['label'] as string[] | undefined),
          ...(data !== undefined && { Data: data.toString('base64') }),
          ...(driver !== undefined && { Driver: { Name: driver } }),
          ...(template !== undefined && { Templating: { Name: template } }),
        },
      })
      cli.stdout.write(`${ID}\n`)
      return 0
    },
  }
}

function lsCommand(kind: Kind): CommandSpec {
  return {
    name: 'ls',
    aliases: ['list'],
    help: `List ${kind}s`,
    configuredFormat: `${kind}Format`,
    options: LIST_OPTIONS,
    async run(cli, _args, options) {
      const objects = await cli.client().call(`GET /${kind}s`, {
        query: { filters: parseFilters(options['filter'] as string[] | undefined) },
      })
      const ago = (instant: string): string =>
        `${humanDuration((cli.now() - Date.parse(instant)) / 1000).toLowerCase()} ago`
      const fields: Fields<(typeof objects)[number]> = {
        ID: ['ID', ({ ID }) => ID],
        Name: ['NAME', ({ Spec }) => Spec.Name],
        ...(kind === 'secret' && { Driver: ['DRIVER', ({ Spec }) => Spec.Driver?.Name ?? ''] }),
        CreatedAt: ['CREATED', ({ CreatedAt }) => ago(CreatedAt)],
        UpdatedAt: ['UPDATED', ({ UpdatedAt }) => ago(UpdatedAt)],
        ...labelFields(({ Spec }) => Spec.Labels),
      }
      objects.sort((a, b) => compareNames(a.Spec.Name, b.Spec.Name))
      return printListing(cli, options, objects, {
        fields,
        columns: `{{.ID}}\t{{.Name}}\t${kind === 'secret' ? '{{.Driver}}\t' : ''}{{.CreatedAt}}\t{{.UpdatedAt}}`,
        quiet: ({ ID }) => ID,
      })
    },
  }
}

function inspectCommand(kind: Kind): CommandSpec {
  return {
    name: 'inspect',
    arguments: `<${kind}...>`,
    help: `Display detailed information on one or more ${kind}s`,
    options: [INSPECT_FORMAT, { flags: '--pretty', help: 'Print the information in a human friendly format' }],
    run: (cli, args, options) =>
      inspectObjects(cli, args, {
        get: (reference) => cli.client().call(`GET /${kind}s/{id}`, { params: { id: reference } }),
        format: options['format'] as string | undefined,
        pretty: options['pretty'] === true ? (object) => pretty(kind, object) : undefined,
      }),
  }
}

function pretty(kind: Kind, object: NamedObject & { Spec: { Data?: string; Driver?: { Name: string } } }): string {
  const labels = Object.entries(object.Spec.Labels ?? {}).map(
    ([key, value]) => ` - ${key}${value === '' ? '' : `=${value}`}\n`,
  )
  const data = kind === 'config' ? `Data:\n${Buffer.from(object.Spec.Data ?? '', 'base64').toString('utf8')}\n` : ''
  const title = (name: string, width: number, tab: string): string => `${name}:`.padEnd(width) + tab
  const [wide, tab] = kind === 'secret' ? [19, ''] : [23, '\t']
  const head =
    kind === 'secret'
      ? `ID:              ${object.ID}\nName:              ${object.Spec.Name}\n`
      : `ID:\t\t\t${object.ID}\nName:\t\t\t${object.Spec.Name}\n`
  const driver = kind === 'secret' ? `${title('Driver', wide, tab)}${object.Spec.Driver?.Name ?? ''}\n` : ''
  const times = `${title('Created at', wide, tab)}${goInstant(object.CreatedAt)}\n${title('Updated at', wide, tab)}${goInstant(object.UpdatedAt)}\n`
  return `${head}${labels.length > 0 ? `Labels:\n${labels.join('')}` : ''}${driver}${times}${data}`
}

function rmCommand(kind: Kind): CommandSpec {
  return {
    name: 'rm',
    aliases: ['remove'],
    arguments: `<${kind}...>`,
    help: `Remove one or more ${kind}s`,
    run: (cli, args) =>
      forEach(cli, args, async (reference) => {
        await cli.client().call(`DELETE /${kind}s/{id}`, { params: { id: reference } })
        cli.stdout.write(`${reference}\n`)
      }),
  }
}

const group = (kind: Kind): GroupSpec => ({
  name: kind,
  help: `Manage Swarm ${kind}s`,
  commands: [createCommand(kind), inspectCommand(kind), lsCommand(kind), rmCommand(kind)],
})

export default [group('secret'), group('config')]
