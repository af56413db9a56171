import assert from 'node:assert/strict'
import { test } from 'node:test'
import { findNameOn, isVolumeOf, mountsVolume, toUser } from '../../../../src/manager/volumes/mounts.ts'
import { node, service, storeWith, volume } from './world.ts'

const NUMBERS = Array.from({ length: 80 }, (_, index) => index)

/** Returns the first slot of a service. Each expansion of a template reads its labels once. */
function countExpansions(sources: readonly string[]) {
  const counter = { expansions: 0 }
  const serviceAnnotations = {
    name: 'app',
    get labels() {
      counter.expansions += 1
      return {}
    },
  }
  return { counter, user: { ...toUser(service('app', { sources }), 1), serviceAnnotations } }
}

test("the name of a mount's volume needs one expansion, however many volumes the node has", async () => {
  const store = await storeWith({ volumes: NUMBERS.map((number) => volume(`app-${number}@a`, { app: [1] })) })
  const source = '{{.Service.Name}}-7'
  const { counter, user } = countExpansions([source])
  const name = store.view((view) => findNameOn(view, user, source, node('a')))
  assert.deepEqual([name, counter.expansions], ['app-7', 1])
})

test("a volume is found among a slot's mounts without expanding the others", () => {
  const { counter, user } = countExpansions(NUMBERS.map((number) => `app.path${number}.{{.Task.Slot}}`))
  assert.deepEqual([mountsVolume(user, volume('app.path79.1@a')), counter.expansions], [true, 1])
})

test('a volume is found although its template trims the text before it, or its node has a new name', async () => {
  const user = toUser(service('app'), 1)
  assert.ok(isVolumeOf('data {{- .Task.Slot}}', user, volume('data1@a')))
  const store = await storeWith({ volumes: [volume('data-old@a', { app: [1] }, { hostname: 'old' })] })
  const name = store.view((view) => findNameOn(view, user, 'data-{{.Node.Hostname}}', node('a')))
  assert.equal(name, 'data-old')
})
