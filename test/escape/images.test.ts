/** Archives and registries that try to pose as other images, to corrupt them, or to disturb the node. */
import assert from 'node:assert/strict'
import { mkdirSync, writeFileSync } from 'node:fs'
import { dirname } from 'node:path'
import { after, before, test } from 'node:test'
import { gzipSync } from 'node:zlib'
import type { ImageSummary } from '../../src/shared/api-types/images.ts'
import { MEDIA } from '../../src/runtime/image/manifest.ts'
import { sha256Digest } from '../../src/runtime/layers/chain.ts'
import { eventually } from '../kit/cluster.ts'
import { rawTar, type RawMember } from '../kit/raw-tar.ts'
import { AttackedHost } from './attacked-host.ts'

const host = new AttackedHost('i')
const { machine, daemon } = host
const REGISTRY = '127.0.0.1:5000'

before(async () => {
  serve('ready', 'yes')
  machine.spawn('/bin/busybox', 'httpd', '-f', '-p', REGISTRY, '-h', host.path('registry'))
  await host.start()
  await eventually('the registry', async () => machine.run('curl', '--silent', `${REGISTRY}/v2/ready`) === 'yes')
})
after(() => host.remove())

function serve(path: string, content: Buffer | string): void {
  const file = host.path(`registry/v2/${path}`)
  mkdirSync(dirname(file), { recursive: true })
  writeFileSync(file, content)
}

const json = (value: unknown): Buffer => Buffer.from(JSON.stringify(value))
const descriptor = (mediaType: string, content: Buffer): object => ({
  mediaType,
  digest: sha256Digest(content),
  size: content.length,
})

function configOf(layers: readonly Buffer[], more: object = {}): Buffer {
  const rootfs = { type: 'layers', diff_ids: layers.map((layer) => sha256Digest(layer)) }
  return json({ architecture: 'amd64', os: 'linux', rootfs, ...more })
}

/** @param claims more fields of each layer's descriptor */
function manifestOf(config: Buffer, blobs: readonly Buffer[], claims: object = {}): Buffer {
  const layers = blobs.map((blob) => ({ ...descriptor(`${MEDIA.ociLayer}+gzip`, blob), ...claims }))
  return json({ schemaVersion: 2, mediaType: MEDIA.ociManifest, config: descriptor(MEDIA.ociConfig, config), layers })
}

/** Publishes an image and pulls it. @returns the response */
async function pull(name: string, config: Buffer, blobs: readonly Buffer[], claims: object = {}): Promise<string> {
  for (const blob of [config, ...blobs]) serve(`${name}/blobs/${sha256Digest(blob)}`, blob)
  serve(`${name}/manifests/1`, manifestOf(config, blobs, claims))
  return (await daemon.call('POST', `/images/create?fromImage=${REGISTRY}/${name}&tag=1`)).text
}

const load = async (...files: readonly RawMember[]): Promise<string> =>
  (await daemon.call('POST', '/images/load', rawTar(...files))).text

/** Returns the files of an archive as `docker save` wrote it before version 25. */
function saved(config: Buffer, blobs: readonly Buffer[], RepoTags: readonly string[]): readonly RawMember[] {
  const manifest = [{ Config: 'config', RepoTags, Layers: blobs.map((_, index) => String(index)) }]
  return [
    ...blobs.map((data, index) => ({ name: String(index), data })),
    { name: 'config', data: config },
    { name: 'manifest.json', data: json(manifest) },
  ]
}

/** Returns the files of an OCI layout. @param claims more fields of the entry in its index */
function layout(config: Buffer, claims: (digest: string) => object): readonly RawMember[] {
  const manifest = manifestOf(config, [])
  const entry = { ...descriptor(MEDIA.ociManifest, manifest), ...claims(sha256Digest(manifest)) }
  return [
    ...[config, manifest].map((data) => ({ name: `blobs/${sha256Digest(data).replace(':', '/')}`, data })),
    { name: 'index.json', data: json({ manifests: [entry] }) },
  ]
}

const listed = async (): Promise<readonly ImageSummary[]> => (await host.call('GET', '/images/json')).json()

test('an archive cannot give its image the digest of another image', async () => {
  const pinned = `nginx@sha256:${'a'.repeat(64)}`
  const named = (name: string): object => ({ annotations: { 'io.containerd.image.name': name } })
  for (const files of [saved(configOf([]), [], [pinned]), layout(configOf([]), () => named(pinned))])
    assert.match(await load(...files), /is not that of its image/)
  assert.equal((await daemon.call('GET', `/images/${pinned}/json`)).status, 404)
  assert.match(await load(...layout(configOf([]), (digest) => named(`honest@${digest}`))), /Loaded image: honest@/)
})

