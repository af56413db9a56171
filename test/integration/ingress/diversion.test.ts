/** The main process and the interim process change one after the other. No request may fall between their rules. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { connect, type ClientHttp2Session, type IncomingHttpHeaders } from 'node:http2'
import { Agent } from 'node:https'
import { connect as connectTcp } from 'node:net'
import { test } from 'node:test'
import { routed, TestProxy, type TestService } from '../../kit/http-proxy.ts'
import { startApplication, statusOf } from './application.ts'

TestProxy.hasManyRoutes = true
await startApplication()

const open = (name: string, rule: string, priority = 1): TestService =>
  routed(name, { [`routers.${name}.rule`]: rule, [`routers.${name}.priority`]: `${priority}` })

/** Returns a service that answers 403. Each `version` needs another kind of backend. */
function guarded(name: string, rule: string, version = 0): TestService {
  return routed(name, {
    [`routers.${name}.rule`]: rule,
    [`routers.${name}.priority`]: '100',
    [`routers.${name}.middlewares`]: 'm',
    'middlewares.m.ipallowlist.sourcerange': `127.0.1.${version}`,
  })
}

/** Repeats each request while `change` runs, and returns the different statuses of the answers. */
async function statusesDuring(requests: readonly (() => Promise<number>)[], change: () => Promise<void>) {
  const statuses = new Set<number>()
  let isOver = false
  const clients = requests.map(async (request) => {
    while (!isOver) statuses.add(await request())
  })
  const results = await Promise.allSettled([...clients, change().finally(() => (isOver = true))])
  for (const result of results) if (result.status === 'rejected') throw result.reason
  return [...statuses]
}

async function http2Status(session: ClientHttp2Session, host: string, path: string): Promise<number> {
  const stream = session.request({ ':authority': host, ':path': path }).resume()
  const [headers] = (await once(stream, 'response')) as [IncomingHttpHeaders]
  return Number(headers[':status'])
}

test('a protected route stays protected while its rule gets a host', async () => {
  await using node = new TestProxy()
  // These give the main process spare backends for the protected route.
  const lasting = [routed('app'), ...Array.from({ length: 40 }, (_, at) => guarded(`g${at}`, `Host(\`g${at}.test\`)`))]
  await node.serve(lasting)
  await node.serve([...lasting, guarded('admin', 'PathPrefix(`/admin`)')])
  const options = { agent: new Agent({ keepAlive: true }) }
  const requests = Array.from({ length: 8 }, () => () => statusOf('https://app.test/admin', options))
  const statuses = await statusesDuring(requests, async () => {
    for (let round = 0; round < 10; round += 1) {
      for (const rule of ['Host(`app.test`) && PathPrefix(`/admin`)', 'PathPrefix(`/admin`)'])
        await node.serve([...lasting, guarded('admin', rule)])
    }
  })
  assert.deepEqual([statuses, node.warnings], [[403], []])
})

test('no request fails while a host moves from a rule without a host to a route of its own', async () => {
  await using node = new TestProxy()
  const services = [open('any', 'HostRegexp(`^shop`)')]
  await node.serve([])
  await node.serve(services)
  const options = { agent: new Agent({ keepAlive: true }) }
  const requests = Array.from({ length: 8 }, () => () => statusOf(`https://shop${services.length - 1}.test/`, options))
  const statuses = await statusesDuring(requests, async () => {
    while (services.length < 20) {
      services.push(routed(`shop${services.length}`))
      await node.serve(services)
    }
  })
  assert.deepEqual([statuses, node.warnings], [[200], []])
})

test('a service gets no request for its protected path while both of its rules go and come', async () => {
  await using node = new TestProxy()
  // This address answers `/health` with 500.
  const site = { ...open('site', 'Method(`GET`)', 50), addresses: ['127.0.0.3'] }
  const both = [routed('app', { 'routers.app.priority': '1' }), site, guarded('admin', 'Path(`/health`)')]
  await node.serve(both.slice(0, 2))
  await node.serve(both)
  const options = { agent: new Agent({ keepAlive: true }) }
  const requests = Array.from({ length: 8 }, () => () => statusOf('https://app.test/health', options))
  const statuses = await statusesDuring(requests, async () => {
    for (let round = 0; round < 10; round += 1) {
      await node.serve(both.slice(0, 1))
      await node.serve(both)
    }
  })
  assert.deepEqual([statuses.filter((status) => status !== 200), node.warnings], [[403], []])
})

test('no stream of an HTTP/2 connection fails while interim processes follow each other', async () => {
  await using node = new TestProxy()
  const serve = (version: number) =>
    node.serve([routed('app'), guarded('admin', 'Host(`app.test`) && Path(`/admin`)', version)])
  await serve(0)
  const sessions = Array.from({ length: 4 }, () => connect('https://127.0.0.1', { rejectUnauthorized: false }))
  const requests = Array.from({ length: 24 }, (_, at) => () => http2Status(sessions[at % 4]!, 'app.test', '/admin'))
  const statuses = await statusesDuring(requests, async () => {
    for (let round = 1; round <= 25; round += 1) await serve(round)
  }).finally(() => sessions.map((session) => session.destroy()))
  assert.deepEqual([statuses, node.warnings], [[403], []])
})

test('a request without a host gets 404', async () => {
  await using node = new TestProxy()
  await node.serve([])
  const socket = connectTcp(80, '127.0.0.1')
  socket.write('GET //x HTTP/1.0\r\n\r\n')
  assert.match(String(await once(socket, 'data')), /^HTTP\/1.. 404/)
  socket.destroy()
})

test('of two routes with the same priority, the same one wins after a change', async () => {
  await using node = new TestProxy()
  const lasting = [guarded('admin', 'Host(`app.test`) && Method(`GET`)'), open('public', 'PathPrefix(`/`)', 100)]
  await node.serve(lasting)
  assert.equal(await statusOf('http://app.test/'), 403)
  await node.serve([...lasting, open('other', 'Method(`PUT`)')])
  assert.equal(await statusOf('http://app.test/'), 403)
})

test('a request that is slow to match does not miss a rule that leaves the main process', async () => {
  await using node = new TestProxy()
  // HAProxy tests these patterns between its lookups for the routes `app` and `secret`.
  const slow = Array.from({ length: 4 }, (_, at) => open(`pause${at}`, 'PathRegexp(`a(?=[a-z]*\\d)`)', 50))
  const rule = 'Host(`app.test`) && Method(`GET`)'
  const serve = (secret: string) => node.serve([routed('app'), ...slow, guarded('secret', secret)])
  await serve(rule)
  const statuses = await statusesDuring([() => statusOf(`http://app.test/${'a'.repeat(3_000)}`)], async () => {
    for (let round = 0; round < 10; round += 1) {
      await serve('Host(`app.test`)')
      await serve(rule)
    }
  })
  assert.deepEqual([statuses, node.warnings], [[403], []])
})

test('a removed route with an invalid pattern leaves the report', async () => {
  await using node = new TestProxy()
  await node.serve([])
  await node.serve([open('bad', 'HostRegexp(`(`)')])
  await node.serve([])
  assert.ok(!(await node.proxy.report()).Routes.some(({ Service }) => Service === 'bad'))
})
