/**
 * `node rm --force` of a running node, and a node whose disk was copied. Agents and managers are real; the executor and
 * data plane are fake.
 */
import assert from 'node:assert/strict'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { NodeDescription, NodeState, TaskState } from '../../../proto/gen/objects.ts'
import { systemClock } from '../../../src/shared/base/clock.ts'
import type { EssaimError } from '../../../src/shared/base/errors.ts'
import { Faults } from '../../../src/shared/base/faults.ts'
import { systemRandom } from '../../../src/shared/base/ids.ts'
import { silentLogger } from '../../../src/shared/base/logger.ts'
import { ClusterWorker } from '../../../src/daemon/node/agent.ts'
import type { SwarmIdentity } from '../../../src/daemon/node/contract.ts'
import { FakeExecutor } from '../../kit/fake-executor.ts'
import { FakePlane } from '../../kit/fake-plane.ts'
import { CLUSTER_ID, ManagerGroup } from '../../kit/manager-group.ts'
import { until } from '../manager/swarm-nodes.ts'

const LIMIT = { timeout: 120_000 }

/** A node's agent. The test sets its identity, and the node records the notifications that it gets. */
class TestNode implements AsyncDisposable {
  readonly executor = new FakeExecutor()
  readonly plane = new FakePlane()
  readonly worker: ClusterWorker
  readonly removal: Promise<EssaimError>
  readonly #dataRoot: string
  become: (identity: SwarmIdentity | undefined) => void = () => undefined

  constructor(dataRoot: string) {
    this.#dataRoot = dataRoot
    let removed: (error: EssaimError) => void = () => undefined
    this.removal = new Promise((resolve) => {
      removed = resolve
    })
    this.worker = new ClusterWorker(
      {
        faults: new Faults({ clock: systemClock(), logger: silentLogger }),
        swarm: {
          onIdentity: (listener) => {
            this.become = listener
            return () => undefined
          },
          dialAddress: (address) => address,
          noticeManagers: () => undefined,
          noticeCertificate: () => undefined,
          noticeRival: () => undefined,
          noticeRemoval: (error) => removed(error),
        },
        peers: { become: () => Promise.resolve() },
        plane: this.plane,
        clock: systemClock(),
        random: systemRandom,
        logger: silentLogger,
        executor: () => this.executor,
        describeNode: () =>
          Promise.resolve(NodeDescription.fromPartial({ hostname: 'w1', dataPathAddress: '127.0.0.1' })),
      },
      { dataRoot },
    )
    this.worker.follow()
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.worker.stop({ returning: false })
    await rm(this.#dataRoot, { recursive: true, force: true })
  }
}

async function identityOf(group: ManagerGroup, nodeId: string): Promise<SwarmIdentity> {
  const { nodeId: managerId, address } = group.manager(1)
  return {
    nodeId,
    clusterId: CLUSTER_ID,
    role: 'worker',
    credentials: await group.credentials(nodeId, 'worker'),
    managers: [{ nodeId: managerId, address }],
    dataPathAddress: '127.0.0.1',
    advertiseAddress: '127.0.0.1',
  }
}

test(
  'a running node that is removed stops its tasks, reports why, and can join with a new identity',
  LIMIT,
  async () => {
    await using group = await ManagerGroup.start(1)
    await group.addNode('w1')
    await using node = new TestNode(await mkdtemp(join(tmpdir(), 'essaim-removed-')))
    const identity = await identityOf(group, 'w1')
    node.become(identity)
    await group.addTask({ id: 't1', nodeId: 'w1' })
    await group.task('t1', (task) => task?.status?.state === TaskState.RUNNING)

    await group.write((view) => {
      view.remove('node', 'w1')
    })
    assert.equal((await node.removal).code, 'node-removed')
    // Repeating the same identity starts no agent. It is handled after the tasks have ended.
    node.become(identity)
    await group.addNode('w2')
    node.become(await identityOf(group, 'w2'))
    await group.node('w2', (value) => value?.status?.state === NodeState.READY)
    assert.deepEqual(node.executor.containers, [])
    assert.equal(node.executor.calls.filter((call) => call === 'start t1').length, 1)
  },
)

test('when two machines have the same node identity, one stops and explains the fix', LIMIT, async () => {
  await using group = await ManagerGroup.start(1)
  await group.addNode('w1')
  const identity = await identityOf(group, 'w1')
  await using original = new TestNode(await mkdtemp(join(tmpdir(), 'essaim-original-')))
  original.become(identity)
  await group.node('w1', (value) => value?.status?.state === NodeState.READY)
  await using copy = new TestNode(await mkdtemp(join(tmpdir(), 'essaim-copy-')))
  copy.become(identity)
  const both = [original.worker, copy.worker]
  await until(
    'one has given way',
    () => Promise.resolve(both.filter(({ failure }) => failure.startsWith('another machine has the identity'))),
    ({ length }) => length === 1,
  )
  await until(
    'the other has the session',
    () => Promise.resolve(both.find(({ failure }) => failure === '')?.worker?.manager()),
    (manager) => manager !== undefined,
  )
})
