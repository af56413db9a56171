/** The leader's certificate loop with a real authority and a real name server. */
import assert from 'node:assert/strict'
import { Resolver } from 'node:dns/promises'
import { once } from 'node:events'
import { readFileSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { join } from 'node:path'
import { json } from 'node:stream/consumers'
import { after, before, test } from 'node:test'
import { leadsTo } from '../../../src/shared/base/certificate-chain.ts'
import { sleep } from '../../../src/shared/base/clock.ts'
import { pendingChallenges } from '../../../src/manager/acme/index.ts'
import { eventually, runCommand } from '../../kit/cluster.ts'
import { Pebble, TSIG_KEY } from '../../kit/pebble.ts'
import { AcmeLeader } from './acme-leader.ts'

const HOUR_MS = 3_600_000
const DAY_MS = 24 * HOUR_MS
const APP = 'app.example.org'
const WILDCARD = '*.example.org'

const records = [
  '* A 127.0.0.1',
  'elsewhere A 127.0.0.9',
  '_acme-challenge.shop CNAME delegated',
  '*.hosted CNAME balancer.provider.test.',
]
const pebble = new Pebble({ address: '127.0.0.1', records, requireBinding: true })
const dnsCommand = join(pebble.directory, 'dns-command')

before(async () => {
  await pebble.start()
  const script = `#!/bin/sh -e
[ "$ESSAIM_DNS_SECRET" = token ] || { echo "wrong token $ESSAIM_DNS_SECRET" >&2; exit 3; }
knot="knotc --blocking --socket ${pebble.directory}/knot.sock"
$knot zone-begin example.org
if [ "$1" = present ]; then $knot zone-set example.org "$2" 1 TXT "\\"$3\\""; else $knot zone-unset example.org "$2" TXT "\\"$3\\""; fi
$knot zone-commit example.org
`
  writeFileSync(dnsCommand, script, { mode: 0o755 })
})
after(() => pebble[Symbol.asyncDispose]())

async function assertNoRecord(name: string): Promise<void> {
  const resolver = new Resolver()
  resolver.setServers(['127.0.0.1'])
  await assert.rejects(resolver.resolveTxt(name), { code: 'ENODATA' })
}

async function assertNoCallFor(leader: AcmeLeader, skippedMs: number): Promise<void> {
  const known = leader.calls.length
  leader.clock.stall(skippedMs)
  await sleep(leader.clock, 500)
  assert.deepEqual(leader.calls.slice(known), [])
}

test('a certificate is ordered, kept when its route returns, and renewed with a new key after 60 of 90 days', async () => {
  await using leader = await AcmeLeader.start(pebble)
  await leader.route(APP)
  await leader.until(APP)
  const first = leader.served(APP)!
  assert(leadsTo(first.chainPem, readFileSync(pebble.rootFile, 'utf8')))
  assert.deepEqual(leader.store.view(pendingChallenges), [])

  await leader.store.update((view) => view.remove('service', APP))
  await assertNoCallFor(leader, DAY_MS)
  await leader.route(APP)
  await assertNoCallFor(leader, 58 * DAY_MS)

  leader.intercept = (_, response) => Boolean(response.destroy())
  leader.clock.stall(2 * DAY_MS)
  await leader.until(APP, /^valid: cannot reach https:..127.0.0.1/)
  assert.deepEqual(leader.served(APP), first)
  leader.intercept = () => false
  await leader.until(APP)
  assert.notEqual(leader.served(APP)!.keyPem, first.keyPem)
  // By this leader's clock, the new certificate is 61 days old as well.
  await assertNoCallFor(leader, DAY_MS)
})

test('refused names say why and wait, also under a new leader, while other names get their certificates', async () => {
  await using leader = await AcmeLeader.start(pebble)
  const long = `${'x'.repeat(63)}.example.org`
  await leader.route('blocked.test', 'elsewhere.example.org', long)
  await leader.until('blocked.test', /^self-signed: the authority refuses: .*forbidden by policy/)
  await leader.until('elsewhere.example.org', /^self-signed: the authority refuses: .*127.0.0.9:80.*refused/)
  await leader.until(long)
  assert.deepEqual(leader.store.view(pendingChallenges), [])
  await leader.changeLeader()
  await assertNoCallFor(leader, 5_000)
})

test('Retry-After outlasts a change of the leader and of the settings', async () => {
  await using leader = await AcmeLeader.start(pebble)
  const headers = { 'retry-after': '7200', 'content-type': 'application/problem+json' }
  const problem = JSON.stringify({ type: 'urn:ietf:params:acme:error:rateLimited', detail: 'too\u001b many' })
  leader.intercept = (path, response) => path === '/order-plz' && Boolean(response.writeHead(429, headers).end(problem))
  await leader.route(APP)
  await leader.until(APP, /^self-signed: rate limit of the authority: too +many$/)
  leader.intercept = () => false
  await leader.changeLeader()
  await leader.enable({})
  await assertNoCallFor(leader, 1.9 * HOUR_MS)
  leader.clock.stall(0.1 * HOUR_MS)
  await leader.until(APP)
})

test('an overloaded authority gets its pause for all names', async () => {
  await using leader = await AcmeLeader.start(pebble)
  leader.intercept = (path, response) =>
    path === '/order-plz' && Boolean(response.writeHead(503, { 'retry-after': '3600' }).end())
  await leader.route(APP)
  await leader.until(APP, /unavailable: HTTP status 503/)
  leader.intercept = () => false
  await leader.route('other.example.org')
  await assertNoCallFor(leader, 0.9 * HOUR_MS)
  leader.clock.stall(0.1 * HOUR_MS)
  await leader.until(APP)
  await leader.until('other.example.org')
})

test('one certificate is issued although a leader fails during every kind of call', async () => {
  await using leader = await AcmeLeader.start(pebble)
  const issued = pebble.issued
  const fatal = new Set(['sign-me-up', 'order-plz', 'my-order', 'authZ', 'chalZ', 'finalize-order', 'certZ'])
  leader.loseReply = (path) => fatal.delete(path.split('/')[1]!) && Boolean(leader.changeLeader())
  await leader.route(APP)
  await leader.until(APP)
  assert.deepEqual([...fatal], [])
  assert.equal(pebble.issued, issued + 1)
})

test('an untrusted authority and a missing account binding are explained, and new settings apply immediately', async () => {
  await using leader = await AcmeLeader.start(pebble)
  const good = leader.store.view((view) => view.cluster()!.http!.acme!)
  await leader.enable({ caPem: '', eabKeyId: '', eabSecret: '' })
  await leader.route(APP)
  await leader.until(APP, /cannot reach .*self-signed certificate/)
  await leader.enable({ caPem: good.caPem })
  await leader.until(APP, /refuses: .*external ?account ?binding/i)
  await leader.enable(good)
  await leader.until(APP)
})

test('wildcards are proved with RFC 2136, also through an alias, and serve the names below them', async () => {
  await using leader = await AcmeLeader.start(pebble)
  await leader.addSecret('wrong', 'hmac-sha256:essaim:AAAA')
  await leader.addSecret('right', `${TSIG_KEY}\n`)
  await leader.enable({ dnsProvider: 'rfc2136://127.0.0.1', dnsSecret: 'wrong', challenge: 'dns' })
  await leader.route(WILDCARD, 'example.org', APP, '*.shop.example.org')
  await leader.until(APP, /^self-signed: cannot change the TXT record _acme-challenge.example.org: .*NOTAUTH/)
  await leader.enable({ dnsSecret: 'right' })
  for (const domain of [WILDCARD, 'example.org', APP, '*.shop.example.org']) await leader.until(domain)
  assert.equal(leader.served(APP), undefined)
  await assertNoRecord('_acme-challenge.example.org')
  await assertNoRecord('delegated.example.org')
})

// Source: https://github.com/go-acme/lego/issues/1816
test('a wildcard CNAME is not taken for a delegation of the challenge', async () => {
  await using leader = await AcmeLeader.start(pebble)
  await leader.addSecret('dns', TSIG_KEY)
  await leader.enable({ dnsProvider: 'rfc2136://127.0.0.1', dnsSecret: 'dns' })
  await leader.route('*.hosted.example.org')
  await leader.until('*.hosted.example.org')
})

// Sources: RFC 8555, 8.2, and https://github.com/acmesh-official/acme.sh/issues/3763
for (const [what, error, reason] of [
  ['with an error', { detail: 'connection timed out' }, /cannot validate the name: connection timed out$/],
  ['without an error', undefined, /the order is still pending/],
] as const)
  test(`a challenge that stays in processing ${what}, as at ZeroSSL, is reported and submitted again`, async () => {
    await using leader = await AcmeLeader.start(pebble)
    let isStuck = false
    let isRepaired = false
    leader.intercept = (path, response) => {
      if (!path.startsWith('/chalZ/')) return false
      isStuck = !isRepaired
      return isStuck && Boolean(response.writeHead(200, { 'content-type': 'application/json' }).end('{}'))
    }
    leader.rewrite = (path, body) => {
      if (!isStuck || !path.startsWith('/authZ/')) return body
      const authorization = JSON.parse(body) as { challenges: { type: string }[] }
      Object.assign(
        authorization.challenges.find(({ type }) => type === 'http-01')!,
        { status: 'processing', error },
      )
      return JSON.stringify(authorization)
    }
    await leader.route(APP)
    await eventually('the challenge to be submitted', async () => isStuck)
    await sleep(leader.clock, 500)
    if (error === undefined) leader.clock.stall(120_000)
    await leader.until(APP, reason)
    isRepaired = true
    leader.clock.stall(10_000)
    await leader.until(APP)
  })

test('a command sets the record, and its output stays out of the status', async () => {
  await using leader = await AcmeLeader.start(pebble)
  await leader.addSecret('dns', 'token')
  await leader.enable({ dnsProvider: '/nonexistent' })
  await leader.route(WILDCARD)
  await leader.until(WILDCARD, /missing on the leading manager$/)
  await leader.enable({ dnsProvider: dnsCommand })
  await leader.until(WILDCARD, /dns-command exits with code 3$/)
  await leader.enable({ dnsSecret: 'dns' })
  await leader.until(WILDCARD)
  await assertNoRecord('_acme-challenge.example.org')
})

test('the leader waits until the record of a webhook is visible', async () => {
  await using leader = await AcmeLeader.start(pebble)
  const done: string[] = []
  await using webhook = createServer((request, response) => {
    void json(request).then(async (body) => {
      const { fqdn, value } = body as { fqdn: string; value: string }
      response.end()
      await sleep(leader.clock, 500)
      const env = { ESSAIM_DNS_SECRET: request.headers.authorization }
      await runCommand(dnsCommand, [request.url!.replace('/hook/', ''), fqdn, value], { env })
      done.push(request.url!)
    })
  })
  await once(webhook.listen(8053, '127.0.0.1'), 'listening')
  await leader.addSecret('dns', 'token')
  await leader.enable({ dnsProvider: 'http://127.0.0.1:8053/hook', dnsSecret: 'dns' })
  await leader.route(WILDCARD)
  await leader.until(WILDCARD)
  await eventually('the record to be removed', async () => done.length >= 2)
  assert.deepEqual(done, ['/hook/present', '/hook/cleanup'])
})

test('an account that the authority has lost is registered again', async () => {
  await using leader = await AcmeLeader.start(pebble)
  await leader.route(APP)
  await leader.until(APP)
  await pebble.start()
  await leader.route('later.example.org')
  await leader.until('later.example.org')
})
