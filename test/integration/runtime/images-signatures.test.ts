/** Pulls of signed images from a registry with the referrers API, which may forge signatures or withhold them. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { createServer, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { join } from 'node:path'
import { after, test } from 'node:test'
import type { OciDescriptor, SignatureIdentity } from '../../../src/shared/api-types/images.ts'
import { MOST_SIGNATURE_BYTES, SIMPLE_SIGNING_TYPE } from '../../../src/runtime/image/signatures.ts'
import { createSigstore, json, SignedImages, SIGNER } from '../../kit/sigstore.ts'
import { createScratchArea, openStore } from './images-fixture.ts'

type Responder = (response: ServerResponse) => void

const place = createScratchArea()
after(() => place.leave())
const sigstore = await createSigstore()
const made = new SignedImages()
const trustedRoot = join(place.directory, 'trusted_root.json')
writeFileSync(trustedRoot, json(sigstore.trustedRoot))
const { images } = await openStore(place, 'store', {}, undefined, trustedRoot)

let serveReferrers: Responder = () => undefined
let referrerRequests = 0
const server = createServer(({ url = '' }, response) => {
  const blob = made.blobs.get(url.split('/').at(-1) ?? '')
  if (url.includes('/referrers/')) {
    referrerRequests += 1
    serveReferrers(response)
  } else response.writeHead(blob ? 200 : 404).end(blob)
})
await once(server.listen(0, '127.0.0.1'), 'listening')
place.onLeave(() => server.close().closeAllConnections())
const nameOf = ({ digest }: OciDescriptor): string =>
  `127.0.0.1:${(server.address() as AddressInfo).port}/app@${digest}`

const listing =
  (...referrers: readonly OciDescriptor[]): Responder =>
  (response) =>
    response.end(made.blobs.get(made.index(referrers).digest))

async function pulled(index: OciDescriptor, responder: Responder): Promise<SignatureIdentity | undefined> {
  serveReferrers = responder
  await images.pull(nameOf(index), {})
  return (await images.identity(nameOf(index)))?.Signature?.[0]
}

/** Creates an image with a correctly signed attestation. */
async function signedImage(name: string, attest = (image: OciDescriptor) => made.attestation(image)) {
  const image = made.image(name)
  const attestation = attest(image)
  const bundle = await sigstore.sign(attestation.digest)
  const signature = made.signature(attestation, bundle)
  return { image, attestation, bundle, signature, index: made.attested(image, attestation) }
}

test('a pull keeps the signature, which the pull of a task skips', async () => {
  const { index, signature } = await signedImage('kept')
  await images.ensure(nameOf(index), { policy: 'missing' })
  assert.deepEqual([(await images.identity(nameOf(index)))?.Signature, referrerRequests], [undefined, 0])
  const others = ['application/spdx+json', SIMPLE_SIGNING_TYPE].map((artifactType) => ({ ...index, artifactType }))
  const found = await pulled(index, listing(...others, signature))
  assert.deepEqual(found?.Signer, SIGNER)
  // Neither a pull that finds no signature nor the deletion of unused blobs removes it.
  await pulled(index, listing())
  const unused = await signedImage('unused')
  await pulled(unused.index, listing())
  await images.remove(nameOf(unused.index), { force: false, prune: true })
  const [summary] = await images.manifests(nameOf(index), { identity: true })
  assert.deepEqual(summary?.ImageData?.Identity?.Signature, [found])
})

test('a bundle is found although cosign 3 lists it with the type of its empty config', async () => {
  const { index, attestation, signature } = await signedImage('cosign')
  const referrers = [made.signature(attestation, {}, 'application/spdx+json'), signature]
  const listed = referrers.map((each) => ({ ...each, artifactType: 'application/vnd.oci.empty.v1+json' }))
  assert.deepEqual((await pulled(index, listing(...listed)))?.Signer, SIGNER)
})

