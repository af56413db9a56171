/** The log archive on real files, with its real processes. */
// Needs: zstd
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempSync, readdirSync, readFileSync, rmSync, statSync, utimesSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { gzipSync } from 'node:zlib'
import * as fc from 'fast-check'
import { systemClock } from '../../../../src/shared/base/clock.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import type { TaskLog } from '../../../../src/engine/contract.ts'
import type { JobReport, LineFilter, StoredLine } from '../../../../src/monitoring/history/logs/contract.ts'
import { searchFiles } from '../../../../src/monitoring/history/logs/file-search.ts'
import { LogArchive, LogJobs } from '../../../../src/monitoring/history/logs/index.ts'
import { readJsonLines } from '../../../../src/monitoring/history/logs/jobs.ts'
import { listServices } from '../../../../src/monitoring/history/logs/layout.ts'
import { formatTime } from '../../../../src/monitoring/history/logs/merge.ts'
import { tidy } from '../../../../src/monitoring/history/logs/tidy.ts'
import { joinedLines, readLog, type LogReadOptions } from '../../../../src/runtime/log/index.ts'
import { createFaults } from '../../../kit/basics.ts'
import { toJumpedDate, YEAR_MS } from '../../../kit/wrong-date.ts'

const PROGRAM = join(import.meta.dirname, '../../../../src/monitoring/history/logs/process.ts')
const DAY_MS = 86_400_000
const LIMITS = { maxBytes: 2 ** 30, maxAgeMs: 30 * DAY_MS }
const START_MS = Date.now() - DAY_MS
const clock = systemClock()

const toLine = (ms: number, text: string, kind = 'stdout F'): string => `${formatTime(START_MS + ms)} ${kind} ${text}\n`
const range = (count: number): number[] => Array.from({ length: count }, (_, index) => index)

class Node {
  readonly root = mkdtempSync(join(tmpdir(), 'log-archive-'))
  readonly directory = join(this.root, 'archive')
  readonly jobs = new LogJobs(PROGRAM)
  readonly archive = new LogArchive(
    { clock, jobs: this.jobs, logger: silentLogger, faults: createFaults() },
    { ...LIMITS, directory: this.directory },
  )
  readonly live: TaskLog[] = []

  constructor(t: TestContext) {
    t.after(() => rmSync(this.root, { recursive: true }))
  }

  write(taskId: string, content: string | Buffer, suffix = '', lastMs = START_MS + 3_600_000): TaskLog {
    const path = join(this.root, taskId)
    writeFileSync(path + suffix, content)
    utimesSync(path + suffix, lastMs / 1_000, lastMs / 1_000)
    return { taskId, slot: 1, serviceId: 's', serviceName: 'web', stack: 'a/b+c d', path, maxFiles: 3, attributes: {} }
  }

  async keep(taskId: string, content: string | Buffer, suffix = '', lastMs?: number): Promise<void> {
    const log = this.write(taskId, content, suffix, lastMs)
    await this.archive.keep(log, log.path + suffix)
  }

  files(): string[] {
    const names = readdirSync(this.directory, { recursive: true, encoding: 'utf8' })
    return names.filter((name) => name.includes('/')).map((name) => join(this.directory, name))
  }

  async search(filter: LineFilter = {}): Promise<{ texts: string[]; lines: StoredLine[]; problems: string[] }> {
    const reports: JobReport[] = []
    const job = {
      kind: 'search',
      directory: this.directory,
      live: this.live,
      search: { ...filter, serviceIds: ['s'] },
    } as const
    await searchFiles(job, async (report) => void reports.push(report))
    const lines = reports.flatMap((report) => report.lines ?? [])
    return { lines, texts: lines.map(({ Text }) => Text), problems: reports.flatMap(({ problem }) => problem ?? []) }
  }
}

