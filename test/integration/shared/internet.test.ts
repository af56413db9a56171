/** Connections to servers on the internet, with the real resolver and the system's certificate authorities. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer } from 'node:https'
import { connect, createServer as createPlainServer, type AddressInfo, type LookupFunction } from 'node:net'
import { after, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { getCACertificates } from 'node:tls'
import { allowSlowHandshakes } from '../../../src/shared/base/internet.ts'
import { webRequest } from '../../../src/shared/base/web-request.ts'
import { createScratchArea, selfSigned } from '../runtime/images-fixture.ts'

const place = createScratchArea()
after(() => place.leave())

test("a server with a certificate of the system's own authority is trusted, and no authority of Node.js is", async (t) => {
  const { certificate, key } = selfSigned(place, 'company')
  // OpenSSL finds the system's authorities by this variable.
  process.env['SSL_CERT_FILE'] = certificate
  process.env['SSL_CERT_DIR'] = '/nonexistent'
  const credentials = { cert: readFileSync(certificate), key: readFileSync(key) }
  const server = createServer(credentials, (_request, response) => response.end('hello'))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.after(() => server.close())
  const url = new URL(`https://127.0.0.1:${(server.address() as AddressInfo).port}/`)
  const reply = await webRequest(url, { method: 'GET', headers: {}, caPem: '', signal: t.signal })
  assert.equal(reply.text, 'hello')
  assert.equal(getCACertificates().length, 1 + getCACertificates('extra').length)
})

test("a handshake survives a lost SYN, although the host's other address is unreachable", async (t) => {
  const server = createPlainServer((socket) => socket.end())
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.after(() => server.close())
  const { port } = server.address() as AddressInfo
  const addresses = [
    { address: '127.0.0.1', family: 4 },
    { address: '2001:db8::1', family: 6 },
  ]
  const lookup: LookupFunction = (_host, _options, done) => done(null, addresses)
  allowSlowHandshakes()
  execFileSync('nft', [
    `table ip lossy { chain input { type filter hook input priority 0; tcp dport ${port} drop; }; }`,
  ])
  const socket = connect({ host: 'far.example', port, lookup })
  const connected = once(socket, 'connect')
  await delay(0)
  execFileSync('nft', ['delete table ip lossy'])
  await connected
  socket.destroy()
})
