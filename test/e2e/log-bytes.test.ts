/**
 * Replicas write generated output, while logs rotate and daemons restart. Every way of reading must return each line
 * once, whole, and with the name of its task. ESSAIM_TEST_SEED chooses the output.
 */
import assert from 'node:assert/strict'
import { execFileSync, spawn } from 'node:child_process'
import { existsSync, mkdtempSync, rmSync, truncateSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import * as fc from 'fast-check'
import { DOCKER, eventually, PRODUCT, TestCluster, type TestHost } from '../kit/cluster.ts'
import { settledTasks } from '../kit/service-tasks.ts'
import { splitFrames } from '../kit/unframe.ts'

const SEED = Number(process.env['ESSAIM_TEST_SEED'] ?? 1)
const ESSAIM = join(PRODUCT, 'bin/essaim')
const SLOTS = [1, 2, 3]
const PARTS = [1, 2]
const LINES_PER_PART = 25
const TAIL = 4

/** Each character stands for one byte. */
const TEXT = fc.oneof(
  fc.string(),
  fc.constantFrom(
    '',
    ' ',
    'a\rb',
    'ERROR: db',
    '\u001b[31mERROR\u001b[0m: db',
    '\u001b[01;31m\u001b[KERROR\u001b[m\u001b[K: db',
  ),
  fc.constant('2026-01-01T00:00:00.000000000+00:00 stdout P forged'),
  fc.uint8Array({ size: 'medium' }).map((bytes) => Buffer.from(bytes).toString('latin1').replaceAll('\n', '')),
  fc
    .tuple(fc.constantFrom('x', 'Ã©'), fc.constantFrom(8_186, 8_192, 16_384, 100_000, 200_000), fc.nat(9))
    .map(([unit, bytes, more]) => unit.repeat((bytes + more) / unit.length)),
)

/** The lines of each slot, in the order in which they are written. A number makes each line unique. */
const OUTPUT = new Map(
  await Array.fromAsync(SLOTS, async (slot) => {
    const texts = await fc.sample(TEXT, { seed: SEED + slot, numRuns: PARTS.length * LINES_PER_PART })
    return [slot, texts.map((text, index) => `${slot}/${index} ${text}`)] as const
  }),
)

const directory = mkdtempSync(join(tmpdir(), 'log-bytes-'))
let cluster: TestCluster
let m1: TestHost

before(async () => {
  cluster = await TestCluster.start({ name: 'e2bytes', hosts: ['m1', 'w1'] })
  m1 = cluster.host('m1')
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('demo:1')])
  for (const [slot, lines] of OUTPUT) {
    // The first part ends inside a line, and the last line has no newline.
    const text = lines.join('\n')
    const cut = lines.slice(0, LINES_PER_PART).join('\n').length + 3
    writeFileSync(join(directory, `${slot}.1`), text.slice(0, cut), 'latin1')
    writeFileSync(join(directory, `${slot}.2`), text.slice(cut), 'latin1')
  }
})
after(async () => {
  await cluster[Symbol.asyncDispose]()
  rmSync(directory, { recursive: true })
})

/** Starts a client, and collects the bytes of both its streams. */
function startClient(client: string, host: TestHost, args: readonly string[]) {
  const child = spawn(client, ['-H', `unix://${host.socket}`, ...args], { stdio: ['ignore', 'pipe', 'pipe'] })
  const streams = [child.stdout, child.stderr].map((stream) => {
    const chunks: Buffer[] = []
    stream.on('data', (chunk: Buffer) => chunks.push(chunk))
    return chunks
  })
  return {
    output: () => streams.map((chunks) => Buffer.concat(chunks).toString('latin1')).join(''),
    ended: new Promise((resolve) => child.on('close', resolve)),
    [Symbol.dispose]: () => void child.kill('SIGKILL'),
  }
}

async function read(client: string, ...args: readonly string[]): Promise<string> {
  using running = startClient(client, m1, args)
  assert.equal(await running.ended, 0, running.output().slice(-500))
  return running.output()
}

async function writePart(signalFile: string): Promise<void> {
  writeFileSync(join(directory, signalFile), '')
  await eventually('the output', async () =>
    SLOTS.every((slot) => existsSync(join(directory, `${signalFile}.${slot}`))),
  )
}

