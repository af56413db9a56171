/** The cheapest real case of bin packing, for CI. bin-packing.test.ts has the others. */
// Runs alone: a node must get the CPU in time to react to the use of memory.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { CurrentUsage } from '../../src/shared/api-types/routes/metrics.ts'
import { eventually, TestCluster } from '../kit/cluster.ts'
import { memoryForContainers } from '../kit/greedy.ts'
import { createScript, holding, MEMORY_IMAGE } from '../kit/memory-users.ts'
import { nodeIdOf, settledTasks, tasksOf } from '../kit/service-tasks.ts'

test('replicas without a reservation are spread, but not to a node that is too small for their measured use', async () => {
  await using cluster = await TestCluster.start({
    name: 'e2fit',
    hosts: ['large', 'small'],
    flags: memoryForContainers(100),
  })
  const large = cluster.host('large')
  await large.killDaemon('SIGTERM')
  await large.startDaemon(memoryForContainers(1_000))
  await cluster.formSwarm(['large'])
  await cluster.importDemoImage(MEMORY_IMAGE)
  await large.docker('node', 'update', '--availability=pause', 'small')
  await createScript(large, 'heavy', holding(150))
  await createScript(large, 'light', holding(1))
  await eventually('an estimate of each service', async () => {
    const { Services } = (await large.api('GET', '/metrics/current')).body as CurrentUsage
    const estimateOf = (name: string): number => Services.find(({ Name }) => Name === name)?.Estimate?.Memory ?? 0
    return estimateOf('heavy') > 150 * 2 ** 20 && estimateOf('light') > 0
  })

  await large.docker('node', 'update', '--availability=active', 'small')
  const largeId = await nodeIdOf(large)
  for (const [service, expected] of Object.entries({ heavy: 2, light: 1 })) {
    await large.docker('service', 'scale', '--detach', `${service}=2`)
    const running = await settledTasks(large, service, 2)
    assert.equal(running.filter(({ NodeID }) => NodeID === largeId).length, expected, service)
    assert.equal((await tasksOf(large, service)).length, 2, 'no task was replaced')
  }
})
