/**
 * Opens a hostile connection. Prints `closed <received text>` when the peer ends it, or `open <received text>` after
 * the timeout. Argument: a `HostileRequest` as JSON.
 */
import { createSocket } from 'node:dgram'
import { connect, type Socket } from 'node:net'
import { connect as connectTls } from 'node:tls'

export interface HostileRequest {
  readonly host?: string
  readonly port?: number
  readonly path?: string
  readonly transport: 'tcp' | 'tls' | 'udp'
  /** PEM texts. Absent for a client without a certificate. */
  readonly certificate?: string
  readonly key?: string
  readonly alpn?: string
  /** The data in base64. It is followed by `fillBytes` copies of `fillWith`, which defaults to zero. */
  readonly payload: string
  readonly fillBytes?: number
  readonly fillWith?: string
  /** After this time, the connection is reported as `open`. */
  readonly timeoutMs?: number
  /** Number of connections, opened one after another. */
  readonly times?: number
}

/** A connection that is not closed by then was not refused. On a busy machine, a response can take many seconds. */
const DEFAULT_TIMEOUT_MS = 90_000
const SHOWN_BYTES = 400

function open({ host, port = 0, path, transport, certificate, key, alpn }: HostileRequest): Socket {
  if (transport !== 'tls') return path === undefined ? connect({ host: host ?? '', port }) : connect({ path })
  const own = certificate === undefined || key === undefined ? {} : { cert: certificate, key }
  return connectTls({
    host: host ?? '',
    port,
    rejectUnauthorized: false,
    ...own,
    ...(alpn === undefined ? {} : { ALPNProtocols: [alpn] }),
  })
}

function attack(request: HostileRequest): Promise<string> {
  return new Promise((resolve) => {
    const socket = open(request)
    let received = ''
    const timer = setTimeout(() => {
      resolve(`open ${received.slice(0, SHOWN_BYTES)}`)
      socket.destroy()
    }, request.timeoutMs ?? DEFAULT_TIMEOUT_MS)
    socket.on(request.transport === 'tls' ? 'secureConnect' : 'connect', () => {
      socket.write(Buffer.from(request.payload, 'base64'))
      if (request.fillBytes !== undefined) socket.write(Buffer.alloc(request.fillBytes, request.fillWith ?? '\0'))
    })
    socket.on('data', (data: Buffer) => (received += data.toString('latin1')))
    socket.on('end', () => socket.end())
    socket.on('error', (error: NodeJS.ErrnoException) => (received += ` [${error.code ?? error.message}]`))
    socket.on('close', () => {
      clearTimeout(timer)
      resolve(`closed ${received.slice(0, SHOWN_BYTES)}`)
    })
  })
}

function sendDatagrams({ host = '', port = 0, payload, times = 1 }: HostileRequest): Promise<string> {
  return new Promise((resolve) => {
    const socket = createSocket('udp4')
    const bytes = Buffer.from(payload, 'base64')
    let left = times
    for (let each = 0; each < times; each += 1) {
      socket.send(bytes, port, host, () => {
        left -= 1
        if (left === 0) socket.close(() => resolve('sent'))
      })
    }
  })
}

if (import.meta.main) {
  const request = JSON.parse(process.argv[2] ?? '{}') as HostileRequest
  if (request.transport === 'udp') process.stdout.write(`${await sendDatagrams(request)}\n`)
  else
    for (let each = 0; each < (request.times ?? 1); each += 1)
      process.stdout.write(`${JSON.stringify(await attack(request))}\n`)
}
