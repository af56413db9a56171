/** A stack that is down keeps its ports and domains, and a release that asks for them learns how to get them. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ControlService } from '../../../../../proto/gen/control.ts'
import { StackActionRequest } from '../../../../../proto/gen/stops.ts'
import { START_STOPPED } from '../../../../../src/shared/releases/choices.ts'
import { ReleaseScene, toRequest, type ServiceSketch } from '../../../../sim/release-scene.ts'

async function startShop(web: ServiceSketch): Promise<ReleaseScene> {
  const scene = await ReleaseScene.start()
  await scene.enableHttp()
  await scene.deploy({ services: { web, db: {} } })
  return scene
}

async function down(scene: ReleaseScene, services: readonly string[] = []): Promise<void> {
  await scene.ask(ControlService.stopStack, StackActionRequest.create({ stack: 'shop', isDown: true, services }))
  await scene.run(20_000)
}

for (const [claim, web] of Object.entries({ port: { port: 8_080 }, domain: { host: 'shop.test' } }))
  test(`a successor learns that a stack that is down keeps its ${claim}, and gets it after "stack rm"`, async () => {
    const scene = await startShop(web)
    const successor = { name: 'store', services: { web } }
    await down(scene, ['shop_web'])
    await assert.rejects(scene.plan(successor), ({ message }: Error) => !message.includes('stack rm'))
    await down(scene)
    const advice = `the stack shop is down, but keeps this ${claim}; "essaim stack rm shop" frees it, and keeps the volumes`
    await assert.rejects(scene.plan(successor), RegExp(`${advice}$`))
    await scene.remove('shop_web', 'shop_db')
    assert.equal((await scene.deploy(successor)).State, 'complete')
  })

test('a renamed service learns that --prune gives it the port of its predecessor that is down', async () => {
  const scene = await startShop({ port: 8_080 })
  await down(scene)
  const services = { site: { port: 8_080 }, db: {} }
  await assert.rejects(scene.plan({ services }), /the stack shop is down.*add --prune instead$/)
  const pruning = { ...toRequest({ services, prune: true }), confirmed: [START_STOPPED] }
  assert.equal((await scene.deploy(pruning)).State, 'complete')
})
