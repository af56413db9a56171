/** Directories from a client arrive complete, and cannot write outside the destination. */
import assert from 'node:assert/strict'
import {
  chmodSync,
  lstatSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  readlinkSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { Packet_Type } from '../../../../proto/gen/buildkit_session.ts'
import { receiveDirectory, type DirectoryRequest } from '../../../../src/engine/build/buildkit/file-sync.ts'
import { clientSession, packet, sendEntries, type ServedStream } from '../../../kit/client-session.ts'

const DIRECTORY = 2 ** 31
const LINK = 2 ** 27
const SET_USER = 2 ** 23
const root = mkdtempSync(join(tmpdir(), 'essaim-file-sync-'))
after(() => rmSync(root, { recursive: true, force: true }))

async function receive(
  serve: (stream: ServedStream) => Promise<void>,
  requested: Partial<DirectoryRequest> = {},
): Promise<{ readonly destination: string; readonly bytes: number }> {
  const destination = mkdtempSync(join(root, 'to-'))
  await using client = await clientSession(serve)
  return {
    destination,
    ...(await receiveDirectory(client.session, {
      directory: 'context',
      destination,
      signal: new AbortController().signal,
      ...requested,
    })),
  }
}

test('files, directories and links come with their modes and times', async () => {
  const { destination, bytes } = await receive((stream) =>
    sendEntries(stream, [
      { path: 'a', content: 'one two three', mode: 0o640 },
      { path: 'd', mode: DIRECTORY + 0o500 },
      { path: 'd/empty', mode: SET_USER + 0o755 },
      { path: 'd/same', linkName: 'a' },
      { path: 'out', mode: LINK + 0o777, linkName: '/etc/passwd' },
    ]),
  )
  assert.equal(bytes, 13)
  assert.deepEqual(readdirSync(destination, { recursive: true }).sort(), ['a', 'd', 'd/empty', 'd/same', 'out'])
  assert.equal(readFileSync(join(destination, 'd/same'), 'utf8'), 'one two three')
  assert.equal(readlinkSync(join(destination, 'out')), '/etc/passwd')
  const modes = ['a', 'd', 'd/empty'].map((name) => lstatSync(join(destination, name)).mode & 0o7777)
  assert.deepEqual(modes, [0o640, 0o500, 0o4755])
  for (const name of ['a', 'd', 'out'])
    assert.equal(Math.round(lstatSync(join(destination, name)).mtimeMs), 1_600_000_000_000, name)
  // Only root could empty this directory otherwise.
  chmodSync(join(destination, 'd'), 0o700)
})

test('the client is told which directory, which paths and what to leave out, in ASCII', async () => {
  let headers: ServedStream['headers'] = {}
  const serve = async (stream: ServedStream): Promise<void> => {
    headers = stream.headers
    await sendEntries(stream, [])
  }
  await receive(serve, { directory: 'dockerfile', paths: ['Dockerfile'], excluded: ['né', '!a b'] })
  assert.equal(headers['dir-name'], 'dockerfile')
  assert.equal(headers['followpaths'], 'Dockerfile')
  assert.equal(headers['exclude-patterns'], 'n%C3%A9, !a%20b')
  assert.equal(headers['exclude-patterns-encoded'], '1')
})

for (const [what, entries, message] of [
  ['a path above the destination', [{ path: '../a' }], /which is not a path inside the directory/],
  ['an absolute path', [{ path: '/a' }], /which is not a path inside the directory/],
  [
    'a path with a detour',
    [{ path: 'd', mode: DIRECTORY }, { path: 'd/../a' }],
    /which is not a path inside the directory/,
  ],
  [
    'a file behind a link',
    [{ path: 'l', mode: LINK, linkName: '/tmp' }, { path: 'l/a' }],
    /whose directory it did not send/,
  ],
  ['a second name for a file of the machine', [{ path: 'a', linkName: '../../etc/passwd' }], /which it did not send/],
  [
    'a second name for a link',
    [
      { path: 'l', mode: LINK, linkName: '/etc/passwd' },
      { path: 'm', linkName: 'l' },
    ],
    /which it did not send/,
  ],
] as const)
  test(`${what} is refused`, () =>
    assert.rejects(
      receive((stream) => sendEntries(stream, entries)),
      message,
    ))

test('a file that takes the place of a link does not write through it', async () => {
  const target = join(root, 'untouched')
  const entries = [
    { path: 'a', content: 'x' },
    { path: 'a', mode: LINK, linkName: target },
  ]
  await assert.rejects(receive((stream) => sendEntries(stream, entries)))
  assert.equal(lstatSync(target, { throwIfNoEntry: false }), undefined)
})

test('content that nobody asked for is refused', () =>
  assert.rejects(
    receive(async (stream) => stream.send(packet({ type: Packet_Type.DATA, id: 3, data: Buffer.from('x') }))),
    /was not asked for/,
  ))
test('a client that cannot read reports why', () =>
  assert.rejects(
    receive(async (stream) =>
      stream.send(packet({ type: Packet_Type.ERROR, data: Buffer.from('open a: permission denied') })),
    ),
    /could not send context: open a: permission denied/,
  ))
test('a client that refuses the directory reports why', () =>
  assert.rejects(
    receive(async (stream) => stream.end(5, 'no access allowed to dir "context"')),
    { class: 'not-found', message: 'no access allowed to dir "context"' },
  ))
test('an incomplete transfer fails', () =>
  assert.rejects(
    receive(async (stream) => stream.end()),
    /interrupted the transfer/,
  ))

test('the next transfer of a kept directory brings what has changed, and removes what is gone', async () => {
  const destination = mkdtempSync(join(root, 'kept-'))
  const outside = mkdtempSync(join(root, 'outside-'))
  writeFileSync(join(outside, 'x'), 'not the client’s')
  const first = [
    { path: 'a', content: 'one' },
    { path: 'b', content: 'two' },
    { path: 'd', mode: DIRECTORY + 0o755 },
    { path: 'd/x', content: 'three' },
    { path: 'e', mode: DIRECTORY + 0o755 },
    { path: 'e/f', content: 'four' },
    { path: 'l', mode: LINK + 0o777, linkName: 'a' },
    { path: 'same', linkName: 'a' },
  ]
  const second = [
    { path: 'a', content: 'one' },
    { path: 'b', content: 'changed' },
    // A link replaces a directory whose file is no longer announced. Nothing may be removed through the link.
    { path: 'd', mode: LINK + 0o777, linkName: outside },
    { path: 'l', mode: LINK + 0o777, linkName: 'b' },
    { path: 'same', linkName: 'b' },
  ]
  const bytes: number[] = []
  for (const entries of [first, first, second])
    bytes.push((await receive((stream) => sendEntries(stream, entries), { destination, keep: true })).bytes)
  assert.deepEqual(bytes, [15, 0, 7])
  assert.deepEqual(readdirSync(destination).sort(), ['a', 'b', 'd', 'l', 'same'])
  assert.equal(readFileSync(join(destination, 'same'), 'utf8'), 'changed')
  assert.equal(readlinkSync(join(destination, 'l')), 'b')
  assert.deepEqual(readdirSync(outside), ['x'])
})

test('after an interrupted transfer, everything is sent again', async () => {
  const destination = mkdtempSync(join(root, 'cut-'))
  const entries = [{ path: 'a', content: 'one' }]
  const requested = { destination, keep: true }
  await receive((stream) => sendEntries(stream, entries), requested)
  await assert.rejects(receive(async (stream) => stream.end(), requested))
  assert.equal((await receive((stream) => sendEntries(stream, entries), requested)).bytes, 3)
})
