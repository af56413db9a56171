/** What the server derives from the declarations of routes. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { test, type TestContext } from 'node:test'
import * as fc from 'fast-check'
import * as z from 'zod/mini'
import { ownRoute, readParameters } from '../../../src/api/own-route.ts'
import { Query, type ApiRoute } from '../../../src/api/route.ts'
import { createRouter } from '../../../src/api/router.ts'
import { createApiServer, unservedRoutes } from '../../../src/api/server.ts'
import { createEngineClient, type EngineClient } from '../../../src/cli/client.ts'
import { fillRoute } from '../../../src/shared/api-types/route-names.ts'
import type { RouteDeclaration } from '../../../src/shared/api-types/routes/declaration.ts'
import { OWN_ROUTES } from '../../../src/shared/api-types/routes/index.ts'
import { LogQuery } from '../../../src/shared/api-types/routes/logs.ts'
import { definitionOf, parseBody } from '../../../src/shared/api-types/routes/parse.ts'
import { SentRelease } from '../../../src/shared/api-types/routes/releases.ts'
import { hasCode, notFound } from '../../../src/shared/base/errors.ts'
import { silentLogger } from '../../../src/shared/base/logger.ts'
import { createFaults } from '../../kit/basics.ts'
import { assertDeclared } from '../../kit/route-checker.ts'

async function serve(t: TestContext, route: ApiRoute): Promise<EngineClient> {
  const api = createApiServer({ routes: [route], logger: silentLogger, faults: createFaults() }, { version: '1' })
  const server = createServer()
  api.serve(server)
  await once(server.listen(0, '127.0.0.1'), 'listening')
  t.after(() => server.close().closeAllConnections())
  const { port } = server.address() as AddressInfo
  return createEngineClient({ kind: 'tcp', host: '127.0.0.1', port, url: 'test' }, { apiVersion: '1.55' })
}

test('a body may have names in any case, nulls and unknown fields, and gets its defaults', () => {
  const sent = { services: [{ SPEC: { name: null }, dependsOn: [{ service: 'db' }] }], Prune: null, Later: 1 }
  assert.deepEqual(parseBody(SentRelease, sent), {
    Services: [{ Spec: { name: null }, DependsOn: [{ Service: 'db', Condition: 'in-order', Required: true }] }],
  })
})

test('the refusal of a body names the field, and what it allows', () => {
  const refusals = [
    [[], 'the body must be an object'],
    [{ TimeoutMs: 1.5 }, 'TimeoutMs must be an integer'],
    [{ TimeoutMs: 2 ** 63 }, 'TimeoutMs must be at most 9007199254740991'],
    [{ ResolveImage: 'often' }, 'ResolveImage must be always, changed or never'],
    [{ Services: [{ Spec: {} }, {}] }, 'Services[1].Spec is required'],
    [{ RegistryAuth: { web: 1 } }, 'RegistryAuth.web must be a string'],
    [
      { Services: [{ Shipped: [{ To: '/' }] }] },
      'Services[0].Shipped[0].To is unknown; use Context, Subpath, Target, Seed or Listing',
    ],
    [{ DataChecks: Array(201).fill({ Kind: 'volume', Name: 'a' }) }, 'DataChecks must have at most 200 entries'],
  ] as const
  for (const [body, message] of refusals)
    assert.throws(() => parseBody(SentRelease, body), { code: 'bad-field', message: `invalid JSON: ${message}` })
})

test('the check of a list or a record stops at its first wrong item', () => {
  let checks = 0
  const item = z.custom(() => {
    checks += 1
    return false
  })
  assert.throws(() => parseBody(z.array(item), [1, 2, 3]))
  assert.throws(() => parseBody(z.record(z.string(), item), { a: 1, b: 2 }))
  assert.equal(checks, 2)
})

/** Generates JSON with the structure of a schema, and with wrong values at any depth. */
function resembling(schema: z.core.$ZodType): fc.Arbitrary<unknown> {
  const leaf = fc.constantFrom<unknown>('sesame', '', null, true, -1, 0.5, ['sesame'], { constructor: 'sesame' })
  const definition = definitionOf(schema)
  if (definition.type === 'array') return fc.oneof(leaf, fc.array(resembling(definition.element), { maxLength: 2 }))
  if (definition.type !== 'object') return leaf
  const fields = Object.entries(definition.shape).map(([name, field]) => fc.tuple(fc.constant(name), resembling(field)))
  return fc.array(fc.oneof(...fields), { maxLength: 3 }).map((entries) => Object.fromEntries(entries))
}

