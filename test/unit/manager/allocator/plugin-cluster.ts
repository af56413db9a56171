/** A manager in memory whose allocator reaches an IPAM plugin without sockets, so that tests control every response. */
import { IpamAnswer, IpamQuery_Method as Method, type IpamQuery } from '../../../../proto/gen/control.ts'
import { NetworkSpec, TaskState, type Network, type Service, type Task } from '../../../../proto/gen/objects.ts'
import { messageOf } from '../../../../src/shared/base/errors.ts'
import { FEATURE_LEVEL } from '../../../../src/shared/base/feature-level.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import { createAllocator, IpamQueries } from '../../../../src/manager/allocator/index.ts'
import type { LeaderLoop } from '../../../../src/manager/store/index.ts'
import { AddressPlugin } from '../../../kit/address-plugin.ts'
import { call, serviceSpec, startCluster, type TestCluster } from '../control/cluster.ts'
import { makeNode } from '../scheduler/builders.ts'

type NetworkChanges = Parameters<typeof NetworkSpec.fromPartial>[0]
type Reply = Partial<IpamAnswer>

const METHODS = ['RequestPool', 'ReleasePool', 'RequestAddress', 'ReleaseAddress']
export const DOWN = (): Reply => ({ error: 'the plugin accepts no connection' })

export class PluginCluster {
  readonly cluster: TestCluster
  plugin = new AddressPlugin()
  /** Responds instead of the plugin, unless it returns undefined. */
  fault: ((query: IpamQuery) => Reply | Promise<Reply> | undefined) | undefined
  readonly #ipam: IpamQueries
  readonly #allocator: LeaderLoop

  private constructor(cluster: TestCluster) {
    const { store, clock } = cluster
    this.cluster = cluster
    this.#ipam = new IpamQueries(clock)
    this.#allocator = createAllocator({ store, clock, logger: silentLogger, ipam: this.#ipam })
    const write = async (query: IpamQuery): Promise<void> => {
      const reply = await (this.fault?.(query) ?? this.respond(query))
      await this.#ipam.respond(IpamAnswer.fromPartial({ ...reply, id: query.id }))
    }
    void this.#ipam.watch({}, { write }, { ...call, signal: new AbortController().signal })
  }

  static async start(): Promise<PluginCluster> {
    const started = new PluginCluster(await startCluster({ loops: false }))
    await started.cluster.store.update((view) =>
      view.update('cluster', { ...view.cluster()!, featureLevel: FEATURE_LEVEL }),
    )
    await started.#allocator.start()
    await started.cluster.addNode(makeNode('n1'))
    return started
  }

  /** Returns the plugin's own response. */
  respond({ method, poolId, subnet, address, options }: IpamQuery): Reply {
    const body = { AddressSpace: 'site', PoolID: poolId, Pool: subnet, Address: address, Options: options }
    try {
      const reply = this.plugin.methods[`IpamDriver.${METHODS[method]!}`]!(body) as Record<string, string>
      if (method === Method.REQUEST_POOL) return { poolId: reply['PoolID']!, subnet: reply['Pool']!, needsReplay: true }
      return method === Method.REQUEST_ADDRESS ? { address: reply['Address']!.replace('/24', '') } : {}
    } catch (error) {
      return { error: messageOf(error), refused: true }
    }
  }

  async changeLeader(): Promise<void> {
    await this.#allocator.stop()
    await this.#allocator.start()
    await this.cluster.settle()
  }

  /** Lets the longest backoff pass. */
  async wait(delayMs = 30_000): Promise<void> {
    this.cluster.clock.advance(delayMs)
    await this.cluster.settle()
  }

  /** Ends the fault, and waits for the next retry. */
  async heal(): Promise<void> {
    this.fault = undefined
    await this.wait()
  }

  async addNetwork(name: string, changes: NetworkChanges = {}): Promise<Network> {
    const ipam = { driver: { name: 'lan' }, ...changes.ipam }
    const spec = NetworkSpec.fromPartial({ annotations: { name }, ...changes, ipam })
    await this.cluster.control.createNetwork({ spec }, call)
    await this.cluster.settle()
    return this.network(name)
  }

  async addService(name: string, ...networks: readonly string[]): Promise<Service> {
    const runtime = { $case: 'container', value: { image: 'busybox' } } as const
    const spec = serviceSpec(name, { task: { runtime, networks: networks.map((target) => ({ target })) } })
    await this.cluster.control.createService({ spec }, call)
    await this.cluster.settle()
    return this.cluster.store.view((view) => view.byName('service', name)[0]!)
  }

  /** Returns the task's id. */
  async addTask(service: Service): Promise<string> {
    const { id } = await this.cluster.addTask(service, 1)
    await this.cluster.settle()
    return id
  }

  async remove(kind: 'service' | 'network' | 'task' | 'node', id: string): Promise<void> {
    await this.cluster.store.update((view) => view.remove(kind, id))
    await this.cluster.settle()
  }

  async report(id: string, state: TaskState): Promise<void> {
    await this.cluster.store.update((view) => {
      const task = view.get('task', id)!
      view.update('task', { ...task, nodeId: 'n1', status: { ...task.status!, state } })
    })
    await this.cluster.settle()
  }

  network(name: string): Network {
    return this.cluster.store.view((view) => view.byName('network', name)[0]!)
  }

  /** Returns a task's addresses, or its error while it has none. */
  shown(id: string): string {
    const { networks, status } = this.cluster.store.view((view) => view.get('task', id) as Task)
    return status?.state === TaskState.NEW ? status.error : networks.flatMap(({ addresses }) => addresses).join()
  }
}
