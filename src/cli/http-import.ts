/** The commands that store Traefik's configuration in the cluster, list it, and remove it. */
import type { ImportedItem } from '../shared/api-types/http.ts'
import { invalidArgument } from '../shared/base/errors.ts'
import type { Cli, CommandSpec, GroupSpec } from './command.ts'
import { renderTable } from './output/table.ts'
import type { TraefikService } from './traefik-files.ts'

const stateOf = ({ Problem, Warnings }: ImportedItem): string =>
  Problem !== '' ? 'refuses requests' : Warnings.length > 0 ? 'works in part' : 'works'

function printItems(cli: Cli, items: readonly ImportedItem[]): void {
  cli.stdout.write(renderTable([['NAME', 'STATE'], ...items.map((item) => [item.Name, stateOf(item)])]))
  for (const { Name, Problem, Warnings } of items) {
    if (Problem !== '') cli.stderr.write(`ERROR: ${Name}: its routes respond with 503: ${Problem}\n`)
    for (const warning of Warnings) cli.stderr.write(`WARNING: ${Name}: ${warning}\n`)
  }
}

type Process = Partial<Record<'Command' | 'Args' | 'Env', readonly string[]>> & { readonly Image: string }

async function inspectTraefik(cli: Cli, name: string): Promise<TraefikService> {
  const { Spec } = await cli.client().call('GET /services/{id}', { params: { id: name } })
  const container = Spec.TaskTemplate.ContainerSpec as Process | undefined
  const { Image = '', Command = [], Args = [], Env = [] } = container ?? {}
  const environment = Object.fromEntries(Env.map((line) => line.split(/=(.*)/s, 2) as [string, string]))
  return { image: Image, command: [...Command, ...Args], environment, labels: Spec.Labels ?? {} }
}

export const importCommand: CommandSpec = {
  name: 'import',
  arguments: '[file...]',
  help: "Store the middlewares, routers and entry points of Traefik's files (YAML, TOML, or its stack file)",
  options: [{ flags: '--service <name>', help: 'Also read the command of this service, which runs Traefik' }],
  async run(cli, files, options) {
    const service = options['service'] as string | undefined
    if (files.length === 0 && service === undefined)
      throw invalidArgument('bad-option', 'name the files of Traefik, or its service with --service')
    const { combine, readTraefikFiles, readTraefikService } = await import('./traefik-files.ts')
    const parts = [readTraefikFiles(files, cli.env)]
    if (service !== undefined) parts.push(readTraefikService(await inspectTraefik(cli, service)))
    const body = {
      Values: combine([...files, service ?? []].flat().join(' and '), parts.flatMap(Object.entries<string>)),
    }
    const { Items, Skipped } = await cli.client().call('POST /http/import', { body })
    printItems(cli, Items)
    for (const text of Skipped) cli.stderr.write(`WARNING: ${text}\n`)
    if (Items.length === 0) throw invalidArgument('traefik-file', 'nothing was found that Essaim can import')
    return Items.some(({ Problem }) => Problem !== '') ? 1 : 0
  },
}

export const importedCommands: GroupSpec = {
  name: 'imported',
  help: 'Manage what "essaim http import" has stored',
  commands: [
    {
      name: 'ls',
      aliases: ['list'],
      help: 'List the imported items, and what has no effect in them',
      options: [{ flags: '-q, --quiet', help: 'Only display names' }],
      async run(cli, _args, { quiet }) {
        const items = await cli.client().call('GET /http/import')
        if (quiet === true) cli.stdout.write(items.map(({ Name }) => `${Name}\n`).join(''))
        else printItems(cli, items)
        return 0
      },
    },
    {
      name: 'rm',
      aliases: ['remove'],
      arguments: '<name...>',
      help: 'Remove imported items, such as middleware/auth',
      async run(cli, names) {
        await cli.client().call('DELETE /http/import', { query: { name: names } })
        cli.stdout.write(names.map((name) => `${name}\n`).join(''))
        return 0
      },
    },
  ],
}
