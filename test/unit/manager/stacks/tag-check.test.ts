/** The leader's daily check for tags that have moved. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Cluster, Service, StackTags } from '../../../../proto/gen/objects.ts'
import { TagLoop } from '../../../../src/manager/stacks/tags/index.ts'
import { unavailable } from '../../../../src/shared/base/errors.ts'
import { FEATURE_LEVEL } from '../../../../src/shared/base/feature-level.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import { IMAGE_LABEL } from '../../../../src/shared/base/stack-labels.ts'
import { digestIn } from '../../../../src/shared/syntax/image-reference.ts'
import { at, toDesired } from '../../../sim/tag-scene.ts'
import { Leader } from '../automation/leader.ts'

const { services: SERVICES } = toDesired({
  web: { image: at('app:1', 1) },
  worker: { image: at('app:1', 1), login: 'secret' },
  db: { image: at('postgres:17', 2) },
  fixed: { image: at('fixed:1', 1), labels: { [IMAGE_LABEL]: at('fixed:1', 1) } },
  updated: { image: at('updated:1', 1), labels: { 'essaim.update': '5m' } },
  built: { image: at('build.invalid/shop/built:1', 1) },
})

/** Starts only this loop. Every tag points to version 2. */
async function start(cluster: Parameters<typeof Cluster.fromPartial>[0] = {}) {
  const { store, clock } = new Leader()
  await store.update((view) => {
    view.create('cluster', Cluster.fromPartial({ id: 'c', featureLevel: FEATURE_LEVEL, ...cluster }))
    for (const { name, spec } of SERVICES) view.create('service', { ...Service.create({ id: name }), spec })
    for (const id of ['shop', 'typo']) view.create('stackTags', StackTags.fromPartial({ id, records: [{}] }))
  })
  const registry = {
    requests: [] as string[],
    isDown: false,
    async digestOf(tag: string, login: string): Promise<string> {
      registry.requests.push(`${tag} ${login}`.trim())
      if (registry.isDown) throw unavailable('tag-query', 'down')
      return digestIn(at(tag, 2))
    },
  }
  const loop = new TagLoop({ store, clock, logger: silentLogger, registry })
  await loop.start()
  return {
    store,
    registry,
    listNewer: () => store.view(loop.listNewerImages).flatMap(({ images }) => images),
    async passHours(hours: number): Promise<void> {
      for (let hour = 0; hour < hours; hour += 1) await clock.advance(3_600_000)
    },
    [Symbol.asyncDispose]: () => loop.stop(),
  }
}

test('the leader asks for each tag once a day, and keeps its result while the registry is down', async () => {
  await using leader = await start()
  await leader.passHours(23)
  assert.deepEqual(leader.registry.requests.toSorted(), ['app:1 secret', 'postgres:17'])
  assert.deepEqual(leader.listNewer(), ['app:1'])
  leader.registry.isDown = true
  await leader.passHours(24)
  assert.equal(leader.registry.requests.length, 4)
  assert.deepEqual(leader.listNewer(), ['app:1'])
})

test('no registry is asked if the check is off, but the pull of a stack that was never deployed expires', async () => {
  await using leader = await start({ spec: { noImageCheck: true } })
  const listStacks = () => leader.store.view((view) => [...view.list('stackTags')].map(({ id }) => id))
  await leader.passHours(23)
  assert.deepEqual(listStacks(), ['shop', 'typo'])
  await leader.passHours(48)
  assert.deepEqual(listStacks(), ['shop'])
  assert.deepEqual(leader.registry.requests, [])
})
