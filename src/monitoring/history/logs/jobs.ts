/** Starts the processes of `process.ts`, and reads what they and other nodes send. */
import { spawn } from 'node:child_process'
import type { Readable } from 'node:stream'
import { resourceExhausted } from '../../../shared/base/errors.ts'
import { parseLimitedJson } from '../../../shared/base/limited-json.ts'
import { guardSpawn } from '../../../shared/base/program.ts'
import type { LogJob } from './contract.ts'

/** Limit for the processes of one kind. Each needs about 50 MB. More are refused. */
const MAX_PROCESSES = 8
/** V8 aborts a process that needs more. */
const MAX_HEAP_MB = 256
/** Ends a search whose client does not read, so that it does not keep its place. */
const MAX_SEARCH_MS = 10 * 60_000
/** A report has at most some 900,000 characters of text, and JSON needs up to six bytes for one. */
const MAX_REPORT_BYTES = 8 * 2 ** 20
/** Otherwise glibc returns each block to the kernel, and the page faults take a quarter of a search. */
const KEEP_FREED_MEMORY = { MALLOC_MMAP_THRESHOLD_: String(2 ** 21), MALLOC_TRIM_THRESHOLD_: String(2 ** 25) }
const NEWLINE = 0x0a

export interface RunningJob {
  /** One `JobReport` per line. If the last one is not `done`, the process has failed. */
  readonly output: Readable
  send(message: unknown): void
}

export class LogJobs {
  readonly #program: string
  readonly #running: Record<LogJob['kind'], number> = { search: 0, tidy: 0, match: 0 }

  /** @param program the path of `process.ts`, or of its bundle */
  constructor(program: string) {
    this.#program = program
  }

  /** The process is killed when the signal aborts or its output is closed. @throws resource-exhausted `logs-busy` */
  start(job: LogJob, signal: AbortSignal): RunningJob {
    if (this.#running[job.kind] >= MAX_PROCESSES)
      throw resourceExhausted('logs-busy', `the node already runs ${MAX_PROCESSES} searches in logs; try again later`)
    const child = guardSpawn(
      spawn(process.execPath, ['--single-threaded-gc', `--max-old-space-size=${MAX_HEAP_MB}`, this.#program], {
        stdio: ['pipe', 'pipe', 'ignore'],
        env: { ...process.env, ...KEEP_FREED_MEMORY },
        killSignal: 'SIGKILL',
        timeout: job.kind === 'match' ? undefined : MAX_SEARCH_MS,
        signal,
      }),
    )
    // The reader notices each failure, because the report `done` is missing.
    child.stdin.on('error', () => undefined)
    this.#running[job.kind] += 1
    child.stdout.once('close', () => {
      this.#running[job.kind] -= 1
      child.kill('SIGKILL')
    })
    const send = (message: unknown): void => void child.stdin.write(`${JSON.stringify(message)}\n`)
    send(job)
    return { output: child.stdout, send }
  }
}

/** Yields the value on each line. It does not check their type. @throws for invalid JSON, and for too long a line */
export async function* readJsonLines<T>(stream: AsyncIterable<Buffer>): AsyncGenerator<T, undefined> {
  let parts = [] as Buffer[]
  let bytes = 0
  for await (let chunk of stream) {
    for (let end = chunk.indexOf(NEWLINE); end >= 0; end = chunk.indexOf(NEWLINE)) {
      yield parseLimitedJson(Buffer.concat([...parts, chunk.subarray(0, end)])) as T
      parts = []
      bytes = 0
      chunk = chunk.subarray(end + 1)
    }
    parts.push(chunk)
    bytes += chunk.length
    if (bytes > MAX_REPORT_BYTES) throw resourceExhausted('reply-too-large', 'a message with log lines is too long')
  }
}
