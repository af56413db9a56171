/** The less common options of docs/reference/http-labels.md, in the real HAProxy. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, type IncomingMessage } from 'node:http'
import { after, afterEach, test } from 'node:test'
import { eventually } from '../../kit/cluster.ts'
import { routed, TestProxy, visit } from '../../kit/http-proxy.ts'
import { received, startApplication, statusOf } from './application.ts'

await startApplication()
const node = new TestProxy()
after(() => node[Symbol.asyncDispose]())
afterEach(async () => assert.deepEqual([node.warnings.splice(0), (await node.proxy.report()).Warnings], [[], []]))

const below = (prefix: string, options: Record<string, string>): Record<string, string> =>
  Object.fromEntries(Object.entries(options).map(([key, value]) => [`${prefix}.${key}`, value]))

const serveWith = (type: string, options: Record<string, string>, more: Record<string, string> = {}): Promise<void> =>
  node.serve([routed('app', { 'routers.app.middlewares': 'm', ...below(`middlewares.m.${type}`, options), ...more })])

test('each option of the middleware "headers" sets its header', async () => {
  const cases = [
    ['customResponseHeaders.X-Own', 'yes', 'x-own', 'yes'],
    ['customFrameOptionsValue', 'SAMEORIGIN', 'x-frame-options', 'SAMEORIGIN'],
    ['contentTypeNosniff', 'true', 'x-content-type-options', 'nosniff'],
    ['browserXssFilter', 'true', 'x-xss-protection', '1; mode=block'],
    ['customBrowserXssValue', '0', 'x-xss-protection', '0'],
    ['contentSecurityPolicy', "img-src 'self'", 'content-security-policy', "img-src 'self'"],
    ['contentSecurityPolicyReportOnly', 'img-src *', 'content-security-policy-report-only', 'img-src *'],
    ['referrerPolicy', 'no-referrer', 'referrer-policy', 'no-referrer'],
    ['permissionsPolicy', 'camera=()', 'permissions-policy', 'camera=()'],
    ['accessControlAllowCredentials', 'true', 'access-control-allow-credentials', 'true'],
    ['accessControlExposeHeaders', 'X-A,X-B', 'access-control-expose-headers', 'X-A,X-B'],
    ['stsIncludeSubdomains', 'true', 'strict-transport-security', 'max-age=60; includeSubDomains'],
    ['sslRedirect', 'true', 'location', 'https://app.test/'],
  ] as const
  for (const [option, value, header, expected] of cases) {
    await serveWith('headers', { stsSeconds: '60', forceStsHeader: 'true', [option]: value })
    assert.equal((await visit('http://app.test/')).headers[header], expected, option)
  }
})

test('a chain runs its middlewares in order', async () => {
  const steps = { 'middlewares.a.addprefix.prefix': '/a', 'middlewares.b.addprefix.prefix': '/b' }
  await serveWith('chain', { middlewares: 'a,b' }, steps)
  assert.equal((await received('http://app.test/x')).url, '/b/a/x')
})

test('a router without a service redirects to another port', async () => {
  await serveWith('redirectscheme', { scheme: 'https', port: '8443' }, { 'routers.app.service': 'noop@internal' })
  assert.equal((await visit('http://app.test/a')).headers.location, 'https://app.test:8443/a')
})

test('the content type decides whether a response is compressed', async () => {
  const cases = [
    ['includedContentTypes', 'application/json', 'gzip'],
    ['includedContentTypes', 'text/html', undefined],
    ['excludedContentTypes', 'application/json', undefined],
  ] as const
  for (const [option, type, encoding] of cases) {
    await serveWith('compress', { [option]: type })
    const { headers } = await visit('http://app.test/', { headers: { 'accept-encoding': 'gzip' } })
    assert.equal(headers['content-encoding'], encoding, `${option}=${type}`)
  }
})

test('patterns match headers and queries', async () => {
  await node.serve([routed('app', { 'routers.app.rule': 'HeaderRegexp(`x-a`, `^b+$`) || QueryRegexp(`q`, `^\\d$`)' })])
  const responses = [
    ...['bb', 'bc'].map((value) => statusOf('http://app.test/', { headers: { 'x-a': value } })),
    ...['1', '12'].map((value) => statusOf(`http://app.test/?q=${value}`)),
  ]
  assert.deepEqual(await Promise.all(responses), [200, 404, 200, 404])
})

test('a sticky cookie has the name and the attributes of its labels', async () => {
  const options = { name: 'task', secure: 'true', sameSite: 'lax', maxAge: '60' }
  await node.serve([routed('app', below('services.app.loadbalancer.sticky.cookie', options))])
  const { headers } = await visit('http://app.test/')
  assert.match(String(headers['set-cookie']), /^task=\w+;.*Secure; SameSite=lax; Max-Age=60$/)
})

test('a health check has the method, host, port and status of its labels', async () => {
  const server = createServer((_request, response) => response.writeHead(200, { connection: 'close' }).end())
  await once(server.listen(8_003).unref(), 'listening')
  const checked = once(server, 'request') as Promise<[IncomingMessage]>
  const options = {
    path: '/up',
    method: 'HEAD',
    hostname: 'check.test',
    port: '8003',
    status: '204',
    interval: '100ms',
  }
  await node.serve([routed('app', below('services.app.loadbalancer.healthcheck', options))])
  const [{ method, url, headers }] = await checked
  assert.deepEqual([method, url, headers.host], ['HEAD', '/up', 'check.test'])
  await eventually('the wrong status to count', async () => (await statusOf('http://app.test/')) === 503)
})

test('a task that does not respond to its health check in time gets no requests', async () => {
  // Within the default timeout, this response would count as healthy.
  const slow = createServer((_request, response) => void setTimeout(() => response.end(), 1_000))
  await once(slow.listen(8_005).unref(), 'listening')
  const options = { path: '/', port: '8005', interval: '30s', timeout: '50ms' }
  await node.serve([routed('app', below('services.app.loadbalancer.healthcheck', options))])
  await eventually('the check to fail', async () => (await statusOf('http://app.test/')) === 503)
  slow.closeAllConnections()
})

test('the response to a preflight request has the allowed headers and their lifetime', async () => {
  const options = { accessControlAllowHeaders: 'X-A,X-B', accessControlMaxAge: '60' }
  await serveWith('headers', { accessControlAllowOriginList: '*', ...options })
  const preflight = { origin: 'https://other.test', 'access-control-request-method': 'PUT' }
  const { headers } = await visit('http://app.test/', { method: 'OPTIONS', headers: preflight })
  assert.deepEqual([headers['access-control-allow-headers'], headers['access-control-max-age']], ['X-A,X-B', '60'])
})

test('a rate limit can count all clients of a host together', async () => {
  const rule = { 'routers.app.rule': 'Host(`a.test`) || Host(`b.test`)' }
  await serveWith('ratelimit', { average: '1', period: '1h', 'sourceCriterion.requestHost': 'true' }, rule)
  const statuses = []
  for (const [at, host] of ['a', 'a', 'b'].entries())
    statuses.push(await statusOf(`http://${host}.test/`, { localAddress: `127.0.1.${at}` }))
  assert.deepEqual(statuses, [200, 429, 200])
})
