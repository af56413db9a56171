/**
 * The daemon holds only one or two buffers for each reader of a long log, whether the reader is fast, slow or stuck.
 */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { appendFileSync, readdirSync } from 'node:fs'
import { connect, type Socket } from 'node:net'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { eventually } from '../../kit/cluster.ts'
import { Machine } from '../../kit/daemon-under-test.ts'

const machine = new Machine('l')
const daemon = machine.daemon()
let id: string
/** A log with this many lines has about 80 MiB. */
const LINES = 1_000_000
const TEXT = '0123456789012345678901234567890123456789'
/** Extra memory that a client that does not read may cost the daemon. It includes the normal variation of the heap. */
const ALLOWED_MIB = 96

before(async () => {
  // The settings of bin/essaimd, and a heap limit. Without it, V8 leaves 100 MiB of garbage, which would count as held.
  const NODE_OPTIONS = '--max-semi-space-size=2 --v8-pool-size=1 --max-old-space-size=160'
  await daemon.start({ env: { MALLOC_ARENA_MAX: '2', NODE_OPTIONS } })
  await daemon.importBox(['true'])
  id = (await daemon.call('POST', '/containers/create', { Image: 'box:1', Cmd: ['true'] })).json<{ Id: string }>().Id
  await daemon.call('POST', `/containers/${id}/start`)
  await daemon.call('POST', `/containers/${id}/wait`)
  // Write conmon's format directly, because conmon would split lines at unpredictable places.
  const thousand = Array.from(
    { length: 1_000 },
    (_none, index) => `2026-01-01T00:00:00.${String(index).padStart(9, '0')}+00:00 stdout F ${TEXT}\n`,
  ).join('')
  for (let round = 0; round < LINES / 1_000; round += 1)
    appendFileSync(join(daemon.directory, 'data/containers', id, 'container.log'), thousand)
})
after(() => machine.remove())

/** Opens a connection that sends `text` and does not read. */
async function client(text: string): Promise<Socket> {
  const socket = connect(daemon.socket)
  socket.on('error', () => socket.destroy())
  await once(socket, 'connect')
  socket.pause()
  if (text !== '') socket.write(text)
  return socket
}

/** Counts the bytes that a reader gets. Other programs do this, so that the data does not pass through this process. */
function count(query: string, pace = ''): { readonly lines: number; readonly bytes: number } {
  const text = execFileSync(
    'sh',
    [
      '-c',
      `curl --silent ${pace} --unix-socket ${daemon.socket} 'http://e/containers/${id}/logs?stdout=1&${query}' | wc -lc`,
    ],
    { encoding: 'utf8' },
  )
  const [lines = 0, bytes = 0] = text.trim().split(/\s+/).map(Number)
  return { lines, bytes }
}

/** A frame has a header, the text and a newline. */
const FRAME_BYTES = 8 + TEXT.length + 1

const openFiles = (): number => readdirSync(`/proc/${daemon.pid}/fd`).length

const serves = async (): Promise<void> => assert.equal((await daemon.call('GET', '/_ping')).text, 'OK')

test('stalled readers of a long log use bounded memory and do not delay other readers', async () => {
  const before = daemon.residentMiB()
  const files = openFiles()
  const stuck = await Promise.all(
    ['follow=1', 'follow=0', 'tail=900000', 'timestamps=1&details=1', 'since=1'].flatMap((query) =>
      Array.from({ length: 4 }, () =>
        client(`GET /containers/${id}/logs?stdout=1&${query} HTTP/1.1\r\nHost: e\r\n\r\n`),
      ),
    ),
  )
  assert.deepEqual(count('follow=1'), { lines: LINES, bytes: LINES * FRAME_BYTES })
  assert.deepEqual(count('tail=all'), { lines: LINES, bytes: LINES * FRAME_BYTES })
  assert.ok(daemon.residentMiB() - before < ALLOWED_MIB, `${before} MiB before, ${daemon.residentMiB()} after`)
  for (const socket of stuck) socket.destroy()
  await eventually(
    'the files of the log to be closed',
    async () => openFiles() <= files + 2 || Promise.reject(new Error(`${files} open files before, ${openFiles()} now`)),
  )
  await serves()
})

test('a very long tail is streamed without loading it into memory', async () => {
  const before = daemon.residentMiB()
  for (const tail of [1, 1_000, LINES - 1])
    assert.deepEqual(count(`tail=${tail}`), { lines: tail, bytes: tail * FRAME_BYTES })
  assert.ok(daemon.residentMiB() - before < ALLOWED_MIB, `${before} MiB before, ${daemon.residentMiB()} after`)
})

test('a slow reader of a log gets the same lines as a fast one', () => {
  assert.deepEqual(count('tail=20000', '--limit-rate 800k'), { lines: 20_000, bytes: 20_000 * FRAME_BYTES })
})
