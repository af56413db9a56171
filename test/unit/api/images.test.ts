import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Query, type RouteContext } from '../../../src/api/route.ts'
import { imageRoutes, type ImageRouteDeps } from '../../../src/api/routes/images.ts'
import type { ImageInspect } from '../../../src/shared/api-types/images.ts'

const IMAGE = {
  Id: 'sha256:1',
  RepoTags: ['web:1'],
  Size: 5,
  ContainerConfig: null,
  Config: { Cmd: ['httpd'], Volumes: { '/data': {} } },
} as unknown as ImageInspect

async function inspected(version: number, userAgent: string): Promise<Record<string, unknown>> {
  const route = imageRoutes({ images: { inspect: () => IMAGE } } as unknown as ImageRouteDeps).find(
    ({ path }) => path === '/images/{name...}/json',
  )
  let response: unknown
  const ctx = {
    version,
    headers: { 'user-agent': userAgent },
    params: { name: 'web:1' },
    query: new Query(new URLSearchParams()),
    json: (_status: number, body: unknown) => (response = body),
  }
  await route?.handle(ctx as unknown as RouteContext)
  return response as Record<string, unknown>
}

test('docker-compose 1 finds the volumes to carry over, in every API version', async () => {
  for (const version of [38, 44, 45, 50]) {
    const { ContainerConfig } = await inspected(version, 'docker-compose/1.29.2 docker-py/5.0.3 Linux/6.1')
    assert.deepEqual((ContainerConfig as { readonly Volumes: unknown }).Volumes, { '/data': {} })
  }
})

test('an image has the fields of the requested API version', async () => {
  assert.equal((await inspected(43, 'Docker-Client/20.10'))['VirtualSize'], 5)
  assert.ok('ContainerConfig' in (await inspected(44, 'Docker-Client/20.10')))
  const newest = await inspected(50, 'Docker-Client/28.2')
  assert.ok(!('ContainerConfig' in newest) && !('Container' in newest) && !('VirtualSize' in newest))
})
