/** What the names of a database's images prove, and what a release and a rollback make of it. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ServiceSpec } from '../../../../../proto/gen/objects.ts'
import { compareImages } from '../../../../../src/manager/stacks/releases/model/databases.ts'
import { ReleaseScene, toRequest, toRollback } from '../../../../sim/release-scene.ts'

const toSpec = (image: string) =>
  ServiceSpec.fromPartial({ task: { runtime: { $case: 'container', value: { image } } } })

for (const [image, than, order] of [
  ['postgres:15', 'docker.io/library/postgres:16@sha256:1', 'older'],
  ['postgres:16.10-alpine', 'postgres:16.9-alpine', 'newer'],
  ['postgres:16.4', 'postgres:16', 'unknown'],
  ['postgres:16', 'postgres:latest', 'unknown'],
  ['pgvector:0.8.0-pg17', 'postgres:16', 'other-repository'],
  ['pgvector:0.8.0-pg16', 'pgvector:0.7.0-pg17', 'older'],
  ['pgvector:pg16', 'pgvector:0.8.0-pg17', 'unknown'],
  ['store:9f3c2a1', 'store:1e77b04', 'unknown'],
  ['build.invalid/shop/db:900000000000', 'build.invalid/shop/db:100000000000', 'unknown'],
  ['anna-1a2b3c.invalid/store:2', 'store:1', 'newer'],
] as const)
  test(`the version of ${image} compared with ${than} is: ${order}`, () => {
    assert.equal(compareImages(toSpec(image), toSpec(than)), order)
  })

test("another repository for a database's image needs consent, and a rollback leaves that image", async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy({ services: { db: { image: 'postgres:16', directory: '/srv/db' } } })
  const next = toRequest({ services: { db: { image: 'pgvector:0.8.0-pg17', directory: '/srv/db' } } })
  await assert.rejects(scene.begin(next), { code: 'not-confirmed' })
  await scene.deploy(await scene.accept(next, 'other-database:shop_db'))
  await scene.deploy(toRollback(1))
  assert.equal(scene.imageOf('shop_db'), 'pgvector:0.8.0-pg17')
})

for (const [from, to, asks] of [
  ['mysql:latest', 'mysql:8.0', true],
  ['mysql:8', 'mysql:8.0', true],
  ['mysql:8', 'mysql:9.1', false],
  ['mysql:8.0', 'mysql:latest', false],
  ['mysql:latest', 'mysql:lts', true],
  ['mariadb:12.0', 'mariadb:lts-noble', true],
  ['mariadb:lts', 'mariadb:lts-noble', false],
  ['mysql:lts', 'mysql:latest', false],
] as const)
  test(`a release from ${from} to ${to} ${asks ? 'needs' : 'needs no'} consent`, async () => {
    const scene = await ReleaseScene.start()
    await scene.deploy({ services: { db: { image: from, directory: '/srv/db' } } })
    const next = toRequest({ services: { db: { image: to, directory: '/srv/db' } } })
    if (asks) await assert.rejects(scene.begin(next), { code: 'not-confirmed' })
    await scene.deploy(asks ? await scene.accept(next, 'other-database:shop_db') : next)
    assert.equal(scene.imageOf('shop_db'), to)
  })
