/** In a new stack, a named volume is one directory. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { listSplitVolumes } from '../../../../../src/manager/volumes/directories.ts'
import { ReleaseScene, type ServiceSketch } from '../../../../sim/release-scene.ts'
import { volumeWorkers } from '../../../../sim/volume-worker.ts'

const RUNS = process.env['ESSAIM_TEST_RUNS']
const OPTIONS = { endOnFailure: true, ...(RUNS === undefined ? { numRuns: 8, seed: 1 } : { numRuns: Number(RUNS) }) }

const sketches = fc.record({
  uploads: fc.subarray(['shop_a', 'shop_b', 'shop_c', 'shop_d'], { minLength: 1, maxLength: 2 }),
  replicas: fc.constantFrom(1, 2, 3),
  constraint: fc.constantFrom('', '', 'node.hostname==w2', 'node.hostname!=w1'),
  waits: fc.boolean(),
})

test('however services share volumes, and in whichever order they start, each volume exists once', () =>
  fc.assert(
    fc.property(fc.array(sketches, { minLength: 3, maxLength: 5 }), async (all) => {
      const entries = all.map(({ waits, ...sketch }, index): [string, ServiceSketch] => [
        `s${index}`,
        { ...sketch, needs: waits && index > 0 ? { [`s${index - 1}`]: 'HEALTHY' } : {} },
      ])
      const scene = await ReleaseScene.start(1, volumeWorkers())
      assert.equal((await scene.deploy({ services: Object.fromEntries(entries) })).State, 'complete')
      const names = [...scene.view.list('volume')].map(({ name }) => name)
      assert.deepEqual(names.sort(), [...new Set(all.flatMap(({ uploads }) => uploads))].sort())
    }),
    OPTIONS,
  ))

test("global services, templates and constraints keep Swarm's meaning, and are no problem", async () => {
  const scene = await ReleaseScene.start(1, volumeWorkers())
  const services = {
    agent: { replicas: 'global', uploads: ['shop_state'] },
    member: { replicas: 2, uploads: ['shop_{{.Task.Slot}}'] },
    east: { constraint: 'node.hostname==w1', uploads: ['shop_files'] },
    west: { constraint: 'node.hostname==w2', uploads: ['shop_files'] },
  } as const
  assert.equal((await scene.deploy({ services })).State, 'complete')
  assert.equal(scene.view.byName('volume', 'shop_state').length, scene.cluster.workers.length)
  assert.equal(scene.view.byName('volume', 'shop_files').length, 2)
  assert.equal(new Set(scene.tasks('shop_member').map(({ nodeId }) => nodeId)).size, 2)
  assert.deepEqual(listSplitVolumes(scene.view), [])
})

test("a stack of an earlier build keeps Swarm's meaning, and its split data is found", async () => {
  const scene = await ReleaseScene.start(1, volumeWorkers())
  const deploy = (replicas: number) => scene.deploy({ services: { web: { replicas, uploads: ['shop_media'] } } })
  await deploy(1)
  await scene.write((view) => view.update('service', { ...scene.service('shop_web')!, joinsVolumes: undefined }))
  await deploy(2)
  assert.equal(listSplitVolumes(scene.view)[0]?.length, 2)
  await deploy(1)
  assert.deepEqual(listSplitVolumes(scene.view), [])
})
