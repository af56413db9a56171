/** Complete managers with a fake clock, network and disk. They need no process, socket or wall clock. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { CAService } from '../../../proto/gen/ca.ts'
import { ControlService } from '../../../proto/gen/control.ts'
import { MembershipService } from '../../../proto/gen/membership.ts'
import {
  ConfigSpec,
  Node,
  Maintenance,
  NodeAvailability,
  NodeDescription,
  NodeRole,
  NodeState,
  type Cluster,
} from '../../../proto/gen/objects.ts'
import { FEATURE_LEVEL, OLDEST_LEVEL } from '../../../src/shared/base/feature-level.ts'
import { systemRandom } from '../../../src/shared/base/ids.ts'
import { silentLogger } from '../../../src/shared/base/logger.ts'
import { seededRandom } from '../../../src/shared/base/random.ts'
import { createRequest, createRoot, rootSigner, type RootMaterial } from '../../../src/manager/ca/authority.ts'
import { createManager, type Manager, type ManagerOptions } from '../../../src/manager/index.ts'
import { completeSpec, newCluster, newFirstNode } from '../../../src/manager/membership/index.ts'
import type { Member, RaftStart } from '../../../src/manager/raft/contract.ts'
import { updateEach, MAX_TRANSACTION_CHANGES } from '../../../src/manager/store/index.ts'
import { createFaults } from '../../kit/basics.ts'
import { createLocalRaftNode } from '../../kit/local-raft.ts'
import { MemoryNetwork } from '../../kit/memory-network.ts'
import {
  RotatingCredentials,
  unavailableManager,
  type RpcCaller,
  type ManagerCaller,
  type MountedService,
  type ServiceDefinitionOf,
} from './composition-parts.ts'
import { SimClock } from '../../sim/clock.ts'
import { SimDisk } from '../../sim/disk.ts'

type Method = ServiceDefinitionOf[string]

/** In fake time, which runs far ahead while a real signature is computed. */
const TIMEOUT_MS = 1_200_000

class Group implements ManagerCaller {
  readonly clock = new SimClock()
  readonly managers = new Map<string, Manager>()
  readonly removed: string[] = []
  readonly #network = new MemoryNetwork(this.clock)
  readonly #random = seededRandom(7)

