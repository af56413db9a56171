/** Shows the progress of a release until it ends. The leader carries it out, so it does not depend on this command. */
import { setTimeout as delay } from 'node:timers/promises'
import { stripVTControlCharacters } from 'node:util'
import { listReverted } from '../../shared/api-types/release-texts.ts'
import { isInProgress, type Release, type ReleaseStep } from '../../shared/api-types/releases.ts'
import { conflict, EssaimError } from '../../shared/base/errors.ts'
import { toPlainText } from '../../shared/base/safe-text.ts'
import type { Cli, OptionValues } from '../command.ts'
import { addToResult } from '../json-result.ts'
import { formatChanges, formatStep, toLines } from '../output/releases.ts'
import { createPaint, formatElapsed, isInteractive, type Paint } from '../output/style.ts'
import { BuildLog, CrashLogs, formatLastLines, hasBuildFailed, quote } from './logs.ts'

const POLL_MS = 200
/** Long enough for the election of a leader, and for the restart of a manager. */
const PATIENCE_MS = 120_000

interface Following {
  readonly quiet: boolean
  /** How long the services may take to become ready. Builds and the watch do not count. 0, the default, is no limit. */
  readonly waitSeconds?: number
  /** For a caller that must know afterwards which lines were shown. */
  readonly crashes?: CrashLogs
}

const isStartingServices = ({ Steps }: Release): boolean =>
  Steps.some(({ Kind, State }) => (Kind === 'update' || Kind === 'job') && State === 'running')

/**
 * Returns the release when it has ended.
 * @throws if the cluster does not respond for two minutes, or the user interrupts; conflict `action-incomplete`
 */
export async function followRelease(cli: Cli, first: Release, following: Following): Promise<Release> {
  const { quiet, waitSeconds = 0, crashes = new CrashLogs() } = following
  const progress = quiet ? undefined : await createProgress(cli)
  const log = new BuildLog(cli)
  let release = first
  let lastResponseMs = cli.now()
  let deadlineMs: number | undefined
  for (;;) {
    try {
      progress?.show(release, await log.readNewLines(release))
      progress?.print(crashes.takeNew(release))
      if (!isInProgress(release)) break
      if (waitSeconds > 0 && isStartingServices(release)) {
        deadlineMs ??= cli.now() + waitSeconds * 1_000
        if (cli.now() > deadlineMs)
          throw conflict('action-incomplete', `the services are not ready after ${waitSeconds} s`)
      }
      await delay(POLL_MS, undefined, { signal: cli.signal })
      release = await cli.client().call('GET /stacks/{name}/releases/{number}', {
        params: { name: release.Stack, number: release.Number },
        query: { watch: true },
        signal: cli.signal,
      })
      lastResponseMs = cli.now()
    } catch (error) {
      if (!cli.signal.aborted && !isRefusal(error) && cli.now() - lastResponseMs < PATIENCE_MS) continue
      progress?.end?.()
      cli.stderr.write(describeUnfinished(release))
      throw error
    }
  }
  progress?.end?.()
  return release
}

/** Returns false for an error that says nothing about the request, such as a lost connection. */
export const isRefusal = (error: unknown): boolean =>
  error instanceof EssaimError && !['unavailable', 'deadline-exceeded', 'internal'].includes(error.class)

export const describeUnfinished = ({ Stack, Number }: Release): string =>
  `Release ${Number} continues without this command. "essaim stack history ${Stack} ${Number}" shows it, ` +
  `and "essaim stack cancel ${Stack}" ends it.\n`

interface Progress {
  /** @param logLines the lines that the builds have written since the last call */
  show(release: Release, logLines: readonly string[]): void
  /** Adds text that stays on the screen. */
  print(text: string): void
  end?(): void
}

async function createProgress(cli: Cli): Promise<Progress> {
  if (!isInteractive(cli.stdout, cli.env)) return new PlainProgress(cli)
  // Scripts need not load the library.
  const { LiveProgress } = await import('./live-progress.ts')
  return new LiveProgress(cli)
}

/** Prints a line whenever a step changes, which suits the log of a CI job. */
class PlainProgress implements Progress {
  readonly #cli: Cli
  readonly #shown: string[] = []
  #hasShownRollback = false

  constructor(cli: Cli) {
    this.#cli = cli
  }

