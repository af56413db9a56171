/** A worker that may build lies about its result. The leader's side of the build is the real one. */
import assert from 'node:assert/strict'
import { Duplex, Readable } from 'node:stream'
import { test } from 'node:test'
import { BuildStep } from '../../../proto/gen/builds.ts'
import { BuildSpec, Node, NodeRole } from '../../../proto/gen/objects.ts'
import { MEDIA } from '../../../src/runtime/image/manifest.ts'
import { sha256Digest } from '../../../src/runtime/layers/chain.ts'
import type { BlobSource } from '../../../src/runtime/registry/index.ts'
import { encodeFrame, MAX_REPLY_BYTES } from '../../../src/shared/peer/frames.ts'
import type { ImageParts } from '../../../src/stacks/images/parts.ts'
import { PossessionProofs } from '../../../src/stacks/images/possession.ts'
import { buildOnNode } from '../../../src/stacks/images/remote-build.ts'
import { SimClock } from '../../sim/clock.ts'

const digestOf = (text: string): string => sha256Digest(Buffer.from(text))
const describe = (text: string) => ({ mediaType: 'any', digest: digestOf(text), size: text.length })
const toManifest = (config: string, ...layers: readonly string[]): string =>
  JSON.stringify({
    schemaVersion: 2,
    mediaType: MEDIA.ociManifest,
    config: describe(config),
    layers: layers.map(describe),
  })

const OWN = toManifest('own config', 'own layer')
const OF_BANK = toManifest('bank config', 'bank layer')

/** @param blobs what each worker has, by its id. For anything else it sends other bytes */
function startLeader(blobs: Readonly<Record<string, readonly string[]>>) {
  const sent: string[] = []
  const toSource = (name: string): BlobSource => ({
    name,
    async open(digest) {
      const text = blobs[name]?.find((each) => digestOf(each) === digest) ?? 'a guess'
      sent.push(text)
      return { body: Readable.from([Buffer.from(text)]), size: text.length }
    },
  })
  const proofs = new PossessionProofs({
    nodeId: () => 'm1',
    control: { issueImageTicket: async ({ digest }) => ({ digest, ticket: '' }) },
    blobSources: (nodeIds) => nodeIds.map(toSource),
  })
  const build = (nodeId: string, manifest: string, architecture = 'arm64') => {
    const socket = new Duplex({ read: () => undefined, write: (_frame, _encoding, done) => done() })
    socket.push(encodeFrame({ reply: { built: { digest: digestOf(manifest), architecture } } }, MAX_REPLY_BYTES))
    const peers = { stream: async () => socket, askEach: async () => [] }
    const parts = { proofs, peers, clock: new SimClock(), trees: { bringTo: async () => undefined } }
    return buildOnNode(parts as unknown as ImageParts, {
      ...BuildStep.create({ architecture: 'arm64' }),
      spec: BuildSpec.create({ name: 'build.invalid/shop/web', dockerfile: 'FROM scratch' }),
      node: Node.create({ id: nodeId, role: NodeRole.WORKER }),
      releaseId: 'shop/1',
      workKey: '',
      signal: new AbortController().signal,
    })
  }
  return { build, sent }
}

test("a builder cannot name another stack's image, or a part of it, as its result", async () => {
  const withLayer = toManifest('own config', 'own layer', 'bank layer')
  const withConfig = toManifest('bank config', 'own layer')
  const index = JSON.stringify({ schemaVersion: 2, mediaType: MEDIA.ociIndex, manifests: [describe(OF_BANK)] })
  const { build } = startLeader({
    honest: [OF_BANK, 'bank config', 'bank layer'],
    hostile: [withLayer, withConfig, index, 'own config', 'own layer'],
  })
  await build('honest', OF_BANK)
  for (const manifest of [OF_BANK, withLayer, withConfig])
    await assert.rejects(build('hostile', manifest), { code: 'wrong-digest' })
  await assert.rejects(build('hostile', index), { code: 'bad-manifest' })
})

test('a builder cannot send its result to the nodes of another architecture', async () => {
  const { build } = startLeader({ w1: [OWN, 'own config', 'own layer'] })
  await assert.rejects(build('w1', OWN, 'amd64'), { code: 'build-failed' })
  assert.equal((await build('w1', OWN)).architecture, 'arm64')
})

test('a builder proves each layer only once', async () => {
  const { build, sent } = startLeader({ w1: [OWN, 'own config', 'own layer'] })
  await build('w1', OWN)
  await build('w1', OWN)
  assert.deepEqual(sent, [OWN, 'own config', 'own layer', OWN])
})
