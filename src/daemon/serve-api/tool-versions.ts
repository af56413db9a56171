/**
 * Reads the versions of the programs that run containers. They are read once, so a replaced program shows its new
 * version after a restart.
 */
import { runProgram } from '../../shared/base/program.ts'

/** Timeout for a program to print its version. */
const TIMEOUT_MS = 2_000

export interface ToolVersions {
  /** Name and version of the OCI runtime: `crun 1.8.1`. */
  readonly runtime: string
  readonly monitor: string
  /** 'none' if no init is configured. */
  readonly init: string
}

export function toolVersions(programs: {
  readonly runtime: string
  readonly init: string
}): () => Promise<ToolVersions> {
  let asked: Promise<ToolVersions> | undefined
  return () => {
    asked ??= ask(programs)
    return asked
  }
}

async function ask(programs: { readonly runtime: string; readonly init: string }): Promise<ToolVersions> {
  const [runtime, monitor, init] = await Promise.all([
    firstLine(programs.runtime),
    firstLine('conmon'),
    programs.init === '' ? 'none' : firstLine(programs.init),
  ])
  return { runtime: nameAndVersion(runtime), monitor: nameAndVersion(monitor), init: nameAndVersion(init) }
}

/** Converts `crun version 1.8.1` to `crun 1.8.1`. */
function nameAndVersion(line: string): string {
  return line.replace(/ version:? /, ' ')
}

function firstLine(program: string): Promise<string> {
  // eslint-disable-next-line essaim/no-discarded-errors -- only `docker version` shows the result
  return runProgram(program, ['--version'], { timeoutMs: TIMEOUT_MS }).then(
    ({ stdout, stderr }) => /.+/.exec(`${stdout}${stderr}`.trim())?.[0] ?? 'unknown',
    () => 'unknown',
  )
}
