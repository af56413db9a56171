/** The expected values follow Go's package httpproxy, which dockerd uses. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { test } from 'node:test'
import { findProxy } from '../../../../src/runtime/registry/proxy-rules.ts'
import { createAgent, request } from '../../../../src/runtime/registry/undici.ts'

const proxyFor = (url: string, environment: NodeJS.ProcessEnv): string | undefined =>
  findProxy(new URL(url), environment)?.href

test('each scheme has its own variable, whose upper-case name wins unless it is empty', () => {
  const url = 'https://registry.example'
  assert.equal(proxyFor(url, { HTTP_PROXY: 'http://a' }), undefined)
  assert.equal(proxyFor('http://registry.example', { HTTP_PROXY: 'http://a', HTTPS_PROXY: 'http://b' }), 'http://a/')
  assert.equal(proxyFor(url, { HTTPS_PROXY: 'http://a', https_proxy: 'http://b' }), 'http://a/')
  assert.equal(proxyFor(url, { HTTPS_PROXY: '', https_proxy: 'http://b' }), 'http://b/')
})

test('a proxy needs no scheme, and an invalid one is refused without its password', () => {
  assert.equal(proxyFor('https://a.example', { HTTPS_PROXY: 'me:pw@proxy:3128' }), 'http://me:pw@proxy:3128/')
  assert.throws(() => proxyFor('https://a.example', { HTTPS_PROXY: 'me:pw@proxy:port' }), {
    code: 'bad-proxy',
    message: 'HTTPS_PROXY is not the address of a proxy',
  })
})

const EXCEPTIONS: readonly (readonly [noProxy: string, direct: readonly string[], proxied: readonly string[]])[] = [
  ['', ['localhost:5000', '127.0.0.2', '[::1]:5000'], ['a.example', '192.0.2.1']],
  ['a.example, *', ['b.example', '192.0.2.1'], []],
  ['192.0.2.0/24,2001:db8::/32', ['192.0.2.7:5000', '[2001:db8::7]'], ['198.51.100.7', 'a.example']],
  ['192.0.2.1:5000,[2001:db8::1]:443', ['192.0.2.1:5000', '[2001:db8::1]'], ['192.0.2.1', '[2001:db8::1]:5000']],
  ['2001:db8:0::1', ['[2001:db8::1]:5000'], ['[2001:db8::2]']],
  [' Corp.Example ', ['corp.example', 'hub.corp.example:5000'], ['notcorp.example']],
  ['.a.example,*.b.example', ['hub.a.example', 'hub.b.example'], ['a.example', 'b.example']],
  ['a.example:443', ['a.example'], ['a.example:5000']],
  ['bücher.example', ['xn--bcher-kva.example'], []],
  [':443,.,0.2.1,192.0.2.0/99', [], ['a.example', '192.0.2.1']],
]

for (const [NO_PROXY, direct, proxied] of EXCEPTIONS)
  test(`NO_PROXY=${NO_PROXY}`, () => {
    const isDirect = (host: string): boolean => !proxyFor(`https://${host}`, { HTTPS_PROXY: 'http://proxy', NO_PROXY })
    assert.deepEqual([...direct, ...proxied].filter(isDirect), direct)
  })

test('the agent sends a request to the proxy, unless it is for this machine', async (t) => {
  const server = createServer(({ url }, response) => response.end(url))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  const host = `127.0.0.1:${(server.address() as AddressInfo).port}`
  const environment = process.env
  process.env = { ...environment, HTTP_PROXY: host, NO_PROXY: 'other.example' }
  const dispatcher = createAgent()
  t.after(async () => {
    process.env = environment
    await dispatcher.close()
    server.close()
  })
  const readTarget = async (url: string): Promise<string> => (await request(url, { dispatcher })).body.text()
  assert.equal(await readTarget('http://registry.example/v2/'), 'http://registry.example/v2/')
  assert.equal(await readTarget(`http://${host}/v2/`), '/v2/')
})
