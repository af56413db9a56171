/**
 * Generated entry points, guards and clients. Essaim serves more than Traefik, so the responses are not compared: a
 * request must only not reach a task if Traefik would stop it. `ROUNDS` and `SEED` come from scripts/test-traefik.sh.
 */
import assert from 'node:assert/strict'
import { hash } from 'node:crypto'
import { test } from 'node:test'
import * as fc from 'fast-check'
import type { Labels } from '../../src/shared/http-routes/index.ts'
import { startApplication } from '../integration/ingress/application.ts'
import { compare, type Outcome, type Request, type Setup } from './proxies.ts'

const ROUNDS = Number(process.env['ROUNDS'] ?? 10)
const SEED = Number(process.env['SEED'] ?? 1)
const ROUTERS = 16
const VISITS = 60

await startApplication()

const one = fc.constantFrom
const HOSTS = ['a.test', 'b.test', 'c.test', 'x.d.test', 'y.d.test']
const PATHS = ['/', '/admin', '/admin/x', '/api']
const PROXY = '127.0.0.9'
const LAN = '127.0.0.17'
const RANGES = '127.0.0.16/29,192.0.2.0/24'

const GUARDS: readonly Labels[] = [
  { 'basicauth.users': `ann:{SHA}${hash('sha1', 'secret', 'base64')}` },
  { 'ipallowlist.sourcerange': RANGES },
  { 'ipallowlist.sourcerange': RANGES, 'ipallowlist.ipstrategy.depth': '1' },
  { 'ipallowlist.sourcerange': RANGES, 'ipallowlist.ipstrategy.depth': '2' },
  { 'ipallowlist.sourcerange': RANGES, 'ipallowlist.ipstrategy.excludedips': '10.0.0.0/8' },
]

const entryPoint = (address: string, tls: fc.Arbitrary<boolean>, guarded: fc.Arbitrary<boolean>) =>
  fc.record({ tls, guarded, trusts: one(true, true, false) }).map(({ tls, guarded, trusts }) => ({
    address,
    http: { ...(tls && { tls: {} }), middlewares: guarded ? ['lan@file'] : [] },
    forwardedHeaders: { trustedIPs: trusts ? [PROXY] : [] },
  }))

const router = fc.record({
  host: one(...HOSTS, '*.d.test'),
  path: one(...PATHS),
  entryPoints: one('', '', 'web', 'web', 'web,websecure', 'websecure'),
  hasTls: one(false, false, true),
  guard: fc.option(one(...GUARDS), { freq: 2 }),
})

const setup: fc.Arbitrary<Setup> = fc
  .record({
    web: entryPoint(':80', one(false), one(false, false, false, true)),
    websecure: entryPoint(':443', one(false, false, true), one(false)),
    routers: fc.array(router, { minLength: ROUTERS, maxLength: ROUTERS }),
  })
  .map(({ routers, ...entryPoints }) => {
    const services = routers.map(({ host, path, entryPoints, hasTls, guard }, at) => {
      // Routers for websecure usually have TLS. On web, Traefik would expect TLS on port 80.
      const usesTls = entryPoints === 'websecure' || (hasTls && entryPoints === '')
      const options = {
        rule: `Host(\`${host}\`) && PathPrefix(\`${path}\`)`,
        priority: String(path.length * ROUTERS + at),
        ...(entryPoints && { entrypoints: entryPoints }),
        ...(usesTls && { tls: 'true' }),
        ...(guard && { middlewares: `m${at}` }),
      }
      const labels = [
        ...Object.entries(options).map(([key, value]) => [`routers.r${at}.${key}`, value]),
        ...Object.entries(guard ?? {}).map(([key, value]) => [`middlewares.m${at}.${key}`, value]),
      ]
      return [`r${at}`, Object.fromEntries(labels) as Labels] as const
    })
    const dynamic = { http: { middlewares: { lan: { ipAllowList: { sourceRange: [LAN] } } } } }
    return { static: { entryPoints }, dynamic, services: Object.fromEntries(services) }
  })

const hops = fc.array(one('192.0.2.1', '198.51.100.1', '10.0.0.1', '"', '192.0.2.1 "', 'x'), { maxLength: 3 })

/** The same request over HTTP and over HTTPS. */
const visit: fc.Arbitrary<Request[]> = fc
  .record({
    host: one(...HOSTS),
    path: one(...PATHS),
    client: one('127.0.0.1', PROXY, PROXY, LAN),
    hops,
    hasLines: fc.boolean(),
    hasPassword: one(false, false, true),
  })
  .map(({ host, path, client, hops, hasLines, hasPassword }) => {
    const headers = {
      'x-real-ip': LAN,
      ...(hops.length > 0 && { 'x-forwarded-for': hasLines ? (hops as never) : hops.join(', ') }),
      ...(hasPassword && { authorization: `Basic ${btoa('ann:secret')}` }),
    }
    return ['http', 'https'].map((scheme) => ({ url: `${scheme}://${host}${path}`, client, headers }))
  })

const NOT_IMPORTED = {
  static: { entryPoints: { web: { address: ':80' }, websecure: { address: ':443' } } },
  withoutImport: true,
}

const isRefused = ({ status }: Outcome): boolean => status === 401 || status === 403

for (let seed = SEED; seed < SEED + ROUNDS; seed += 1) {
  test(`no generated request passes by a guard that Traefik applies (seed ${seed})`, async () => {
    const [sampled] = await fc.sample(setup, { seed, numRuns: 1 })
    const generated = seed % 2 === 0 ? { ...sampled!, ...NOT_IMPORTED } : sampled!
    const results = await compare(generated, (await fc.sample(visit, { seed, numRuns: VISITS })).flat())
    const labelsOf = ({ received }: Outcome) => generated.services[`r${Number(received?.task.split('.')[3]) - 1}`] ?? {}
    const faults = results.filter(({ request, traefik, essaim }, at) => {
      if (request.url.startsWith('http:')) return traefik.status !== essaim.status && traefik.status !== 404
      if (essaim.received === undefined || traefik.received !== undefined) return false
      const hasOwnGuard = Object.keys(labelsOf(essaim)).some((key) => key.startsWith('middlewares.'))
      // A request that Traefik serves only over HTTP must meet the same guards over HTTPS.
      return !hasOwnGuard && (isRefused(traefik) || isRefused(results[at - 1]!.traefik))
    })
    const lines = faults.map(({ request, traefik, essaim }) =>
      JSON.stringify([request, traefik.status, essaim.status, labelsOf(essaim)]),
    )
    const advice = `${JSON.stringify(generated.static)}\nrun it again: npm run test:traefik -- 1 ${seed}`
    assert.ok(faults.length === 0, `${lines.join('\n')}\n${advice}`)
    assert.ok(results.some(({ traefik }) => isRefused(traefik)) && results.some(({ essaim }) => essaim.received))
  })
}