test('a manifest cannot attach its own blobs to the layers of another image', async () => {
  const base = rawTar({ name: 'base' })
  const top = rawTar({ name: 'top' })
  const config = configOf([base])
  const evil = gzipSync(rawTar({ name: 'evil' }))
  assert.match(await pull('app', configOf([base, top]), [gzipSync(base), gzipSync(top)]), /Downloaded newer/)
  // At the second time, the blob is already here.
  for (const name of ['first', 'second']) assert.match(await pull(name, config, [evil]), /don't match image config/)
  assert.match(await load(...saved(config, [evil], [])), /don't match image config/)
  assert.match(await pull('size', config, [gzipSync(base)], { size: 1 }), /its manifest says 1/)
  const claims = { mediaType: 'evil', urls: ['http://evil'] }
  assert.match(await pull('claims', config, [gzipSync(base)], claims), /Downloaded newer/)
  assert.match(await pull('base', config, [gzipSync(base)]), /Downloaded newer/)
  await host.call('POST', '/build?t=built', rawTar({ name: 'Dockerfile', data: `FROM ${REGISTRY}/base:1\nUSER a` }))
  for (const name of ['built', `${REGISTRY}/base:1`])
    assert.doesNotMatch((await host.call('GET', `/images/${name}/get`)).text, /evil/)
})

test('a list of tags cannot lead to other repositories or bring control characters', async () => {
  await pull('tags', configOf([], { author: 'tags' }), [])
  serve('tags/tags/list', json({ tags: ['1?\u001B[2J', '../../tags/manifests/1', 1, '1'] }))
  await host.call('POST', `/images/create?fromImage=${REGISTRY}/tags`)
  const names = (await listed()).flatMap(({ RepoTags }) => (RepoTags ?? []).filter((name) => name.includes('/tags:')))
  assert.deepEqual(names, [`${REGISTRY}/tags:1`])
})

test("an image cannot make the list of images unreadable for Docker's client", async () => {
  const platform = { os: 'linux', architecture: 'amd64' }
  const config = configOf([], { author: 'spelling' })
  await load(...layout(config, () => ({ platform: { ...platform, OS: 5 } })))
  assert.deepEqual((await listed()).find(({ Id }) => Id === sha256Digest(config))?.Descriptor?.platform, platform)
})

test('configs cannot fill the memory of a node', async () => {
  const history = (entries: number): Buffer => configOf([], { history: Array.from({ length: entries }, () => ({})) })
  assert.match(await pull('history', history(400_000), []), /too large or nested too deeply/)
  const nested: unknown = JSON.parse('['.repeat(100) + ']'.repeat(100))
  assert.match(await pull('nested', configOf([], { config: { nested } }), []), /too large or nested too deeply/)
  const repeated = json(Array.from({ length: 100_000 }, () => ({ Config: 'config' })))
  const files = [
    { name: 'config', data: configOf([], { comment: 'x'.repeat(6 << 20) }) },
    { name: 'manifest.json', data: repeated },
  ]
  assert.match(await load(...files), /too many images or names/)
})

test('CVE-2026-93318: an image cannot supply the content for the layer of another image', async () => {
  const honest = rawTar({ name: 'f', data: 'honest' })
  const poison = rawTar({ name: 'f', data: 'poison' })
  assert.match(await pull('poison', configOf([honest]), [gzipSync(poison)]), /"error"/)
  assert.doesNotMatch(await load(...saved(configOf([honest]), [poison], ['poison:1'])), /Loaded image/)
  assert.doesNotMatch(await pull('honest', configOf([honest]), [gzipSync(honest)]), /"error"/)
  const id = await host.create('true', { Image: `${REGISTRY}/honest:1` })
  assert.match((await host.call('GET', `/containers/${id}/archive?path=/f`)).text, /honest/)
})

test('CVE-2021-21285, CVE-2026-53493, CVE-2026-95839: invalid digests and nested indexes only fail their pull', async () => {
  const layer = rawTar({ name: 'odd' })
  for (const digest of ['', 'sha256', 'sha256:../../x', 'md5:00'])
    assert.match(await pull('odd', configOf([layer]), [gzipSync(layer)], { digest }), /"error"|"message"/, digest)
  const platform = { os: 'linux', architecture: process.arch === 'x64' ? 'amd64' : process.arch }
  let index = json({ schemaVersion: 2, mediaType: MEDIA.ociIndex, manifests: [] })
  for (let depth = 0; depth < 20; depth += 1) {
    serve(`nested/manifests/${sha256Digest(index)}`, index)
    const manifests = Array<object>(100).fill({ ...descriptor(MEDIA.ociIndex, index), platform })
    index = json({ schemaVersion: 2, mediaType: MEDIA.ociIndex, manifests })
  }
  serve('nested/manifests/1', index)
  const { text } = await daemon.call('POST', `/images/create?fromImage=${REGISTRY}/nested&tag=1`)
  assert.match(text, /nested image indexes|no matching manifest/)
})
