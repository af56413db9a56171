/**
 * Receives alerts as a webhook and as a mail server. As a program, it takes an address and two ports, and prints one
 * line of JSON for each message.
 */
import { once } from 'node:events'
import { createServer as createHttpServer, type IncomingHttpHeaders } from 'node:http'
import { createServer, type AddressInfo, type Socket } from 'node:net'
import { createInterface } from 'node:readline'
import { text } from 'node:stream/consumers'
import { TLSSocket } from 'node:tls'

export interface Received {
  /** `GET /path`, `POST /path`, or `mail`. */
  readonly to: string
  readonly headers: IncomingHttpHeaders
  /** For a mail: the whole conversation. */
  readonly body: string
}

export class AlertReceiver implements Disposable {
  readonly received: Received[] = []
  /** The status of its responses. Only requests that get status 200 count as received. */
  status = 200
  /** Requests and recipients that match this are refused. */
  spam: RegExp | undefined
  /** With a key and a certificate, the mail server uses TLS: from the start, or after the command STARTTLS. */
  tls: { readonly pem: string; readonly isImplicit: boolean } | undefined
  onMessage: (message: Received) => void = (message) => void this.received.push(message)
  readonly #mail = createServer((plain) => {
    const socket = this.tls?.isImplicit ? this.#encrypt(plain) : plain
    socket.write('220 ready\r\n')
    this.#converse(socket)
  })
  readonly #http = createHttpServer((request, response) => {
    const { method = '', url = '', headers } = request
    void text(request).then((body) => {
      const status = this.spam?.test(body) ? 400 : this.status
      if (status === 200) this.onMessage({ to: `${method} ${url}`, headers, body })
      response.writeHead(status).end('an inner page')
    })
  })

  static async start(address = '127.0.0.1', httpPort = 0, mailPort = 0): Promise<AlertReceiver> {
    const receiver = new AlertReceiver()
    const servers = [receiver.#http.listen(httpPort, address), receiver.#mail.listen(mailPort, address)]
    await Promise.all(servers.map((server) => once(server, 'listening')))
    return receiver
  }

  get httpPort(): number {
    return (this.#http.address() as AddressInfo).port
  }

  get mailPort(): number {
    return (this.#mail.address() as AddressInfo).port
  }

  [Symbol.dispose](): void {
    this.#http.close()
    this.#mail.close()
  }

  #encrypt(socket: Socket): Socket {
    return new TLSSocket(socket, { isServer: true, key: this.tls?.pem, cert: this.tls?.pem }).on(
      'error',
      () => undefined,
    )
  }

  #converse(socket: Socket): void {
    const offersTls = this.tls !== undefined && !(socket instanceof TLSSocket)
    const lines: string[] = []
    let isInData = false
    const responseTo = (line: string): string => {
      if (isInData) this.onMessage({ to: 'mail', headers: {}, body: lines.join('\n') })
      isInData = line === 'DATA'
      const EHLO = `250-hello\r\n250 ${offersTls ? 'STARTTLS' : 'AUTH PLAIN'}`
      if (offersTls && line.startsWith('MAIL')) return '530 use STARTTLS first\r\n'
      if (line.startsWith('RCPT') && this.spam?.test(line)) return '550 no such user\r\n'
      const known = { EHLO, AUTH: '235 ok', DATA: '354 go on', STAR: '502 no TLS' }
      return `${Object.entries(known).find(([verb]) => line.startsWith(verb))?.[1] ?? '250 ok'}\r\n`
    }
    const reader = createInterface({ input: socket }).on('error', () => undefined)
    reader.on('line', (line) => {
      lines.push(line)
      if (isInData && line !== '.') return
      if (!offersTls || line !== 'STARTTLS') return void socket.write(responseTo(line))
      reader.close()
      socket.write('220 go on\r\n')
      this.#converse(this.#encrypt(socket))
    })
  }
}

if (import.meta.main) {
  const [address, ...ports] = process.argv.slice(2)
  const receiver = await AlertReceiver.start(address, ...ports.map(Number))
  receiver.onMessage = (message) => void process.stdout.write(`${JSON.stringify(message)}\n`)
}
