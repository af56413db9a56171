/** Many kills in one container take the whole container only if its processes are small. */
// Runs alone: a node must get the CPU in time to react to the use of memory.
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { TestCluster } from '../kit/cluster.ts'
import { memoryForContainers } from '../kit/greedy.ts'
import { BURST, createScript, findContainer, holding, MEMORY_IMAGE, SETTLE_MS } from '../kit/memory-users.ts'

test('a service survives five scripts that fill its node at the same time', async () => {
  await using cluster = await TestCluster.start({ name: 'lrunaway', hosts: ['m1'], flags: memoryForContainers(400) })
  const m1 = cluster.host('m1')
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage(MEMORY_IMAGE)])
  await createScript(m1, 'web', holding(10))
  const container = await findContainer(m1, 'web')
  await delay(SETTLE_MS)

  const runScript = () => assert.rejects(m1.docker('exec', container, 'sh', '-c', BURST), /137/)
  await Promise.all(Array.from({ length: 5 }, runScript))
  assert.match(await m1.docker('top', container), /dd if=/)
})
