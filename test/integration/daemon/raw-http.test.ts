/**
 * Calls every route that streams or takes over the connection, with and without upgrade headers. The clients close,
 * reset or stall. The daemon must keep serving and release all resources.
 */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readdirSync } from 'node:fs'
import { connect, type Socket } from 'node:net'
import { text } from 'node:stream/consumers'
import { after, before, describe, test } from 'node:test'
import { eventually } from '../../kit/cluster.ts'
import { Machine } from '../../kit/daemon-under-test.ts'

const machine = new Machine('r')
const daemon = machine.daemon()
/** Timeout on a busy machine. */
const TIMEOUT_MS = 120_000
/** The daemon opens files of its own now and then. Each route is asked 20 times. */
const OTHER_FILES = 8

before(async () => {
  await daemon.start()
  await daemon.importBox(['sh', 'cat', 'sleep'])
  await daemon.call('POST', '/containers/create?name=box', { Image: 'box:1', Cmd: ['cat'], OpenStdin: true })
  assert.equal((await daemon.call('POST', '/containers/box/start')).status, 204)
})
after(() => machine.remove())

const openFiles = (): number => readdirSync(`/proc/${daemon.pid}/fd`).length

async function newExec(request: object): Promise<string> {
  const reply = await daemon.call('POST', '/containers/box/exec', request)
  assert.equal(reply.status, 201, reply.text)
  return reply.json<{ Id: string }>().Id
}

async function newClient(text: string): Promise<Socket> {
  const socket = connect(daemon.socket)
  // The daemon may close the connection.
  socket.on('error', () => undefined)
  await once(socket, 'connect')
  socket.write(text)
  return socket
}

const JSON_TYPE = 'Content-Type: application/json\r\n'
const withBody = (body: string, type = JSON_TYPE): readonly [string, string] => [
  `${type}Content-Length: ${Buffer.byteLength(body)}\r\n`,
  body,
]
const TAR_TYPE = 'Content-Type: application/x-tar\r\n'
const SOME_TAR = withBody('\0'.repeat(1024), TAR_TYPE)

interface Asked {
  readonly line: string
  /** Further headers, and the data after them. */
  readonly rest?: readonly [headers: string, body: string]
  /** True if each request needs a new exec for `{exec}`. */
  readonly exec?: true
}

const ROUTES: readonly Asked[] = [
  { line: 'POST /containers/box/attach?stream=1&stdin=1&stdout=1&stderr=1', rest: ['', 'typed\n'] },
  { line: 'GET /containers/box/attach/ws?stream=1&stdin=1&stdout=1', rest: ['', 'typed\n'] },
  { line: 'POST /exec/{exec}/start', rest: withBody('{"Detach":false,"Tty":false}'), exec: true },
  { line: 'POST /session', rest: ['X-Docker-Expose-Session-Uuid: one\r\n', 'no frame of HTTP/2'] },
  { line: 'POST /grpc', rest: ['', 'no frame of HTTP/2'] },
  { line: 'POST /build', rest: SOME_TAR },
  { line: 'POST /images/load', rest: SOME_TAR },
  { line: 'POST /images/create?fromSrc=-&repo=made', rest: SOME_TAR },
  { line: 'PUT /containers/box/archive?path=/', rest: SOME_TAR },
  { line: 'GET /containers/box/archive?path=/bin' },
  { line: 'GET /containers/box/export' },
  { line: 'GET /containers/box/logs?follow=1&stdout=1' },
  { line: 'GET /containers/box/stats' },
  { line: 'POST /containers/box/wait' },
  { line: 'GET /images/box:1/get' },
  { line: 'GET /events' },
]

const UPGRADES = {
  'no headers of an upgrade': '',
  'Upgrade without Connection': 'Upgrade: h2c\r\n',
  'Connection without Upgrade': 'Connection: Upgrade\r\n',
  'an upgrade to tcp': 'Connection: Upgrade\r\nUpgrade: tcp\r\n',
  'an upgrade to h2c': 'Connection: Upgrade\r\nUpgrade: h2c\r\n',
}

const serves = async (): Promise<void> => assert.equal((await daemon.call('GET', '/_ping')).text, 'OK')