  show(release: Release, logLines: readonly string[]): void {
    if (logLines.length > 0) this.#cli.stdout.write(quote(logLines))
    for (const [index, step] of release.Steps.entries()) {
      const line = formatStep(step, release.Steps)
      if (step.State === 'pending' || step.State === 'skipped' || this.#shown[index] === line) continue
      if (mayStillFail(step, release)) continue
      if (step.Kind === 'revert') this.#announceRollback()
      this.#shown[index] = line
      this.#cli.stdout.write(toLines([line]))
    }
  }

  print(text: string): void {
    // The final report does not repeat a crash, and a script may keep only standard error.
    if (text !== '') this.#cli.stderr.write(text)
  }

  /** The final report has the cause. */
  #announceRollback(): void {
    if (!this.#hasShownRollback) this.#cli.stdout.write('Rolling back\n')
    this.#hasShownRollback = true
  }
}

/** The step of a service is done when its tasks run, but they are verified until the watch ends. */
function mayStillFail({ Kind, State }: ReleaseStep, { Steps }: Release): boolean {
  const isWatching = Steps.some(
    (each) => each.Kind === 'watch' && (each.State === 'pending' || each.State === 'running'),
  )
  return Kind === 'update' && State === 'done' && isWatching
}

/** Shows a release that has started and, unless told otherwise, waits for it. Returns the exit status. */
export async function showRelease(cli: Cli, started: Release, options: OptionValues): Promise<number> {
  const quiet = options['quiet'] === true
  addToResult(cli, { Release: started })
  const goal = started.RollbackTo === undefined ? '' : `: back to release ${started.RollbackTo}`
  const paint = createPaint(cli.stdout, cli.env)
  const heading = paint('bold', toPlainText(`Release ${started.Number} of ${started.Stack}${goal}`))
  if (!quiet) cli.stdout.write(`${heading}\n${formatChanges(started.Changes, paint)}`)
  if (options['detach'] === true && isInProgress(started)) {
    cli.stderr.write(describeUnfinished(started))
    return 0
  }
  const crashes = new CrashLogs()
  const waitSeconds = Number(options['waitTimeout'] ?? 0)
  const ended = await followRelease(cli, started, { quiet, waitSeconds, crashes })
  const hasShownLog = hasBuildFailed(ended) ? !quiet : crashes.hasShownLastLines(ended)
  return report(cli, ended, hasShownLog)
}

/** @param hasShownLog the progress has shown the log of the failed build or task */
async function report(cli: Cli, ended: Release, hasShownLog: boolean): Promise<number> {
  const isComplete = ended.State === 'complete'
  addToResult(cli, { Release: ended })
  if (!isComplete) addToResult(cli, { Error: { Code: ended.Cause?.Code ?? 'other', Message: describeEnd(ended) } })
  const output = isComplete ? cli.stdout : cli.stderr
  const lastLines = isComplete || hasShownLog ? '' : await formatLastLines(cli, ended)
  const reverted = listReverted(ended)
  const back = reverted.length === 0 ? [] : [`these services have rolled back by themselves: ${reverted.join(', ')}`]
  const notes = [...back, ...ended.Notes]
  if (isInteractive(output, cli.env)) output.write(formatVerdict(ended, lastLines, notes, createPaint(output, cli.env)))
  else output.write(lastLines + toLines([describeEnd(ended), ...notes, ...listAddresses(ended)]))
  return isComplete ? 0 : 1
}

/** For a terminal, where the eye is on the last lines. */
function formatVerdict(ended: Release, lastLines: string, notes: readonly string[], paint: Paint): string {
  const { State, CreatedAt, EndedAt = CreatedAt } = ended
  const verdict = paint(['bold', State === 'complete' ? 'green' : 'red'], toPlainText(describeEnd(ended)))
  const elapsed = paint('dim', `(${formatElapsed(Date.parse(EndedAt) - Date.parse(CreatedAt))})`)
  const addresses = listAddresses(ended)
    .map((address) => `${paint('cyan', toPlainText(address))}\n`)
    .join('')
  const blocks = [
    stripVTControlCharacters(lastLines),
    notes.map((note) => `${paint('yellow', 'Note:')} ${toPlainText(note)}\n`).join(''),
    `${verdict} ${elapsed}\n${addresses}`,
  ]
  return blocks.flatMap((block) => (block === '' ? [] : `\n${block}`)).join('')
}

/** A stack without routes is reached through its published ports. */
function listAddresses({ Origin, URLs, Ports = [] }: Release): readonly string[] {
  if (Origin === 'build' || Origin === 'run') return []
  return URLs ?? Ports.map(({ Service, Address }) => `${Service} is published at ${Address}`)
}

export function describeEnd({ Stack, Number, Origin, State, Error }: Release): string {
  const name = `Release ${Number} of ${Stack}`
  if (State === 'complete' && Origin === 'build') return `${name} has built the images; no service has changed.`
  if (State === 'complete') return `${name} is complete.`
  return `${name} ${State === 'cancelled' ? 'has stopped' : 'has failed'}: ${Error ?? ''}`
}
