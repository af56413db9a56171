import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ServiceSpec } from '../../../proto/gen/objects.ts'
import { Query } from '../../../src/api/route.ts'
import { pinImages, type PinningDeps } from '../../../src/api/routes/image-pinning.ts'
import { toLookupSpec } from '../../../src/api/routes/stacks/tag-lookups.ts'

const toSpec = (image: string): ServiceSpec => toLookupSpec('shop', 'web', image, 'login')

test("an update says so if it takes a manager's copy because the registry is down", async () => {
  const { signal } = new AbortController()
  const request = { signal, version: 44, headers: {}, query: new Query(new URLSearchParams()), params: {} }
  const lookup = { pinned: { reference: `app:1@sha256:${'1'.repeat(64)}`, platforms: [] }, outage: 'no route to host' }
  const deps = { resolveImage: async () => lookup, hasPulled: () => true } as Partial<PinningDeps> as PinningDeps
  const warningsOf = async (current?: ServiceSpec) =>
    (await pinImages(request, deps, toSpec('app:1'), current)).warnings
  assert.match((await warningsOf(toSpec(`app:1@sha256:${'2'.repeat(64)}`))).join(), /no route to host.*may be older/)
  assert.deepEqual(await warningsOf(), [])
})
