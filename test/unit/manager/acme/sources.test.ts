/** Which certificate serves a name, what a worker may ask for, and which settings and secrets are refused. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { AcmeCertificate, AcmeSettings, Cluster, Node, NodeRole, Secret } from '../../../../proto/gen/objects.ts'
import {
  certificateStates,
  servedCertificates,
  validateAcmeSettings,
  validateOwnCertificate,
} from '../../../../src/manager/acme/index.ts'
import { MAX_NAMES_PER_WORKER, desiredNames } from '../../../../src/manager/acme/desired-names.ts'
import { Tables } from '../../../../src/manager/store/tables.ts'
import { selfSigned } from '../../../kit/pebble.ts'

function clusterWith(role: NodeRole, httpDomains: string[], acme: Partial<AcmeSettings> = {}): Tables {
  const view = new Tables()
  const http = { enabled: true, acme: { email: 'you@a.org', ...acme } }
  view.apply({ type: 'create', kind: 'cluster', object: Cluster.create({ id: 'c', http }) })
  view.apply({ type: 'create', kind: 'node', object: Node.create({ id: 'n', role, description: { httpDomains } }) })
  return view
}

const ownSecret = (name: string, pem: string, value = ''): Secret =>
  Secret.create({
    id: name,
    spec: { annotations: { name, labels: { 'essaim.certificate': value } }, data: Buffer.from(pem) },
  })

function issue(view: Tables, id: string, receivedAtMs: number): void {
  const object = AcmeCertificate.create({ id, issued: { accountId: 'https://ca', receivedAtMs } })
  view.apply({ type: 'create', kind: 'acmeCertificate', object })
}

const sourcesIn = (view: Tables): string[] =>
  [...desiredNames(view).values()].map((source) => (source.from === 'authority' ? source.challenge : source.from))
const servedIn = (view: Tables): string[] =>
  servedCertificates(view)
    .map(({ id, domains }) => `${id} ${domains.join()}`)
    .sort()

test('a worker gets no DNS challenge, no wildcard and a limited number of names', () => {
  const dns = { challenge: 'dns', dnsProvider: '/bin/true' }
  assert.deepEqual(sourcesIn(clusterWith(NodeRole.MANAGER, ['a.org', '*.a.org'], dns)), ['dns-01', 'dns-01'])
  assert.deepEqual(sourcesIn(clusterWith(NodeRole.WORKER, ['a.org', '*.a.org', 'x\n.org'], dns)), [
    'http-01',
    'nowhere',
  ])
  const many = Array.from({ length: 100 }, (_, at) => `n${at}.org`)
  assert.equal(sourcesIn(clusterWith(NodeRole.WORKER, many)).indexOf('nowhere'), MAX_NAMES_PER_WORKER)
})

test('thousands of names of a worker are not even read', () => {
  const flood = Array.from({ length: 5_000 }, (_, at) => `n${at}.org`)
  assert.ok(desiredNames(clusterWith(NodeRole.WORKER, flood)).size <= 10 * MAX_NAMES_PER_WORKER)
})

test("names that Let's Encrypt cannot validate are not ordered there", () => {
  const names = ['app.localhost', 'intranet', '192.0.2.1', '*.a.org']
  assert.deepEqual(sourcesIn(clusterWith(NodeRole.MANAGER, names)), ['nowhere', 'nowhere', 'nowhere', 'nowhere'])
  assert.deepEqual(sourcesIn(clusterWith(NodeRole.MANAGER, names, { directoryUrl: 'https://ca' })), [
    'http-01',
    'http-01',
    'nowhere',
    'nowhere',
  ])
})

test('a name keeps its certificate until its wildcard is issued', () => {
  const view = clusterWith(NodeRole.MANAGER, ['*.a.org', 'old.a.org', 'new.a.org', 'too.deep.a.org'], {
    dnsProvider: '/bin/true',
  })
  issue(view, 'old.a.org', 1)
  assert.deepEqual(sourcesIn(view), ['dns-01', 'http-01', 'wildcard', 'http-01'])
  issue(view, '*.a.org', 2)
  assert.deepEqual(sourcesIn(view), ['dns-01', 'wildcard', 'wildcard', 'http-01'])
  assert.deepEqual(servedIn(view), ['acme-_.a.org *.a.org'])
})

test('an own certificate replaces ordered ones, and of two the one that expires last is served', () => {
  const view = clusterWith(NodeRole.MANAGER, ['a.org', 'www.a.org'])
  issue(view, 'www.a.org', 1)
  view.apply({
    type: 'create',
    kind: 'secret',
    object: ownSecret('old', selfSigned('DNS:a.org,DNS:*.A.org', { days: 1 })),
  })
  view.apply({ type: 'create', kind: 'secret', object: ownSecret('new', selfSigned('DNS:a.org')) })
  view.apply({ type: 'create', kind: 'secret', object: ownSecret('unchecked', 'password') })
  assert.deepEqual(servedIn(view), ['new a.org', 'old *.a.org'])
  const states = certificateStates(view, Date.now() + 2 * 86_400_000).map(({ state, source }) => `${state} ${source}`)
  assert.deepEqual(states, ['valid secret new', 'expired secret old'])
})

test('a temporary certificate is served until the authority has issued one', () => {
  const view = clusterWith(NodeRole.MANAGER, ['a.org', 'www.a.org'])
  const object = ownSecret('traefik', selfSigned('DNS:a.org,DNS:www.a.org'), 'temporary')
  view.apply({ type: 'create', kind: 'secret', object })
  assert.deepEqual(sourcesIn(view), ['http-01', 'http-01'])
  assert.deepEqual(servedIn(view), ['traefik a.org,www.a.org'])
  assert.equal(certificateStates(view, Date.now())[0]?.state, 'valid')
  issue(view, 'a.org', 1)
  assert.deepEqual(servedIn(view), ['acme-a.org a.org', 'traefik www.a.org'])
})

test('a secret that the proxy could not load is refused', () => {
  const parts = (): string[] => selfSigned('DNS:a.org').split(/(?=-----BEGIN CERTIFICATE)/)
  const [key = '', certificate = ''] = parts()
  validateOwnCertificate(ownSecret('s', certificate + key).spec)
  for (const [pem, message] of [
    [key, /no certificate/],
    [certificate, /no private key/],
    [certificate + parts()[0]!, /does not belong/],
    [selfSigned('IP:192.0.2.1'), /no DNS name/],
    [selfSigned('DNS:a.org', { key: 'rsa:1024' }), /too small/],
  ] as const) {
    assert.throws(() => validateOwnCertificate(ownSecret('s', pem).spec), { code: 'bad-certificate', message })
  }
})

test('bad settings are refused with the name of their option', () => {
  for (const [settings, message] of [
    [{ email: 'you' }, /--email/],
    [{ directoryUrl: 'http://ca' }, /--acme-directory/],
    [{ caPem: selfSigned('DNS:ca') }, /--acme-ca .* without a key/],
    [{ eabKeyId: 'k' }, /--eab-secret/],
    [{ eabKeyId: 'k', eabSecret: 'missing' }, /secret missing not found/],
    [{ dnsProvider: 'cloudflare' }, /--dns-provider/],
    [{ dnsProvider: 'https://me:password@hook' }, /--dns-provider/],
    [{ dnsProvider: 'rfc2136://ns' }, /--dns-secret/],
    [{ dnsResolver: '192.0.2.1:0' }, /--dns-resolver/],
    [{ challenge: 'dns' }, /--dns-provider/],
    [{ challenge: 'tls' }, /--challenge/],
  ] as const) {
    assert.throws(() => validateAcmeSettings(new Tables(), AcmeSettings.create(settings)), {
      class: 'invalid-argument',
      message,
    })
  }
})
