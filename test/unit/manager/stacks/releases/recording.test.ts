/** The beginning and the end of a stack's history, on a store whose clock the test moves. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ReleaseOrigin } from '../../../../../proto/gen/objects.ts'
import { silentLogger } from '../../../../../src/shared/base/logger.ts'
import { seededRandom } from '../../../../../src/shared/base/random.ts'
import { STACK_LABEL } from '../../../../../src/shared/base/stack-labels.ts'
import { PageQueries } from '../../../../../src/manager/rpc/page-queries.ts'
import { ReleaseLoop } from '../../../../../src/manager/stacks/releases/index.ts'
import { call, serviceSpec, startCluster } from '../../control/cluster.ts'

test('a stack of plain services gets a release, and is forgotten a day after its removal', async (t) => {
  const cluster = await startCluster({ loops: false })
  const { store, clock, control } = cluster
  const usage = { reports: () => new Map() }
  const logs = { logs: () => Promise.resolve() }
  const loop = new ReleaseLoop({
    store,
    clock,
    random: seededRandom(1),
    logger: silentLogger,
    usage,
    logs,
    pages: new PageQueries(clock),
    silenceMs: () => 0,
  })
  t.after(() => loop.stop())
  const originsAfter = async (ms: number): Promise<readonly number[]> => {
    await cluster.settle()
    clock.advance(ms)
    await cluster.settle()
    return store.view((view) => [...view.list('release')].map(({ origin }) => origin))
  }
  await loop.start()
  const annotations = { name: 'shop_web', labels: { [STACK_LABEL]: 'shop' } }
  await control.createService({ spec: serviceSpec('shop_web', { annotations }) }, call)
  assert.deepEqual(await originsAfter(60_000), [ReleaseOrigin.SERVICES])
  await control.removeService({ reference: 'shop_web', force: false }, call)
  await originsAfter(60_000)
  assert.equal((await originsAfter(23 * 3_600_000)).length, 2)
  assert.deepEqual(await originsAfter(2 * 3_600_000), [])
  assert.equal(
    store.view((view) => view.count('releaseContent')),
    0,
  )
})