test('a search agrees with a plain filter over all lines, before and after compression', async (t) => {
  const node = new Node(t)
  const all = range(45_000).map((ms) => ({
    ms,
    text: `${ms % 7 === 0 ? 'Érror' : 'fine'} ${ms}`,
    isError: ms % 5 === 0,
  }))
  const content = (task: number): string =>
    all
      .flatMap(({ ms, text, isError }) => (ms % 3 === task ? toLine(ms, text, isError ? 'stderr F' : 'stdout F') : []))
      .join('')
  await node.keep('plain', content(0))
  await node.keep('gzip', gzipSync(content(1)), '.1.gz')
  node.live.push(node.write('live', content(2)))
  const patterns = [
    '',
    '^fine 1.$',
    'éRROR 7$',
    '(?<!fine) 14',
    '[^x]*99$',
    'stdout',
    '^\\d|T\\d\\d:',
    'fine 1$|^Érror 0',
  ]
  const check = async (): Promise<void> => {
    for (const grep of patterns) {
      const matching = all.filter(({ text }) => new RegExp(grep, 'i').test(text))
      assert.deepEqual(
        (await node.search({ grep, ignoreCase: true })).texts,
        matching.map(({ text }) => text),
        grep,
      )
    }
    const filter = {
      since: formatTime(START_MS + 9_000),
      until: formatTime(START_MS + 20_000),
      stream: 'stderr',
    } as const
    const inTime = all.filter(({ ms, isError }) => isError && ms >= 9_000 && ms < 20_000).map(({ text }) => text)
    assert.deepEqual((await node.search(filter)).texts, inTime)
    assert.deepEqual((await node.search({ ...filter, tail: 1_500 })).texts, inTime.slice(-1_500).reverse())
    assert.deepEqual((await node.search({ task: 'gz', tail: 1 })).texts, ['fine 44998'])
  }
  await check()
  await tidy(node.directory, LIMITS, clock)
  assert.deepEqual(
    node.files().map((name) => name.split('.').at(-1)),
    ['zst', 'zst'],
  )
  await check()
})

test('zstdcat reads a compressed file of the archive, whose directory names the service and its stack', async (t) => {
  const node = new Node(t)
  const content = range(20_000)
    .map((ms) => toLine(ms, `line ${ms}`))
    .join('')
  await node.keep('task', content)
  await tidy(node.directory, LIMITS, clock)
  assert.equal(execFileSync('zstdcat', node.files(), { encoding: 'utf8', maxBuffer: 2 ** 24 }), content)
  assert.deepEqual(
    (await listServices(node.directory)).map(({ id, name, stack }) => [id, name, stack]),
    [['s', 'web', 'a/b+c d']],
  )
})

test('a long line is found as one line, wherever the blocks of its file end', async (t) => {
  const node = new Node(t)
  const part = 'x'.repeat(8_000)
  const long = (ms: number) =>
    toLine(ms, `${part}nee`, 'stdout P') + toLine(ms, `dle${part}`, 'stdout P') + toLine(ms, '.')
  await node.keep('task', range(100).map(long).join(''))
  assert.deepEqual(
    (await node.search({ grep: 'needle' })).texts,
    range(100).map(() => `${part}needle${part}.`),
  )
})

/** One write of a container, and whether the log is rotated after it. */
const WRITE = fc.record({
  stream: fc.constantFrom('stdout', 'stderr'),
  bytes: fc.constantFrom(0, 10, 8_000, 8_000),
  ends: fc.boolean(),
  rotates: fc.nat(60).map((value) => value === 7),
})
type Write = typeof WRITE extends fc.Arbitrary<infer T> ? T : never

/** Returns the files of a log, and its lines with the times of their ends. */
function createLog(writes: readonly Write[]): { files: string[]; lines: { ms: number; text: string }[] } {
  const files = ['']
  const lines = [] as { ms: number; text: string }[]
  const begun = new Map<string, string>()
  const endings = ['stdout', 'stderr'].map((stream) => ({ stream, bytes: 0, ends: true, rotates: false }))
  for (const [ms, { stream, bytes, ends, rotates }] of [...writes, ...endings].entries()) {
    const part = `<${ms}>${'x'.repeat(bytes)}`
    const text = `${begun.get(stream) ?? ''}${part}`
    files.push(`${files.pop() ?? ''}${toLine(ms * 100, part, `${stream} ${ends ? 'F' : 'P'}`)}`)
    begun.set(stream, ends ? '' : text)
    if (ends) lines.push({ ms: ms * 100, text })
    if (rotates) files.push('')
  }
  return { files, lines }
}

