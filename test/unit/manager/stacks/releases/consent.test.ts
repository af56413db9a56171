/** A token accepts the risks that were shown, and nothing else. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { withContainer } from '../../../../../src/manager/stacks/releases/model/specs.ts'
import { ReleaseScene, toRequest } from '../../../../sim/release-scene.ts'

const REFUSAL = { code: 'not-confirmed' }
const HOSTS = ['a', 'b', 'c']

function toSite(hosts: readonly string[], { name = 'shop', image = 'app:1' } = {}) {
  const rules = hosts.map((host) => [`traefik.http.routers.${name}-${host}.rule`, `Host(\`${host}.${name}\`)`] as const)
  const labels = { ...Object.fromEntries(rules), [`traefik.http.services.${name}.loadbalancer.server.port`]: '80' }
  return toRequest({ name, services: { web: { image, labels } } })
}

test('a token fits only its own stack and its own risks, at any time', async () => {
  const scene = await ReleaseScene.start()
  for (const name of ['shop', 'blog']) await scene.deploy(toSite(HOSTS, { name }))
  const edit = fc.record({ name: fc.constantFrom('shop', 'blog'), hosts: fc.subarray(HOSTS, { maxLength: 2 }) })
  await fc.assert(
    fc.property(edit, edit, async (shown, sent) => {
      const { Token = '' } = await scene.plan(toSite(shown.hosts, shown))
      await scene.run(1_000)
      const request = { ...toSite(sent.hosts, sent), confirmed: [Token] }
      if (JSON.stringify(shown) === JSON.stringify(sent)) assert.equal((await scene.plan(request)).Token, '')
      else await assert.rejects(scene.begin(request), REFUSAL)
    }),
  )
})

test('a refusal, which is all that a stack from git shows, lists the effects under the heading of their risk', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy(toSite(HOSTS))
  const message = /--confirm \w+:\nSomething that works now would stop working:\n- .*b\.shop\n- .*c\.shop$/
  await assert.rejects(scene.begin(toSite(['a'])), { ...REFUSAL, message })
})

test('a token that is left in a script does not accept the same risk again', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy(toSite(['a', 'b']))
  const accepted = await scene.accept(toSite(['a']), 'lost-domain:b.shop')
  await scene.deploy(accepted)
  await scene.deploy({ ...toSite(['a', 'b']), confirmed: accepted.confirmed })
  await assert.rejects(scene.begin(accepted), REFUSAL)
})

test("a token outlasts the record of an earlier change by Docker's client", async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy(toSite(['a', 'b']))
  await scene.update('shop_web', (spec) => withContainer(spec, { args: ['changed'] }))
  const accepted = await scene.accept(toSite(['a']), 'lost-domain:b.shop')
  await scene.run(120_000)
  assert.partialDeepStrictEqual(await scene.history(), [{ Origin: 'services', State: 'complete' }])
  assert.equal((await scene.deploy(accepted)).State, 'complete')
})

test('a token stays valid for a retry', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy(toSite(HOSTS))
  const accepted = await scene.accept(toSite(['a', 'b'], { image: 'app:2' }), 'lost-domain:c.shop')
  assert.equal((await scene.end(await scene.cancel(await scene.begin(accepted)))).State, 'cancelled')
  await assert.rejects(scene.begin({ ...toSite(['a']), confirmed: accepted.confirmed }), REFUSAL)
  assert.equal((await scene.deploy(accepted)).State, 'complete')
})

test('the id of a risk is an error, even if nothing is at risk', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy(toSite(['a', 'b']))
  const confirmed = ['lost-domain:b.shop']
  await assert.rejects(scene.begin({ ...toSite(['a']), confirmed }), REFUSAL)
  await assert.rejects(scene.begin({ ...toSite(HOSTS), confirmed }), { code: 'bad-consent' })
})

test('a refusal that cannot list all risks has no token', async () => {
  const scene = await ReleaseScene.start()
  await scene.deploy(toSite(Array.from({ length: 50 }, (_, number) => `${'a'.repeat(50)}${number}`)))
  await assert.rejects(scene.begin(toSite([])), { ...REFUSAL, message: /in the plan need its token$/, facts: {} })
})