test('every body is accepted, or refused with a reason that quotes no value', async () => {
  for (const body of Object.values<RouteDeclaration>(OWN_ROUTES).flatMap((route) => route.body ?? []))
    await fc.assert(
      fc.property(resembling(body), (json) => {
        try {
          parseBody(body, json)
        } catch (error) {
          assert.ok(hasCode(error, 'bad-field'), String(error))
          assert.doesNotMatch(error.message, /sesame|is invalid$/)
        }
      }),
    )
})

test('parameters get their declared types, and a refusal names the parameter', () => {
  const read = (text: string) => readParameters(LogQuery, new Query(new URLSearchParams(text)))
  const expected = { service: ['a', 'b'], tail: 0, follow: false, stream: undefined }
  assert.partialDeepStrictEqual(read('service=a&service=b&tail=0&follow=0&stream='), expected)
  assert.throws(() => read('tail=-1'), { code: 'bad-parameter', message: /"tail": it must be from 0 to 10000/ })
  assert.throws(() => read('stream=stdin'), { code: 'bad-parameter', message: /"stream": it must be stdout or stderr/ })
})

test('any name reaches the route that a client calls, unchanged', async () => {
  const router = createRouter(unservedRoutes([]))
  await fc.assert(
    fc.property(fc.string({ minLength: 1 }), (name) => {
      const { method, path } = fillRoute('GET /stacks/{name}', { name })
      assert.partialDeepStrictEqual(router.find(method, path), { route: { path: '/stacks/{name}' }, params: { name } })
    }),
    { examples: [['shop/git']] },
  )
  assert.throws(() => fillRoute('GET /stacks/{name}', { name: '' }), { code: 'bad-parameter' })
})

test('a stream fails with a status before its first message, and with a last message after it', async (t) => {
  const route = ownRoute('GET /logs', async function* ({ query }) {
    if (query.follow) yield { Searched: true }
    throw notFound('gone', 'the service is gone')
  })
  const client = await serve(t, route)
  await assert.rejects(client.lines('GET /logs').next(), { class: 'not-found' })
  const messages = client.lines('GET /logs', { query: { follow: true } })
  assert.deepEqual((await messages.next()).value, { Searched: true })
  assert.partialDeepStrictEqual((await messages.next()).value, { error: 'the service is gone' })
})

test('the type check refuses a call that the server would refuse', async (t) => {
  const name = 'POST /swarm/volumes/{id}/move'
  const client = await serve(
    t,
    ownRoute(name, () => assert.fail('the handler has run')),
  )
  // @ts-expect-error -- the query is missing
  await assert.rejects(client.call(name, { params: { id: 'data' } }), /"node": it is required/)
})

test('the comparison of real calls notices each kind of difference from a declaration', () => {
  const route = OWN_ROUTES['POST /dashboard/enable']
  const call = {
    query: new URLSearchParams(),
    body: '{"Domain":"a"}',
    status: 200,
    contentType: 'application/json',
    reply: '{"URL":"","Warnings":[]}',
  }
  assertDeclared(route, call)
  const changes = [
    { query: new URLSearchParams('more=1') },
    { body: '{"Domain":"a","More":1}' },
    { status: 201 },
    { contentType: 'text/plain' },
    { reply: '{"URL":""}' },
    { reply: '{"URL":"","Warnings":[],"More":1}' },
  ]
  for (const change of changes) assert.throws(() => assertDeclared(route, { ...call, ...change }))
})
