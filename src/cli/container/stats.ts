/**
 * The command `stats`: one row per container, computed from two samples. Follows docker/cli,
 * cli/command/container/stats.go.
 */
import { setTimeout as delay } from 'node:timers/promises'
import { EssaimError, messageOf } from '../../shared/base/errors.ts'
import type { CommandSpec, ExitStatus, OptionValues, Cli } from '../command.ts'
import { cutId } from '../output/container-rows.ts'
import { renderListing } from '../output/listing.ts'
import { statsFields, STATS_COLUMNS, type StatsRow } from '../output/stats-rows.ts'
import { readConfigFile } from '../config-file.ts'
import { LIST_FORMAT } from '../shared-options.ts'
import { withCursor } from '../output/terminal-guard.ts'

/** Interval for drawing the table. The engine takes one sample per second. */
const REFRESH_MS = 500
/** Limits the rows, because the engine holds one stream for each. A longer table would not fit on any screen. */
const MAX_ROWS = 1_000
/** As in Docker, figures are no longer shown when the last sample is older than this. */
const STALE_MS = 2_000

export const stats: CommandSpec = {
  name: 'stats',
  arguments: '[container...]',
  knownAs: ['container stats', 'stats'],
  help: 'Display a live stream of container(s) resource usage statistics',
  options: [
    { flags: '-a, --all', help: 'Show all containers (default shows just running)' },
    LIST_FORMAT,
    { flags: '--no-stream', help: 'Print the first result and exit' },
    { flags: '--no-trunc', help: 'Do not truncate output' },
  ],
  async run(cli, args, options) {
    const named = args.length > 0
    const references = named
      ? args
      : (await cli.client().call('GET /containers/json', { query: { all: options['all'] === true } })).map(({ Id }) =>
          cutId(Id, false),
        )
    if (options['stream'] === false) return await showOnce(cli, references, named, options)
    return await showLive(cli, references, named, options)
  },
}

function render(rows: readonly StatsRow[], cli: Cli, options: OptionValues): string {
  return renderListing(rows, {
    fields: statsFields(options['trunc'] === false),
    columns: STATS_COLUMNS,
    format: (options['format'] as string | undefined) ?? readConfigFile(cli.configDir).statsFormat,
  })
}

async function showOnce(
  cli: Cli,
  references: readonly string[],
  named: boolean,
  options: OptionValues,
): Promise<ExitStatus> {
  const client = cli.client()
  const results = await Promise.allSettled(
    references.map((container) =>
      client.call('GET /containers/{id}/stats', { params: { id: container }, query: { stream: '0' } }),
    ),
  )
  if (named) refuseFailed(results.flatMap((result) => (result.status === 'rejected' ? [result.reason as unknown] : [])))
  const rows = references.map((container, index): StatsRow => {
    const result = results[index]
    return { container, sample: result?.status === 'fulfilled' ? result.value : undefined }
  })
  cli.stdout.write(render(rows, cli, options))
  return 0
}

/** Throws one error that contains the messages of all failed containers. */
function refuseFailed(errors: readonly unknown[]): void {
  const [first] = errors
  if (first === undefined) return
  throw new EssaimError({
    class: first instanceof EssaimError ? first.class : 'internal',
    code: 'stats',
    message: errors.map(messageOf).join('\n'),
    cause: first,
  })
}

class LiveTable {
  readonly #rows = new Map<string, StatsRow & { readonly atMs: number }>()
  readonly #cli: Cli

  constructor(cli: Cli) {
    this.#cli = cli
  }

  /** Returns all rows. A container without a recent sample keeps its row, without figures. */
  rows(): readonly StatsRow[] {
    const now = this.#cli.now()
    return [...this.#rows.values()].map((row) => ({ ...row, stale: now - row.atMs > STALE_MS }))
  }

  /**
   * Starts to read a container's samples. Resolves with undefined after the first sample, or after `STALE_MS` without
   * one. Resolves with the error if reading fails before that.
   */
  async follow(container: string): Promise<unknown> {
    if (this.#rows.has(container) || this.#rows.size >= MAX_ROWS) return undefined
    this.#rows.set(container, { container, sample: undefined, atMs: 0 })
    const { promise: first, resolve: known } = Promise.withResolvers<unknown>()
    this.#read(container, () => known(undefined)).then(() => known(undefined), known)
    return Promise.race([first, delay(STALE_MS, undefined, { signal: this.#cli.signal, ref: false })])
  }

  forget(container: string): void {
    this.#rows.delete(container)
  }

  async #read(container: string, onSample: () => void): Promise<void> {
    const samples = this.#cli.client().lines('GET /containers/{id}/stats', {
      params: { id: container },
      query: { stream: '1' },
      signal: this.#cli.signal,
    })
    for await (const sample of samples) {
      if (!this.#rows.has(container)) return
      this.#rows.set(container, { container, sample, atMs: this.#cli.now() })
      onSample()
    }
  }

  /**
   * Adds and removes rows as containers start and end. With `all`, exited containers keep their row until they are
   * removed.
   */
  async followOthers(all: boolean): Promise<void> {
    const event = all ? ['create', 'start', 'destroy'] : ['start', 'die']
    const events = this.#cli.client().lines('GET /events', {
      query: { filters: { type: ['container'], event } },
      signal: this.#cli.signal,
    })
    for await (const { Action, Actor } of events) {
      const container = cutId(Actor.ID, false)
      if (Action === 'die' || Action === 'destroy') this.forget(container)
      else this.follow(container).catch(() => undefined)
    }
  }
}

async function showLive(
  cli: Cli,
  references: readonly string[],
  named: boolean,
  options: OptionValues,
): Promise<ExitStatus> {
  const table = new LiveTable(cli)
  // When the stream of events ends, the engine has closed the connection, so the display ends too.
  const others = new AbortController()
  if (!named)
    table.followOthers(options['all'] === true).then(
      () => others.abort(),
      () => others.abort(),
    )
  const failures = await Promise.all(references.map((reference) => table.follow(reference)))
  if (named) refuseFailed(failures.filter((failure) => failure !== undefined))
  while (!others.signal.aborted) {
    await delay(REFRESH_MS, undefined, { signal: cli.signal })
    withCursor(cli.stdout).write(formatFrame(render(table.rows(), cli, options)))
  }
  return 0
}

/** Returns a table with terminal codes: go to the top left, clear each line's end, and clear the rest of the screen. */
function formatFrame(table: string): string {
  return `\x1b[H${table
    .split('\n')
    .map((line) => `${line}\x1b[K\n`)
    .join('')}\x1b[J`
}
