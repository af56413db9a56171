import assert from 'node:assert/strict'
import { test } from 'node:test'
import { GitSource } from '../../../proto/gen/objects.ts'
import { GitLoop } from '../../../src/manager/stacks/git/loop.ts'
import { silentLogger } from '../../../src/shared/base/logger.ts'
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
