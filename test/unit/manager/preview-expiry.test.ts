import assert from 'node:assert/strict'
import { test } from 'node:test'
import { GitSource, Service } from '../../../proto/gen/objects.ts'
import { GitLoop } from '../../../src/manager/stacks/git/loop.ts'
import { silentLogger } from '../../../src/shared/base/logger.ts'
import { STACK_LABEL } from '../../../src/shared/base/stack-labels.ts'
import { ManualClock } from '../../kit/manual-clock.ts'
import { jumpClock, YEAR_MS } from '../../kit/wrong-date.ts'
import { memoryStore } from './control/cluster.ts'

const EXPIRE_MS = 600_000

test('a preview expires at its real age, although the clock is a year ahead', async (t) => {
  const clock = new ManualClock(Date.UTC(2030, 0))
  const store = memoryStore(clock)
  const branches = [{ name: 'fix', stack: 'shop-fix', head: 'a', commit: 'a', handledAtMs: clock.wallMs() }]
  const source = GitSource.create({ id: 'shop', branches, previews: { pattern: '*', limit: 1, expireMs: EXPIRE_MS } })
  await store.update((view) => view.create('gitSource', source))
  const isKept = () => store.view((view) => view.get('gitSource', 'shop')?.branches[0]?.stack === 'shop-fix')
  const loop = new GitLoop({ store, clock, logger: silentLogger })
  t.after(() => loop.stop())
  using _ahead = jumpClock(clock, YEAR_MS)
  await loop.start()
  await clock.advance(EXPIRE_MS / 2)
  assert.equal(isKept(), true)
  await clock.advance(EXPIRE_MS)
  assert.equal(isKept(), false)
})

test('a preview that is awake stays, unless a failed release has left its service', async (t) => {
  const clock = new ManualClock(Date.UTC(2030, 0))
  const store = memoryStore(clock)
  const commit = { head: 'a', commit: 'a', handledAtMs: clock.wallMs() }
  const branches = ['good', 'failed'].map((name) => ({ ...commit, name, stack: `shop-${name}` }))
  await store.update((view) => {
    const previews = { pattern: '*', limit: 2, expireMs: EXPIRE_MS }
    view.create('gitSource', GitSource.create({ id: 'shop', branches, previews }))
    for (const { name, stack } of branches) {
      const spec = { annotations: { name: `${stack}_web`, labels: { [STACK_LABEL]: stack } } }
      const awake = { id: name, spec, scaling: { replicas: 1 }, endpoint: { routed: true } }
      view.create('service', Service.fromPartial({ ...awake, unverified: name === 'failed' ? {} : undefined }))
    }
  })
  const loop = new GitLoop({ store, clock, logger: silentLogger })
  t.after(() => loop.stop())
  await loop.start()
  await clock.advance(2 * EXPIRE_MS)
  assert.deepEqual(
    store.view((view) => [...view.list('service')].map(({ id }) => id)),
    ['good'],
  )
})
