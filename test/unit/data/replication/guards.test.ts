/** The checks with which a node keeps a replicated volume from having two writers, or losing its newest data. */
import assert from 'node:assert/strict'
import { mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { PassThrough } from 'node:stream'
import { test, type TestContext } from 'node:test'
import { Replication, Volume, type DeepPartial, type VolumeOperation } from '../../../../proto/gen/objects.ts'
import { RenewResponse } from '../../../../proto/gen/replication.ts'
import type { ReplicationComponents } from '../../../../src/data/replication/contract.ts'
import { createDriver } from '../../../../src/data/replication/driver.ts'
import { Operators } from '../../../../src/data/replication/operators.ts'
import { ReplicationSession, type SessionOptions } from '../../../../src/data/replication/session.ts'
import { SnapshotStore } from '../../../../src/data/replication/snapshot-store.ts'
import type { FenceChange } from '../../../../src/overlay/contract.ts'
import type { LiveVolume } from '../../../../src/runtime/volume/index.ts'
import { sleep } from '../../../../src/shared/base/clock.ts'
import type { VolumeJob } from '../../../../src/worker/volumes/contract.ts'
import { createBasics } from '../../../kit/basics.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'

const LEASE_MS = 24_000
const SNAPSHOT = '1-1-aaaaaaaa'
const RECORD = Replication.create({
  version: 7,
  epoch: 1,
  ownerId: 'a',
  copies: [{ nodeId: 'b', current: true, standbySince: 7 }],
  terms: { leaseMs: LEASE_MS, automatic: true, everyMs: 1e9 },
})
const RENEWAL = { volumeId: 'v', name: 'data', generation: 2, dataId: 'current', record: RECORD, leaseMs: LEASE_MS }

/** Returns the session of node a, which owns the volume `data`, or of its replica b. A test may change `facts`. */
function createNode(t: TestContext, nodeId: string) {
  const directory = mkdtempSync(join(tmpdir(), 'replication-guards-'))
  const clock = new ManualClock()
  const facts = {
    live: { name: 'data', dataId: 'current', generation: 2, path: directory, referrers: ['db'] } as object,
    response: { renewals: [RENEWAL] } as DeepPartial<RenewResponse>,
    escapesFence: false,
    fenceError: undefined as Error | undefined,
    /** How long the kernel needs to start a timer. */
    fenceDelayMs: 0,
    snapshots: [] as string[],
    duringTransfer: async (): Promise<void> => undefined,
    /** The volumes for which the node has last asked for a lease. */
    owned: [] as readonly string[],
  }
  const components = {
    ...createBasics(clock),
    disk: { find: () => facts.live },
    dataRootProbe: { unwritableMs: 0 },
    plane: {
      sandbox: () => ({}),
      async changeFences(changes: readonly FenceChange[]) {
        if (changes.some((change) => change.do === 'start')) clock.stall(facts.fenceDelayMs)
        return changes.map(() => facts.fenceError)
      },
    },
    peers: { call: async () => [null] },
    emit: () => undefined,
    describeContainer: async () => ({ isRunning: true, escapesFence: facts.escapesFence }),
    async renew({ owned }: { readonly owned: readonly { readonly volumeId: string }[] }) {
      facts.owned = owned.map(({ volumeId }) => volumeId)
      return RenewResponse.create(facts.response)
    },
  } as unknown as ReplicationComponents
  const nothing = async (): Promise<void> => undefined
  const snapshots = {
    list: () => facts.snapshots,
    prepare: nothing,
    delete: nothing,
    receive: () => facts.duringTransfer(),
    mark: async (_volumeId: string, name: string) => void facts.snapshots.push(name),
    deleteAll: async () => void (facts.snapshots = []),
  }
  const pool = { open: nothing, roomBytes: 1_000, sync: () => Promise.reject(new Error('the pool was synced')) }
  const options = { nodeId, stateFile: join(directory, 'state'), pool, probe: { unwritableMs: 0 }, snapshots }
  const session = new ReplicationSession(components, options as unknown as SessionOptions)
  t.mock.method(session.sender, 'tick', () => undefined)
  t.after(async () => {
    await session.stop()
    rmSync(directory, { recursive: true })
  })
  /** Runs the clock until the work has ended. The state file is on a real disk, so no fixed time is enough. */
  const drive = async <Result>(work: Promise<Result>): Promise<Result> => {
    const progress = { hasEnded: false }
    const end = (): void => void (progress.hasEnded = true)
    work.then(end, end)
    while (!progress.hasEnded) {
      await session.holdings.save()
      await clock.advance(50)
    }
    return await work
  }
  const renew = async (response?: DeepPartial<RenewResponse>): Promise<void> => {
    facts.response = response ?? facts.response
    session.leases.kick()
    await drive(sleep(clock, 200))
  }
  const operators = new Operators(components, pool as never, snapshots as never, () => session)
  return { facts, session, operators, drive, renew }
}

type TestNode = ReturnType<typeof createNode>

const admit = ({ session, drive }: TestNode, dataId = 'current'): Promise<void> =>
  drive(session.admit('db', [{ name: 'data', dataId } as LiveVolume]))

test('a container starts with a lease for its data, but not on other data of the same name', async (t) => {
  const node = createNode(t, 'a')
  await admit(node)
  await assert.rejects(admit(node, 'older'), { code: 'no-lease' })
})

test('no container starts on a node that only has a replica', async (t) => {
  await assert.rejects(admit(createNode(t, 'b')), { code: 'no-lease' })
})

test('no container starts while the leader grants no lease', async (t) => {
  const node = createNode(t, 'a')
  node.facts.response = { renewals: [{ ...RENEWAL, leaseMs: 0 }] }
  await assert.rejects(admit(node), { code: 'no-lease' })
})

test('no container starts while a recovered cluster has not confirmed the owner', async (t) => {
  const node = createNode(t, 'a')
  await node.renew()
  await node.renew({ renewals: [RENEWAL], recoveredAtMs: 1 })
  await assert.rejects(admit(node), { code: 'no-lease' })
})

test('no container starts that a failover could not pause', async (t) => {
  const escaping = createNode(t, 'a')
  escaping.facts.escapesFence = true
  await assert.rejects(admit(escaping), { code: 'no-fence' })
  const unfenced = createNode(t, 'a')
  unfenced.facts.fenceError = new Error('refused by the kernel')
  await assert.rejects(admit(unfenced), { code: 'no-fence' })
})

const FENCES = [
  ['the kernel has the lease', {}, true],
  ['the kernel has refused the lease', { fenceError: new Error('refused by the kernel') }, false],
  ['the timer of the kernel has started too late', { fenceDelayMs: LEASE_MS / 4 }, false],
  ['a running container cannot be paused', { escapesFence: true }, false],
] as const

for (const [when, change, isConfirmed] of FENCES)
  test(`an owner ${isConfirmed ? 'lets' : 'does not let'} a new standby take over if ${when}`, async (t) => {
    const { facts, session, renew } = createNode(t, 'a')
    Object.assign(facts, change)
    await renew()
    await session.holdings.save()
    const { enforcedVersion } = session.holdings.get('v')!.member.reportAsOwner(0)
    assert.equal(enforcedVersion === RECORD.version, isConfirmed)
  })

for (const [what, change] of [
  ['has other data', { dataId: 'other' }],
  ['was set back', { generation: 1 }],
] as const) {
  test(`an owner whose disk ${what} asks for no lease, so that a replica takes over`, async (t) => {
    const { facts, renew } = createNode(t, 'a')
    await renew()
    await renew()
    assert.deepEqual(facts.owned, ['v'])
    facts.live = { ...facts.live, ...change }
    await renew()
    assert.deepEqual(facts.owned, [])
  })

  test(`a volume whose disk ${what} is not converted`, async (t) => {
    const node = createNode(t, 'a')
    node.facts.live = { ...node.facts.live, ...change }
    await assert.rejects(finish(node, { $case: 'convert', value: {} }), { code: 'volume-missing' })
  })
}

function finish({ operators }: TestNode, kind: DeepPartial<VolumeOperation>['kind']): Promise<void> {
  const volume = Volume.create({ id: 'v', name: 'data', dataId: 'current', generation: 2, operation: { kind } })
  return operators.find(volume)!.finish({ volume, operation: volume.operation } as VolumeJob)
}

test('a replica takes over only with a confirmed record, and only from a snapshot that it has', async (t) => {
  const node = createNode(t, 'b')
  const takeOver = () => finish(node, { $case: 'takeover', value: { snapshot: SNAPSHOT } })
  await node.renew()
  await assert.rejects(takeOver(), { code: 'snapshot-missing' })
  await node.renew({ renewals: [RENEWAL], recoveredAtMs: 1 })
  await assert.rejects(takeOver(), { code: 'no-lease' })
})

test('the owner sends the last changes of a move only to a replica, and only when nothing can write', async (t) => {
  const { facts, session, renew } = createNode(t, 'a')
  await renew()
  const flush = (live: object, callerId = 'b'): Promise<string> => {
    facts.live = { ...facts.live, lock: { operationId: 'move' }, isMounted: false, ...live }
    return session.sender.flush({ volumeId: 'v', lockedFor: 'move' }, callerId)
  }
  await assert.rejects(flush({}, 'c'), { code: 'not-a-copy' })
  await assert.rejects(flush({ lock: { operationId: 'earlier' } }), { code: 'volume-not-locked' })
  await assert.rejects(flush({ isMounted: true }), { code: 'volume-not-locked' })
  await assert.rejects(flush({}), /the pool was synced/)
})

test('an owner that cannot store its record sends no changes of a move', async (t) => {
  const { session, renew } = createNode(t, 'a')
  await renew()
  t.mock.method(session.holdings, 'save', async () => undefined)
  session.holdings.get('v')!.member.renewed({ ...RECORD, version: 8 }, LEASE_MS, 0)
  await assert.rejects(session.sender.flush({ volumeId: 'v', lockedFor: '' }, 'b'), { code: 'not-a-copy' })
})

test('an owner no longer counts a replica as current if that does not confirm its snapshot', async (t) => {
  const { session, renew } = createNode(t, 'a')
  await renew()
  const holding = session.holdings.get('v')!
  holding.member.markSent('b', SNAPSHOT, 0)
  await session.leases.askReplica('b', [holding])
  assert.deepEqual(holding.member.reportAsOwner(0).lagsMs, {})
})

test('a response with an older record does not let a container start on the data of that time', async (t) => {
  const node = createNode(t, 'a')
  await node.renew()
  await node.renew({ renewals: [{ ...RENEWAL, dataId: 'older', record: { ...RECORD, version: 6 } }] })
  await assert.rejects(admit(node, 'older'), { code: 'no-lease' })
})

function offer({ session }: TestNode, senderId: string, snapshot = SNAPSHOT): Promise<void> {
  const socket = Object.assign(new PassThrough(), { setTimeout: () => socket as unknown })
  const context = { caller: { nodeId: senderId }, signal: new AbortController().signal, accept: () => socket }
  return session.receiver.receive({ volumeId: 'v', snapshot, bytes: 1 }, context as never)
}

test('a replica takes data and gives promises only to the owner of the current epoch', async (t) => {
  const node = createNode(t, 'b')
  await node.renew()
  await assert.rejects(offer(node, 'c'), { code: 'not-the-owner' })
  await assert.rejects(offer(node, 'a', '0-1-aaaaaaaa'), { code: 'not-the-owner' })
  const request = { ...node.session.holdings.get('v')!.member.askPromise('b', false), volumeId: 'v', unwritableMs: 0 }
  assert.deepEqual(await node.session.receiver.promise([request], 'c'), [null])
  await offer(node, 'a')
  assert.deepEqual(node.facts.snapshots, [SNAPSHOT])
})

test('a replica does not keep a snapshot whose sender has lost the volume during the transfer', async (t) => {
  const node = createNode(t, 'b')
  await node.renew()
  const record = { ...RECORD, version: 8, epoch: 2, ownerId: 'c' }
  node.facts.duringTransfer = () => node.renew({ renewals: [{ ...RENEWAL, record }] })
  await offer(node, 'a')
  assert.deepEqual(node.facts.snapshots, [])
})

const DISCARDS: readonly (readonly [string, DeepPartial<RenewResponse>, boolean])[] = [
  ['its cluster has removed the volume', { unknown: ['v'] }, false],
  ['a cluster that was recovered from a backup does not know the volume', { unknown: ['v'], recoveredAtMs: 1 }, true],
]

for (const [when, response, keeps] of DISCARDS)
  test(`a replica ${keeps ? 'keeps' : 'deletes'} its snapshots if ${when}`, async (t) => {
    const { facts, renew } = createNode(t, 'b')
    facts.snapshots = [SNAPSHOT]
    await renew()
    await renew(response)
    assert.deepEqual(facts.snapshots, keeps ? [SNAPSHOT] : [])
  })

test('a replica keeps its snapshots if it has got the volume again before their deletion', async (t) => {
  const { facts, session, renew } = createNode(t, 'b')
  facts.snapshots = [SNAPSHOT]
  await renew()
  session.receiver.discard('v')
  await session.receiver.whileQuiet('v', async () => undefined)
  assert.deepEqual(facts.snapshots, [SNAPSHOT])
})

test('a volume whose data has left the pool is neither created again nor mounted', async () => {
  const pool = { path: () => '/nonexistent', open: async () => undefined }
  const driver = createDriver({ pool: pool as never, clock: new ManualClock(), requireCluster: () => undefined })
  const lost = { name: 'data', secret: 'secret', labels: {}, directory: tmpdir() }
  assert.equal(await driver.create(lost as never), lost)
  await assert.rejects(driver.mount(lost as never), { code: 'volume-missing' })
})

test('a snapshot counts only if it is both present and marked as complete', (t) => {
  const directory = mkdtempSync(join(tmpdir(), 'replication-guards-'))
  t.after(() => rmSync(directory, { recursive: true }))
  const path = (...parts: readonly string[]): string => join(directory, ...parts)
  for (const name of [SNAPSHOT, '1-2-unmarked']) mkdirSync(path('snapshots', 'v', name), { recursive: true })
  mkdirSync(path('complete', 'v'), { recursive: true })
  for (const name of [SNAPSHOT, '1-3-vanished']) writeFileSync(path('complete', 'v', name), '')
  assert.deepEqual(new SnapshotStore({ isOpen: true, path } as never).list('v'), [SNAPSHOT])
})
