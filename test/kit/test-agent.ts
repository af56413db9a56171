/** A real worker with a fake executor and a fake data plane, in a directory of its own. */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { NodeDescription } from '../../proto/gen/objects.ts'
import { systemClock } from '../../src/shared/base/clock.ts'
import { Faults } from '../../src/shared/base/faults.ts'
import { systemRandom } from '../../src/shared/base/ids.ts'
import { silentLogger } from '../../src/shared/base/logger.ts'
import { createWorker, taskLogs, type NodeWorker } from '../../src/worker/index.ts'
import { FakeExecutor, type FakeBehaviour } from './fake-executor.ts'
import { FakePlane } from './fake-plane.ts'
import type { ManagerGroup } from './manager-group.ts'

export class TestAgent implements AsyncDisposable {
  readonly nodeId: string
  readonly executor: FakeExecutor
  readonly plane = new FakePlane()
  readonly worker: NodeWorker
  readonly #dataRoot: string

  private constructor(
    nodeId: string,
    dataRoot: string,
    executor: FakeExecutor,
    worker: (agent: TestAgent) => NodeWorker,
  ) {
    this.nodeId = nodeId
    this.#dataRoot = dataRoot
    this.executor = executor
    this.worker = worker(this)
  }

  /** `managers` has the numbers of the managers that the agent knows at first. Default: all. */
  static async start(
    group: ManagerGroup,
    nodeId: string,
    options: {
      readonly managers?: readonly number[]
      readonly behaviour?: FakeBehaviour
      readonly dataRoot?: string
      readonly thread?: boolean
      readonly executor?: FakeExecutor
    } = {},
  ): Promise<TestAgent> {
    const credentials = await group.credentials(nodeId, 'worker')
    const dataRoot = options.dataRoot ?? (await mkdtemp(join(tmpdir(), 'essaim-agent-')))
    const chosen = options.managers?.map((number) => group.manager(number)) ?? group.managers
    const executor = options.executor ?? new FakeExecutor(options.behaviour)
    const agent = new TestAgent(nodeId, dataRoot, executor, (self) =>
      createWorker(
        {
          plane: self.plane,
          credentials: { current: () => credentials, renew: () => undefined },
          clock: systemClock(),
          random: systemRandom,
          logger: silentLogger,
          faults: new Faults({ clock: systemClock(), logger: silentLogger }),
          executor: () => executor,
          features: [taskLogs],
          describeNode: () =>
            Promise.resolve(
              NodeDescription.fromPartial({
                hostname: nodeId,
                platform: { os: 'linux', architecture: 'x86_64' },
                dataPathAddress: '127.0.0.1',
              }),
            ),
        },
        {
          nodeId,
          dataRoot,
          managers: chosen.map((manager) => ({ nodeId: manager.nodeId, address: manager.address })),
          ...(options.thread === true
            ? { heartbeatThread: new URL('../../src/worker/agent/heartbeat-thread.ts', import.meta.url) }
            : {}),
        },
      ),
    )
    await agent.worker.start()
    return agent
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.worker.stop()
    await rm(this.#dataRoot, { recursive: true, force: true })
  }
}
