/** Compares the list of the Engine API's routes with the routes in the sources. */
import assert from 'node:assert/strict'
import { readdirSync, readFileSync } from 'node:fs'
import { test } from 'node:test'
import { KNOWN_ROUTES } from '../../../src/api/known-routes.ts'
import { createRouter } from '../../../src/api/router.ts'
import { unservedRoutes } from '../../../src/api/server.ts'

const DIRECTORY = new URL('../../../src/api/routes/', import.meta.url)

const FILES = readdirSync(DIRECTORY, { recursive: true, encoding: 'utf8' }).filter((name) => name.endsWith('.ts'))

const served = FILES.flatMap((file) =>
  [...readFileSync(new URL(file, DIRECTORY), 'utf8').matchAll(/method: '([A-Z]+)',\s*path: '([^']+)'/g)].map(
    ([, method, path]) => `${method} ${path}`,
  ),
)

test('every route that is served is in the list, once', () => {
  assert.deepEqual(
    served.filter((route) => !(KNOWN_ROUTES as readonly string[]).includes(route)),
    [],
  )
  assert.equal(new Set(served).size, served.length)
  assert.equal(new Set(KNOWN_ROUTES).size, KNOWN_ROUTES.length)
})

test('exactly those routes of Docker that stream, hijack or read archives are marked as long', () => {
  const marked = FILES.flatMap((file) =>
    [
      ...readFileSync(new URL(file, DIRECTORY), 'utf8').matchAll(
        /method: '([A-Z]+)',\s*path: '([^']+)',\s*role: '\w+',\s*(?:since: \w+,)?\s*long:/g,
      ),
    ].map(([, method, path]) => `${method} ${path}`),
  )
  assert.deepEqual(marked.sort(), [
    'GET /containers/{id}/archive',
    'GET /containers/{id}/attach/ws',
    'GET /containers/{id}/export',
    'GET /containers/{id}/logs',
    'GET /containers/{id}/stats',
    'GET /events',
    'GET /images/get',
    'GET /images/{name...}/get',
    'GET /services/{id}/logs',
    'GET /tasks/{id}/logs',
    'POST /build',
    'POST /containers/{id}/attach',
    'POST /containers/{id}/wait',
    'POST /exec/{id}/start',
    'POST /grpc',
    'POST /images/create',
    'POST /images/load',
    'POST /images/{name...}/push',
    'POST /session',
    'PUT /containers/{id}/archive',
  ])
})

test('unimplemented routes are listed by name', () => {
  const routes = served.map((route) => ({
    method: route.split(' ')[0] as 'GET',
    path: route.split(' ')[1] ?? '',
    role: 'admin' as const,
    handle: () => Promise.resolve(),
  }))
  assert.deepEqual(
    unservedRoutes(routes)
      .map(({ method, path }) => `${method} ${path}`)
      .sort(),
    KNOWN_ROUTES.filter((route) => !served.includes(route)).sort(),
  )
})

test('every known route matches only itself', () => {
  const router = createRouter(unservedRoutes([]))
  for (const route of KNOWN_ROUTES) {
    const [method = '', path = ''] = route.split(' ')
    const found = router.find(
      method,
      path.replaceAll(/\{(\w+)(\.\.\.)?\}/g, (_whole, name: string, rest?: string) =>
        rest === undefined ? name : `registry.example:5000/team/${name}`,
      ),
    )
    assert.equal(`${found?.route.method ?? ''} ${found?.route.path ?? ''}`, route)
  }
})
