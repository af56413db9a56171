/** The requests with which a release verifies a site, through the real HAProxy. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import { test } from 'node:test'
import { routed, TASK_PORT, TestProxy } from '../../kit/http-proxy.ts'

const FILES = ['/good.js', '/gone.js', '/fallback.js', '/other/a.js', 'https://cdn.test/a.js']
const toPage = (files: readonly string[]): string => files.map((file) => `<script src="${file}"></script>`).join('')
const PAGE = toPage(FILES)
/** Some application reads each of these as a path below `/admin`. */
const DISGUISED = ['//admin/b', '/x/..;/admin/c', '/;x/admin/d', '/ADMIN/e', '/%2Fadmin/f', '//x/admin/g', '/%61dmin/h']
const HOSTILE_PAGE = toPage([...DISGUISED, '/good.js'].map((path) => `http://forum.test${path}`))

const seen: string[] = []
const application = createServer(({ method, url = '', headers }, response) => {
  seen.push(`${method} ${headers.host}${url}`)
  if (headers.host === 'broken.test') response.writeHead(500).end()
  else if (headers.host === 'shop.test' && url === '/') response.writeHead(302, { location: '/login' }).end()
  else if (url === '/posts') response.writeHead(200, { 'content-type': 'text/html' }).end(HOSTILE_PAGE)
  else if (url === '/good.js') response.writeHead(200, { 'content-type': 'text/javascript' }).end()
  else if (url === '/gone.js') response.writeHead(404).end()
  else response.writeHead(200, { 'content-type': 'text/html' }).end(url === '/login' ? PAGE : '')
})
await once(application.listen(TASK_PORT, '0.0.0.0').unref(), 'listening')

test('a visit follows redirects, finds missing scripts, and reaches only the tasks of its stack', async () => {
  await using node = new TestProxy()
  const own = { stack: 'shop' }
  const withMiddleware = (name: string, key: string, value: string) =>
    routed(name, { [`routers.${name}.middlewares`]: name, [`middlewares.${name}.${key}`]: value }, own)
  await node.serve([
    withMiddleware('shop', 'basicauth.users', 'anna:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g='),
    withMiddleware('prefixed', 'stripprefix.prefixes', '/app'),
    withMiddleware('sso', 'forwardauth.address', `http://shop:${TASK_PORT}/`),
    routed('broken', {}, own),
    routed('idle', {}, { ...own, addresses: [] }),
    routed('other', { 'routers.other.rule': 'Host(`shop.test`) && PathPrefix(`/other`)' }, { stack: 'other' }),
    routed('foreign', {}, { stack: 'other' }),
  ])
  const homes = ['shop.test', 'prefixed.test/app', 'sso.test', 'broken.test', 'idle.test', 'foreign.test', 'none.test']
  const urls = homes.map((home) => `http://${home}`)
  assert.deepEqual(await node.proxy.visitPages('shop', urls, new AbortController().signal), [
    { url: 'http://shop.test', serviceId: 'shop', status: 200, missing: ['/gone.js', '/fallback.js'] },
    { url: 'http://prefixed.test/app', serviceId: 'prefixed', status: 200, missing: [] },
    { url: 'http://broken.test', serviceId: 'broken', status: 500, missing: [] },
  ])
  const ofShop = ['/', '/fallback.js', '/gone.js', '/good.js', '/login'].map((path) => `GET shop.test${path}`)
  assert.deepEqual(seen.sort(), ['GET broken.test/', 'GET prefixed.test/', ...ofShop])
})

test('a visit follows no link or redirect past a guard that the home page lacks', async () => {
  await using node = new TestProxy()
  const own = { stack: 'shop' }
  const guarded = (name: string, rule: string, key: string, value: string) => {
    const router = { [`routers.${name}.rule`]: rule, [`routers.${name}.middlewares`]: name }
    return routed(name, { ...router, [`middlewares.${name}.${key}`]: value }, own)
  }
  const USERS = 'anna:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g='
  await node.serve([
    routed('shop', {}, own),
    guarded('redirected', 'Host(`shop.test`) && Path(`/login`)', 'basicauth.users', USERS),
    routed('blog', {}, own),
    guarded('admin', 'Host(`blog.test`) && Path(`/gone.js`)', 'basicauth.users', USERS),
    guarded('office', 'Host(`blog.test`) && Path(`/fallback.js`)', 'ipallowlist.sourcerange', '10.0.0.0/8'),
    guarded('mistyped', 'Host(`blog.test`) && PathPrefix(`/other`)', 'basicauht.users', USERS),
  ])
  seen.length = 0
  await node.proxy.visitPages('shop', ['http://shop.test', 'http://blog.test/login'], new AbortController().signal)
  assert.deepEqual(seen.sort(), ['GET blog.test/good.js', 'GET blog.test/login', 'GET shop.test/'])
})

test('a visit requests no path that the proxy would refuse from a visitor', async () => {
  await using node = new TestProxy()
  const guard = {
    'routers.admin.rule': 'Host(`forum.test`) && PathPrefix(`/admin`)',
    'routers.admin.middlewares': 'office',
    'middlewares.office.ipallowlist.sourcerange': '10.0.0.0/8',
  }
  await node.serve([routed('forum', {}, { stack: 'forum' }), routed('admin', guard, { stack: 'forum' })])
  seen.length = 0
  const [page] = await node.proxy.visitPages('forum', ['http://forum.test/posts'], new AbortController().signal)
  assert.deepEqual([seen, page?.missing], [['GET forum.test/posts', 'GET forum.test/good.js'], []])
})
