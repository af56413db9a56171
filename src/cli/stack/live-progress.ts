/** Shows a release at a terminal: one line for each step, which is redrawn with its progress and time. */
import { stripVTControlCharacters } from 'node:util'
import { createLogUpdate } from 'log-update'
import { describeStep } from '../../shared/api-types/release-texts.ts'
import type { Release, ReleaseStep } from '../../shared/api-types/releases.ts'
import { toPlainText } from '../../shared/base/safe-text.ts'
import type { Cli } from '../command.ts'
import { describeRollback } from '../output/releases.ts'
import { createPaint, formatElapsed, type Paint } from '../output/style.ts'
import { toTerminalLine } from '../output/terminal-text.ts'
import { hasBuildFailed, quote } from './logs.ts'
import { withCursor } from '../output/terminal-guard.ts'

const FRAME_MS = 100
const SPINNER = '⠋⠙⠹⠸⠼⠴⠦⠧⠇⠏'
/** A running build shows this many lines of its log. */
const TAIL_LINES = 4
/** A failed build shows this many. Earlier ones are dropped. */
const MAX_LOG_LINES = 1_000
/** The times stand in one column, unless a step has a longer title. */
const MAX_TITLE_WIDTH = 40
const TIME_WIDTH = 6
const INDENT = '    '
const SILENCE_MS = 5_000

/** When this command has seen a step run and end. The cluster does not report these times. */
interface Timing {
  readonly startedMs: number
  endedMs?: number
}

export class LiveProgress {
  readonly #cli: Cli
  readonly #paint: Paint
  readonly #draw: ReturnType<typeof createLogUpdate>
  readonly #timer = setInterval(() => this.#drawFrame(), FRAME_MS).unref()
  /** By the index of the step. A step that had ended before this command has none. */
  readonly #timings = new Map<number, Timing>()
  #release: Release | undefined
  #shownMs = 0
  #log: readonly string[] = []

  constructor(cli: Cli) {
    this.#cli = cli
    this.#paint = createPaint(cli.stdout, cli.env)
    // A hidden cursor would stay hidden if the command is killed.
    this.#draw = createLogUpdate(withCursor(cli.stdout), { showCursor: true })
  }

  show(release: Release, logLines: readonly string[]): void {
    const nowMs = this.#cli.now()
    if (this.#release === undefined) this.#cli.stdout.write('\n')
    for (const [index, step] of release.Steps.entries()) {
      const isNew = this.#release !== undefined && (this.#release.Steps[index]?.State ?? 'pending') === 'pending'
      if (!this.#timings.has(index) && (step.State === 'running' || (isNew && step.State !== 'pending')))
        this.#timings.set(index, { startedMs: nowMs })
      const timing = this.#timings.get(index)
      if (timing !== undefined && step.State !== 'running') timing.endedMs ??= nowMs
    }
    this.#release = release
    this.#shownMs = nowMs
    this.#log = [...this.#log, ...logLines].slice(-MAX_LOG_LINES)
  }

  /** Prints above the steps, which the next frame draws again. */
  print(text: string): void {
    if (text === '') return
    this.#draw.clear()
    this.#cli.stdout.write(`${stripVTControlCharacters(text)}\n`)
  }

  /** Leaves all steps on the screen, and the log of a failed build. */
  end(): void {
    clearInterval(this.#timer)
    const release = this.#release
    if (release === undefined) return
    const lines = this.#formatSteps(release, isVisible)
    this.#draw.clear()
    this.#cli.stdout.write(lines.map((line) => `${line}\n`).join(''))
    if (hasBuildFailed(release))
      this.#cli.stdout.write(`\nThe log of the build:\n${stripVTControlCharacters(quote(this.#log))}`)
  }

  #drawFrame(): void {
    const release = this.#release
    if (release === undefined) return
    const footer = this.#formatFooter(release)
    // Lines above the window cannot be redrawn, so a long release shows only its open steps.
    const fits = release.Steps.filter(isVisible).length + footer.length < this.#cli.stdout.rows
    const steps = this.#formatSteps(release, (step) => isVisible(step) && (fits || step.State !== 'done'))
    this.#draw([...steps, ...footer].join('\n'))
  }

  #formatSteps({ Steps }: Release, isShown: (step: ReleaseStep) => boolean): readonly string[] {
    const titles = Steps.map((step) => toPlainText(describeStep(step, Steps)))
    const width = Math.min(MAX_TITLE_WIDTH, Math.max(0, ...titles.map(({ length }) => length)))
    return Steps.flatMap((step, index) => {
      if (!isShown(step)) return []
      const timing = this.#timings.get(index)
      const elapsed = timing ? formatElapsed((timing.endedMs ?? this.#cli.now()) - timing.startedMs) : ''
      const head = `${this.#formatSign(step)} ${(titles[index] ?? '').padEnd(width)}`
      const progress = step.Progress === undefined ? '' : `  ${toPlainText(step.Progress)}`
      return `${head} ${this.#paint('dim', elapsed.padStart(TIME_WIDTH))}${progress}`
    })
  }

  #formatSign({ State }: ReleaseStep): string {
    if (State === 'done') return this.#paint('green', '✔')
    if (State === 'failed') return this.#paint('red', '✘')
    if (State !== 'running') return this.#paint('dim', '-')
    return this.#paint('cyan', SPINNER.charAt(Math.floor(this.#cli.now() / FRAME_MS) % SPINNER.length))
  }

  /** Returns the lines that are only of interest while the release runs. */
  #formatFooter(release: Release): readonly string[] {
    const isBuilding = release.Steps.some(({ Kind, State }) => Kind === 'build' && State === 'running')
    const width = Math.max(1, this.#cli.stdout.columns - INDENT.length - 1)
    const tail = isBuilding ? this.#log.slice(-TAIL_LINES) : []
    const lines = tail.map((line) => this.#paint('dim', INDENT + toTailLine(line, width)))
    if (release.State === 'reverting') lines.push(this.#paint('red', toPlainText(describeRollback(release))))
    const silentMs = this.#cli.now() - this.#shownMs
    if (silentMs > SILENCE_MS) lines.push(this.#paint('yellow', `Waiting for the cluster (${formatElapsed(silentMs)})`))
    return lines
  }
}

/** A step appears when it starts, or when it says what it waits for. */
const isVisible = ({ State, Progress }: ReleaseStep): boolean =>
  State === 'pending' ? Progress !== undefined : State !== 'skipped'

/** Returns the last state of a line that a progress bar has overwritten, without control characters. */
function toTailLine(line: string, width: number): string {
  const last = line.trimEnd().split('\r').at(-1) ?? ''
  const text = toPlainText(stripVTControlCharacters(toTerminalLine(last)))
  return text.slice(0, width).toWellFormed()
}
