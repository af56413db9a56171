/** Releases whose services would not get their routes, on a simulated cluster. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { HttpSettings } from '../../../../../proto/gen/objects.ts'
import { ReleaseScene, toRequest, type StackSketch } from '../../../../sim/release-scene.ts'

const REFUSAL = { code: 'lost-route' }
const PORT = { 'traefik.http.services.web.loadbalancer.server.port': '80' }
const INVALID = { ...PORT, 'traefik.http.routers.web.rule': "Host('a.test')" }

const toStack = (labels: Readonly<Record<string, string>>, image = 'app:1'): StackSketch => ({
  services: { web: { image, labels } },
})

function setIngress(scene: ReleaseScene, enabled: boolean): Promise<void> {
  return scene.write((view) => {
    const http = HttpSettings.create({ enabled, httpPort: 80, httpsPort: 443 })
    view.update('cluster', { ...view.cluster()!, http })
  })
}

test('an invalid rule is refused, unless another proxy may read it, or the stack already runs with it', async () => {
  const scene = await ReleaseScene.start()
  await setIngress(scene, false)
  await assert.rejects(scene.plan(toStack(INVALID)), { ...REFUSAL, message: /expected a value in backticks/ })
  // The labels may be for the user's own Traefik.
  const proxy = { name: 'proxy', services: { traefik: { directory: '/run/essaim.sock', onlyReads: true } } }
  await scene.deploy({ ...toRequest(proxy), confirmed: [(await scene.plan(proxy)).Token!] })
  assert.equal((await scene.deploy(toStack(INVALID))).State, 'complete')
  await setIngress(scene, true)
  await scene.plan(toStack(INVALID, 'app:2'))
  await assert.rejects(scene.plan(toStack({ ...INVALID, 'traefik.http.routers.api.rule': 'Hots(`b.test`)' })), REFUSAL)
})

test('a release is refused if the middlewares of its routers are too large together', async () => {
  const scene = await ReleaseScene.start()
  await setIngress(scene, true)
  const ranges = Array.from({ length: 200 }, (_, number) => `10.0.0.${number}`).join()
  const toRouters = (count: number): StackSketch => {
    const routers = Array.from({ length: count }, (_, number): readonly (readonly [string, string])[] => [
      [`traefik.http.routers.r${number}.rule`, `Host(\`r${number}.test\`)`],
      [`traefik.http.routers.r${number}.middlewares`, 'office'],
    ])
    const office = { 'traefik.http.middlewares.office.ipallowlist.sourcerange': ranges }
    return toStack({ ...PORT, ...office, ...Object.fromEntries(routers.flat()) })
  }
  await scene.plan(toRouters(10))
  await assert.rejects(scene.plan(toRouters(100)), { ...REFUSAL, message: /middlewares of all routers together/ })
})