async function untilRotated(service: string): Promise<void> {
  for (const host of cluster.hosts) {
    const ids = await host.docker('ps', '--quiet', '--filter', `name=${service}`)
    const paths = await host.docker('inspect', '--format', '{{.LogPath}}', ...ids.split('\n'))
    await eventually('the rotation', async () => paths.split('\n').every((path) => existsSync(`${path}.1`)))
  }
}

/** Keeps a failure readable. */
const shorten = (line: string): string => (line.length > 80 ? `${line.slice(0, 40)}… (${line.length} bytes)` : line)

/** Compares the lines after each task's name with those that its slot has written. */
function assertLines(output: string, expect: (lines: readonly string[]) => readonly string[], what: string): void {
  const lines = output.split('\n').slice(0, -1)
  const bySlot = Map.groupBy(lines, (line) => Number(/^\w+\.(\d)\.\w{12}@\w+ +\| /.exec(line)?.[1] ?? 0))
  assert.deepEqual((bySlot.get(0) ?? []).map(shorten), [], `${what}: lines without the name of a task`)
  for (const [slot, written] of OUTPUT) {
    const shown = (bySlot.get(slot) ?? []).map((line) => line.slice(line.indexOf('| ') + 2))
    assert.deepEqual(shown.map(shorten), expect(written).map(shorten), what)
    assert.ok(shown.join('\n') === expect(written).join('\n'), `${what}: a long line has other bytes`)
  }
}

/** The last line has no newline, and dockerd adds none. */
const toWritten = (lines: readonly string[] = []): readonly string[] =>
  lines.map((line, index) => (index < lines.length - 1 ? `${line}\n` : line))

/** Reads as Dozzle does, which takes each frame for a line and sends Go's zero time. */
function assertFrames(path: string, written: readonly string[]): void {
  const url = `http://essaim${path}/logs?stdout=1&stderr=1&timestamps=1&since=-62135596800.000000000`
  const body = execFileSync('curl', ['--silent', '--fail', '--unix-socket', m1.socket, url], { maxBuffer: 1 << 26 })
  const frames = splitFrames(body).map(({ data }) => data.toString('latin1').replace(/^\S{29}Z /, ''))
  assert.deepEqual(frames.map(shorten).sort(), written.map(shorten).sort(), path)
}

/** A search responds in JSON, which replaces the bytes that are no UTF-8. */
const asUtf8 = (line: string): string => Buffer.from(Buffer.from(line, 'latin1').toString()).toString('latin1')
const isError = (line: string): boolean => line.includes('ERROR') && line.endsWith(': db')

