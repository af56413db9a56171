/** The leader's choices. test/sim/replication-run.ts checks the safety of leases and takeovers. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Replication } from '../../../../proto/gen/objects.ts'
import { ReplicaReport, OwnerReport } from '../../../../proto/gen/replication.ts'
import type { RequestedLeases } from '../../../../src/shared/replication/arbiter.ts'
import { nameNode, type Group } from '../../../../src/shared/replication/group.ts'
import {
  Arbiter,
  listReceivers,
  parseOptions,
  type NodeSummary,
  type Review,
} from '../../../../src/shared/replication/index.ts'
import { findSuccessor } from '../../../../src/shared/replication/takeover.ts'

/** A volume on node a, in a cluster with the nodes a to d. */
class Scene {
  readonly nodes = new Map<string, NodeSummary>(
    ['a', 'b', 'c', 'd'].map((id) => [id, { hostname: id, zone: '', downForMs: undefined, load: 0 }]),
  )
  readonly #arbiter = new Arbiter(0, 0)
  readonly #options: Record<string, string>
  record: Replication | undefined
  nowMs = 0
  obstacle = ''
  isStopped = false
  failedId = ''
  unsuitedId = ''
  excludedIds: readonly string[] = []
  enforcesLeases = true
  hasFailedDisk = false
  operation: Group['operation']

  constructor(options: Record<string, string> = {}) {
    this.#options = options
    this.review()
  }

  set(nodeId: string, facts: Partial<NodeSummary>): void {
    this.nodes.set(nodeId, { ...this.nodes.get(nodeId)!, ...facts })
  }

  get copies(): readonly string[] {
    return this.record!.copies.map(({ nodeId }) => nodeId)
  }

  get lagsMs(): Readonly<Record<string, number>> {
    return this.#arbiter.readLagsMs('v', this.record!, this.nowMs)
  }

  toGroup(): Group {
    const { nodes, obstacle, record } = this
    const volumes = [{ id: 'v', epoch: 0, sizeBytes: 0, record }]
    const rest = {
      suits: (id: string) => id !== this.unsuitedId && !this.excludedIds.includes(id),
      excludes: (id: string) => this.excludedIds.includes(id),
      isRemoved: () => false,
      awaitsStart: () => this.isStopped,
      lacks: () => '',
      hasFailed: (id: string) => id === this.failedId,
      operation: this.operation,
    }
    return { volumes, ownerId: 'a', options: parseOptions(this.#options), nodes, obstacle, ...rest }
  }

  review(): Review {
    const review = this.#arbiter.review(this.toGroup(), this.nowMs)
    this.record = review.records.get('v') ?? this.record
    return review
  }

  #hearOwner(lagsMs: Record<string, number>, nodeId: string): RequestedLeases {
    const enforcedVersion = this.enforcesLeases ? this.record!.version : 0
    const owned = [
      OwnerReport.fromPartial({ volumeId: 'v', enforcedVersion, lagsMs, hasFailedDisk: this.hasFailedDisk }),
    ]
    return this.#arbiter.hear(nodeId, { owned, copies: [], restarting: false, held: [] }, () => this.record, this.nowMs)
  }

  /** Returns the lease that the node gets. It renews twice, so that new standbys are acknowledged. */
  renew(lagsMs: Record<string, number>, nodeId = 'a'): number {
    const once = (): number => {
      const requestedLeases = this.#hearOwner(lagsMs, nodeId)
      this.review()
      return this.#arbiter.grant(requestedLeases, 'v', this.record!)
    }
    once()
    return once()
  }

  /** Returns the lease that the owner gets, if the store has this record when the leader responds. */
  askForLease(lagsMs: Record<string, number>, committed: Replication): number {
    return this.#arbiter.grant(this.#hearOwner(lagsMs, 'a'), 'v', committed)
  }

  /** Lets the owner be silent, and the replicas report before and after the revocation. */
  loseOwner(reports: Record<string, Partial<ReplicaReport>>, silentForMs = 30_000): Review['start'] {
    this.nowMs += silentForMs
    this.set('a', { downForMs: 27_000 })
    const report = (): Review => {
      const { version, revoked: frozen } = this.record!
      for (const [nodeId, fields] of Object.entries(reports)) {
        const replica = ReplicaReport.fromPartial({
          volumeId: 'v',
          version,
          frozen,
          snapshots: ['0-1-aaaaaaaa'],
          ...fields,
        })
        this.#arbiter.hear(
          nodeId,
          { owned: [], copies: [replica], restarting: false, held: [] },
          () => this.record,
          this.nowMs,
        )
      }
      return this.review()
    }
    report()
    return report().start
  }
}

