/**
 * The image of a container in Docker 28 and later, whose replies follow the reference of API 1.48.
 * test/long/migrate-containerd-store.test.ts has a real dockerd, which is too old to name a container's manifest.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ApiCallOptions, EngineClient } from '../../../src/cli/client.ts'
import { findContainerImage } from '../../../src/cli/migrate/docker/container-image.ts'
import type { ContainerInspect } from '../../../src/shared/api-types/containers.ts'
import { notFound } from '../../../src/shared/base/errors.ts'

/** A rebuild has moved the tag to a new index. Source: https://github.com/docker/compose/pull/14028 */
const engine = {
  async json(_method: string, path: string, { query }: ApiCallOptions) {
    if (path !== '/images/shop-web/json') throw notFound('no-such-image', 'No such image')
    const Manifests = [
      { ID: 'sha256:amd64', Available: true },
      { ID: 'sha256:arm64', Available: false },
    ]
    return { Id: 'sha256:new', ...(query?.['manifests'] === true && { Manifests }) }
  },
} as unknown as EngineClient

async function findId(digest: string): Promise<string | undefined> {
  const container = { Image: 'sha256:old', Config: { Image: 'shop-web' }, ImageManifestDescriptor: { digest } }
  return (await findContainerImage(engine, container as ContainerInspect))?.Id
}

test("after a rebuild, the tag's image is the container's only if it has the same manifest", async () => {
  assert.equal(await findId('sha256:amd64'), 'sha256:new')
  assert.equal(await findId('sha256:earlier'), undefined)
  assert.equal(await findId('sha256:arm64'), undefined)
})
