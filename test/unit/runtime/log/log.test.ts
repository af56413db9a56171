import assert from 'node:assert/strict'
import { once } from 'node:events'
import { appendFileSync, mkdtempSync, readdirSync, renameSync, rmSync, watch, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { gzipSync } from 'node:zlib'
import { closeAll, openLogFiles } from '../../../../src/runtime/log/files.ts'
import { LogFollower } from '../../../../src/runtime/log/follow.ts'
import { LineReader } from '../../../../src/runtime/log/lines.ts'
import { formatTimestampNs, LogLineParser, parseTimestampNs, type LogLine } from '../../../../src/runtime/log/format.ts'
import { readLog, type LogReadOptions } from '../../../../src/runtime/log/read.ts'

const directory = mkdtempSync('/tmp/essaim-log-')
after(() => rmSync(directory, { recursive: true, force: true }))

const line = (second: number, text: string, stream = 'stdout', kind = 'F'): string =>
  `2026-01-01T00:00:${String(second).padStart(2, '0')}.000000001+00:00 ${stream} ${kind} ${text}\n`
const parseLogLine = (raw: Buffer): LogLine | undefined => new LogLineParser().parse(raw)
/** Reports the end as a container does. */
const onEnd =
  (ended: Promise<unknown>) =>
  (listener: () => void): (() => void) => {
    let isSubscribed = true
    void ended.then(() => isSubscribed && listener())
    return () => (isSubscribed = false)
  }

async function* linesOf(
  ...[path, files, options, ended, signal]: [string, number, LogReadOptions, Promise<unknown>, AbortSignal]
): AsyncGenerator<string> {
  for await (const batch of readLog(path, files, options, onEnd(ended), signal))
    yield* batch.map((entry) => entry.line.toString())
}

const all: LogReadOptions = { stdout: true, stderr: true, follow: false }

async function read(
  path: string,
  options: Partial<LogReadOptions>,
  ended = Promise.resolve(),
  files = 3,
): Promise<readonly string[]> {
  const texts: string[] = []
  for await (const text of linesOf(path, files, { ...all, ...options }, ended, new AbortController().signal))
    texts.push(text)
  return texts
}

test('a whole line keeps its newline, a partial one has none', () => {
  assert.equal(parseLogLine(Buffer.from(line(1, 'a b')))?.line.toString(), 'a b\n')
  assert.equal(parseLogLine(Buffer.from(line(1, 'a', 'stderr', 'P')))?.line.toString(), 'a')
  for (const raw of ['', 'x', 'no time stdout F x\n', '2026-01-01T00:00:01Z stdin F x\n'])
    assert.equal(parseLogLine(Buffer.from(raw)), undefined)
})

test('times have nanoseconds and any offset', () => {
  assert.equal(
    formatTimestampNs(parseTimestampNs('2026-01-01T02:00:00.123456789+02:00')!),
    '2026-01-01T00:00:00.123456789Z',
  )
})

test('rotated files come before the current one', async () => {
  const path = join(directory, 'rotated')
  writeFileSync(`${path}.2`, line(1, 'one'))
  writeFileSync(`${path}.1`, line(2, 'two'))
  writeFileSync(path, line(3, 'three') + line(4, 'four'))
  assert.deepEqual(await read(path, {}), ['one\n', 'two\n', 'three\n', 'four\n'])
  assert.deepEqual(await read(path, { tail: 3 }), ['two\n', 'three\n', 'four\n'])
  assert.deepEqual(await read(path, { tail: 0 }), [])
  assert.deepEqual(
    await read(path, {
      sinceNs: parseTimestampNs('2026-01-01T00:00:02Z')!,
      untilNs: parseTimestampNs('2026-01-01T00:00:03.5Z')!,
    }),
    ['two\n', 'three\n'],
  )
})

test('a tail is found from the end, over many blocks', async () => {
  const path = join(directory, 'large')
  writeFileSync(path, Array.from({ length: 20_000 }, (_, index) => line(index % 60, `line ${index}`)).join(''))
  assert.deepEqual(await read(path, { tail: 2 }), ['line 19998\n', 'line 19999\n'])
  assert.equal((await read(path, { tail: 15_000 })).length, 15_000)
  assert.equal((await read(path, {})).length, 20_000)
})

test('streams are distinguished, and a line that is being written is left for later', async () => {
  const path = join(directory, 'streams')
  writeFileSync(path, line(1, 'out') + line(2, 'err', 'stderr') + '2026-01-01T00:00:03.0+00:00 stdout F half')
  assert.deepEqual(await read(path, { stderr: false }), ['out\n'])
  assert.deepEqual(await read(path, { stdout: false, tail: 5 }), ['err\n'])
})

for (const tail of [undefined, 1, 0]) {
  test(`following from ${tail === undefined ? 'the beginning' : `a tail of ${tail}`} returns each line once, across a rotation`, async () => {
    const path = join(directory, `follow-${tail}`)
    writeFileSync(path, line(1, 'one'))
    let end = (): void => undefined
    const ended = new Promise<void>((resolve) => (end = resolve))
    const seen: string[] = []
    const entries = linesOf(
      path,
      2,
      { ...all, follow: true, ...(tail === undefined ? {} : { tail }) },
      ended,
      new AbortController().signal,
    )
    const wait = (async () => {
      for await (const entry of entries) {
        seen.push(entry)
        if (entry === 'two\n') {
          renameSync(path, `${path}.1`)
          writeFileSync(path, line(3, 'three'))
        }
        if (entry === 'three\n') {
          appendFileSync(path, line(4, 'four'))
          end()
        }
      }
    })()
    await new Promise<void>((resolve) => setImmediate(resolve))
    // The follower measures the file before it yields the first line. It must also yield all that is appended later.
    while (tail !== 0 && seen.length === 0) await new Promise<void>((resolve) => setImmediate(resolve))
    if (tail === 0) await new Promise<void>((resolve) => setTimeout(resolve, 100))
    appendFileSync(path, line(2, 'two'))
    await wait
    assert.deepEqual(seen, [...(tail === 0 ? [] : ['one\n']), 'two\n', 'three\n', 'four\n'])
  })
}

test('compressed files are read like the others, from either end', async () => {
  const path = join(directory, 'compressed')
  writeFileSync(
    `${path}.2.gz`,
    gzipSync(Array.from({ length: 3000 }, (_, index) => line(index % 60, `old ${index}`)).join('')),
  )
  writeFileSync(`${path}.1`, line(2, 'two'))
  writeFileSync(path, line(3, 'three'))
  assert.equal((await read(path, {})).length, 3002)
  assert.deepEqual(await read(path, { tail: 4 }), ['old 2998\n', 'old 2999\n', 'two\n', 'three\n'])
})

test('a slow follower gets the lines of every rotated file', async () => {
  const path = join(directory, 'lagging')
  writeFileSync(path, line(1, 'one'))
  const end = Promise.withResolvers<undefined>()
  const entries = linesOf(path, 5, { ...all, follow: true }, end.promise, new AbortController().signal)
  const first = await entries.next()
  const seen = first.done ? [] : [first.value]
  for (const [index, text] of ['two', 'three', 'four'].entries()) {
    // A rotation, as conmon sees it: the new file is renamed over the path.
    for (let number = index; number >= 0; number -= 1)
      renameSync(number === 0 ? path : `${path}.${number}`, `${path}.${number + 1}`)
    writeFileSync(`${path}.tmp`, line(index + 2, text))
    renameSync(`${path}.tmp`, path)
  }
  end.resolve(undefined)
  for await (const entry of entries) seen.push(entry)
  assert.deepEqual(seen, ['one\n', 'two\n', 'three\n', 'four\n'])
})

test('no line is lost if the log rotates between opening and following', async () => {
  const path = join(directory, 'turned')
  const { signal } = new AbortController()
  writeFileSync(path, line(1, 'one'))
  const opened = await openLogFiles(path, 5)
  const follower = new LogFollower(path, 5, new LineReader(), onEnd(Promise.resolve()), signal)
  for (const [index, text] of ['two', 'three'].entries()) {
    for (let number = index; number >= 0; number -= 1)
      renameSync(number === 0 ? path : `${path}.${number}`, `${path}.${number + 1}`)
    writeFileSync(path, line(index + 2, text))
  }
  // When this watcher has fired, the follower's watcher has fired too.
  const watcher = watch(directory)
  appendFileSync(join(directory, 'marker'), 'x')
  await once(watcher, 'change')
  watcher.close()
  await follower.beginAt(opened[0], 0)
  const seen: string[] = []
  for await (const batch of follower.batches()) seen.push(...batch.map((each) => each.line.toString()))
  await follower.close()
  await closeAll(opened)
  assert.deepEqual(seen, ['one\n', 'two\n', 'three\n'])
})

test('following the log of a container that is gone ends immediately', async () => {
  assert.deepEqual(
    await read(join(directory, 'removed', 'container.log'), { follow: true }, new Promise(() => undefined)),
    [],
  )
})

test('every tail equals the end of a full read, for any line length, stream and compression', async () => {
  const path = join(directory, 'model')
  const text = (seed: number): string =>
    line(
      seed % 60,
      'x'.repeat((seed * 7919) % 8_150) + String(seed),
      seed % 3 === 0 ? 'stderr' : 'stdout',
      seed % 5 === 0 ? 'P' : 'F',
    )
  const part = (from: number, to: number): string =>
    Array.from({ length: to - from }, (_, index) => text(from + index)).join('')
  writeFileSync(`${path}.2.gz`, gzipSync(part(0, 60)))
  writeFileSync(`${path}.1`, part(60, 120))
  writeFileSync(path, part(120, 200))
  const everything = await read(path, { stderr: false })
  assert.equal(everything.length, 133)
  // The parts of a long line count as one.
  const lines = everything.join('').split(/(?<=\n)/)
  for (const tail of [...lines.keys().map((index) => index + 1), lines.length + 1, Number.POSITIVE_INFINITY])
    assert.ok((await read(path, { stderr: false, tail })).join('') === lines.slice(-tail).join(''), `tail ${tail}`)
})

test("lines longer than conmon's limit are skipped", async () => {
  const path = join(directory, 'overlong')
  const garbage = `${'\0'.repeat(200_000)}\n`
  writeFileSync(
    path,
    garbage + line(1, 'one') + garbage + line(2, 'two') + garbage + line(3, 'three') + '\0'.repeat(100_000),
  )
  for (const tail of [undefined, 3, 9])
    assert.deepEqual(await read(path, tail === undefined ? {} : { tail }), ['one\n', 'two\n', 'three\n'])
  assert.deepEqual(await read(path, { tail: 2 }), ['two\n', 'three\n'])
})

test('a reader that leaves in the middle of a compressed file closes what it had open', async () => {
  const path = join(directory, 'left')
  writeFileSync(
    `${path}.1.gz`,
    gzipSync(Array.from({ length: 50_000 }, (_, index) => line(index % 60, `old ${index}`)).join('')),
  )
  writeFileSync(path, line(1, 'one'))
  const before = readdirSync('/proc/self/fd')
  for (let round = 0; round < 5; round += 1) {
    for await (const text of linesOf(path, 3, all, Promise.resolve(), new AbortController().signal)) {
      assert.equal(text, 'old 0\n')
      break
    }
  }
  // Earlier tests of this process may still be closing theirs.
  assert.ok(readdirSync('/proc/self/fd').length <= before.length)
})
