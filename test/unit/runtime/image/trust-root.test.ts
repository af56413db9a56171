/** Sigstore's trust root from a TUF repository on loopback, which can be silent, forged or out of date. */
import assert from 'node:assert/strict'
import { createHash, generateKeyPairSync, sign } from 'node:crypto'
import { once } from 'node:events'
import { globSync, mkdtempSync, rmSync, truncateSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, beforeEach, test } from 'node:test'
import { Key, Metadata, MetaFile, Root, Signature, Snapshot, TargetFile, Targets, Timestamp } from '@tufjs/models'
import { TrustRoots, UPDATE_LIMIT_MS, UPDATE_PERIOD_MS } from '../../../../src/runtime/image/sigstore/trust-root.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'
import { createSigstore, json, LOG_URL } from '../../../kit/sigstore.ts'

const TRUSTED_ROOT = json((await createSigstore()).trustedRoot)
const PAST = '2001-01-01T00:00:00Z'

/** Returns the files of a repository with new keys, by path. */
function createRepository() {
  const { publicKey, privateKey } = generateKeyPairSync('ec', { namedCurve: 'P-256' })
  const common = { version: 1, specVersion: '1.0.0', expires: '2999-01-01T00:00:00Z' }
  const signed = (content: Root | Snapshot | Targets | Timestamp): Buffer => {
    const metadata = new Metadata(content)
    metadata.sign((data) => new Signature({ keyID: 'key', sig: sign('sha256', data, privateKey).toString('hex') }))
    return json(metadata)
  }
  const root = new Root({ ...common, consistentSnapshot: false })
  const keyVal = { public: publicKey.export({ format: 'pem', type: 'spki' }).toString() }
  const key = new Key({ keyID: 'key', keyType: 'ecdsa', scheme: 'ecdsa-sha2-nistp256', keyVal })
  for (const role of ['root', 'snapshot', 'targets', 'timestamp']) root.addKey(key, role)
  const targets = new Targets(common)
  const hashes = { sha256: createHash('sha256').update(TRUSTED_ROOT).digest('hex') }
  targets.addTarget(new TargetFile({ path: 'trusted_root.json', length: TRUSTED_ROOT.length, hashes }))
  return {
    '/1.root.json': signed(root),
    '/timestamp.json': signed(new Timestamp(common)),
    '/snapshot.json': signed(new Snapshot({ ...common, meta: { 'targets.json': new MetaFile({ version: 1 }) } })),
    '/targets.json': signed(targets),
    '/targets/trusted_root.json': TRUSTED_ROOT,
    expiredTimestamp: signed(new Timestamp({ ...common, expires: PAST })),
  }
}

const REPOSITORY = createRepository()
const directory = mkdtempSync(join(tmpdir(), 'essaim-tuf-'))
/** The server does not respond while this is undefined. */
let files: Readonly<Record<string, Buffer>> | undefined
let cache = ''
let requests = 0
const server = createServer((request, response) => {
  requests += 1
  const file = files?.[request.url ?? '']
  if (files !== undefined) response.writeHead(file ? 200 : 404).end(file)
})
await once(server.listen(0, '127.0.0.1'), 'listening')
const repository = {
  url: `http://127.0.0.1:${(server.address() as AddressInfo).port}`,
  firstRoot: REPOSITORY['/1.root.json'],
}
const clock = new ManualClock()
const open = (file?: string): TrustRoots => new TrustRoots({ file, cache, repository }, clock)

beforeEach(() => {
  files = REPOSITORY
  cache = mkdtempSync(join(directory, 'cache-'))
  requests = 0
})
after(() => {
  server.close().closeAllConnections()
  rmSync(directory, { recursive: true })
})

test('the root is downloaded, also after a crash has cut the cached files', async () => {
  assert.equal((await open().current()).trust.tlogs[0]?.baseURL, LOG_URL)
  for (const path of globSync(`${cache}/**/*.json`)) truncateSync(path, 9)
  const { trust, warning } = await open().current()
  assert.deepEqual([trust.tlogs[0]?.baseURL, warning], [LOG_URL, undefined])
})

test('a silent repository delays one check, and is asked again later', async () => {
  files = undefined
  const roots = open()
  const refusal = { code: 'no-trust-root', message: /no response in time; without the internet, use --sigstore/ }
  const first = assert.rejects(roots.current(), refusal)
  await once(server, 'request')
  await clock.advance(UPDATE_LIMIT_MS)
  await first
  files = REPOSITORY
  await assert.rejects(roots.current(), refusal)
  assert.equal(requests, 1)
  await clock.advance(UPDATE_PERIOD_MS)
  await roots.current()
})

test('without the repository, the cache is used with a warning until it expires', async () => {
  await open().current()
  files = {}
  assert.match((await open().current()).warning ?? '', /comes from the cache: cannot update from .* status 404/)
  writeFileSync(join(cache, 'timestamp.json'), REPOSITORY.expiredTimestamp)
  await assert.rejects(open().current(), { code: 'no-trust-root' })
})

const FORGED = {
  'other keys': createRepository(),
  'a changed trust root': {
    '/targets/trusted_root.json': Buffer.from(TRUSTED_ROOT.toString().replace('log.', 'bad.')),
  },
  'expired metadata': { '/timestamp.json': REPOSITORY.expiredTimestamp },
}
for (const [what, changes] of Object.entries(FORGED))
  test(`a repository with ${what} is refused`, async () => {
    files = { ...REPOSITORY, ...changes }
    await assert.rejects(open().current(), { code: 'no-trust-root' })
  })

test('with a file, the repository is never asked, even if the file is missing', async () => {
  const file = join(cache, 'own.json')
  const roots = open(file)
  await assert.rejects(roots.current(), { code: 'no-trust-root', message: /own\.json/ })
  writeFileSync(file, TRUSTED_ROOT)
  assert.equal((await roots.current()).trust.tlogs[0]?.baseURL, LOG_URL)
  assert.equal(requests, 0)
})