  newDisk(): SimDisk {
    return new SimDisk({ clock: this.clock, random: this.#random, latencyMs: () => 1 })
  }

  make(
    self: Member,
    start: RaftStart,
    options: Pick<ManagerOptions, 'seed' | 'demoteOthers' | 'firstNode'> = {},
    disk = this.newDisk(),
  ): Manager {
    const manager = createManager(
      {
        clock: this.clock,
        random: this.#random,
        logger: silentLogger,
        faults: createFaults(),
        credentials: new RotatingCredentials({ ca: '', certificate: '', privateKey: '' }),
        managers: this,
        relay: unavailableManager,
        events: { onFatal: (error) => assert.fail(error), onRemoved: () => void this.removed.push(self.nodeId) },
        createRaft: (stateMachine, events) =>
          createLocalRaftNode(
            { self, start, keys: { current: new Uint8Array(32).fill(1) }, segmentBytes: 64 << 10 },
            {
              clock: this.clock,
              random: seededRandom(self.raftId),
              logger: silentLogger,
              disk: disk.mount(),
              transport: this.#network.transport(self),
              stateMachine,
              events,
              defer: (action) => queueMicrotask(action),
            },
          ),
      },
      { nodeId: self.nodeId, clusterId: 'c1', address: self.address, ...options },
    )
    this.managers.set(self.address, manager)
    return manager
  }

  /** Calls another manager's handler directly, as its gRPC server would. */
  call(address: string, method: Method, request: unknown, caller: RpcCaller): Promise<unknown> {
    const manager = this.managers.get(address)
    if (!manager) return Promise.reject(new Error(`no manager at ${address}`))
    return manager.leaderProxy.serve(
      method,
      request,
      { caller, forwardedBy: 'x', signal: new AbortController().signal },
      () => handle(manager, method, request, caller),
    )
  }

  /** A new node with a manager's certificate. */
  async admit(one: Manager): Promise<Extract<RpcCaller, { readonly kind: 'node' }>> {
    const tokens = one.store.view((view) => view.cluster()?.rootCa?.joinTokens)
    const { csrPem } = await createRequest()
    const { nodeId } = await this.ask<{ readonly nodeId: string }>(
      one,
      CAService.issueCertificate,
      { csrPem, token: tokens?.manager, availability: 0 },
      { kind: 'anonymous', address: '10.0.0.2:1' },
    )
    return { kind: 'node', nodeId, role: 'manager', address: '10.0.0.2:1' }
  }

  /** Joins a second manager as a voter. */
  async joined(one: Manager, first: Member, joiner: Extract<RpcCaller, { readonly kind: 'node' }>): Promise<Manager> {
    const reply = await this.ask<{ readonly raftId: number }>(one, MembershipService.join, joinRequest, joiner)
    assert.equal(reply.raftId, 2)
    const two = this.make(member(2, joiner.nodeId), { mode: 'join', peers: [first] })
    await this.settle(two.start())
    await this.until('it votes', () => one.raft.status().members.filter(({ voter }) => voter).length === 2)
    return two
  }

  close(): void {
    this.managers.clear()
  }

  /** Calls a manager, and advances the clock until it responds. */
  async ask<T>(manager: Manager, method: Method, request: unknown, caller: RpcCaller = { kind: 'local' }): Promise<T> {
    const reply = manager.leaderProxy.serve(method, request, { caller, signal: new AbortController().signal }, () =>
      handle(manager, method, request, caller),
    )
    return this.settle(reply) as Promise<T>
  }

  async settle<T>(promise: Promise<T>): Promise<T> {
    let done = false
    promise.then(
      () => (done = true),
      () => (done = true),
    )
    await this.clock.runUntil(() => done, TIMEOUT_MS)
    return promise
  }

  until(what: string, fits: () => boolean): Promise<void> {
    return this.clock.runUntil(fits, TIMEOUT_MS).then(() => assert.ok(fits(), what))
  }
}

function handle(manager: Manager, method: Method, request: unknown, caller: RpcCaller): Promise<unknown> {
  for (const service of [manager.control, ...manager.services] satisfies MountedService[]) {
    for (const [name, known] of Object.entries(service.definition)) {
      if (known.path !== method.path) continue
      const handler = service.handlers[name] as unknown as (request: unknown, call: object) => Promise<unknown>
      return handler(request, { caller, signal: new AbortController().signal })
    }
  }
  return Promise.reject(new Error(`${method.path} is not served`))
}

const joinRequest = { address: '10.0.0.2:2377', raftPort: 7946, previousRaftId: 0, featureLevel: FEATURE_LEVEL }

const member = (raftId: number, nodeId: string): Member => ({
  raftId,
  nodeId,
  address: `10.0.0.${String(raftId)}:2377`,
  raftPort: 7946,
})

async function seedOf(self: Member, root: RootMaterial): Promise<{ readonly cluster: Cluster; readonly node: Node }> {
  const signer = await rootSigner({ random: systemRandom, nowMs: () => 0 }, root)
  const certificatePem = await signer.sign(
    (await createRequest()).csrPem,
    { nodeId: self.nodeId, role: 'manager', clusterId: 'c1' },
    3_600_000,
  )
  const place = { defaultAddressPool: [], subnetSize: 0, dataPathPort: 0 }
  const material = { rootCertificatePem: root.certificatePem, rootKeyPem: root.keyPem }
  return {
    // The state after an upgrade from the previous release.
    cluster: {
      ...newCluster({ clusterId: 'c1', spec: completeSpec(undefined), ...material, ...place }, systemRandom),
      featureLevel: FEATURE_LEVEL - 1,
    },
    node: {
      ...newFirstNode({
        nodeId: self.nodeId,
        certificatePem,
        raftId: self.raftId,
        address: self.address,
        availability: NodeAvailability.ACTIVE,
      }),
      description: NodeDescription.fromPartial({ featureLevel: FEATURE_LEVEL }),
    },
  }
}

describe('managers, composed', () => {
  test('managers create a cluster, add a manager, and change the leader when it is demoted', async () => {
    const group = new Group()
    const root = await createRoot({ random: systemRandom }, group.clock.wallMs())
    const first = member(1, 'm1')
    const one = group.make(first, { mode: 'bootstrap' }, { seed: await seedOf(first, root) })
    await group.settle(one.start())
    await group.until('the first objects are written', () => one.store.view((view) => view.cluster()) !== undefined)

    await group.until(
      'the level that every manager has is in force',
      () => one.store.view((view) => view.cluster()?.featureLevel) === FEATURE_LEVEL,
    )

    const joiner = await group.admit(one)
    const ask = joinRequest
    await assert.rejects(
      group.ask(one, MembershipService.join, { ...ask, featureLevel: FEATURE_LEVEL - 1 }, joiner),
      /too old for the swarm/,
    )
    const two = await group.joined(one, first, joiner)

    // The follower forwards the call to the leader.
    const node = await group.ask<Node>(two, ControlService.getNode, { reference: 'm1' })
    assert.equal(node.manager?.leader, true)
    const spec = {
      annotations: { name: '', labels: {} },
      availability: NodeAvailability.ACTIVE,
      desiredRole: NodeRole.WORKER,
    }
    await group.ask(two, ControlService.updateNode, { reference: 'm1', version: node.meta?.version ?? 0, spec })
    await group.until('the other leads', () => two.leadership.leader()?.here === true)
    await group.until('the demoted one is out', () => group.removed.includes('m1'))
    await group.until(
      'its next certificate is a worker’s',
      () => two.store.view((view) => view.get('node', 'm1')?.role) === NodeRole.WORKER,
    )
    // Both have the root's key, and the demotion has not replaced it.
    for (const { store } of [one, two])
      assert.equal(
        store.view((view) => view.cluster()?.rootCa?.keyPem),
        root.keyPem,
      )
    await group.settle(Promise.all([one.stop(), two.stop()]))
  })

  test('managers that joined a recovered cluster stay managers when the recovered one leads again', async () => {
    const group = new Group()
    const first = member(1, 'm1')
    const seed = await seedOf(first, await createRoot({ random: systemRandom }, group.clock.wallMs()))
    const one = group.make(first, { mode: 'bootstrap' }, { seed, demoteOthers: true })
    await group.settle(one.start())
    await group.until('the first objects are written', () => one.store.view((view) => view.cluster()) !== undefined)
    const joiner = await group.admit(one)
    const two = await group.joined(one, first, joiner)

    await group.settle(one.raft.transferLeadership(2))
    await group.until('the other leads', () => two.leadership.leader()?.here === true)
    await group.settle(two.raft.transferLeadership(1))
    await group.until('the recovered one leads again', () => one.leadership.leader()?.here === true)
    // This write follows the new leader's own writes.
    await group.ask(one, ControlService.createConfig, {
      spec: ConfigSpec.fromPartial({ annotations: { name: 'after' }, data: Buffer.from('x') }),
    })
    const node = one.store.view((view) => view.get('node', joiner.nodeId))
    assert.equal(node?.spec?.desiredRole, NodeRole.MANAGER)
    assert.equal(node.role, NodeRole.MANAGER)
    await group.settle(Promise.all([one.stop(), two.stop()]))
  })

  test('managers recover a cluster with more nodes than one transaction may change', async () => {
    const group = new Group()
    const lost = member(1, 'm1')
    const restored = member(2, 'm2')
    const seed = await seedOf(lost, await createRoot({ random: systemRandom }, group.clock.wallMs()))
    const disk = group.newDisk()
    const before = group.make(lost, { mode: 'bootstrap' }, { seed }, disk)
    await group.settle(before.start())
    await group.until('the first objects are written', () => before.store.view((view) => view.cluster()) !== undefined)
    const workers = Array.from({ length: MAX_TRANSACTION_CHANGES + 1 }, (_, at) =>
      Node.fromPartial({ id: `w${String(at)}`, spec: {}, status: { state: NodeState.READY } }),
    )
    await group.settle(updateEach(before.store, workers, (view, worker) => view.create('node', worker)))
    await group.settle(before.stop())

    const firstNode = { ...seed.node, id: restored.nodeId }
    const after = group.make(restored, { mode: 'force-new-cluster' }, { demoteOthers: true, firstNode }, disk)
    await group.settle(after.start())
    await group.until('its own node is written', () => after.store.view((view) => view.get('node', 'm2')) !== undefined)
    const others = after.store.view((view) => [...view.list('node')].filter(({ id }) => id !== 'm2'))
    assert.equal(others.length, workers.length + 1)
    assert.deepEqual(new Set(others.map(({ status }) => status?.state)), new Set([NodeState.DISCONNECTED]))
    assert.equal(others.find(({ id }) => id === 'm1')?.role, NodeRole.WORKER)
    await group.settle(after.stop())
  })

  test('a store of an old release gets the current level, and forgets the upgrade that was open in it', async () => {
    const group = new Group()
    const first = member(1, 'm1')
    const { cluster, node } = await seedOf(first, await createRoot({ random: systemRandom }, group.clock.wallMs()))
    const maintenance = Maintenance.fromPartial({ upgrade: { trial: true }, state: 'trial' })
    const seed = { cluster: { ...cluster, featureLevel: OLDEST_LEVEL - 1, maintenance }, node }
    const one = group.make(first, { mode: 'bootstrap' }, { seed })
    await group.settle(one.start())
    const readCluster = () => one.store.view((view) => view.cluster())
    await group.until('the level of this build is in force', () => readCluster()?.featureLevel === FEATURE_LEVEL)
    assert.equal(readCluster()?.maintenance, undefined)
    await group.settle(one.stop())
  })

  test('managers take snapshots as often as the cluster’s spec says', async () => {
    const group = new Group()
    const first = member(1, 'm1')
    const one = group.make(
      first,
      { mode: 'bootstrap' },
      { seed: await seedOf(first, await createRoot({ random: systemRandom }, group.clock.wallMs())) },
    )
    await group.settle(one.start())
    await group.until(
      'the level that every manager has is in force',
      () => one.store.view((view) => view.cluster()?.featureLevel) === FEATURE_LEVEL,
    )
    const write = async (count: number): Promise<void> => {
      for (let at = 0; at < count; at += 1) {
        names += 1
        await group.ask(one, ControlService.createConfig, {
          spec: ConfigSpec.fromPartial({ annotations: { name: `c${String(names)}` }, data: Buffer.from('x') }),
        })
      }
    }
    let names = 0
    await write(30)
    assert.equal(one.raft.status().snapshotIndex, 0)
    const before = one.store.view((view) => view.cluster())
    const spec = {
      ...completeSpec(before?.spec),
      raft: {
        snapshotInterval: 20,
        logEntriesForSlowFollowers: 5,
        keepOldSnapshots: 0,
        heartbeatTick: 1,
        electionTick: 10,
      },
    }
    await group.ask(one, ControlService.updateCluster, {
      version: before?.meta?.version ?? 0,
      spec,
      rotateWorkerToken: false,
      rotateManagerToken: false,
      rotateUnlockKey: false,
    })
    await write(1)
    await group.until('a snapshot is due', () => one.raft.status().snapshotIndex > 30)
    const { snapshotIndex } = one.raft.status()
    await write(25)
    await group.until('another follows', () => one.raft.status().snapshotIndex > snapshotIndex)
    await group.settle(one.stop())
  })
})
