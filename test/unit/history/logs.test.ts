/** The log archive on real files, with its real processes. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdtempSync, readdirSync, readFileSync, rmSync, statSync, utimesSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { gzipSync } from 'node:zlib'
import { systemClock } from '../../../src/base/clock.ts'
import { silentLogger } from '../../../src/base/logger.ts'
import type { TaskLog } from '../../../src/engine/contract.ts'
import type { JobReport, LineFilter, StoredLine } from '../../../src/history/logs/contract.ts'
import { searchFiles } from '../../../src/history/logs/file-search.ts'
import { LogArchive, LogJobs } from '../../../src/history/logs/index.ts'
import { readJsonLines } from '../../../src/history/logs/jobs.ts'
import { listServices } from '../../../src/history/logs/layout.ts'
import { formatTime } from '../../../src/history/logs/merge.ts'
import { tidy } from '../../../src/history/logs/tidy.ts'

const PROGRAM = join(import.meta.dirname, '../../../src/history/logs/process.ts')
const DAY_MS = 86_400_000
const LIMITS = { maxBytes: 2 ** 30, maxAgeMs: 30 * DAY_MS }
const START_MS = Date.now() - DAY_MS
const clock = systemClock()

const toLine = (ms: number, text: string, kind = 'stdout F'): string => `${formatTime(START_MS + ms)} ${kind} ${text}\n`
const range = (count: number): number[] => Array.from({ length: count }, (_, index) => index)

class Node {
  readonly root = mkdtempSync(join(tmpdir(), 'log-archive-'))
  readonly folder = join(this.root, 'archive')
  readonly jobs = new LogJobs(PROGRAM)
  readonly archive = new LogArchive(
    { clock, jobs: this.jobs, logger: silentLogger },
    { ...LIMITS, folder: this.folder },
  )
  readonly live: TaskLog[] = []

  constructor(t: TestContext) {
    t.after(() => rmSync(this.root, { recursive: true }))
  }

  write(taskId: string, content: string | Buffer, suffix = ''): TaskLog {
    const path = join(this.root, taskId)
    writeFileSync(path + suffix, content)
    utimesSync(path + suffix, START_MS / 1_000 + 3_600, START_MS / 1_000 + 3_600)
    return { taskId, slot: 1, serviceId: 's', serviceName: 'web', stack: 'a/b+c d', path, maxFiles: 3, attributes: {} }
  }

  async keep(taskId: string, content: string | Buffer, suffix = ''): Promise<void> {
    const log = this.write(taskId, content, suffix)
    await this.archive.keep(log, log.path + suffix)
  }

  files(): string[] {
    const names = readdirSync(this.folder, { recursive: true, encoding: 'utf8' })
    return names.filter((name) => name.includes('/')).map((name) => join(this.folder, name))
  }

  async search(filter: LineFilter = {}): Promise<{ texts: string[]; lines: StoredLine[]; problems: string[] }> {
    const reports: JobReport[] = []
    const job = {
      kind: 'search',
      folder: this.folder,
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
  await tidy(node.folder, LIMITS, clock)
  assert.deepEqual(
    node.files().map((name) => name.split('.').at(-1)),
    ['zst', 'zst'],
  )
  await check()
})

test('zstdcat reads a compressed file of the archive, whose folder names the service and its stack', async (t) => {
  const node = new Node(t)
  const content = range(20_000)
    .map((ms) => toLine(ms, `line ${ms}`))
    .join('')
  await node.keep('task', content)
  await tidy(node.folder, LIMITS, clock)
  assert.equal(execFileSync('zstdcat', node.files(), { encoding: 'utf8', maxBuffer: 2 ** 24 }), content)
  assert.deepEqual(
    (await listServices(node.folder)).map(({ id, name, stack }) => [id, name, stack]),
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

test('damage in a compressed file costs only its own block, and the search reports it', async (t) => {
  const node = new Node(t)
  await node.keep(
    'task',
    range(20_000)
      .map((ms) => toLine(ms, `line ${ms}`))
      .join(''),
  )
  await tidy(node.folder, LIMITS, clock)
  const [file = ''] = node.files()
  const bytes = readFileSync(file)
  writeFileSync(file, bytes.fill(0x55, 200, 210))
  await node.keep('other', toLine(0, 'intact'))
  await node.keep('junk', 'no gzip', '.1.gz')
  const { texts, problems } = await node.search()
  assert.deepEqual([texts[0], texts.at(-1), texts.includes('line 1')], ['intact', 'line 19999', false])
  assert.deepEqual(problems.sort(), ['a log file of task junk is damaged', 'a log file of task task is damaged'])
})

test('a compression that was killed at any step loses no line and doubles none', async (t) => {
  const node = new Node(t)
  const content = range(1_000)
    .map((ms) => toLine(ms, `line ${ms}`))
    .join('')
  await node.keep('task', content)
  const [plain = ''] = node.files()
  await tidy(node.folder, LIMITS, clock)
  await node.keep('task', content)
  writeFileSync(`${plain}.zst.part`, 'half')
  // The same file is also seen in its container, as when it is moved during a search.
  node.live.push(node.write('task', content))
  assert.equal((await node.search()).texts.length, 1_000)
  await tidy(node.folder, LIMITS, clock)
  assert.deepEqual(node.files(), [`${plain}.zst`])
  assert.ok(statSync(`${plain}.zst`).size < content.length / 4)
})

test('files beyond the age or the size are deleted with their folders', async (t) => {
  const node = new Node(t)
  for (const limits of [{ maxAgeMs: DAY_MS / 2 }, { maxBytes: 0 }]) {
    await node.keep('task', toLine(0, 'old'))
    assert.equal(node.files().length, 1)
    await tidy(node.folder, { ...LIMITS, ...limits }, clock)
    assert.deepEqual(readdirSync(node.folder), [])
  }
})

test('a pattern that backtracks without end is stopped in its process, with advice', async (t) => {
  const node = new Node(t)
  await node.keep('task', toLine(0, `${'a'.repeat(60)}!`))
  const search = { serviceIds: ['s'], grep: '(a+)+$' }
  const { output } = node.jobs.start({ kind: 'search', folder: node.folder, live: [], search }, t.signal)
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
