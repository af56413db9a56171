/** One service cannot harm another. properties.test.ts tries generated labels. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync, statSync, writeFileSync } from 'node:fs'
import { get, type IncomingMessage } from 'node:http'
import { after, afterEach, test } from 'node:test'
import { identify } from '../../../src/shared/base/process-identity.ts'
import { routed, TestProxy, type TestService } from '../../kit/http-proxy.ts'
import { received, startApplication, statusOf } from './application.ts'

await startApplication()
const node = new TestProxy()
after(() => node[Symbol.asyncDispose]())
afterEach(() => assert.deepEqual(node.warnings.splice(0), []))

let changes = 0

/**
 * Serves the services beside one with a new task and a new kind of rule. Checks that it works, and returns the
 * warnings.
 */
async function serveBeside(...services: TestService[]): Promise<string> {
  const address = `127.0.1.${(changes += 1)}`
  const rule = { 'routers.good.rule': `HostRegexp(\`^good${changes}[.]test$\`)` }
  await node.serve([...services, routed('good', rule, { addresses: [address] })])
  assert.equal((await received(`http://good${changes}.test/`)).task, address)
  const { Problem, Warnings } = await node.proxy.report()
  assert.equal(Problem, '')
  return Warnings.join('\n')
}

const routers = (count: number, labels: (name: string) => Record<string, string>): Record<string, string> =>
  Object.fromEntries(
    Array.from({ length: count }, (_, at) => `r${at}`).flatMap((name) =>
      Object.entries(labels(name)).map(([key, value]) => [`routers.${name}.${key}`, value]),
    ),
  )

test("a label that quotes HAProxy's errors stops no process and closes no port", async () => {
  await node.serve([routed('app')])
  const { pid } = node
  const [events] = (await once(get('http://127.0.0.1/events', { headers: { host: 'app.test' } }), 'response')) as [
    IncomingMessage,
  ]
  const quotes = ['(sockets from the old1', '(cannot bind socket [0.0.0.0:80]']
  const bad = quotes.map((text, at) => routed(`bad${at}`, { [`routers.bad${at}.rule`]: `PathRegexp(\`${text}\`)` }))
  assert.match(
    await serveBeside(routed('app'), ...bad),
    /bad0: label .*rule is invalid: the regular expression has a "\(" without/,
  )
  assert.ok(identify(pid) !== undefined && !events.destroyed)
  events.destroy()
})

test('sixty invalid patterns hold up no change, and each gets a warning', async () => {
  const bad = routed(
    'bad',
    routers(60, (name) => ({ rule: `PathRegexp(\`(${name}\`)` })),
  )
  const redirect = routed('app', { 'routers.app.middlewares': 'm', 'middlewares.m.redirectregex.regex': '[' })
  assert.equal((await serveBeside(bad, redirect)).match(/the regular expression has/g)?.length, 61)
  assert.deepEqual([await statusOf('http://app.test/'), await statusOf('http://bad.test/')], [503, 200])
})

test('a chain cannot multiply a long list into a large configuration', async () => {
  const large = routed('large', {
    ...routers(5, (name) => ({ rule: `Host(\`${name}.test\`)`, middlewares: 'chain' })),
    'middlewares.chain.chain.middlewares': Array(63).fill('list').join(),
    'middlewares.list.ipallowlist.sourcerange': Array.from(
      { length: 700 },
      (_, at) => `10.0.${at >> 8}.${at & 255}`,
    ).join(),
  })
  assert.match(
    await serveBeside(large),
    /large: router r0 serves no requests: the middlewares of all routers together are too large/,
  )
  assert.ok(statSync(`${node.directory}/http/haproxy.cfg`).size < 1_000_000)
  assert.equal(await statusOf('http://r0.test/'), 503)
})

test('a login service of another stack is never asked under its short name', async () => {
  const login = {
    'routers.prod_app.middlewares': 'm',
    'middlewares.m.forwardauth.address': 'http://sso:8000/status/204',
  }
  const app = routed('prod_app', login, { stack: 'prod' })
  const foreign = routed('test_sso', {}, { stack: 'test' })
  assert.match(await serveBeside(app, foreign), /prod_app: .*no service or container is known as sso/)
  assert.equal(await statusOf('http://prod_app.test/'), 503)
  assert.equal(await serveBeside(app, foreign, routed('prod_sso', {}, { stack: 'prod', labels: {} })), '')
  assert.equal(await statusOf('http://prod_app.test/'), 200)
})

test('services that only HAProxy refuses are closed until their labels change, and the others work', async (t) => {
  // Stands for a version of HAProxy that refuses something that the label parser accepts.
  const real = execFileSync('sh', ['-c', 'PATH=$PATH:/usr/sbin command -v haproxy'], { encoding: 'utf8' }).trim()
  const script = `#!/bin/sh\nsed -i 's/.*strange.*/sockets from the old/' ../haproxy.cfg\nexec ${real} "$@"\n`
  writeFileSync(`${node.directory}/haproxy`, script, { mode: 0o755 })
  const { PATH } = process.env
  process.env['PATH'] = `${node.directory}:${PATH}`
  t.after(() => (process.env['PATH'] = PATH))
  const bad = (name: string, word: string) => routed(name, { 'routers.admin.rule': `PathRegexp(\`${word}\`)` })
  const warnings = await serveBeside(bad('a', 'strange'), routed('app'), bad('z', 'strange'))
  assert.match(warnings, /^a: router a serves no requests: HAProxy refuses the routes of a: .*'sockets'.*^z: /ms)
  assert.deepEqual([await statusOf('http://a.test/'), await statusOf('http://app.test/')], [503, 200])
  assert.doesNotMatch(await serveBeside(bad('a', 'usual'), bad('z', 'strange')), /^a: /m)
  assert.deepEqual([await statusOf('http://a.test/'), await statusOf('http://z.test/')], [200, 503])
  assert.match(readFileSync(`${node.directory}/http/haproxy.cfg`, 'utf8'), /usual/)
})
