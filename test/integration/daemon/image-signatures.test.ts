/** A signed image in a real registry, which lists referrers under a tag, seen by clients of a real daemon. */
import assert from 'node:assert/strict'
import { mkdirSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import type { ImageInspect, ManifestSummary, SignatureIdentity } from '../../../src/shared/api-types/images.ts'
import { eventually } from '../../kit/cluster.ts'
import { Machine } from '../../kit/daemon-under-test.ts'
import { createSigstore, json, SignedImages, SIGNER } from '../../kit/sigstore.ts'
import { dockerOf } from './docker-client.ts'

const HOST = '127.0.0.1:5000'
const REPOSITORY = `${HOST}/app`
const machine = new Machine('g')
const daemon = machine.daemon()
const file = (name: string, content: Buffer): string => {
  writeFileSync(join(machine.directory, name), content)
  return join(machine.directory, name)
}
const blobFile = (digest: string): string => `layout/blobs/${digest.replace(':', '/')}`
const sigstore = await createSigstore()

/**
 * Returns 40 octet strings. Each contains only the header of a sequence, whose length covers all later ones. A parser
 * that follows this length, and then goes back, needs 2^40 steps.
 */
function endlessCertificate(): Buffer {
  let rest = Buffer.alloc(0)
  const sequence = (): Buffer => Buffer.of(0x30, ...(rest.length < 0x80 ? [] : [0x81]), rest.length)
  for (let count = 0; count < 40; count += 1)
    rest = Buffer.concat([Buffer.of(0x04, sequence().length), sequence(), rest])
  return Buffer.concat([sequence(), rest])
}

before(async () => {
  const storage = { filesystem: { rootdirectory: join(machine.directory, 'registry') } }
  const settings = file('registry.yml', json({ version: '0.1', storage, http: { addr: HOST } }))
  machine.spawn('sh', '-c', `exec docker-registry serve ${settings} >/dev/null 2>&1`)
  const made = new SignedImages()
  const image = made.image('signed')
  const attestation = made.attestation(image)
  const signature = made.signature(attestation, await sigstore.sign(attestation.digest))
  const hostile = made.image('hostile')
  const claim = made.attestation(hostile)
  const bundle = await sigstore.sign(claim.digest)
  bundle.verificationMaterial.certificate.rawBytes = endlessCertificate().toString('base64')
  const forgery = made.signature(claim, bundle)
  const tags = { latest: made.attested(image, attestation), signature, hostile: made.attested(hostile, claim), forgery }
  const lists = [
    [attestation, made.index([signature])],
    [claim, made.index([forgery])],
  ] as const
  mkdirSync(join(machine.directory, 'layout/blobs/sha256'), { recursive: true })
  for (const [digest, content] of made.blobs) file(blobFile(digest), content)
  await eventually('the registry listens', () => Promise.resolve(machine.run('ss', '-ltn').includes(HOST)))
  for (const [tag, manifest] of Object.entries(tags)) {
    file('layout/index.json', json({ schemaVersion: 2, manifests: [manifest] }))
    const options = ['--all', '--preserve-digests', '--dest-tls-verify=false']
    machine.run('skopeo', 'copy', ...options, `oci:${machine.directory}/layout`, `docker://${REPOSITORY}:${tag}`)
  }
  // Debian's skopeo cannot copy a list of referrers.
  for (const [subject, list] of lists) {
    const upload = ['-H', `content-type: ${list.mediaType}`, '-T', join(machine.directory, blobFile(list.digest))]
    machine.run('curl', '-fsS', ...upload, `http://${HOST}/v2/app/manifests/${subject.digest.replace(':', '-')}`)
  }
})
after(() => machine.remove())

async function inspected(version = 53): Promise<readonly SignatureIdentity[] | undefined> {
  return (await daemon.call('GET', `/v1.${version}/images/${REPOSITORY}/json`)).json<ImageInspect>().Identity?.Signature
}

test('without the internet a signature is not checked, and after a restart with a trust root it is', async () => {
  await daemon.start()
  await dockerOf(daemon)(`pull ${REPOSITORY}`)
  assert.match((await inspected())?.[0]?.Error ?? '', /^not checked: .* https:\/\/tuf-repo-cdn\.sigstore\.dev: /)
  await daemon.end('SIGKILL')
  await daemon.start({ flags: ['--sigstore-trusted-root', file('trusted_root.json', json(sigstore.trustedRoot))] })
  const signatures = await inspected()
  assert.deepEqual(signatures?.[0]?.Signer, SIGNER)
  assert.equal(await inspected(52), undefined)
  const [listed] = (await daemon.call('GET', '/v1.54/images/json?identity=1')).json<
    { Manifests: ManifestSummary[] }[]
  >()
  assert.deepEqual(listed?.Manifests[0]?.ImageData?.Identity?.Signature, signatures)
})

test('a certificate that takes forever to parse does not hang the daemon', async () => {
  await dockerOf(daemon)(`pull ${REPOSITORY}:hostile`)
  const { Identity } = (await daemon.call('GET', `/v1.53/images/${REPOSITORY}:hostile/json`)).json<ImageInspect>()
  assert.match(Identity?.Signature?.[0]?.Error ?? '', /^not checked: the bundle takes more than/)
})