test('a registry cannot move a signature to another image', async () => {
  const real = await signedImage('real')
  const forged = await signedImage('forged')
  assert.deepEqual((await pulled(real.index, listing(real.signature)))?.Signer, SIGNER)
  const attempts: readonly (readonly [index: OciDescriptor, signature: OciDescriptor, error: RegExp])[] = [
    [made.attested(made.image('third'), real.attestation), real.signature, /^attestation manifest .* does not match/],
    [forged.index, real.signature, /^signature manifest .* does not match/],
    [forged.index, made.signature(forged.attestation, real.bundle), /^verifying bundle: .* is not about/],
  ]
  for (const [index, signature, error] of attempts) {
    const { Error = '', ...others } = (await pulled(index, listing(signature))) ?? {}
    assert.match(Error, error)
    assert.deepEqual(others, {})
  }
})

test('the result of a signature check follows the trust root', async () => {
  const { index, signature } = await signedImage('trusted')
  assert.deepEqual((await pulled(index, listing(signature)))?.Signer, SIGNER)
  const checkedWith = async (root: object): Promise<SignatureIdentity | undefined> => {
    writeFileSync(trustedRoot, json(root))
    return (await images.identity(nameOf(index)))?.Signature?.[0]
  }
  assert.match((await checkedWith((await createSigstore()).trustedRoot))?.Error ?? '', /^verifying bundle: /)
  assert.deepEqual((await checkedWith(sigstore.trustedRoot))?.Signer, SIGNER)
})

test('a signed attestation needs a subject and a provenance', async () => {
  const unbound = await signedImage('unbound', () => made.attestation(undefined))
  assert.match((await pulled(unbound.index, listing(unbound.signature)))?.Error ?? '', /has no subject$/)
  const list = await signedImage('list', (image) => made.attestation(image, 'https://spdx.dev/Document'))
  assert.match((await pulled(list.index, listing(list.signature)))?.Error ?? '', /has no SLSA provenance layer$/)
})

test('other formats, large bundles and Docker Hardened Images are reported as not checked', async () => {
  const { image, attestation, index, bundle } = await signedImage('unchecked')
  const error = async (...given: Parameters<typeof pulled>): Promise<string> => (await pulled(...given))?.Error ?? ''
  const old = made.signature(attestation, {}, 'application/vnd.dev.cosign.simplesigning.v1+json')
  assert.match(
    await error(index, listing({ ...old, artifactType: SIMPLE_SIGNING_TYPE })),
    /^not checked: .*simplesigning/,
  )
  const large = made.signature(attestation, { ...bundle, padding: ' '.repeat(MOST_SIGNATURE_BYTES) })
  assert.match(await error(index, listing(large)), /^not checked: .* is larger than/)
  const hardened = made.attested(image, attestation, { 'org.opencontainers.image.title': 'dhi/app' })
  assert.match(await error(hardened, listing()), /^not checked: .* Docker Hardened Images$/)
})

const endless: Responder = (response) => {
  const more = (): void => void response.write(Buffer.alloc(1 << 20, ' '))
  response.on('drain', more)
  more()
}
const USELESS: Readonly<Record<string, Responder>> = {
  'an error': (response) => response.writeHead(500).end(),
  'a web page': (response) => response.end('<html>'),
  'a list without end': endless,
  'a missing signature': listing({ ...(await signedImage('gone')).signature, digest: `sha256:${'0'.repeat(64)}` }),
  'another token server': (response) =>
    response.writeHead(401, { 'www-authenticate': 'Bearer realm="http://127.0.0.1:1/"' }).end(),
  nothing: () => undefined,
}
for (const [what, responder] of Object.entries(USELESS))
  test(`a pull succeeds if the registry responds to the request for referrers with ${what}`, async () => {
    const { index } = await signedImage(what)
    assert.equal(await pulled(index, responder), undefined)
    assert.equal((await images.attestations(nameOf(index), { types: [], withStatements: false })).length, 1)
  })
