import assert from 'node:assert/strict'
import { Readable } from 'node:stream'
import { test } from 'node:test'
import { notFound, unavailable } from '../../../src/shared/base/errors.ts'
import { createImageResolver, type OtherManagers } from '../../../src/daemon/serve-api/image-resolver.ts'
import { untilAborted } from '../../../src/shared/base/lifecycle.ts'
import type { DistributionInspect } from '../../../src/shared/api-types/images.ts'
import type { ResolvedImage } from '../../../src/runtime/image/contract.ts'

const LOCAL: ResolvedImage = {
  id: 'sha256:1',
  manifestDigest: 'sha256:2',
  targetDigest: 'sha256:2',
  repoTags: ['web:1'],
  repoDigests: [],
  isPulled: false,
  config: {},
  os: 'linux',
  architecture: 'amd64',
  variant: undefined,
  diffIds: [],
  chainIds: [],
  size: 0,
}
const IN_REGISTRY: DistributionInspect = { Descriptor: { mediaType: '', digest: 'sha256:3', size: 0 }, Platforms: [] }
const never = new Promise<never>(() => undefined)
const asked = { auth: {}, signal: new AbortController().signal }

/** @param digests of each manager's image: '' if it has none, an error if it cannot be reached */
const managersWith = (digests: readonly (string | Error)[]): OtherManagers => ({
  peers: {
    askEach: (ask) =>
      Promise.all(
        digests.map(async (_, index) => {
          const node = { nodeId: String(index), hostname: '' }
          return ask(node.nodeId, asked.signal).then(
            (reply) => ({ ...node, reply }),
            (error: unknown) => ({ ...node, error: error as Error }),
          )
        }),
      ),
  },
  remoteEngine: (nodeId) => ({
    async ask() {
      const digest = digests[Number(nodeId)]
      if (digest instanceof Error) throw digest
      const body = Readable.from([Buffer.from(JSON.stringify({ Descriptor: { digest } }))])
      return { status: digest === '' ? 404 : 200, headers: {}, upgraded: undefined, body }
    },
  }),
})

test("the registry's image is preferred, and the local one is used if the registry does not respond", async () => {
  const silent = createImageResolver(
    {
      resolve: () => LOCAL,
      distribution: (_reference, { signal }) => untilAborted(never, signal),
    },
    managersWith([]),
  )
  assert.equal((await silent.distribution('web:1', asked)).Descriptor.digest, 'sha256:2')
  const responding = createImageResolver(
    { resolve: () => LOCAL, distribution: () => Promise.resolve(IN_REGISTRY) },
    managersWith([]),
  )
  assert.equal((await responding.distribution('web:1', asked)).Descriptor.digest, 'sha256:3')
})

test('a client does not get a pulled copy as the current version of a tag while its registry is down', async () => {
  const resolver = createImageResolver(
    {
      resolve: () => ({ ...LOCAL, repoDigests: ['web@sha256:2'] }),
      distribution: () => Promise.reject(unavailable('registry-silent', 'no response')),
    },
    managersWith([]),
  )
  await assert.rejects(resolver.distribution('web:1', asked), { code: 'registry-silent' })
  assert.equal((await resolver.resolve('web:1', '', asked.signal)).pinned?.reference, 'web:1@sha256:2')
})

test('an image of other managers is used if they agree about it', async () => {
  const missing = (): never => {
    throw notFound('no-such-image', 'No such image')
  }
  const pinnedWith = async (...digests: readonly (string | Error)[]): Promise<string | undefined> => {
    const resolver = createImageResolver({ resolve: missing, distribution: missing }, managersWith(digests))
    return (await resolver.resolve('web:1', '', asked.signal)).pinned?.reference
  }
  assert.equal(await pinnedWith('', new Error('down'), 'sha256:4', 'sha256:4'), 'web:1@sha256:4')
  assert.equal(await pinnedWith('sha256:4', 'sha256:5'), undefined)
  assert.equal(await pinnedWith('', ''), undefined)
})
