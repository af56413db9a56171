import assert from 'node:assert/strict'
import { test } from 'node:test'
import { BuildSpec, ReleaseService, Service } from '../../../proto/gen/objects.ts'
import { withRoutePort, type ImageConfigLookup } from '../../../src/api/routes/stacks/route-ports.ts'

const PORT = 'traefik.http.services.web-shop.loadbalancer.server.port'
const ROUTE = { 'traefik.http.routers.shop.rule': 'Host(`shop.test`)' }

const toSpec = (labels: Record<string, string>) => ({
  annotations: { name: 'shop_web', labels },
  task: { runtime: { $case: 'container', value: { image: 'app', labels: ROUTE } } as const },
})

async function findPort(exposed: readonly string[] | undefined, more: Partial<ImageConfigLookup> = {}) {
  const lookup = {
    stack: 'shop',
    existing: [],
    builds: [],
    findImageConfig: async () => exposed && { ports: exposed, volumes: [] },
    ...more,
  }
  const { spec } = await withRoutePort(lookup, ReleaseService.fromPartial({ name: 'shop_web', spec: toSpec(ROUTE) }))
  return spec?.annotations?.labels[PORT]
}

test('a route gets the only TCP port of its image', async () => {
  assert.equal(await findPort(['80/tcp', '53/udp']), '80')
  for (const exposed of [['80/tcp', '443/tcp'], [], undefined])
    await assert.rejects(findPort(exposed), { code: 'route-port' })
})

test("a route gets the only port that its Dockerfile's target exposes", async () => {
  const build = (dockerfile: string) => findPort([], { builds: [BuildSpec.fromPartial({ name: 'app', dockerfile })] })
  assert.equal(await build('FROM a AS base\nEXPOSE 3000/tcp 53/udp\nFROM base AS dev\nEXPOSE 9229\nFROM base'), '3000')
  for (const ports of ['80 443', '$PORT', '80-90'])
    await assert.rejects(build(`FROM a\nEXPOSE ${ports}`), { code: 'route-port' })
})

test('a route keeps its port while the registry is down, and one that has never worked gets none', async () => {
  const runsWith = (labels: Record<string, string>) => ({ existing: [Service.fromPartial({ spec: toSpec(labels) })] })
  assert.equal(await findPort(undefined, runsWith({ ...ROUTE, [PORT]: '81' })), '81')
  assert.equal(await findPort(['80/tcp'], runsWith(ROUTE)), undefined)
})
