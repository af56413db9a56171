/** The peer is a socket that behaves like conmon's, with the worst possible timing. */
import assert from 'node:assert/strict'
import { closeSync, mkdtempSync, rmSync, writeSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import koffi from 'koffi'
import { AttachSocket } from '../../../../src/runtime/container/index.ts'

const libc = koffi.load(null)
const cSocket = libc.func('int socket(int domain, int type, int protocol)')
const cBind = libc.func('int bind(int fd, const void *address, unsigned int length)')
const cListen = libc.func('int listen(int fd, int backlog)')
const cAccept = libc.func('int accept(int fd, void *address, void *length)')
const cShutdown = libc.func('int shutdown(int fd, int how)')
const AF_UNIX = 1
const SOCK_SEQPACKET = 5
const SHUT_RD = 0

interface Attached extends Disposable {
  readonly attached: AttachSocket
  /** The descriptor of conmon's end. */
  readonly far: number
  readonly output: () => string
  readonly ended: Promise<undefined>
}

function attach(): Attached {
  const directory = mkdtempSync(join(tmpdir(), 'attach-'))
  const address = Buffer.alloc(110)
  address.writeUInt16LE(AF_UNIX, 0)
  address.write(join(directory, 'attach'), 2)
  const listening = cSocket(AF_UNIX, SOCK_SEQPACKET, 0) as number
  assert.equal(cBind(listening, address, address.length), 0)
  assert.equal(cListen(listening, 1), 0)
  const { promise: ended, resolve } = Promise.withResolvers<undefined>()
  let text = ''
  const attached = AttachSocket.connect(directory, {
    output: ({ stream, data }) => (text += `${stream}: ${data.toString()}`),
    ended: () => resolve(undefined),
  })
  return {
    attached,
    far: cAccept(listening, null, null) as number,
    output: () => text,
    ended,
    [Symbol.dispose]() {
      closeSync(listening)
      rmSync(directory, { recursive: true })
    },
  }
}

test('the last output of a container is read although it left input unread', async () => {
  using session = attach()
  await session.attached.write(Buffer.from('nobody reads this'))
  writeSync(session.far, '\x02last words\n')
  writeSync(session.far, '\x03and why\n')
  closeSync(session.far)
  await session.ended
  assert.equal(session.output(), 'stdout: last words\nstderr: and why\n')
})

test('output continues after a container closes its input', async () => {
  using session = attach()
  cShutdown(session.far, SHUT_RD)
  await session.attached.write(Buffer.alloc(100_000))
  await session.attached.write(Buffer.from('more'))
  writeSync(session.far, '\x02still here\n')
  closeSync(session.far)
  await session.ended
  assert.equal(session.output(), 'stdout: still here\n')
})

test('output is also complete after the reader paused', async () => {
  using session = attach()
  await session.attached.write(Buffer.from('nobody reads this'))
  session.attached.pause()
  const lines = Array.from({ length: 20 }, (_, index) => `line ${String(index)}\n`)
  for (const line of lines) writeSync(session.far, `\x02${line}`)
  // Wait beyond the poll in which the first packet may be read.
  for (let turn = 0; turn < 5; turn += 1) await new Promise((resolve) => setImmediate(resolve))
  closeSync(session.far)
  for (let turn = 0; turn < 5; turn += 1) await new Promise((resolve) => setImmediate(resolve))
  session.attached.resume()
  await session.ended
  assert.equal(session.output(), lines.map((line) => `stdout: ${line}`).join(''))
})
