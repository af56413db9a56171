/**
 * Searches the compressed logs of one node with the real process, and the same files with `zstdgrep`, in alternating
 * rounds. The lines are those of a web server, in files of 20 MB. The files are in the page cache.
 */
import { spawnSync } from 'node:child_process'
import { mkdtempSync, readdirSync, rmSync, statSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { systemClock } from '../../../src/shared/base/clock.ts'
import { silentLogger } from '../../../src/shared/base/logger.ts'
import type { JobReport, LineFilter } from '../../../src/monitoring/history/logs/contract.ts'
import { LogArchive, LogJobs } from '../../../src/monitoring/history/logs/index.ts'
import { readJsonLines } from '../../../src/monitoring/history/logs/jobs.ts'
import { formatTime } from '../../../src/monitoring/history/logs/merge.ts'
import { tidy } from '../../../src/monitoring/history/logs/tidy.ts'
import { createFaults } from '../../kit/basics.ts'
import { readSpent } from './memory-of.ts'
import { rowsOf, type Measured } from './rounds.ts'
import { row, type Row } from './rows.ts'

const FILE_BYTES = 20e6
const ROUNDS = 3
const LIMITS = { maxBytes: 2 ** 40, maxAgeMs: Infinity }
/**
 * The rare word is once in each file, and the next two are in every fifth block. No block can be skipped for the
 * number.
 */
const PATTERNS = {
  'a rare word': 'deadlock',
  'a word': 'timeout',
  'a regular expression': 'upstream (timeout|reset) after [0-9]+',
  'a number': '/4711[?]page=1[0-9]+',
}

const jobs = new LogJobs(join(import.meta.dirname, '../../../dist/log-job.js'))

function createLog(startMs: number): string {
  const random = (below: number): number => Math.floor(Math.random() * below)
  const lines: string[] = []
  for (let bytes = 0; bytes < FILE_BYTES; bytes += lines.at(-1)?.length ?? 0) {
    const request = `10.0.${random(4)}.${random(250)} "GET /products/${random(5_000)}?page=${random(20)} HTTP/1.1"`
    const result = lines.length % 20_000 === 0 ? `upstream timeout after ${random(900)} ms` : `200 ${random(30_000)}`
    lines.push(
      `${formatTime(startMs + lines.length).slice(0, 23)}${100_000 + random(900_000)}+00:00 stdout F ${request} ${lines.length === 77_777 ? 'deadlock' : result} "Mozilla/5.0 (X11; Linux x86_64)"\n`,
    )
  }
  return lines.join('')
}

async function fillArchive(root: string, bytes: number): Promise<string> {
  const clock = systemClock()
  const archive = new LogArchive(
    { clock, jobs, logger: silentLogger, faults: createFaults() },
    { ...LIMITS, directory: join(root, 'archive') },
  )
  const path = join(root, 'container.log')
  const task = { slot: 1, serviceId: 'web', serviceName: 'web', stack: '', path, maxFiles: 1, attributes: {} }
  const content = createLog(Date.now() - 3_600_000)
  for (let index = 0; index * FILE_BYTES < bytes; index += 1) {
    writeFileSync(path, content)
    await archive.keep({ ...task, taskId: `task${index}` }, path)
    // New files would wait for conmon.
    await tidy(archive.directory, LIMITS, { ...clock, wallMs: () => clock.wallMs() + 60_000 })
  }
  return archive.directory
}

async function countMatches(directory: string, filter: LineFilter): Promise<number> {
  const job = jobs.start(
    { kind: 'search', directory, live: [], search: { ...filter, serviceIds: ['web'] } },
    new AbortController().signal,
  )
  let count = 0
  for await (const { lines = [], problem } of readJsonLines<JobReport>(job.output)) {
    if (problem !== undefined) throw new Error(problem)
    count += lines.length
  }
  return count
}

async function measure<T>(work: () => T | Promise<T>): Promise<Measured & { readonly result: T }> {
  const started = performance.now()
  const before = readSpent(process.pid)
  const result = await work()
  const seconds = (performance.now() - started) / 1_000
  // A child's time counts once it has been reaped.
  await delay(200)
  return { result, seconds, cpuSeconds: readSpent(process.pid).cpuSeconds - before.cpuSeconds }
}

export async function measureLogSearch(bytes = 1e9): Promise<readonly Row[]> {
  const root = mkdtempSync(join(tmpdir(), 'bench-logs-'))
  try {
    const directory = await fillArchive(root, bytes)
    const files = readdirSync(join(directory, 'web+web+')).map((name) => join(directory, 'web+web+', name))
    const size = `${bytes / 1e9} GB of logs`
    const rows = [row(`disk for ${size}`, files.reduce((sum, file) => sum + statSync(file).size, 0) / 1e6, 'MB')]
    for (const [name, grep] of Object.entries(PATTERNS)) {
      const ours = [] as Measured[]
      const peer = [] as Measured[]
      for (let round = 0; round < ROUNDS; round += 1) {
        const own = await measure(() => countMatches(directory, { grep }))
        const other = await measure(
          () =>
            spawnSync('zstdgrep', ['-E', grep, ...files])
              .stdout.toString()
              .split('\n').length - 1,
        )
        if (own.result !== other.result) throw new Error(`found ${own.result} lines, and zstdgrep ${other.result}`)
        ours.push(own)
        peer.push(other)
      }
      rows.push(...rowsOf(`search for ${name} in ${size}`, { ours, peer }))
    }
    return rows
  } finally {
    rmSync(root, { recursive: true })
  }
}
