import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import {
  ClusterSpec,
  IssuanceState,
  NodeAvailability,
  NodeRole,
  NodeState,
  Reachability,
  Task,
  TaskState,
  type Node,
} from '../../../../proto/gen/objects.ts'
import { UpdateClusterRequest } from '../../../../proto/gen/control.ts'
import { systemRandom } from '../../../../src/shared/base/ids.ts'
import { createRequest, createRoot, rootSigner } from '../../../../src/manager/ca/authority.ts'
import {
  completeSpec,
  createClusterHandlers,
  createNodeHandlers,
  newCluster,
  newFirstNode,
  writeRole,
} from '../../../../src/manager/membership/index.ts'
import type { MemberStatus, RaftStatus } from '../../../../src/manager/raft/contract.ts'
import type { CallContext } from '../../../../src/manager/rpc/contract.ts'
import { createStore, type Store } from '../../../../src/manager/store/index.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'
import { MemoryProposer } from '../../../kit/memory-proposer.ts'
import { jumpClock, YEAR_MS } from '../../../kit/wrong-date.ts'

const CALL: CallContext = { caller: { kind: 'local' }, signal: new AbortController().signal }
const leader: MemberStatus = {
  raftId: 1,
  nodeId: 'm1',
  address: '10.0.0.1:2377',
  raftPort: 7946,
  voter: true,
  leader: true,
  reachable: true,
  matchIndex: 0,
}

async function setUp(members: readonly MemberStatus[] = [leader]) {
  const clock = new ManualClock(Date.UTC(2026, 0, 1))
  const proposer = new MemoryProposer()
  const store = createStore({ proposer, clock })
  proposer.attach(store)
  const root = await createRoot({ random: systemRandom }, clock.wallMs())
  const signer = await rootSigner({ random: systemRandom, nowMs: () => clock.wallMs() }, root)
  const certificatePem = await signer.sign(
    (await createRequest()).csrPem,
    { nodeId: 'm1', role: 'manager', clusterId: 'c1' },
    3_600_000,
  )
  const seed = {
    clusterId: 'c1',
    spec: completeSpec(undefined),
    rootCertificatePem: root.certificatePem,
    rootKeyPem: root.keyPem,
  }
  await store.update((view) => {
    view.create(
      'cluster',
      newCluster({ ...seed, defaultAddressPool: [], subnetSize: 0, dataPathPort: 0 }, systemRandom),
    )
    view.create(
      'node',
      newFirstNode({
        nodeId: 'm1',
        certificatePem,
        raftId: 1,
        address: leader.address,
        availability: NodeAvailability.ACTIVE,
      }),
    )
  })
  const removed: number[] = []
  const raft = {
    status: () => ({ members }) as unknown as RaftStatus,
    removeMember: async (raftId: number) => void removed.push(raftId),
  }
  return {
    clock,
    store,
    removed,
    nodes: createNodeHandlers({ store, clock, raft }),
    cluster: createClusterHandlers({ store, clock, random: systemRandom }),
    addWorker: (id: string, state: NodeState) => addWorker(store, id, state, certificatePem),
  }
}

async function addWorker(store: Store, id: string, state: NodeState, certificatePem: string): Promise<void> {
  const base = newFirstNode({
    nodeId: id,
    certificatePem,
    raftId: 0,
    address: '',
    availability: NodeAvailability.ACTIVE,
  })
  const node: Node = {
    ...base,
    manager: undefined,
    role: NodeRole.WORKER,
    spec: {
      annotations: { name: '', labels: { zone: 'a' } },
      desiredRole: NodeRole.WORKER,
      availability: NodeAvailability.ACTIVE,
    },
    description: undefined,
    status: { state, message: '', address: '', restartGraceMs: 0 },
  }
  await store.update((view) => view.create('node', node))
}

