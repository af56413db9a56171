/** The command `logs` for containers. */
import { once } from 'node:events'
import { invalidArgument, messageOf } from '../../shared/base/errors.ts'
import type { CommandSpec, OptionValues } from '../command.ts'
import { demultiplex } from '../streams.ts'
import { parseInstant } from '../values.ts'

function instantOf(flag: string, value: OptionValues[string], nowMs: number, since?: string): string | undefined {
  try {
    return typeof value === 'string' ? parseInstant(value, nowMs, since) : undefined
  } catch (error) {
    throw invalidArgument('time', `invalid value for ${JSON.stringify(flag)}: ${messageOf(error)}`)
  }
}

export const logs: CommandSpec = {
  name: 'logs',
  arguments: '<container>',
  knownAs: ['container logs', 'logs'],
  help: 'Fetch the logs of a container',
  options: [
    { flags: '--details', help: 'Show extra details provided to logs' },
    { flags: '-f, --follow', help: 'Follow log output' },
    {
      flags: '--since <string>',
      help: 'Show logs since timestamp (e.g. "2013-01-02T13:23:37Z") or relative (e.g. "42m" for 42 minutes)',
    },
    { flags: '-n, --tail <string>', help: 'Number of lines to show from the end of the logs', default: 'all' },
    { flags: '-t, --timestamps', help: 'Show timestamps' },
    {
      flags: '--until <string>',
      help: 'Show logs before a timestamp (e.g. "2013-01-02T13:23:37Z") or relative (e.g. "42m" for 42 minutes)',
    },
  ],
  async run(cli, [reference = ''], options) {
    const client = cli.client()
    const container = await client.call('GET /containers/{id}/json', { params: { id: reference } })
    const since = instantOf('since', options['since'], cli.now())
    const response = await client.raw('GET', `/containers/${container.Id}/logs`, {
      query: {
        stdout: true,
        stderr: true,
        since,
        until: instantOf('until', options['until'], cli.now(), since),
        timestamps: options['timestamps'] === true,
        follow: options['follow'] === true,
        tail: String(options['tail']),
        details: options['details'] === true,
      },
      signal: cli.signal,
    })
    const write = async (out: NodeJS.WriteStream, data: Buffer): Promise<void> => {
      if (!out.write(data)) await once(out, 'drain')
    }
    if (container.Config.Tty)
      for await (const chunk of response as AsyncIterable<Buffer>) await write(cli.stdout, chunk)
    else
      for await (const { stream, data } of demultiplex(response))
        await write(stream === 2 ? cli.stderr : cli.stdout, data)
    return 0
  },
}
