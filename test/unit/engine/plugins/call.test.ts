/** Plugins at the addresses of spec files, and plugins that respond badly. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import http from 'node:http'
import https from 'node:https'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { callPlugin, type PluginAddress } from '../../../../src/engine/plugins/call.ts'
import { list, object, text } from '../../../../src/engine/plugins/shape.ts'
import { addressIn } from '../../../../src/engine/plugins/catalog.ts'
import { selfSigned } from '../../../kit/pebble.ts'
import { servePlugin } from '../../../kit/test-plugin.ts'

const ACTIVATE = { method: 'Plugin.Activate', reply: object({ Implements: list(text) }) }
const directory = mkdtempSync(join(tmpdir(), 'plugins-'))
after(() => rmSync(directory, { recursive: true }))

function addressFrom(name: string, content: string): PluginAddress {
  writeFileSync(join(directory, name), content)
  return addressIn({ path: join(directory, name), version: '' })
}

async function listen(server: http.Server): Promise<string> {
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return `127.0.0.1:${(server.address() as AddressInfo).port}`
}

test('a spec file can name a socket, which a managed plugin cannot reach by a link', async () => {
  const socket = join(directory, 'host.sock')
  await using _plugin = await servePlugin(socket, ['authz'], {})
  assert.deepEqual(await callPlugin(addressFrom('a.spec', `unix://${socket}\n`), ACTIVATE), { Implements: ['authz'] })
  const root = join(directory, 'sockets')
  mkdirSync(root)
  symlinkSync(socket, join(root, 'link'))
  for (const name of ['link', '../host.sock'])
    await assert.rejects(callPlugin({ root, socket: name }, ACTIVATE), { code: 'plugin-down' })
})

test('a JSON file sets up TLS in both directions', async () => {
  const pem = selfSigned('IP:127.0.0.1')
  const file = join(directory, 'tls.pem')
  writeFileSync(file, pem)
  await using server = https.createServer({ cert: pem, key: pem, ca: pem, requestCert: true }, (_, response) =>
    response.end('{"implements":["authz"]}'),
  )
  const Addr = `https://${await listen(server)}`
  const call = (more: object): Promise<unknown> =>
    callPlugin(
      addressFrom('a.json', JSON.stringify({ Addr, TLSConfig: { CertFile: file, KeyFile: file, ...more } })),
      ACTIVATE,
    )
  assert.deepEqual(await call({ CAFile: file }), { Implements: ['authz'] })
  await assert.rejects(call({}), /self-signed/)
})

const BAD_REPLIES: readonly (readonly [string, (response: http.ServerResponse) => unknown, string, number?])[] = [
  ['a field of the wrong type', (response) => response.end('{"Implements":"authz"}'), 'plugin-refused'],
  ['an unknown method', (response) => response.writeHead(404).end('not found'), 'plugin-method-unknown'],
  ['a huge reply', (response) => response.end(Buffer.alloc(17 << 20)), 'plugin-silent'],
  ['a reply that never ends', (response) => response.write('{'), 'plugin-silent', 300],
]
for (const [name, reply, code, timeoutMs = 60_000] of BAD_REPLIES) {
  test(`${name} fails the call`, async () => {
    await using server = http.createServer((_, response) => void reply(response))
    await assert.rejects(
      callPlugin(addressFrom('a.spec', `tcp://${await listen(server)}`), { ...ACTIVATE, timeoutMs }),
      { code },
    )
  })
}