describe('the cluster object', () => {
  test('the cluster object is returned without the CA key and the unlock key', async () => {
    const { cluster, store } = await setUp()
    const before = await cluster.getCluster({ reference: '' }, CALL)
    await cluster.updateCluster(
      {
        version: before.meta?.version ?? 0,
        spec: completeSpec({ ...completeSpec(before.spec), autoLockManagers: true }),
        rotateWorkerToken: false,
        rotateManagerToken: false,
        rotateUnlockKey: false,
      },
      CALL,
    )
    const response = await cluster.getCluster({ reference: '' }, CALL)
    assert.equal(response.rootCa?.keyPem, '')
    assert.equal(response.unlockKey, '')
    const stored = store.view((view) => view.cluster())
    assert.match(stored?.unlockKey ?? '', /^SWMKEY-1-/)
    assert.match(stored?.rootCa?.keyPem ?? '', /PRIVATE KEY/)
  })

  test('the cluster object rotates the token that is requested and no other', async () => {
    const { cluster } = await setUp()
    const before = await cluster.getCluster({ reference: '' }, CALL)
    const after = await cluster.updateCluster(
      {
        version: before.meta?.version ?? 0,
        spec: before.spec,
        rotateWorkerToken: true,
        rotateManagerToken: false,
        rotateUnlockKey: false,
      },
      CALL,
    )
    assert.notEqual(after.rootCa?.joinTokens?.worker, before.rootCa?.joinTokens?.worker)
    assert.equal(after.rootCa?.joinTokens?.manager, before.rootCa?.joinTokens?.manager)
  })

  test('the cluster object refuses an update with an outdated version', async () => {
    const { cluster } = await setUp()
    const before = await cluster.getCluster({ reference: '' }, CALL)
    const request = {
      version: before.meta?.version ?? 0,
      spec: before.spec,
      rotateWorkerToken: true,
      rotateManagerToken: false,
      rotateUnlockKey: false,
    }
    await cluster.updateCluster(request, CALL)
    await assert.rejects(cluster.updateCluster(request, CALL), { code: 'out-of-sequence' })
  })

  const refused: readonly (readonly [string, Partial<ClusterSpec>, string])[] = [
    ['another name', { annotations: { name: 'prod', labels: {} } }, 'swarm spec must be named "default"'],
    ['certificates of less than an hour', { nodeCertExpiryNs: 60e9 }, 'minimum certificate expiry time is: 1h0m0s'],
    [
      'an unknown strategy',
      { schedulerStrategy: 'random' },
      'unknown scheduling strategy "random": binpack, spread or pack',
    ],
    ['a negative heartbeat', { heartbeatPeriodNs: -1 }, 'heartbeat time period cannot be a negative duration'],
    [
      'an external CA without TLS',
      { externalCas: [{ protocol: 'cfssl', url: 'http://ca', options: {}, caCertificatePem: '' }] },
      'the URL of an external CA must begin with https://, not "http://ca"',
    ],
  ]
  for (const [what, change, message] of refused) {
    test(`the cluster object refuses ${what}`, async () => {
      const { cluster } = await setUp()
      const before = await cluster.getCluster({ reference: '' }, CALL)
      const spec = { ...completeSpec(before.spec), ...change }
      const request = {
        version: before.meta?.version ?? 0,
        spec,
        rotateWorkerToken: false,
        rotateManagerToken: false,
        rotateUnlockKey: false,
      }
      await assert.rejects(cluster.updateCluster(request, CALL), { message })
    })
  }
})