const SEED = Number(process.env['ESSAIM_TEST_SEED'] ?? 1)
const shorten = (texts: readonly string[]): string[] =>
  texts.map((text) => text.replaceAll(/x+/g, (x) => `${x.length}`))

test(`each line is whole for every reader, wherever files, blocks and the requested lines end (seed ${SEED})`, async (t) => {
  const logs = fc.array(WRITE, { minLength: 100, maxLength: 400, size: 'max' })
  for (const [run, writes] of (await fc.sample(logs, { seed: SEED, numRuns: 4 })).entries()) {
    const { files, lines } = createLog(run === 0 ? writes.map((write) => ({ ...write, rotates: false })) : writes)
    const inContainer = new Node(t)
    const archived = new Node(t)
    for (const [index, content] of files.toReversed().entries()) {
      const [bytes, suffix] = index % 3 === 2 ? [gzipSync(content), '.gz'] : [content, '']
      const lastMs = Date.parse(content.split('\n').at(-2)?.split(' ')[0] ?? '')
      const log = inContainer.write('task', bytes, index === 0 ? '' : `.${index}${suffix}`, lastMs)
      inContainer.live[0] = { ...log, maxFiles: files.length }
      await archived.keep('task', bytes, suffix, lastMs)
    }
    await tidy(archived.directory, LIMITS, clock)
    const read = async (options: Partial<LogReadOptions>): Promise<string[]> => {
      const all = { stdout: true, stderr: true, follow: false, ...options }
      const batches = readLog(join(inContainer.root, 'task'), files.length, all, () => () => undefined, t.signal)
      const found: string[] = []
      for await (const { line } of joinedLines(batches)) found.push(line.toString().trimEnd())
      return shorten(found)
    }
    const texts = shorten(lines.map(({ text }) => text))
    for (const first of await fc.sample(fc.nat(lines.length - 1), { seed: SEED + run, numRuns: 4 })) {
      const ms = START_MS + (lines[first]?.ms ?? 0)
      const tail = lines.length - first
      assert.deepEqual(await read({ sinceNs: BigInt(ms) * 1_000_000n }), texts.slice(first))
      assert.deepEqual(await read({ tail }), texts.slice(first))
      for (const node of [inContainer, archived]) {
        const search = async (filter: LineFilter): Promise<string[]> => shorten((await node.search(filter)).texts)
        assert.deepEqual(await search({ until: formatTime(ms) }), texts.slice(0, first))
        assert.deepEqual(await search({ since: formatTime(ms) }), texts.slice(first))
        assert.deepEqual(await search({ tail }), texts.slice(first).reverse())
      }
    }
  }
})

test('a search converts times to UTC, skips invalid lines, and keeps the bytes for docker service logs', async (t) => {
  const node = new Node(t)
  const valid = '2026-01-01T01:00:00.5+01:00 stdout F caf\xe9\n'
  node.live.push(
    node.write('task', Buffer.from(`${valid}\0\0\0\n2026-13-45T00:00:00Z stdout F no\nunfinished`, 'latin1')),
  )
  const { lines } = await node.search({ exact: true })
  assert.deepEqual(
    lines.map(({ Time, Text }) => [Time, Text]),
    [['2026-01-01T00:00:00.500000000Z', 'caf\xe9']],
  )
})

test('corruption in a compressed file costs only its own block, and the search reports it', async (t) => {
  const node = new Node(t)
  await node.keep(
    'task',
    range(20_000)
      .map((ms) => toLine(ms, `line ${ms}`))
      .join(''),
  )
  await tidy(node.directory, LIMITS, clock)
  const [file = ''] = node.files()
  const bytes = readFileSync(file)
  writeFileSync(file, bytes.fill(0x55, 200, 210))
  await node.keep('other', toLine(0, 'intact'))
  await node.keep('junk', 'no gzip', '.1.gz')
  const { texts, problems } = await node.search()
  assert.deepEqual([texts[0], texts.at(-1), texts.includes('line 1')], ['intact', 'line 19999', false])
  assert.deepEqual(problems.sort(), ['a log file of task junk is corrupt', 'a log file of task task is corrupt'])
})

