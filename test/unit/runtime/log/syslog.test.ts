// Needs: openssl
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { createSocket } from 'node:dgram'
import { once } from 'node:events'
import { mkdtempSync, readFileSync, rmSync } from 'node:fs'
import { createServer, type AddressInfo, type Server, type Socket } from 'node:net'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { createServer as createTlsServer } from 'node:tls'
import { systemClock } from '../../../../src/shared/base/clock.ts'
import { planLog } from '../../../../src/runtime/log/index.ts'
import { openLogTarget } from '../../../../src/runtime/log/targets/index.ts'

const directory = mkdtempSync('/tmp/essaim-syslog-')
after(() => rmSync(directory, { recursive: true, force: true }))
const key = join(directory, 'key.pem')
const certificate = join(directory, 'cert.pem')
execFileSync(
  'openssl',
  [
    'req',
    '-x509',
    '-newkey',
    'ec',
    '-pkeyopt',
    'ec_paramgen_curve:prime256v1',
    '-nodes',
    '-days',
    '2',
    '-subj',
    '/CN=localhost',
    '-addext',
    'subjectAltName=DNS:localhost',
    '-keyout',
    key,
    '-out',
    certificate,
  ],
  { stdio: 'ignore' },
)

async function send(options: Readonly<Record<string, string>>): Promise<void> {
  const { target } = planLog('syslog', options)
  const opened = await openLogTarget(
    target!,
    {
      tag: 'web',
      containerId: '',
      containerName: '',
      imageId: '',
      command: '',
      created: '',
      imageName: '',
      attributes: {},
    },
    systemClock(),
  )
  for (const text of ['one', 'two'])
    await opened.send({
      stream: 'stdout',
      timestampNs: 1_767_323_045_000_000_000n,
      text: Buffer.from(text),
      partial: false,
    })
  opened.close()
}

async function received(server: Server, options: (port: number) => Readonly<Record<string, string>>): Promise<string> {
  server.listen(0, '127.0.0.1')
  await once(server, 'listening')
  const text = new Promise<string>((resolve) => {
    server.on(
      server instanceof Object && 'setSecureContext' in server ? 'secureConnection' : 'connection',
      (socket: Socket) => {
        let all = ''
        socket.on('data', (data) => (all += data.toString()))
        socket.on('end', () => {
          resolve(all)
        })
      },
    )
  })
  await send(options((server.address() as AddressInfo).port))
  server.close()
  return text
}

test('over TCP messages end with a newline', async () => {
  const text = await received(createServer(), (port) => ({
    'syslog-address': `tcp://127.0.0.1:${port}`,
    'syslog-facility': 'user',
    'syslog-format': 'rfc5424',
  }))
  assert.match(text, /^<14>1 2026-01-02T03:04:05Z \S+ web \d+ web - one\n<14>1 \S+ \S+ web \d+ web - two\n$/)
})

test('over TLS, messages have a length prefix and the server is verified', async () => {
  const server = createTlsServer({ key: readFileSync(key), cert: readFileSync(certificate) })
  const text = await received(server, (port) => ({
    'syslog-address': `tcp+tls://localhost:${port}`,
    'syslog-format': 'rfc5424',
    'syslog-tls-ca-cert': certificate,
  }))
  const [, length, rest] = /^(\d+) ([^]*)$/.exec(text)!
  assert.match(rest!.slice(0, Number(length)), /^<30>1 .* - one\n$/)
  assert.match(rest!.slice(Number(length)), /^\d+ <30>1 .* - two\n$/)
  const stranger = createTlsServer({ key: readFileSync(key), cert: readFileSync(certificate) }, (socket) =>
    socket.resume(),
  ).listen(0, '127.0.0.1')
  await once(stranger, 'listening')
  const address = `tcp+tls://localhost:${(stranger.address() as AddressInfo).port}`
  await assert.rejects(send({ 'syslog-address': address }), /self.signed certificate/)
  await send({ 'syslog-address': address, 'syslog-tls-skip-verify': 'true' })
  stranger.close()
})

test('over UDP each message is a datagram', async () => {
  const socket = createSocket('udp4')
  const messages: string[] = []
  const both = new Promise<void>((resolve) =>
    socket.on('message', (data) => messages.push(data.toString()) === 2 && resolve()),
  )
  socket.bind(0, '127.0.0.1')
  await once(socket, 'listening')
  await send({ 'syslog-address': `udp://127.0.0.1:${socket.address().port}`, 'syslog-format': 'rfc3164' })
  await both
  socket.close()
  assert.match(messages.join('|'), /^<30>Jan +2 \d\d:04:05 \S+ web\[\d+\]: one\n\|<30>Jan +2 .* two\n$/)
})
