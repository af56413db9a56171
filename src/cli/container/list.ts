/** The command `ps`. */
import type { CommandSpec } from '../command.ts'
import { renderContainers } from '../output/container-rows.ts'
import { readConfigFile } from '../config-file.ts'
import { LIST_FORMAT } from '../shared-options.ts'
import { parseFilters } from '../values.ts'

export const ps: CommandSpec = {
  name: 'ls',
  aliases: ['ps', 'list'],
  knownAs: ['container ls', 'container list', 'container ps', 'ps'],
  help: 'List containers',
  options: [
    { flags: '-a, --all', help: 'Show all containers (default shows just running)' },
    { flags: '-f, --filter <filter>', list: true, help: 'Filter output based on conditions provided' },
    LIST_FORMAT,
    { flags: '-n, --last <int>', help: 'Show n last created containers (includes all states)', default: '-1' },
    { flags: '-l, --latest', help: 'Show the latest created container (includes all states)' },
    { flags: '--no-trunc', help: "Don't truncate output" },
    { flags: '-q, --quiet', help: 'Only display container IDs' },
    { flags: '-s, --size', help: 'Display total file sizes' },
  ],
  async run(cli, _args, options) {
    const last = Number(options['last'])
    const limit = options['latest'] === true && last < 0 ? 1 : last
    const configured = readConfigFile(cli.configDir).psFormat
    const format = (options['format'] as string | undefined) ?? (options['quiet'] === true ? undefined : configured)
    const size = options['size'] === true || /\.Size\b|\bjson \.\s*\}/.test(format ?? '')
    const containers = await cli.client().call('GET /containers/json', {
      query: {
        all: options['all'] === true,
        limit: limit > 0 ? limit : undefined,
        size,
        filters: parseFilters(options['filter'] as string[] | undefined),
      },
    })
    cli.stdout.write(
      renderContainers(containers, {
        nowMs: cli.now(),
        noTrunc: options['trunc'] === false,
        quiet: options['quiet'] === true,
        size: options['size'] === true,
        format,
      }),
    )
    return 0
  },
}