describe('nodes', () => {
  test('nodes are returned with their Raft status', async () => {
    const { nodes } = await setUp([{ ...leader, reachable: false }])
    const node = await nodes.getNode({ reference: 'm1' }, CALL)
    assert.deepEqual(node.manager, {
      raftId: 1,
      address: '10.0.0.1:2377',
      leader: true,
      reachability: Reachability.UNREACHABLE,
    })
  })

  test('a learner is not shown as a reachable manager', async () => {
    const { nodes } = await setUp([{ ...leader, voter: false }])
    assert.equal((await nodes.getNode({ reference: 'm1' }, CALL)).manager?.reachability, Reachability.UNKNOWN)
  })

  test('nodes are found by id, by a prefix of it that is unique, and not otherwise', async () => {
    const { nodes, addWorker: add } = await setUp()
    await add('wa1', NodeState.READY)
    await add('wa2', NodeState.READY)
    assert.equal((await nodes.getNode({ reference: 'wa1' }, CALL)).id, 'wa1')
    assert.equal((await nodes.getNode({ reference: 'm' }, CALL)).id, 'm1')
    await assert.rejects(nodes.getNode({ reference: 'wa' }, CALL), {
      message: 'node wa is ambiguous (2 matches found)',
    })
    await assert.rejects(nodes.getNode({ reference: 'x' }, CALL), {
      code: 'node-not-found',
      message: 'node x not found',
    })
  })

  test('nodes are filtered: ORed within a key, ANDed between keys', async () => {
    const { nodes, addWorker: add } = await setUp()
    await add('w1', NodeState.READY)
    await add('w2', NodeState.READY)
    const ids = async (filters: Record<string, readonly string[]>): Promise<readonly string[]> => {
      const wire = Object.fromEntries(Object.entries(filters).map(([key, values]) => [key, { values: [...values] }]))
      return (await nodes.listNodes({ filters: wire }, CALL)).nodes.map((node) => node.id)
    }
    assert.deepEqual(await ids({ role: ['worker'] }), ['w1', 'w2'])
    assert.deepEqual(await ids({ id: ['w1', 'm'] }), ['m1', 'w1'])
    assert.deepEqual(await ids({ id: ['w1', 'm'], 'node.label': ['zone=a'] }), ['w1'])
    assert.deepEqual(await ids({ 'node.label': ['zone=a', 'missing'] }), [])
    assert.deepEqual(await ids({ membership: ['pending'] }), [])
    await assert.rejects(ids({ role: ['boss'] }), { message: "invalid role filter: 'boss'" })
    await assert.rejects(ids({ colour: ['red'] }), { message: "invalid filter 'colour'" })
  })

  test('nodes accept one spec update per version', async () => {
    const { nodes, addWorker: add } = await setUp()
    await add('w1', NodeState.READY)
    const before = await nodes.getNode({ reference: 'w1' }, CALL)
    const spec = {
      annotations: { name: '', labels: { zone: 'b' } },
      desiredRole: NodeRole.WORKER,
      availability: NodeAvailability.DRAIN,
    }
    const after = await nodes.updateNode({ reference: 'w1', version: before.meta?.version ?? 0, spec }, CALL)
    assert.deepEqual(after.spec, spec)
    await assert.rejects(nodes.updateNode({ reference: 'w1', version: before.meta?.version ?? 0, spec }, CALL), {
      code: 'out-of-sequence',
    })
  })

  test('nodes accept an update if only their status has changed since it was read', async () => {
    const { nodes, store, addWorker: add } = await setUp()
    await add('w1', NodeState.READY)
    const promoted = {
      annotations: { name: '', labels: {} },
      desiredRole: NodeRole.MANAGER,
      availability: NodeAvailability.ACTIVE,
    }
    const first = await nodes.getNode({ reference: 'w1' }, CALL)
    await nodes.updateNode({ reference: 'w1', version: first.meta?.version ?? 0, spec: promoted }, CALL)
    const read = await nodes.getNode({ reference: 'w1' }, CALL)
    await store.update((view) => view.update('node', { ...view.get('node', 'w1'), role: NodeRole.MANAGER } as Node))
    const spec = { ...promoted, desiredRole: NodeRole.WORKER }
    await assert.rejects(nodes.updateNode({ reference: 'w1', version: first.meta?.version ?? 0, spec }, CALL), {
      code: 'out-of-sequence',
    })
    const demoted = await nodes.updateNode({ reference: 'w1', version: read.meta?.version ?? 0, spec }, CALL)
    assert.deepEqual([demoted.spec, demoted.role], [spec, NodeRole.MANAGER])
    await assert.rejects(nodes.updateNode({ reference: 'w1', version: (demoted.meta?.version ?? 0) + 1, spec }, CALL), {
      code: 'out-of-sequence',
    })
  })

  test('nodes that are promoted again renew the certificate that they had before their demotion', async () => {
    const { store } = await setUp()
    const become = (role: NodeRole): Promise<void> =>
      store.update((view) => writeRole(view, view.get('node', 'm1')!, role))
    await become(NodeRole.WORKER)
    assert.deepEqual(
      store.view((view) => view.cluster()?.demotedNodes),
      { m1: Date.UTC(2025, 11, 31, 23) },
    )
    await become(NodeRole.MANAGER)
    assert.equal(
      store.view((view) => view.get('node', 'm1')?.certificate?.state),
      IssuanceState.RENEW,
    )
  })

  test('nodes that are removed are refused until their certificate ends, and their tasks are orphaned', async () => {
    const { nodes, store, addWorker: add } = await setUp()
    await add('w1', NodeState.DOWN)
    await store.update((view) =>
      view.create('task', Task.fromPartial({ id: 't1', nodeId: 'w1', status: { state: TaskState.RUNNING } })),
    )
    await nodes.removeNode({ reference: 'w1', force: false }, CALL)
    assert.equal(
      store.view((view) => view.get('node', 'w1')),
      undefined,
    )
    assert.equal(
      store.view((view) => view.get('task', 't1')?.status?.state),
      TaskState.ORPHANED,
    )
    assert.deepEqual(Object.keys(store.view((view) => view.cluster()?.blacklistedCertificates) ?? {}), ['w1'])
  })
})

