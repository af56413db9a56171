/** Images with several platforms and with attestations, from an archive and from a real registry. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { createReadStream } from 'node:fs'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import { after, test } from 'node:test'
import type { ImageService } from '../../../src/runtime/image/index.ts'
import { MEDIA } from '../../../src/runtime/image/manifest.ts'
import { OWN_PLATFORM, PREDICATES, writeMultiPlatformImage } from '../../kit/multi-platform-image.ts'
import { rawTar } from '../../kit/raw-tar.ts'
import { createScratchArea, openStore, startRegistry } from './images-fixture.ts'

const place = createScratchArea()
const archive = writeMultiPlatformImage(join(place.directory, 'layout'), 'multi:1')
const ALL = { types: [], withStatements: true }
after(() => place.leave())

test('several platforms are loaded and saved, and the name stays with the platform of the machine', async () => {
  const first = await openStore(place, 'first')
  const second = await openStore(place, 'second')
  const platforms = ['linux', 'linux/s390x']
  await assert.rejects(first.images.load(createReadStream(archive), { platforms: ['linux', 'linux/mips'] }), {
    code: 'no-such-platform',
  })
  assert.deepEqual(first.images.list({ filters: new Map() }), [])
  await first.images.load(createReadStream(archive), { platforms })
  assert.equal(first.images.inspect('multi:1').Architecture, OWN_PLATFORM.architecture)
  assert.equal(await first.images.identity('multi:1'), undefined)
  await second.images.load(await first.images.save(['multi:1'], { platforms }), {})
  const { Architecture, RepoTags } = second.images.inspect(first.images.variant('multi:1', 'linux/s390x'))
  assert.deepEqual([Architecture, RepoTags], ['s390x', []])
  assert.equal(second.images.inspect('multi:1').Architecture, OWN_PLATFORM.architecture)
})

test('a pull records the repository and keeps the attestations, which the pull of a task skips', async () => {
  const repository = `${(await startRegistry(place)).host}/multi`
  execFileSync('skopeo', [
    'copy',
    '--all',
    '--preserve-digests',
    '--dest-tls-verify=false',
    `oci-archive:${archive}`,
    `docker://${repository}`,
  ])
  const { images } = await openStore(place, 'pulled')
  await images.ensure(repository, { policy: 'missing' })
  assert.deepEqual(await images.attestations(repository, ALL), [])
  await images.pull(repository, {})
  await images.tag(repository, 'trusted/name:1')
  await images.prune(new Map())
  assert.deepEqual(await images.identity('trusted/name:1'), { Pull: [{ Repository: repository }] })
  assert.deepEqual(
    (await images.attestations(repository, ALL)).map(({ Statement }) => Statement),
    PREDICATES.map((predicateType) => ({ predicateType })),
  )
  const manifests = await images.manifests(repository, { identity: true })
  assert.deepEqual(
    manifests.map(({ Kind, Available }) => `${Kind} ${Available}`),
    ['image true', 'image false', 'attestation true'],
  )
  assert.deepEqual(manifests[0]?.ImageData?.Identity, { Pull: [{ Repository: repository }] })
})

test('attestations survive save and load, and a push keeps the index if the node has all its parts', async () => {
  const name = `${(await startRegistry(place)).host}/passed:1`
  const open = async (directory: string): Promise<ImageService> => (await openStore(place, directory)).images
  const first = await open('saving')
  const second = await open('loading')
  const third = await open('pulling')
  const pushed = async (options: { readonly onlyManifest?: boolean }): Promise<string> => {
    await second.push(name, options)
    await third.pull(name, {})
    return third.resolve(name).targetDigest
  }
  await first.load(createReadStream(archive), {})
  await first.tag('multi:1', name)
  await first.prune(new Map())
  await second.load(await first.save([name], {}), {})
  const statements = await second.attestations(name, ALL)
  assert.equal(statements.length, PREDICATES.length)
  const { manifestDigest, targetDigest } = first.resolve(name)
  assert.equal(await pushed({}), manifestDigest)
  await second.load(createReadStream(archive), { platforms: ['linux/s390x'] })
  assert.equal(await pushed({}), targetDigest)
  assert.deepEqual(await third.attestations(name, ALL), statements)
  assert.equal(await pushed({ onlyManifest: true }), manifestDigest)
})

test("an image is pushed without the index and attestations that another archive has for the image's config", async () => {
  const name = `${(await startRegistry(place)).host}/own:1`
  const { images } = await openStore(place, 'two-forms')
  await images.load(createReadStream(archive), { platforms: ['linux', 'linux/s390x'] })
  const config = await buffer(images.contentBlob(images.resolve('multi:1').id).open())
  const own = rawTar(
    { name: 'config', data: config },
    { name: 'layer', data: Buffer.alloc(1024) },
    { name: 'manifest.json', data: JSON.stringify([{ Config: 'config', RepoTags: [name], Layers: ['layer'] }]) },
  )
  await images.load(Readable.from([own]), {})
  await images.push(name, {})
  assert.equal((await images.distribution(name, {})).Descriptor.mediaType, MEDIA.ociManifest)
})
