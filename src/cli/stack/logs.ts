/** Reads and quotes what the builds and tasks of a release have written. */
import { buffer } from 'node:stream/consumers'
import type { Release } from '../../shared/api-types/releases.ts'
import { messageOf } from '../../shared/base/errors.ts'
import { lacksInterpreter } from '../../shared/causes/foreign-texts.ts'
import type { Cli } from '../command.ts'
import { toLines } from '../output/releases.ts'
import { toTerminalLine } from '../output/terminal-text.ts'

/** Enough for the error of a compiler. */
const LAST_LINES = 20
/** A node that does not respond must not hold back the result. */
const LOG_TIMEOUT_MS = 10_000

/** Half of the lines of a build's log only name a layer. */
const LAYER_ID = /^ ---> (Running in )?[\da-f]*$/

const TIME_OF_DAY = /\d{1,2}:\d\d:\d\d([.,]\d+)?/g
/** Seconds since 1970, or a smaller unit. Logs in JSON often have them. */
const UNIX_TIME = /\b[12]\d{9}(\d{3})*(\.\d+)?\b/g

/** Follows the one log that all builds of a release share. */
export class BuildLog {
  readonly #cli: Cli
  readonly #decoder = new TextDecoder()
  #bytes = 0
  #unfinishedLine = ''
  #isComplete = false

  constructor(cli: Cli) {
    this.#cli = cli
  }

  /** Returns no lines if the log cannot be read: the release may go on without the node that builds. */
  async readNewLines(release: Release): Promise<readonly string[]> {
    const builds = release.Steps.filter(({ Kind }) => Kind === 'build')
    if (this.#isComplete || builds.every(({ State }) => State === 'pending')) return []
    const bytes = await readBuildLog(this.#cli, release, this.#bytes).catch(() => Buffer.alloc(0))
    this.#isComplete = builds.every(({ State }) => State !== 'pending' && State !== 'running')
    this.#bytes += bytes.length
    const lines = (this.#unfinishedLine + this.#decoder.decode(bytes, { stream: true })).split('\n')
    this.#unfinishedLine = lines.pop() ?? ''
    return lines.filter((line) => !LAYER_ID.test(line))
  }
}

/** Shows the first crash of each service. */
export class CrashLogs {
  /** The shown lines, by service. */
  readonly #shown = new Map<string, readonly string[]>()

  /** Returns the text for the crashes whose log has arrived since the last call. */
  takeNew({ Steps }: Release): string {
    let text = ''
    for (const { Name, Crash } of Steps) {
      if (Crash?.Lines === undefined || this.#shown.has(Name)) continue
      this.#shown.set(Name, Crash.Lines)
      text += toLines([`${Name} has crashed: ${Crash.Error}`]) + quote(selectLastRun(Crash.Lines))
    }
    return text
  }

  /** Returns true if the last lines of the release's failed task only repeat a crash that the user has seen. */
  hasShownLastLines({ LastLines = [], Steps }: Release): boolean {
    const crashes = Steps.flatMap(({ Name, State }) => (State === 'failed' ? [this.#shown.get(Name) ?? []] : []))
    const lastLines = new Set(LastLines.map(withoutTimes))
    return lastLines.size > 0 && crashes.some((lines) => lastLines.isSubsetOf(new Set(lines.map(withoutTimes))))
  }
}

/** Each run of a crashing program logs other times. Any other number, such as an error code, may tell crashes apart. */
const withoutTimes = (line: string): string => line.replaceAll(TIME_OF_DAY, '').replaceAll(UNIX_TIME, '').trim()

/** The log of a container that its node restarts has the same lines once for each run. */
function selectLastRun(lines: readonly string[]): readonly string[] {
  const texts = lines.map(withoutTimes)
  for (let length = 1; length < lines.length; length++)
    if (texts.slice(length).every((text, index) => text === texts[index])) return lines.slice(-length)
  return lines
}

export const quote = (lines: readonly string[]): string => lines.map((line) => `  | ${toTerminalLine(line)}\n`).join('')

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

const INTERPRETER_ADVICE =
  'The command exists, but its interpreter does not. Save a script with LF line endings, not CRLF, and check its #! line.'

export function formatTaskLines(lines: readonly string[]): string {
  if (lines.length === 0) return ''
  const advice = lines.some(lacksInterpreter) ? [INTERPRETER_ADVICE] : []
  return `The last lines of the task:\n${quote(selectLastRun(lines))}${toLines(advice)}`
}

/** Returns the last lines of the task or the build that made a release fail, with a heading; '' if there are none. */
export async function formatLastLines(cli: Cli, release: Release): Promise<string> {
  if (!hasBuildFailed(release)) return formatTaskLines(release.LastLines ?? [])
  try {
    const lines = (await readBuildLog(cli, release, 0)).toString().trimEnd().split('\n')
    return `The last lines of the build:\n${quote(lines.slice(-LAST_LINES))}`
  } catch (error) {
    return toLines([`The log of the build cannot be read: ${messageOf(error)}`])
  }
}

export const hasBuildFailed = ({ Steps }: Release): boolean =>
  Steps.some(({ Kind, State }) => Kind === 'build' && State === 'failed')
