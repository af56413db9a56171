/** A release does not repeat a lasting condition that the previous one has mentioned. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ControlService } from '../../../../../proto/gen/control.ts'
import { StackActionRequest } from '../../../../../proto/gen/stops.ts'
import { START_STOPPED } from '../../../../../src/shared/releases/choices.ts'
import { ReleaseScene, toRequest, type ServiceSketch, type StackSketch } from '../../../../sim/release-scene.ts'

/** Deploys the stack, and returns all warnings and notes that its user sees. */
async function deploy(scene: ReleaseScene, stack: StackSketch): Promise<string> {
  const request = { ...toRequest(stack), confirmed: [START_STOPPED] }
  const { Warnings } = await scene.plan(request)
  const { State, Notes } = await scene.deploy(request)
  assert.equal(State, 'complete')
  return [...Warnings, ...Notes].join('\n')
}

const withWeb = (web: ServiceSketch, image: string): StackSketch => ({ services: { web: { ...web, image } } })

const CONDITIONS: Readonly<Record<string, readonly [ServiceSketch, RegExp]>> = {
  'a service that finishes': [{ lacksPolicy: true, exits: 0 }, /stays ended/],
  'a service that no request can wake': [
    { labels: { 'essaim.scale.min': '0', 'essaim.scale.max': '2', 'essaim.scale.cpu': '50%' } },
    /no HTTP route/,
  ],
  'a label that routes do not support': [
    { host: 'shop.test', labels: { 'traefik.http.routers.r.unknown': '1' } },
    /label \S+unknown/,
  ],
}

for (const [name, [web, text]] of Object.entries(CONDITIONS))
  test(`only the first release mentions ${name}, even if the stack was down`, async () => {
    const scene = await ReleaseScene.start()
    await scene.enableHttp()
    assert.match(await deploy(scene, withWeb(web, 'app:1')), text)
    assert.equal(await deploy(scene, withWeb(web, 'app:2')), '')
    await scene.ask(ControlService.stopStack, StackActionRequest.create({ stack: 'shop', isDown: true }))
    await scene.run(20_000)
    assert.equal(await deploy(scene, withWeb(web, 'app:3')), '')
  })

for (const [name, web] of Object.entries({
  'a published port': { port: 8_080 },
  'a quiet route': { host: 'shop.test' },
}))
  test(`the releases of a stack with ${name} have no notes`, async () => {
    const scene = await ReleaseScene.start()
    await scene.enableHttp()
    for (const image of ['app:1', 'app:2']) assert.equal(await deploy(scene, withWeb(web, image)), '')
  })

test('only the release with the first route says that the ingress is off', async () => {
  const scene = await ReleaseScene.start()
  await deploy(scene, withWeb({}, 'app:1'))
  assert.match(await deploy(scene, withWeb({ host: 'shop.test' }, 'app:2')), /ingress is off/)
  assert.equal(await deploy(scene, withWeb({ host: 'shop.test' }, 'app:3')), '')
})

test('only the first release without them names a service, a network and a secret that the file has lost', async () => {
  const scene = await ReleaseScene.start()
  await deploy(scene, { services: { web: {}, old: { network: 'back', secret: 'key' } }, secrets: { key: 'k' } })
  const first = await deploy(scene, withWeb({}, 'app:2'))
  for (const name of ['service shop_old', 'network shop_back', 'secret shop_key'])
    assert.match(first, RegExp(`${name} is not in the file`))
  assert.equal(await deploy(scene, withWeb({}, 'app:3')), '')
})

test('a pruned secret that a rollback needs is mentioned once, even if each release fails', async () => {
  const scene = await ReleaseScene.start()
  const exporter = { exits: 1, runsMs: 100 }
  await scene.deploy({ services: { exporter, web: { secret: 'key' } }, secrets: { key: 'k' } })
  const stack = { services: { exporter, web: {} }, prune: true }
  assert.match((await scene.plan(stack)).Warnings.join(), /secret shop_key is not in the file.* no rollback needs it/)
  await scene.deploy(stack)
  assert.deepEqual((await scene.plan(stack)).Warnings, [])
})
