/** A bug in the work on one route leaves the others alone, and never opens a route or gives its requests away. */
import assert from 'node:assert/strict'
import { after, afterEach, test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { importEdited } from '../../kit/edited-source.ts'
import { expectFaults } from '../../kit/expected-faults.ts'
import type { TestService } from '../../kit/http-proxy.ts'

/** Each place, with the name of the service that it works on. */
const POINTS = {
  labels: ['src/shared/http-routes/labels.ts', /settings = DEFAULT_SETTINGS,\n\): Declarations \{/, 'name'],
  link: ['src/shared/http-routes/link.ts', /#route\(source: .*\{/, 'source.name'],
  profile: ['src/ingress/haproxy/profile.ts', /function toProfile\(.*\{/, 'route.source.name'],
  gaps: ['src/ingress/gaps.ts', / {2}deadlineMs\(.*\{/, 'targets[0]?.id'],
  table: ['src/ingress/haproxy/matching.ts', /function valueOf\(.*\{/, 'route.source.name'],
} as const

const failing = new Set<string>()
Object.assign(globalThis, { failing })
importEdited(
  Object.entries(POINTS).map(([point, [file, find, name]]) => ({
    file,
    find,
    put: `$&\nif (globalThis.failing.has('${point} ' + ${name})) throw new TypeError('injected error');\n`,
  })),
)
const { routed, TestProxy } = await import('../../kit/http-proxy.ts')
const { received, startApplication, statusOf } = await import('./application.ts')

await startApplication()
const node = new TestProxy()
const expectation = expectFaults()
after(async () => {
  await node[Symbol.asyncDispose]()
  expectation[Symbol.dispose]()
})
afterEach(async () => {
  failing.clear()
  await node.serve([])
  // The loop ends its fault just after its round has applied the routes.
  await setImmediate()
  assert.deepEqual(node.faults.list(), [])
})

const LOGIN = { auth: 'anna:password' }
const USERS = 'anna:{SHA}W6ph5Mm5Pz8GgiULbPgzG37mj9g='
const PROTECTED = { 'routers.app.middlewares': 'login', 'middlewares.login.basicauth.users': USERS }
const CATCH_ALL = routed('rest', { 'routers.rest.rule': 'PathPrefix(`/`)', 'routers.rest.priority': '1' })

const at = (address: string): Partial<TestService> => ({ addresses: [address] })
const taskOf = async (...request: Parameters<typeof received>): Promise<string> => (await received(...request)).task
const listFailed = (): unknown[] => node.faults.list().map(({ object }) => object?.id)

for (const point of ['labels', 'link', 'profile'] as const) {
  test(`after an error in the ${point}, a route keeps its password and follows its tasks, and other routes change`, async () => {
    await node.serve([routed('app', PROTECTED), CATCH_ALL])
    failing.add(`${point} app`)
    // The address of its old task now belongs to another service.
    await node.serve([routed('app', PROTECTED, at('127.0.0.4')), routed('new'), CATCH_ALL])
    assert.deepEqual(listFailed(), ['app'])
    assert.equal(await statusOf('http://app.test/'), 401)
    assert.equal(await taskOf('http://app.test/', LOGIN), '127.0.0.4')
    assert.equal(await taskOf('http://new.test/'), '127.0.0.2')
    assert.equal((await node.proxy.report()).Problem, '')
  })

  test(`after an error in the ${point}, a route that is to get a password refuses its requests`, async () => {
    await node.serve([routed('app'), CATCH_ALL])
    failing.add(`${point} app`)
    await node.serve([routed('app', PROTECTED), CATCH_ALL])
    assert.equal(await statusOf('http://app.test/'), 503)
    failing.clear()
    await node.serve([routed('app', PROTECTED), CATCH_ALL])
    assert.equal(await statusOf('http://app.test/'), 401)
  })

  test(`after an error in the ${point}, a route refuses its requests if another service's middleware has changed`, async () => {
    const app = (): TestService => routed('app', { 'routers.app.middlewares': 'shared' })
    await node.serve([app(), routed('lender', { 'middlewares.shared.compress': 'true' })])
    failing.add(`${point} app`)
    await node.serve([app(), routed('lender', { 'middlewares.shared.basicauth.users': USERS })])
    assert.equal(await statusOf('http://app.test/'), 503)
  })

  test(`after an error in the ${point} and a restart, no other route gets the requests`, async () => {
    await node.serve([routed('app', PROTECTED), CATCH_ALL])
    failing.add(`${point} app`)
    await node.restart()
    await node.serve([routed('app', PROTECTED), CATCH_ALL])
    assert.equal(await statusOf('http://app.test/'), 503)
    assert.equal(await statusOf('http://other.test/'), 200)
  })

  test(`after an error in the ${point}, a route loses the host that it has given to another service`, async () => {
    await node.serve([routed('app')])
    failing.add(`${point} app`)
    const heir = routed('heir', { 'routers.heir.rule': 'Host(`app.test`)' }, at('127.0.0.4'))
    await node.serve([routed('app', { 'routers.app.rule': 'Host(`moved.test`)' }), heir])
    assert.equal(await taskOf('http://app.test/'), '127.0.0.4')
  })
}

test("a middleware that cannot be read is not replaced by another stack's", async () => {
  const login = routed('login', { 'middlewares.login.basicauth.users': USERS }, { stack: 'shop' })
  const open = routed('open', { 'middlewares.login.compress': 'true' }, { stack: 'blog' })
  failing.add('labels login')
  await node.serve([routed('app', { 'routers.app.middlewares': 'login' }, { stack: 'shop' }), login, open])
  assert.equal(await statusOf('http://app.test/'), 503)
})

test('a route whose servers cannot be planned keeps only the addresses that it still has', async () => {
  await node.serve([routed('app', {}, { addresses: ['127.0.0.2', '127.0.0.4'] })])
  failing.add('gaps app')
  await node.serve([routed('app', {}, at('127.0.0.4')), routed('new')])
  assert.deepEqual(listFailed(), ['app'])
  for (let count = 0; count < 4; count += 1) assert.equal(await taskOf('http://app.test/'), '127.0.0.4')
})

test('if the routes fail as a whole, each of them still follows its tasks', async () => {
  await node.serve([routed('app', PROTECTED), routed('other')])
  failing.add('table app')
  await node.serve([routed('app', PROTECTED, at('127.0.0.4')), routed('other', {}, at('127.0.0.5'))])
  await setImmediate()
  assert.partialDeepStrictEqual(node.faults.list(), [{ part: 'configuration of the HTTP proxy' }])
  assert.equal(await statusOf('http://app.test/'), 401)
  assert.equal(await taskOf('http://app.test/', LOGIN), '127.0.0.4')
  assert.equal(await taskOf('http://other.test/'), '127.0.0.5')
})
