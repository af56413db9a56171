/** Managers refuse the old certificate of a demoted node. That must not keep one that was away from catching up. */
import { test } from 'node:test'
import { NodeRole } from '../../proto/gen/objects.ts'
import { TestSwarm, until, type TestNode } from '../integration/manager/swarm-nodes.ts'

test('a manager that knows only of a demotion follows that node when it leads again', async () => {
  await using swarm = new TestSwarm({ agents: true })
  const one = await swarm.add()
  const two = await swarm.add()
  const stale = await swarm.add()
  const former = await swarm.add()
  const becomes = async (node: TestNode, role: NodeRole, managers: number): Promise<void> => {
    await two.setRole(node.id, role)
    await until(
      `${managers} managers vote`,
      () => two.status(),
      ({ managerState }) => managerState?.managerCount === managers,
    )
  }
  await one.init()
  const { manager } = await one.tokens()
  for (const node of [two, stale, former]) await node.join(one, manager)
  await becomes(former, NodeRole.MANAGER, 4)
  await becomes(former, NodeRole.WORKER, 3)
  await until(
    'the demotion is known',
    () => former.status(),
    () => former.swarm.identity()?.role === 'worker',
  )
  await stale.stopDaemon()
  await becomes(former, NodeRole.MANAGER, 4)
  await becomes(one, NodeRole.WORKER, 3)
  await until(
    'the change has arrived',
    () => former.status(),
    ({ managerState }) => managerState?.managerCount === 3,
  )
  await two.stopDaemon()
  await stale.start()
  await until(
    'it follows',
    () => stale.nodes(),
    (nodes) => nodes.some((node) => node.id === former.id && node.manager?.leader === true),
  )
})
