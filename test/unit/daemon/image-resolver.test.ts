import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createImageResolver } from '../../../src/daemon/image-resolver.ts'
import { untilAborted } from '../../../src/base/lifecycle.ts'
import type { DistributionInspect } from '../../../src/engine-api/images.ts'
import type { ResolvedImage } from '../../../src/runtime/image/contract.ts'

const LOCAL: ResolvedImage = {
  id: 'sha256:1',
  manifestDigest: 'sha256:2',
  targetDigest: 'sha256:2',
  repoTags: ['web:1'],
  repoDigests: [],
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

test("the registry's image is preferred, and the local one is used if the registry does not respond", async () => {
  const silent = createImageResolver({
    resolve: () => LOCAL,
    distribution: (_reference, { signal }) => untilAborted(never, signal),
  })
  assert.equal((await silent.distribution('web:1', asked)).Descriptor.digest, 'sha256:2')
  const answering = createImageResolver({ resolve: () => LOCAL, distribution: () => Promise.resolve(IN_REGISTRY) })
  assert.equal((await answering.distribution('web:1', asked)).Descriptor.digest, 'sha256:3')
})