/** Returns a scene in which all replicas are standbys. */
function protect(options: Record<string, string> = {}): Scene {
  const scene = new Scene(options)
  scene.renew({})
  scene.renew(Object.fromEntries(scene.copies.map((nodeId) => [nodeId, 0])))
  return scene
}

test('the leader tells the lags of real replicas, and only while their owner reports', () => {
  const scene = protect()
  scene.renew({ [scene.copies[0]!]: 1_500, stranger: 1 })
  assert.deepEqual(scene.lagsMs, { [scene.copies[0]!]: 1_500 })
  scene.nowMs += 30_000
  assert.deepEqual(scene.lagsMs, {})
})

test('the status warns for as long as a current replica may not take over', () => {
  const scene = new Scene()
  scene.renew({})
  const lagsMs = Object.fromEntries(scene.copies.map((nodeId) => [nodeId, 0]))
  scene.enforcesLeases = false
  scene.renew(lagsMs)
  assert.match(scene.record!.notice, /^no automatic failover, because a has not confirmed yet/)
  scene.enforcesLeases = true
  scene.renew(lagsMs)
  assert.equal(scene.record!.notice, '')
})

test('a replica goes to another zone than its volume, and then to the node with the fewest volumes', () => {
  const scene = new Scene()
  for (const [id, zone, load] of [
    ['a', 'east', 1],
    ['b', 'east', 0],
    ['c', 'west', 5],
    ['d', 'west', 2],
  ] as const)
    scene.set(id, { zone, load })
  scene.renew({})
  assert.deepEqual([scene.copies, scene.record?.notice], [['d'], '1 of 2 replicas (d: copying)'])
})

test('a replica whose node is down is replaced after max-lag, and is kept until the new one is current', () => {
  const scene = protect()
  scene.set('b', { downForMs: 60_000 })
  scene.renew({ b: 0 })
  assert.deepEqual(scene.copies, ['b'])
  scene.set('b', { downForMs: 301_000 })
  scene.renew({ b: 0 })
  assert.deepEqual(scene.copies, ['b', 'c'])
  scene.renew({ b: 0, c: 0 })
  assert.deepEqual(scene.copies, ['c'])
})

test('a replica leaves a node that is drained or does not meet the constraints, and cannot take over there', () => {
  const scene = protect()
  scene.unsuitedId = 'b'
  scene.renew({ b: 0 })
  assert.deepEqual(
    scene.record?.copies.map(({ standbySince }) => standbySince),
    [0, 0],
  )
  scene.renew({ b: 0, c: 0 })
  assert.deepEqual(scene.copies, ['c'])
})

