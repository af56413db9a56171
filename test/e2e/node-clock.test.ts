// Needs: faketime
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { TestCluster, type TestHost } from '../kit/cluster.ts'
import { FakeTime } from '../kit/fake-time.ts'
import { statusSays } from '../kit/monitoring.ts'
import { createService, IMAGE, untilConditions } from '../kit/unhealthy-nodes.ts'
import { runningTask } from '../kit/volumes.ts'

test('a node with a wrong clock is reported and avoided until the clock is right', async () => {
  await using cluster = await TestCluster.start({ name: 'badclock', hosts: ['m1', 'w1'] })
  const [m1, w1] = cluster.hosts as [TestHost, TestHost]
  const time = new FakeTime(w1)
  await time.install()
  await w1.killDaemon('SIGTERM')
  await w1.startDaemon()
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage(IMAGE)])

  time.shift(600_000)
  await statusSays(m1, /^node-condition: Node w1 has a wrong clock: it is ahead of the other nodes\.$/)
  await createService(m1, 'web', '--replicas=2', IMAGE)
  for (const slot of [1, 2]) assert.equal((await runningTask(cluster, m1, 'web', slot)).host, m1)
  time.shift(0)
  await untilConditions(m1, w1, [])
})
