/** Shows the progress of a release until it ends. The leader carries it out, so it does not depend on this command. */
import { buffer } from 'node:stream/consumers'
import { setTimeout as delay } from 'node:timers/promises'
import { listReverted } from '../../shared/api-types/release-texts.ts'
import { isInProgress, type Release } from '../../shared/api-types/releases.ts'
import { EssaimError, messageOf } from '../../shared/base/errors.ts'
import type { Cli, OptionValues } from '../command.ts'
import { formatChanges, formatStep, toLines } from '../output/releases.ts'
import { toTerminalLine } from '../output/terminal-text.ts'
import { addToResult } from './json-result.ts'

const POLL_MS = 200
/** Long enough for the election of a leader, and for the restart of a manager. */
const PATIENCE_MS = 120_000
/** Enough for the error of a compiler. */
const LAST_LINES = 20
/** A node that does not respond must not hold back the result. */
const LOG_TIMEOUT_MS = 10_000

/** Half of the lines of a build's log only name a layer. */
const LAYER_ID = /^ ---> (Running in )?[\da-f]*$/

/**
 * Returns the release when it has ended.
 * @throws if the cluster does not respond for two minutes, or the user interrupts
 */
export async function followRelease(cli: Cli, first: Release, { quiet }: { quiet: boolean }): Promise<Release> {
  const progress = quiet ? undefined : new Progress(cli)
  let release = first
  let lastResponseMs = cli.now()
  for (;;) {
    try {
      await progress?.show(release)
      if (!isInProgress(release)) return release
      await delay(POLL_MS, undefined, { signal: cli.signal })
      release = await cli.client().call('GET /stacks/{name}/releases/{number}', {
        params: { name: release.Stack, number: release.Number },
        signal: cli.signal,
      })
      lastResponseMs = cli.now()
    } catch (error) {
      if (!cli.signal.aborted && !isRefusal(error) && cli.now() - lastResponseMs < PATIENCE_MS) continue
      cli.stderr.write(describeUnfinished(release))
      throw error
    }
  }
}

/** Returns false for an error that says nothing about the request, such as a lost connection. */
export const isRefusal = (error: unknown): boolean =>
  error instanceof EssaimError && !['unavailable', 'deadline-exceeded', 'internal'].includes(error.class)

export const describeUnfinished = ({ Stack, Number }: Release): string =>
  `Release ${Number} continues without this command. "essaim stack history ${Stack} ${Number}" shows it, ` +
  `and "essaim stack cancel ${Stack}" takes it back.\n`

/** Prints a line whenever a step changes, so that the output also suits the log of a CI job. */
class Progress {
  readonly #cli: Cli
  readonly #shown: string[] = []
  readonly #decoder = new TextDecoder()
  #logBytes = 0
  #unfinishedLine = ''
  #isLogComplete = false
  #hasShownError = false

  constructor(cli: Cli) {
    this.#cli = cli
  }

  async show(release: Release): Promise<void> {
    const builds = release.Steps.filter(({ Kind }) => Kind === 'build')
    if (!this.#isLogComplete && builds.some(({ State }) => State !== 'pending')) {
      // The log is on the node that builds. The release may go on without that node.
      await this.#showLog(release).catch(() => undefined)
      this.#isLogComplete = builds.every(({ State }) => State !== 'pending' && State !== 'running')
    }
    for (const [index, step] of release.Steps.entries()) {
      const line = formatStep(step, release.Steps)
      if (step.State === 'pending' || step.State === 'skipped' || this.#shown[index] === line) continue
      if (step.Kind === 'revert') this.#showCause(release)
      this.#shown[index] = line
      this.#cli.stdout.write(toLines([line]))
    }
    if (release.State === 'reverting') this.#showCause(release)
  }

  #showCause({ Error = 'the release was cancelled' }: Release): void {
    if (!this.#hasShownError) this.#cli.stdout.write(toLines([`Rolling back: ${Error}`]))
    this.#hasShownError = true
  }

  async #showLog(release: Release): Promise<void> {
    const bytes = await readBuildLog(this.#cli, release, this.#logBytes)
    this.#logBytes += bytes.length
    const lines = (this.#unfinishedLine + this.#decoder.decode(bytes, { stream: true })).split('\n')
    this.#unfinishedLine = lines.pop() ?? ''
    this.#cli.stdout.write(quote(lines.filter((line) => !LAYER_ID.test(line))))
  }
}

const quote = (lines: readonly string[]): string => lines.map((line) => `  | ${toTerminalLine(line)}\n`).join('')

async function readBuildLog(cli: Cli, release: Release, offset: number): Promise<Buffer> {
  const signal = AbortSignal.any([cli.signal, AbortSignal.timeout(LOG_TIMEOUT_MS)])
  return buffer(
    await cli.client().download('GET /stacks/{name}/releases/{number}/log', {
      params: { name: release.Stack, number: release.Number },
      query: { offset },
      signal,
    }),
  )
}

/** Returns the last lines of the task or the build that made a release fail, with a heading; '' if there are none. */
export async function formatLastLines(cli: Cli, release: Release): Promise<string> {
  if (!hasBuildFailed(release))
    return release.LastLines?.length ? `The last lines of the task:\n${quote(release.LastLines)}` : ''
  try {
    const lines = (await readBuildLog(cli, release, 0)).toString().trimEnd().split('\n')
    return `The last lines of the build:\n${quote(lines.slice(-LAST_LINES))}`
  } catch (error) {
    return toLines([`The log of the build cannot be read: ${messageOf(error)}`])
  }
}

export const hasBuildFailed = ({ Steps }: Release): boolean =>
  Steps.some(({ Kind, State }) => Kind === 'build' && State === 'failed')

/** Shows a release that has started and, unless told otherwise, waits for it. Returns the exit status. */
export async function showRelease(cli: Cli, started: Release, options: OptionValues): Promise<number> {
  const quiet = options['quiet'] === true
  addToResult(cli, { Release: started })
  const goal = started.RollbackTo === undefined ? '' : `: back to release ${started.RollbackTo}`
  if (!quiet)
    cli.stdout.write(`Release ${started.Number} of ${started.Stack}${goal}\n${formatChanges(started.Changes)}`)
  if (options['detach'] === true && isInProgress(started)) {
    cli.stderr.write(describeUnfinished(started))
    return 0
  }
  return report(cli, await followRelease(cli, started, { quiet }), quiet)
}

async function report(cli: Cli, ended: Release, quiet: boolean): Promise<number> {
  const isComplete = ended.State === 'complete'
  addToResult(cli, { Release: ended })
  if (!isComplete) addToResult(cli, { Error: { Code: ended.Cause?.Code ?? 'other', Message: describeEnd(ended) } })
  const output = isComplete ? cli.stdout : cli.stderr
  // The progress has shown the log of the build.
  if (!isComplete && (quiet || !hasBuildFailed(ended))) output.write(await formatLastLines(cli, ended))
  const reverted = listReverted(ended)
  const back = reverted.length === 0 ? [] : [`these services have rolled back by themselves: ${reverted.join(', ')}`]
  output.write(toLines([describeEnd(ended), ...back, ...ended.Notes, ...(ended.URLs ?? [])]))
  return isComplete ? 0 : 1
}

export function describeEnd({ Stack, Number, State, Error }: Release): string {
  const name = `Release ${Number} of ${Stack}`
  if (State === 'complete') return `${name} is complete.`
  return `${name} ${State === 'cancelled' ? 'has stopped' : 'has failed'}: ${Error ?? ''}`
}
