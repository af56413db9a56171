import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ServiceSpec } from '../../../proto/gen/objects.ts'
import { Query } from '../../../src/api/route.ts'
import { pinImages, type ImageLookup, type PinningDeps } from '../../../src/api/routes/image-pinning.ts'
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

test('an edit to the running tag fails unless its newest version is known', async () => {
  const { signal } = new AbortController()
  const body = async () => ({ TaskTemplate: { Runtime: 'container' } })
  const request = { signal, version: 44, headers: {}, query: new Query(new URLSearchParams()), params: {}, body }
  const pinned = { reference: `app:1@sha256:${'1'.repeat(64)}`, platforms: [] }
  const update = (image: string, lookup: ImageLookup) => {
    const deps = { resolveImage: async () => lookup, hasPulled: () => true } as Partial<PinningDeps> as PinningDeps
    return pinImages(request, deps, toSpec(image), toSpec(pinned.reference))
  }
  for (const lookup of [{ pinned, outage: 'timeout' }, { outage: 'timeout' }, {}])
    await assert.rejects(update('app:1', lookup), { code: 'image-unavailable' })
  await assert.doesNotReject(update('app:1', { pinned }))
  await assert.doesNotReject(update('app:2', { pinned, outage: 'timeout' }))
})

test('a request does not share a lookup between two logins', async () => {
  const { signal } = new AbortController()
  const query = new Query(new URLSearchParams())
  const request = { signal, version: 44, headers: {}, query, params: {}, lookups: new Map() }
  const logins: string[] = []
  const resolveImage = async (_image: string, login: string) => {
    logins.push(login)
    return {}
  }
  const deps = { resolveImage, hasPulled: () => true } as Partial<PinningDeps> as PinningDeps
  for (const login of ['a', 'b', 'a']) await pinImages(request, deps, toLookupSpec('shop', 'web', 'app:1', login))
  assert.deepEqual(logins, ['a', 'b'])
})