test('a clock that is ahead does not make the certificate of a removed node valid again', async () => {
  const { nodes, store, clock, addWorker: add } = await setUp()
  for (const id of ['w1', 'w2']) await add(id, NodeState.DOWN)
  await nodes.removeNode({ reference: 'w1', force: false }, CALL)
  using _ahead = jumpClock(clock, YEAR_MS)
  await nodes.removeNode({ reference: 'w2', force: false }, CALL)
  assert.deepEqual(Object.keys(store.view((view) => view.cluster()?.blacklistedCertificates) ?? {}), ['w1', 'w2'])
})

test('the settings of the cluster and the labels of a node have limits, which spare stored values', async () => {
  const { cluster, nodes, store } = await setUp()
  const read = () => store.view((view) => view.cluster()!)
  const update = (change: object) => {
    const { spec, meta } = read()
    return cluster.updateCluster(
      UpdateClusterRequest.fromPartial({ version: meta!.version, spec: { ...spec, ...change } }),
      CALL,
    )
  }
  const labels = { large: 'x'.repeat(256 * 1024) }
  for (const change of [
    { taskHistoryLimit: 10_001 },
    { raft: { snapshotInterval: 1e9 } },
    { raft: { logEntriesForSlowFollowers: 1e9 } },
    { annotations: { name: 'default', labels } },
  ])
    await assert.rejects(update(change), { code: 'limit-exceeded' })
  const stored = { ...read(), spec: { ...read().spec!, taskHistoryLimit: 1e9 } }
  await store.update((view) => view.update('cluster', stored))
  await update({ schedulerStrategy: 'spread' })

  const { spec, meta } = store.view((view) => view.get('node', 'm1')!)
  const request = { reference: 'm1', version: meta!.version, spec: { ...spec!, annotations: { name: '', labels } } }
  await assert.rejects(nodes.updateNode(request, CALL), { code: 'limit-exceeded' })
})

test("a cluster has Swarm's defaults, except for failure detection and placement", () => {
  const { taskHistoryLimit, nodeCertExpiryNs, heartbeatPeriodNs, raft, schedulerStrategy } = completeSpec(undefined)
  assert.deepEqual(
    { taskHistoryLimit, nodeCertExpiryNs, heartbeatPeriodNs, schedulerStrategy },
    { taskHistoryLimit: 5, nodeCertExpiryNs: 90 * 86_400e9, heartbeatPeriodNs: 5e8, schedulerStrategy: 'binpack' },
  )
  assert.deepEqual([raft?.snapshotInterval, raft?.logEntriesForSlowFollowers], [10_000, 500])
})
