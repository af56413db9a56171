/**
 * Runs a command line with docker and with essaim, and normalises the output. Ids, ages, digests, generated names and
 * the program's name become placeholders.
 */
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { DOCKER, PRODUCT } from './cluster.ts'

export interface CommandOutput {
  readonly status: number
  readonly stdout: string
  readonly stderr: string
}

/** Timeout for a command on a busy machine, so that a hanging command fails only its own test. */
const LONGEST_RUN_MS = 60_000

/** Splits a line into words. Single quotes protect spaces. */
export function wordsOf(line: string): string[] {
  return [...line.matchAll(/(?:'[^']*'|[^\s'])+/g)].map(([word]) => word.replaceAll("'", ''))
}

export interface Pair {
  docker(line: string, input?: string): Promise<CommandOutput>
  essaim(line: string, input?: string): Promise<CommandOutput>
}

export function makePair(socket: string, env: NodeJS.ProcessEnv): Pair {
  // Both clients must use the same API version, because the responses differ.
  const full = { ...process.env, DOCKER_API_VERSION: '1.50', TZ: 'UTC', DOCKER_HOST: `unix://${socket}`, ...env }
  return {
    docker: (line, input) => runClient(DOCKER, wordsOf(line), full, input),
    essaim: (line, input) => runClient(join(PRODUCT, 'bin/essaim'), wordsOf(line), full, input),
  }
}

function runClient(file: string, args: readonly string[], env: NodeJS.ProcessEnv, input = ''): Promise<CommandOutput> {
  return new Promise((resolve, reject) => {
    const child = execFile(
      file,
      args,
      { env, maxBuffer: 64 * 1024 * 1024, timeout: LONGEST_RUN_MS, cwd: env['PAIR_DIRECTORY'] ?? '/' },
      (error, stdout, stderr) => {
        if (error !== null && typeof error.code !== 'number')
          reject(new Error(`${file} ${args.join(' ')} did not finish: ${stdout}${stderr}`, { cause: error }))
        else resolve({ status: error === null ? 0 : Number(error.code), stdout, stderr })
      },
    )
    // The command may exit without reading its input.
    child.stdin?.on('error', () => undefined).end(input)
  })
}

const UNSTABLE: readonly (readonly [RegExp, string])[] = [
  // Go's default message for an exit status, and a mistake in docker's output.
  [/^exit status 1\n/gm, ''],
  [/^SRun /gm, 'Run '],
  // essaim leaves out this prefix of dockerd's errors.
  [/rpc error: code = \w+ desc = /g, ''],
  // Only essaim's `system df` accounts for the whole disk.
  [/\nOn this node's disk, [^]*/g, ''],
  // Go's template errors contain the name of a Go type.
  [/(can't evaluate field \w+) in type \S+$/gm, '$1'],
  // Notices about docker's builder, and the daemon's name.
  [/^DEPRECATED: The legacy builder[^]*?\n\n/gm, ''],
  [/\bDocker daemon\b/g, 'daemon'],
  [/\bdocker\b/g, 'essaim'],
  [/sha256:[0-9a-f]{64}/g, 'DIGEST'],
  // Full and short ids get different placeholders. One short id in 50 has no digit, so all words of 12 characters count
  // as ids.
  [/\b[0-9a-f]{64}\b/g, 'LOCAL-ID'],
  [/\b[0-9a-z]{25}\b/g, 'CLUSTER-ID'],
  [/\b[0-9a-z]{12}\b/g, 'SHORT-ID'],
  [/\b(?:Less than a second|About (?:a minute|an hour)|\d+ (?:seconds?|minutes?|hours?)|\d+h\d+m)\b/gi, 'AGE'],
  [/\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(?:\.\d+)?(?:Z| ?[+-]\d\d:?\d\d(?: UTC)?)?/g, 'TIME'],
  [/\b\d+(?:\.\d+)?%/g, 'PERCENT'],
  // Columns are as wide as their widest cell, which may be an age.
  [/ {2,}|(?<=\S) +$/gm, '  '],
  [/ +$/gm, ''],
]

export function comparable(text: string): string {
  const lines = UNSTABLE.reduce((rest, [pattern, name]) => rest.replace(pattern, name), text).split('\n')
  // The number of progress lines depends on timing.
  const settled = lines.filter(
    (line, index) => !isUnderWay(line) && !(line === lines[index - 1] && line.startsWith('verify: ')),
  )
  return settled
    .filter((line, index) => line !== settled[index - 1] || !line.startsWith('overall progress: '))
    .join('\n')
}

function isUnderWay(line: string): boolean {
  const [, done, all] = /^overall progress: (\d+) out of (\d+) tasks/.exec(line) ?? []
  return line.startsWith('verify: Waiting ') || (done !== undefined && done !== all)
}

export const comparableOutput = ({ status, stdout, stderr }: CommandOutput): CommandOutput => ({
  status,
  stdout: comparable(inOrder(stdout)),
  stderr: comparable(stderr),
})

/** Sorts the keys of JSON objects, because docker prints them in the order of its own types. */
function inOrder(text: string): string {
  if (!/^[[{]/.test(text)) return text
  try {
    return JSON.stringify(sorted(JSON.parse(text)), undefined, 1)
  } catch {
    // The text has one object per line, or is not JSON.
    return text
  }
}

function sorted(value: unknown): unknown {
  if (Array.isArray(value)) return value.map(sorted)
  if (typeof value !== 'object' || value === null) return value
  return Object.fromEntries(
    Object.entries(value)
      .sort(([a], [b]) => (a < b ? -1 : 1))
      .map(([key, each]) => [key, sorted(each)]),
  )
}