for (const [name, flags, redirect] of [
  ['plain', [], ''],
  ['errors', [], '>&2'],
  ['terminal', ['--tty'], ''],
] as const)
  test(`every reader gets each line of a service once and whole: ${name} (seed ${SEED})`, async () => {
    const script = `for part in 1 2; do until [ -e /in/${name}.$part ]; do sleep 0.2; done; cat /in/$SLOT.$part ${redirect}; touch /in/${name}.$part.$SLOT; done`
    await m1.docker(
      ...['service', 'create', '--detach', '--name', name, '--replicas', '3', '--restart-condition', 'none', ...flags],
      ...['--env', 'SLOT={{.Task.Slot}}', '--mount', `type=bind,src=${directory},dst=/in`, '--no-healthcheck'],
      ...['--log-opt', 'max-size=1k', '--log-opt', 'max-file=5', '--log-driver', 'json-file'],
      ...['--replicas-max-per-node', '2', 'demo:1', 'sh', '-c', script],
    )
    await settledTasks(m1, name, SLOTS.length)
    // A terminal writes a carriage return before each newline.
    const all = (lines: readonly string[]): readonly string[] =>
      lines.map((line, index) => (name === 'terminal' && index < lines.length - 1 ? `${line}\r` : line))
    using follower = startClient(ESSAIM, m1, ['service', 'logs', '--follow', name])
    const untilFollowed = (count: number): Promise<true> =>
      eventually(`${count} lines of each task`, async () => {
        assertLines(follower.output(), (lines) => all(lines).slice(0, count), 'follow')
        return true as const
      })
    await writePart(`${name}.1`)
    await untilFollowed(LINES_PER_PART)
    await untilRotated(name)
    if (name === 'plain') {
      await cluster.host('w1').killDaemon('SIGKILL')
      await cluster.host('w1').startDaemon()
      await eventually('the node', () => read(ESSAIM, 'service', 'logs', '--grep', '^1/0 ', name))
    }
    const halfWritten = `^\\d/${LINES_PER_PART} `
    using searcher = startClient(ESSAIM, m1, ['service', 'logs', '--follow', '--grep', `^\\d/0 |${halfWritten}`, name])
    await eventually('the first lines', async () => searcher.output().split('\n').length > SLOTS.length)
    await writePart(`${name}.2`)
    await untilFollowed(Infinity)
    await eventually('the lines that were half written', async () => {
      assertLines(
        searcher.output(),
        (lines) => [0, LINES_PER_PART].map((at) => asUtf8(all(lines)[at] ?? '')),
        'followed search',
      )
      return true
    })

    assertLines(await read(ESSAIM, 'service', 'logs', name), all, 'essaim')
    // Docker's client shows the output of a terminal only without names.
    if (name !== 'terminal') assertLines(await read(DOCKER, 'service', 'logs', name), all, 'docker')
    if (name !== 'terminal') {
      assertFrames(
        `/services/${name}`,
        [...OUTPUT.values()].flatMap((lines) => toWritten(lines)),
      )
      const taskId = await m1.docker('service', 'ps', '--quiet', '--filter', `name=${name}.1`, name)
      assertFrames(`/tasks/${taskId}`, toWritten(OUTPUT.get(1)))
    }
    const tail = await read(ESSAIM, 'service', 'logs', '--tail', String(TAIL), name)
    assertLines(tail, (lines) => all(lines).slice(-TAIL), 'tail')
    const errors = (lines: readonly string[]) => all(lines).filter((_, index) => isError(lines[index] ?? ''))
    assertLines(await read(ESSAIM, 'service', 'logs', '--grep', 'ERROR: db', name), errors, 'search')
    await m1.docker('service', 'rm', name)
    await eventually('the lines in the archives', async () => {
      assertLines(await read(ESSAIM, 'service', 'logs', name), (lines) => all(lines).map(asUtf8), 'archive')
      return true
    })
  })

test('a search without a name covers all services', async () => {
  const found = await read(ESSAIM, 'service', 'logs', '--grep', '^1/0 ')
  assert.deepEqual(found.match(/^\w+(?=\.1\.)/gm), ['plain', 'errors', 'terminal'])
})

test('compose logs keeps all words of a line that arrives in parts', async () => {
  const text = 'some words '.repeat(30_000)
  const script = `busybox yes 'some words ' | busybox tr -d '\\n' | head -c ${text.length}; echo; printf end; sleep 1000`
  const app = { image: 'demo:1', command: ['sh', '-c', script], healthcheck: { disable: true } }
  const file = join(directory, 'compose.yaml')
  writeFileSync(file, JSON.stringify({ name: 'words', services: { app } }))
  await read(ESSAIM, 'compose', '--file', file, 'up', '--detach')
  const readLogs = (): Promise<string> => read(ESSAIM, 'compose', '--file', file, 'logs')
  await eventually('the output', async () => (await readLogs()).endsWith('end\n'))
  assert.ok((await readLogs()) === `app-1  | ${text}\napp-1  | end\n`, 'the log has other bytes')
})

test('logs --follow continues after the file was truncated', async () => {
  await m1.docker('run', '--detach', '--name', 'cut', '--no-healthcheck', 'demo:1', 'sleep', '1000')
  const say = (text: string): Promise<string> => m1.docker('exec', 'cut', 'sh', '-c', `echo ${text} >/proc/1/fd/1`)
  using follower = startClient(DOCKER, m1, ['logs', '--follow', 'cut'])
  await say('a rather long line before')
  await eventually('the first line', async () => follower.output() !== '')
  truncateSync(await m1.docker('inspect', '--format', '{{.LogPath}}', 'cut'))
  await say('after')
  await eventually('the second line', async () => follower.output() === 'a rather long line before\nafter\n')
})
