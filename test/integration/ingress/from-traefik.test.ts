/** What stacks for Traefik rely on, where a comparison with Traefik (test/traefik) cannot tell what is right. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { connect } from 'node:http2'
import { createServer } from 'node:https'
import { join } from 'node:path'
import { after, afterEach, test } from 'node:test'
import { addImport, importedService, type Labels } from '../../../src/shared/http-routes/index.ts'
import { eventually } from '../../kit/cluster.ts'
import { certificateFor, routed, TestProxy, visit } from '../../kit/http-proxy.ts'
import { received, startApplication, statusOf, type Received } from './application.ts'

const AUTHORITIES = '/etc/ssl/certs'

await startApplication()
const node = new TestProxy()
after(() => node[Symbol.asyncDispose]())
afterEach(() => assert.deepEqual(node.warnings.splice(0), []))

const imported = (values: Labels) => ({ ...importedService(addImport({}, values).labels), addresses: [] })

test('plain requests are redirected once their host has a certificate, unless that would break them', async () => {
  const services = [
    routed('app'),
    routed('wild', { 'routers.wild.rule': 'Host(`*.wild.test`)' }),
    routed('plain', { 'routers.plain.rule': 'Host(`app.test`) && Path(`/crl`)', 'routers.plain.entrypoints': 'web' }),
    routed('twin', {
      'routers.twin.entrypoints': 'web',
      'routers.secure.rule': 'Host(`twin.test`)',
      'routers.secure.entrypoints': 'websecure',
    }),
  ]
  const listeners = { httpPort: 80, httpsPort: 443, trustedProxies: ['127.0.0.9'], redirectsToHttps: true }
  const certificates = ['app.test', '*.wild.test', 'twin.test'].map(certificateFor)
  await node.serve(services, { listeners })
  assert.equal(await statusOf('http://app.test/'), 200)
  const { pid } = node
  await node.serve(services, { listeners, certificates })
  assert.equal(node.pid, pid, 'a certificate needs no new process')
  assert.equal((await visit('http://app.test/a?b')).headers.location, 'https://app.test/a?b')
  const headers = { 'x-forwarded-proto': 'https' }
  const cases: [string, number, Parameters<typeof visit>[1]?][] = [
    ['http://app.test/', 307, { method: 'POST' }],
    ['http://x.wild.test/', 302],
    ['http://twin.test/', 302],
    ['http://app.test/', 302, { headers }],
    ['http://app.test/', 200, { headers, localAddress: '127.0.0.9' }],
    ['http://app.test/crl', 200],
    ['http://app.test/.well-known/acme-challenge/own', 200],
    ['https://app.test/', 200],
  ]
  for (const [url, status, options] of cases) assert.equal(await statusOf(url, options), status, url)
  const steps = await node.proxy.trace({ url: new URL('http://app.test/'), method: 'GET', headers: {}, client: '::1' })
  assert.equal(steps.at(-1)?.Step, 'redirect')
  await node.serve(services, { listeners: { ...listeners, redirectsToHttps: false }, certificates })
  assert.equal(await statusOf('http://app.test/'), 200)
})

test('the certificate of an outside server is checked, unless its transport says otherwise', async (t) => {
  const { keyPem: key, chainPem: cert } = certificateFor('nas.test')
  const server = createServer({ key, cert }, (request, response) =>
    response.end(String(Reflect.get(request.socket, 'servername'))),
  )
  await once(server.listen(8_443), 'listening')
  t.after(() => server.close().closeAllConnections())
  const serve = (transport: Labels): Promise<void> =>
    node.serve([
      imported({
        'http.routers.nas.rule': 'Host(`nas.test`)',
        'http.routers.nas.service': 'nas',
        'http.services.nas.loadbalancer.servers[0].url': 'https://127.0.2.1:8443',
        'http.services.nas.loadbalancer.serverstransport': 'own',
        ...transport,
      }),
    ])
  await serve({ 'http.serverstransports.own.servername': 'nas.test' })
  assert.equal(await statusOf('http://nas.test/'), 503)
  await serve({ 'http.serverstransports.own.insecureskipverify': 'true' })
  assert.equal(await statusOf('http://nas.test/'), 200)
  execFileSync('mount', ['-t', 'tmpfs', 'authorities', AUTHORITIES])
  t.after(() => execFileSync('umount', [AUTHORITIES]))
  writeFileSync(join(AUTHORITIES, 'nas.pem'), cert)
  await serve({ 'http.serverstransports.own.servername': 'nas.test' })
  assert.equal((await visit('http://nas.test/')).body, 'nas.test')
  await serve({ 'http.serverstransports.own.servername': 'other.test' })
  assert.equal(await statusOf('http://nas.test/'), 503)
})

test('an outside host is looked up, and one without an address is reported', async () => {
  const router = (name: string, host: string): Labels => ({
    [`http.routers.${name}.rule`]: `Host(\`${name}.test\`)`,
    [`http.routers.${name}.service`]: name,
    [`http.services.${name}.loadbalancer.servers[0].url`]: `http://${host}:8000`,
  })
  await node.serve([imported({ ...router('found', '127.1'), ...router('lost', 'nowhere.invalid') })])
  await eventually('the lookups', async () =>
    (await node.proxy.report()).Warnings.join().includes('nowhere.invalid cannot be looked up'),
  )
  await eventually('the address to be used', async () => (await statusOf('http://found.test/')) === 200)
  assert.equal(await statusOf('http://lost.test/'), 503)
})

test('an upload over HTTP/2 cannot avoid its limit by leaving out its length', async (t) => {
  const limited = (name: string, bytes: number) =>
    routed(name, {
      [`routers.${name}.middlewares`]: 'limit',
      'middlewares.limit.buffering.maxrequestbodybytes': `${bytes}`,
    })
  await node.serve([limited('small', 1_000), limited('large', 100_000)])
  const session = connect('https://127.0.0.1', { rejectUnauthorized: false })
  t.after(() => session.destroy())
  const upload = async (host: string, bytes: number, padding = ''): Promise<unknown> => {
    const stream = session.request({ ':method': 'POST', ':authority': host, padding }).on('error', () => undefined)
    const [headers] = (await once(stream.end(Buffer.alloc(bytes)).resume(), 'response')) as [Record<string, unknown>]
    return headers[':status']
  }
  assert.equal(await upload('small.test', 1_000), 200)
  assert.equal(await upload('small.test', 1_001), 413)
  assert.equal(await upload('large.test', 20_000), 200)
  assert.equal(await upload('large.test', 200_000), 411)
  assert.equal(await upload('large.test', 200_000, 'x'.repeat(15_000)), 411)
  assert.equal((await received('http://large.test/', { method: 'PUT' }, Buffer.alloc(100_000))).bytes, 100_000)
})

test('an error page replaces the refusal of a later middleware, which stays a refusal without the page', async () => {
  const app = routed('app', {
    'routers.app.middlewares': 'page,lan',
    'middlewares.page.errors.status': '403',
    'middlewares.page.errors.service': 'pages',
    'middlewares.page.errors.query': '/denied?from={url}',
    'middlewares.lan.ipallowlist.sourcerange': '127.0.0.9',
  })
  const pages = routed('pages', {}, { addresses: ['127.0.0.7'] })
  await node.serve([app, pages])
  const { status, body } = await visit('http://app.test/a?b=c')
  assert.deepEqual(
    [status, (JSON.parse(body) as Received).url],
    [403, '/denied?from=http%3A%2F%2Fapp.test%2Fa%3Fb%3Dc'],
  )
  assert.equal(await statusOf('http://app.test/', { localAddress: '127.0.0.9' }), 200)
  await node.serve([app, { ...pages, addresses: [] }])
  assert.equal(await statusOf('http://app.test/'), 403)
})