test('a search for a rare word reads only the blocks that may have it, and does not trust a corrupt filter', async (t) => {
  const node = new Node(t)
  const toText = (index: number): string => `request ${index} ${index === 25_000 ? 'Deadlock' : 'served'}`
  await node.keep(
    't1',
    range(30_000)
      .map((index) => toLine(index, toText(index)))
      .join(''),
  )
  await tidy(node.directory, LIMITS, clock)
  const [file = ''] = node.files()
  const content = readFileSync(file)
  const endOf = (start: number): number => start + 28 + content.readUInt32LE(start + 8)
  const search = async () => {
    writeFileSync(file, content)
    const { texts, problems } = await node.search({ grep: 'deadlock', ignoreCase: true })
    return [texts, problems.length]
  }
  const second = endOf(0)
  content.fill(0, second + 100, second + 200)
  assert.deepEqual(await search(), [[toText(25_000)], 0], 'the corrupt second block is not read')
  for (let start = endOf(second); start < content.length; start = endOf(start))
    content.fill(0, endOf(start) - 4_100, endOf(start) - 4)
  assert.deepEqual(await search(), [[toText(25_000)], 0])
})

test('a compression that was killed at any step loses no line and doubles none', async (t) => {
  const node = new Node(t)
  const content = range(1_000)
    .map((ms) => toLine(ms, `line ${ms}`))
    .join('')
  await node.keep('task', content)
  const [plain = ''] = node.files()
  await tidy(node.directory, LIMITS, clock)
  await node.keep('task', content)
  writeFileSync(`${plain}.zst.part`, 'half')
  // The same file is also seen in its container, as when it is moved during a search.
  node.live.push(node.write('task', content))
  assert.equal((await node.search()).texts.length, 1_000)
  await tidy(node.directory, LIMITS, clock)
  assert.deepEqual(node.files(), [`${plain}.zst`])
  assert.ok(statSync(`${plain}.zst`).size < content.length / 4)
})

test('files beyond the age or the size are deleted with their directories', async (t) => {
  const node = new Node(t)
  for (const limits of [{ maxAgeMs: DAY_MS / 2 }, { maxBytes: 0 }]) {
    await node.keep('task', toLine(0, 'old'))
    assert.equal(node.files().length, 1)
    await tidy(node.directory, { ...LIMITS, ...limits }, clock)
    assert.deepEqual(readdirSync(node.directory), [])
  }
})

test('a pattern that backtracks without end is stopped in its process, with advice', async (t) => {
  const node = new Node(t)
  await node.keep('task', toLine(0, `${'a'.repeat(60)}!`))
  const search = { serviceIds: ['s'], grep: '(a+)+$' }
  const { output } = node.jobs.start({ kind: 'search', directory: node.directory, live: [], search }, t.signal)
  const reports: JobReport[] = []
  for await (const report of readJsonLines<JobReport>(output)) reports.push(report)
  assert.match(JSON.stringify(reports), /the pattern is too slow.*"done":true/)
})

test('a node refuses a ninth search, until one has ended', async (t) => {
  const jobs = new LogJobs('/dev/null')
  const start = () => jobs.start({ kind: 'match', filter: {} }, t.signal).output
  const outputs = range(8).map(start)
  assert.throws(start, { code: 'logs-busy' })
  await Promise.all(outputs.map((output) => new Promise((resolve) => output.destroy().once('close', resolve))))
  start().destroy()
})

test('logs expire at their real age, whatever the clock shows or has shown', async (t) => {
  const node = new Node(t)
  for (const [name, lastMs] of Object.entries({ past: DAY_MS, present: START_MS, future: START_MS + YEAR_MS }))
    await node.keep(name, toLine(0, name), '', lastMs)
  for (const errorMs of [-START_MS, 0, YEAR_MS]) {
    await tidy(node.directory, { ...LIMITS, date: toJumpedDate(Date.now(), errorMs) }, clock)
    assert.equal(node.files().length, 3)
  }
  await tidy(node.directory, { ...LIMITS, date: toJumpedDate(Date.now() + 31 * DAY_MS, 0) }, clock)
  assert.deepEqual(node.files(), [])
})
