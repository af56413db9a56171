/** Warnings about trusted addresses that the containers of a node can use. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ControlService, UpdateHttpRequest, type HttpState } from '../../../../proto/gen/control.ts'
import { httpListeners } from '../../../../src/manager/http-routes/http-services.ts'
import { isAddressRange } from '../../../../src/shared/http-routes/index.ts'
import { ReleaseScene } from '../../../sim/release-scene.ts'

test('an allow list or a trusted proxy that covers a node gets a warning', async () => {
  const scene = await ReleaseScene.start()
  await scene.enableHttp()
  await scene.write((view) => {
    const node = view.get('node', scene.cluster.workers[0]!.nodeId)!
    view.update('node', { ...node, status: { ...node.status!, address: '203.0.113.7' } })
  })
  const cases = { '203.0.113.0/24': true, '203.0.113.7': true, '203.0.113.8': false, '2001:db8::/32': false }
  for (const [range, coversNode] of Object.entries(cases)) {
    const labels = {
      'traefik.http.routers.r.middlewares': 'lan',
      'traefik.http.middlewares.lan.ipallowlist.sourcerange': range,
    }
    const { Warnings } = await scene.plan({ services: { web: { host: 'shop.test', labels } } })
    assert.equal(Warnings.join().includes(range), coversNode, `the allow list ${range}`)
    const request = UpdateHttpRequest.create({ enabled: true, trustedProxies: { ranges: [range] } })
    const { warnings } = await scene.ask<HttpState>(ControlService.updateHttp, request)
    assert.equal(warnings.join().includes(range), coversNode, `the trusted proxy ${range}`)
  }
})

test('the PROXY protocol is accepted only from single addresses that are no nodes', async () => {
  const scene = await ReleaseScene.start()
  await scene.enableHttp()
  const update = (ranges?: string[]) => {
    const request = UpdateHttpRequest.create({ enabled: true, proxyProtocolFrom: ranges && { ranges } })
    return scene.ask<HttpState>(ControlService.updateHttp, request)
  }
  const { settings } = await update(['203.0.113.7', '::ffff:203.0.113.7', '2001:DB8:0::1'])
  assert.deepEqual(settings?.proxyProtocolFrom, ['203.0.113.7', '2001:db8::1'])
  await scene.write((view) => {
    const node = view.get('node', scene.cluster.workers[0]!.nodeId)!
    const description = { ...node.description!, addresses: { values: ['10.9.0.2'] } }
    view.update('node', { ...node, description, status: { ...node.status!, address: '203.0.113.7' } })
  })
  await assert.rejects(update(['10.9.0.2']), /must not name a node/)
  assert.match((await update()).warnings.join(), /names a node/)
  for (const text of ['203.0.113.7', '::ffff:203.0.113.7', '127.0.0.1', '::', '10.0.0.0/24', 'fe80::1%eth0', 'lb', '1'])
    await assert.rejects(update([text]), /ProxyProtocolFrom must/, text)
  assert.deepEqual((await update([])).settings?.proxyProtocolFrom, [])
})

test('"cloudflare" is stored as a name, and the proxies get its subnets', async () => {
  const scene = await ReleaseScene.start()
  await scene.enableHttp()
  const trust = (...ranges: string[]) =>
    scene.ask<HttpState>(
      ControlService.updateHttp,
      UpdateHttpRequest.create({ enabled: true, trustedProxies: { ranges } }),
    )
  await assert.rejects(trust('fastly'), /must be IP addresses, subnets or "cloudflare"/)
  const { settings } = await trust('cloudflare', '192.0.2.1')
  assert.deepEqual(settings?.trustedProxies, ['cloudflare', '192.0.2.1'])
  await scene.write((view) => {
    const ranges = httpListeners(view)!.trustedProxies
    assert.ok(ranges.every(isAddressRange))
    for (const range of ['104.16.0.0/13', '2606:4700::/32', '192.0.2.1']) assert.ok(ranges.includes(range), range)
  })
})