/** What a client does once it has sent its request. */
const ENDINGS: Readonly<Record<string, (socket: Socket) => Promise<void>>> = {
  'closes immediately': async (socket) => void socket.destroy(),
  // Closing with unread bytes makes the kernel send a reset.
  'leaves the response unread': async (socket) => {
    socket.pause()
    await serves()
    socket.destroy()
  },
  'closes its end, then all': async (socket) => {
    socket.end()
    socket.resume()
    await serves()
    socket.destroy()
  },
}

describe('the daemon continues when a client', () => {
  for (const { line, rest: [headers, body] = ['', ''], exec } of ROUTES) {
    test(`the daemon continues when a client requests ${line} and disconnects`, async () => {
      const files = openFiles()
      const stalled: Socket[] = []
      for (const upgrade of Object.values(UPGRADES)) {
        const target = async (): Promise<string> =>
          exec ? line.replace('{exec}', await newExec({ Cmd: ['cat'], AttachStdin: true, AttachStdout: true })) : line
        const head = async (): Promise<string> => `${await target()} HTTP/1.1\r\nHost: e\r\n${upgrade}${headers}\r\n`
        for (const end of Object.values(ENDINGS)) await end(await newClient(`${await head()}${body}`))
        stalled.push(await newClient(`${await head()}${body.slice(0, 3)}`))
      }
      await serves()
      for (const socket of stalled) socket.destroy()
      await eventually(
        'the files of the clients to be closed',
        async () => openFiles() <= files + OTHER_FILES,
        TIMEOUT_MS,
      )
      await serves()
    })
  }
})

describe('a client that hijacks the connection', () => {
  /** Sends standard input right after the request, as the Ruby client does. Returns all that it receives. */
  async function typed(head: string, body: string, input: string): Promise<string> {
    const socket = connect({ path: daemon.socket, allowHalfOpen: true })
    const response = text(socket)
    socket.end(`${head}\r\nHost: e\r\n${JSON_TYPE}Content-Length: ${Buffer.byteLength(body)}\r\n\r\n${body}${input}`)
    return response
  }
  /** The daemon must not read this input as a request. */
  const INPUT = 'GET /_ping HTTP/1.1\r\nHost: e\r\n\r\n'

  test('a client that hijacks the connection without asking for an upgrade has the streams of a command', async () => {
    const id = await newExec({ Cmd: ['cat'], AttachStdin: true, AttachStdout: true, Tty: false })
    const response = await typed(`POST /exec/${id}/start HTTP/1.1`, '{"Detach":false,"Tty":false}', INPUT)
    const [head = '', ...output] = response.split('\r\n\r\n')
    assert.match(head, /^HTTP\/1\.1 200 OK\r\nContent-Type: application\/vnd\.docker\.(raw|multiplexed)-stream$/)
    assert.equal(output.join('\r\n\r\n').slice(8), INPUT)
  })

  for (const [created, started, output] of [
    [true, false, '\x01\0\0\0\0\0\0\x06over\r\n'],
    [false, true, 'over\n'],
  ] as const) {
    test(`a client that hijacks the connection gets the right stream format for an exec created with Tty ${created} and started with Tty ${started}`, async () => {
      const id = await newExec({ Cmd: ['sh', '-c', 'echo over'], AttachStdout: true, Tty: created })
      const response = await typed(`POST /exec/${id}/start HTTP/1.1`, JSON.stringify({ Tty: started }), '')
      assert.equal(response.slice(response.indexOf('\r\n\r\n') + 4), output)
      assert.match(response, started ? /docker\.raw-stream/ : /docker\.multiplexed-stream/)
    })
  }

  test('a client that hijacks the connection without asking for an upgrade has the streams of a container', async () => {
    const create = { Image: 'box:1', Cmd: ['cat'], OpenStdin: true, StdinOnce: true }
    const { Id } = (await daemon.call('POST', '/containers/create', create)).json<{ Id: string }>()
    const response = typed(`POST /containers/${Id}/attach?stream=1&stdin=1&stdout=1 HTTP/1.1`, '{"stream":true}', INPUT)
    assert.equal((await daemon.call('POST', `/containers/${Id}/start`)).status, 204)
    assert.ok((await response).endsWith(INPUT))
  })
})