test('a node that a new constraint excludes gets no more data, and keeps its replica until that is replaced', () => {
  const scene = protect()
  const { version } = scene.record!
  scene.excludedIds = ['b', 'c', 'd']
  scene.renew({ b: 0 })
  assert.deepEqual([scene.copies, listReceivers(scene.record!)], [['b'], []])
  assert.ok(scene.record!.version > version)
  assert.match(scene.record!.notice, /^1 of 2 replicas \(b: excluded by the constraints.*no other active node/)
  scene.excludedIds = ['b']
  scene.renew({ b: 0 })
  assert.deepEqual([scene.copies, listReceivers(scene.record!)], [['b', 'c'], ['c']])
  scene.renew({ b: 0, c: 0 })
  assert.deepEqual([scene.copies, scene.record!.notice], [['c'], ''])
})

test('the first record of a new owner already excludes the previous one', () => {
  const scene = new Scene()
  scene.record = { ...scene.record!, ownerId: 'b' }
  scene.excludedIds = ['b']
  scene.review()
  assert.deepEqual([scene.copies, listReceivers(scene.record)], [['b'], []])
})

test('a replicated volume says why it has too few replicas', () => {
  const scene = protect({ copies: '5' })
  assert.equal(scene.record?.notice, '4 of 5 replicas (no other active node has btrfs and meets the constraints)')
})

test('only the owner of a replicated volume gets a lease', () => {
  const scene = protect()
  assert.deepEqual([scene.renew({ b: 0 }, 'b'), scene.renew({ b: 0 })], [0, 24_000])
})

test('the newest replica takes over, and the takeover says how much may be lost', () => {
  const start = protect({ copies: '3' }).loseOwner({
    b: { ageMs: 36_000 },
    c: { ageMs: 31_000, snapshots: ['0-2-bbbbbbbb'] },
  })
  assert.equal(start?.nodeId, 'c')
  const message = 'failed over from a to c: up to 4 s of changes may be lost (31 s if a only lost its network)'
  assert.equal(start.takeovers[0]?.message, message)
})

test('a node that has just failed to take over does not block the other replicas', () => {
  const scene = protect({ copies: '3' })
  scene.failedId = 'c'
  assert.equal(scene.loseOwner({ b: {}, c: { snapshots: ['0-2-bbbbbbbb'] } })?.nodeId, 'b')
})

for (const [which, report] of [
  ['is stale by its own account', { stale: true }],
  ['has only data of another epoch', { snapshots: ['7-1-aaaaaaaa'] }],
  ['has no complete snapshot', { snapshots: [] }],
  ['may still have promised the owner to wait', { frozen: false }],
  ['was frozen by an earlier revocation', { version: 1 }],
] as const)
  test(`a replica that ${which} does not take over`, () => {
    assert.equal(protect().loseOwner({ b: report }), undefined)
  })

test('a standby does not take over on a node that is down, or that no longer suits its service', () => {
  const down = protect()
  down.set('b', { downForMs: 1_000 })
  const unsuited = protect()
  unsuited.unsuitedId = 'b'
  assert.deepEqual([down.loseOwner({ b: {} }), unsuited.loseOwner({ b: {} })], [undefined, undefined])
})

test('no replica takes over if an obstacle has appeared since the owner was last heard', () => {
  const scene = protect()
  scene.obstacle = 'a container outside services uses it'
  assert.equal(scene.loseOwner({ b: {} }), undefined)
})

test('not even a forced takeover starts before the lease of the owner has ended', () => {
  const scene = protect()
  scene.record = { ...scene.record!, forcedNodeId: 'b', revoked: true }
  assert.equal(scene.loseOwner({ b: {} }, 1_000), undefined)
  assert.equal(scene.loseOwner({ b: {} })?.nodeId, 'b')
})

test('the takeover from an owner whose disk has failed waits for the end of its lease, which is not renewed', () => {
  const scene = protect()
  scene.hasFailedDisk = true
  const startAfter = (waitMs: number): Review['start'] => {
    scene.nowMs += waitMs
    scene.renew({ b: 0 })
    return scene.loseOwner({ b: {} }, 0)
  }
  assert.deepEqual([0, 10_000, 10_000].map(startAfter), [undefined, undefined, undefined])
  assert.equal(startAfter(10_000)?.nodeId, 'b')
})

test('an owner that reports keeps its volume, although a standby could take over', () => {
  const scene = protect()
  assert.equal(scene.loseOwner({ b: {} }, 0), undefined)
  assert.equal(scene.record?.revoked, false)
})

test('an owner whose disk has failed keeps its lease if failover is not possible', () => {
  for (const obstacle of [{ isStopped: true }, { failedId: 'b' }]) {
    const scene = protect()
    Object.assign(scene, obstacle, { hasFailedDisk: true })
    scene.renew({ b: 0 })
    scene.loseOwner({ b: {} }, 0)
    assert.equal(scene.renew({ b: 0 }), 24_000, JSON.stringify(obstacle))
  }
})

test('a replica that is no standby does not take over, although another one is', () => {
  const scene = protect({ copies: '3' })
  scene.renew({ b: 301_000, c: 0 })
  assert.equal(scene.loseOwner({ b: {} }), undefined)
})

test('an owner gets a lease only if the committed record still allows it', () => {
  const scene = protect()
  const record = scene.record!
  assert.equal(scene.askForLease({ b: 0 }, record), 24_000)
  assert.equal(scene.askForLease({ b: 301_000 }, record), 0)
  for (const change of [{ revoked: true }, { epoch: 1 }, { recoveredAtMs: 1 }, { longestLeaseMs: 1_000 }])
    assert.equal(scene.askForLease({ b: 0 }, { ...record, ...change }), 0, JSON.stringify(change))
})

test('a replica on a paused node does not take over, because the task could not start there', () => {
  const scene = protect()
  scene.set('b', { isPaused: true })
  assert.equal(scene.loseOwner({ b: {} }), undefined)
})

test('no replica takes over while the owner may still boot after a shutdown of the cluster', () => {
  const scene = protect()
  scene.set('a', { isAwaited: true })
  assert.equal(scene.loseOwner({ b: {} }), undefined)
  assert.match(scene.record!.notice, /the cluster was shut down/)
  scene.set('a', { isAwaited: false })
  assert.equal(scene.loseOwner({ b: {} })?.nodeId, 'b')
})

test('a takeover after a clean shutdown says that nothing is lost', () => {
  const scene = protect()
  const start = scene.loseOwner({ b: { ageMs: -1, closedVersion: scene.record!.version } })
  assert.match(start?.takeovers[0]?.message ?? '', /nothing is lost/)
})

test('an earlier shutdown does not hide the loss of a later takeover', () => {
  const scene = protect()
  const closedVersion = scene.record!.version
  scene.renew({})
  scene.renew({ b: 0 })
  assert.equal(scene.loseOwner({ b: { ageMs: 31_000, closedVersion } })?.takeovers[0]?.lostMs, 4_000)
})

test('a replica that is more than max-lag behind takes over only when a user forces it', () => {
  const scene = protect()
  scene.renew({ b: 301_000 })
  assert.equal(scene.loseOwner({ b: { ageMs: 331_000 } }), undefined)
  assert.match(scene.record!.notice, /waiting for a, because no replica that is known to be within max-lag/)
  scene.record = { ...scene.record!, forcedNodeId: 'b' }
  assert.equal(scene.loseOwner({ b: { ageMs: 331_000 } })?.takeovers[0]?.lostMs, 304_000)
})

test('with failover=manual, the owner has no standbys and no replica takes over', () => {
  const scene = protect({ failover: 'manual' })
  assert.deepEqual(scene.record?.copies, [{ nodeId: 'b', current: true, standbySince: 0, acknowledged: false }])
  assert.equal(scene.loseOwner({ b: {} }), undefined)
  assert.match(scene.record.notice, /because failover is manual/)
})

test('the failover of a stopped service waits for its start, and the standby stays ready for that', () => {
  const scene = protect()
  scene.isStopped = true
  scene.renew({ b: 0 })
  assert.equal(scene.record?.notice, '')
  assert.equal(scene.loseOwner({ b: {} }), undefined)
  assert.match(scene.record.notice, /waits for the start of its stopped services/)
  assert.equal(scene.record.revoked, false)
  scene.isStopped = false
  assert.equal(scene.loseOwner({ b: {} })?.nodeId, 'b')
})

test('a user can force the failover of a stopped service', () => {
  const scene = protect()
  scene.isStopped = true
  scene.record = { ...scene.record!, forcedNodeId: 'b' }
  assert.equal(scene.loseOwner({ b: {} })?.nodeId, 'b')
})

test('an owner that no node can replace loses its standbys, so that it never pauses', () => {
  const scene = protect()
  scene.obstacle = 'the managers have no majority without its node'
  scene.renew({ b: 0 })
  assert.equal(scene.record?.copies[0]?.standbySince, 0)
  assert.equal(scene.record.notice, 'no automatic failover, because the managers have no majority without its node')
})

test('messages name nodes that share a hostname by their ids', () => {
  const hostnames = Object.entries({ a: 'debian', b: 'debian', c: 'web' })
  const group = { nodes: new Map(hostnames.map(([id, hostname]) => [id, { hostname }])) }
  assert.deepEqual(
    ['a', 'b', 'c', 'gone'].map((id) => nameNode(group as never, id)),
    ['a', 'b', 'web', 'gone'],
  )
})

test('volumes of one task take over only from one moment, unless a user forces it', () => {
  const findSnapshots = (lists: readonly (readonly string[])[], forcedNodeId = '') => {
    const record = { ...protect().record!, forcedNodeId }
    const observations = lists.map((snapshots) => {
      const copies = new Map([['b', ReplicaReport.create({ snapshots })]])
      return { id: 'v', record, owner: undefined, silentForMs: 30_000, leasedForMs: 0, copies }
    })
    return findSuccessor(protect().toGroup(), observations)?.snapshots
  }
  const first = '0-1-aaaaaaaa'
  const second = '0-2-bbbbbbbb'
  assert.deepEqual(findSnapshots([[first, second], [first]]), [first, first])
  assert.equal(findSnapshots([[second], [first]]), undefined)
  assert.deepEqual(findSnapshots([[second], [first]], 'b'), [second, first])
})

test('a replica that has stopped reporting does not take over', () => {
  const scene = protect()
  scene.loseOwner({ b: {} }, 0)
  assert.equal(scene.loseOwner({}), undefined)
  assert.equal(scene.record?.revoked, false)
})

test('an owner that returns during a takeover gets no lease', () => {
  const scene = protect()
  const { nodeId } = scene.loseOwner({ b: {} }) ?? assert.fail()
  scene.operation = { nodeId, isTakeover: true }
  scene.set('a', { downForMs: undefined })
  assert.equal(scene.renew({ b: 0 }), 0)
})

test('a forced takeover expires when the owner returns, so that it cannot apply to a later failure', () => {
  const scene = protect()
  scene.record = { ...scene.record!, forcedNodeId: 'b' }
  const before = scene.record
  scene.renew(Object.fromEntries(scene.copies.map((nodeId) => [nodeId, 0])))
  assert.deepEqual(scene.record, { ...before, forcedNodeId: '' })
})
