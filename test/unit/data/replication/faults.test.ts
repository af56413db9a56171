/** A bug in the work on one replicated volume does not cost the others their leases, and never extends its own. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { Replication } from '../../../../proto/gen/objects.ts'
import type { RenewRequest } from '../../../../proto/gen/replication.ts'
import type { ReplicationComponents } from '../../../../src/data/replication/contract.ts'
import { Fences } from '../../../../src/data/replication/fences.ts'
import { Holdings } from '../../../../src/data/replication/holdings.ts'
import { Leases, type LeaseParts } from '../../../../src/data/replication/leases.ts'
import type { FenceChange } from '../../../../src/overlay/contract.ts'
import { createBasics } from '../../../kit/basics.ts'
import { expectFaults } from '../../../kit/expected-faults.ts'

const LEASE_MS = 24_000
const copies = [{ nodeId: 'b', current: true, standbySince: 7 }]
const record = Replication.fromPartial({ version: 7, ownerId: 'a', copies, terms: { leaseMs: LEASE_MS } })
const toRenewal = (id: string) => ({ volumeId: id, name: id, generation: 0, dataId: 'd', record, leaseMs: LEASE_MS })

/** Each of the volumes `bad` and `good` has a container of its name, and the container `both` has both volumes. */
function createOwner(context: TestContext) {
  const directory = mkdtempSync(join(tmpdir(), 'lease-faults-'))
  context.after(() => rmSync(directory, { recursive: true }))
  const basics = createBasics()
  const extended = new Set<string>()
  const asked = new Set<string>()
  const components = {
    ...basics,
    disk: { find: (name: string) => ({ dataId: 'd', generation: 0, path: directory, referrers: [name, 'both'] }) },
    dataRootProbe: { unwritableMs: 0 },
    plane: {
      sandbox: () => ({}),
      async changeFences(changes: readonly FenceChange[]) {
        for (const change of changes) if (change.do === 'use') extended.add(change.containerId)
        return changes.map(() => undefined)
      },
    },
    peers: {
      call: async (_: string, __: string, requests: readonly { volumeId: string }[]) =>
        requests.map(({ volumeId }) => (asked.add(volumeId), null)),
    },
    describeContainer: async () => ({ isRunning: true, escapesFence: false }),
    renew: async ({ owned }: RenewRequest) => {
      const renewals = owned.map(({ volumeId }) => toRenewal(volumeId))
      return { renewals, dropped: [], unknown: [], recoveredAtMs: 0 }
    },
  } as unknown as ReplicationComponents
  const holdings = new Holdings(components, { nodeId: 'a', file: join(directory, 'state') })
  const bad = holdings.join(toRenewal('bad'), record, false)
  const good = holdings.join(toRenewal('good'), record, false)
  const fences = new Fences(components, holdings)
  const parts = { holdings, fences, probe: { unwritableMs: 0 }, onResponse: () => undefined }
  const leases = new Leases(components, parts as unknown as LeaseParts)
  /** Returns the containers whose fences a renewal has extended. The last leases have run out by then. */
  const renew = async (): Promise<string[]> => {
    basics.clock.stall(2 * LEASE_MS)
    extended.clear()
    await leases.extend()
    return [...extended].sort()
  }
  const listFailed = () => [...new Set(basics.faults.list().map(({ object }) => object?.id))]
  return { components, bad, good, fences, leases, asked, renew, listFailed }
}

const throwBug = (): never => assert.fail('injected error')

for (const method of ['reportAsOwner', 'renewed'] as const)
  test(`a volume whose ${method} throws loses its lease, and the others keep theirs`, async (context) => {
    using _ = expectFaults()
    const { bad, renew, listFailed } = createOwner(context)
    assert.deepEqual(await renew(), ['bad', 'both', 'good'])
    const broken = context.mock.method(bad.member, method, throwBug)
    assert.deepEqual([await renew(), listFailed()], [['good'], ['bad']])
    broken.mock.restore()
    assert.deepEqual([await renew(), listFailed()], [['bad', 'both', 'good'], []])
  })

test('a volume whose request for a promise throws is left out of the call', async (context) => {
  using _ = expectFaults()
  const { bad, asked, renew, listFailed } = createOwner(context)
  context.mock.method(bad.member, 'askPromise', throwBug)
  await renew()
  assert.deepEqual([[...asked], listFailed()], [['good'], ['bad']])
})

test('if the fence of a volume cannot be planned, no container of it is served or admitted', async (context) => {
  using _ = expectFaults()
  const { bad, fences, renew, listFailed } = createOwner(context)
  await renew()
  const broken = context.mock.method(bad.member, 'deadlineMs', throwBug)
  assert.deepEqual([await renew(), listFailed()], [['good'], ['bad']])
  await assert.rejects(fences.admit('bad', [bad]))
  broken.mock.restore()
  assert.deepEqual([await renew(), listFailed()], [['bad', 'both', 'good'], []])
})

const throwSystemError = (): never => {
  throw Object.assign(new Error('EIO: i/o error, read'), { code: 'EIO', syscall: 'read' })
}

for (const [cause, fail, faults] of [
  ['a bug', throwBug, ['bad']],
  ['a failed system call', throwSystemError, []],
] as const)
  test(`${cause} in the inspection of a container delays only the acknowledgement of its volume`, async (context) => {
    using _ = expectFaults()
    const { components, bad, good, renew, listFailed } = createOwner(context)
    const marks = [bad, good].map(({ member }) => context.mock.method(member, 'markEnforced'))
    const listEnforced = (): boolean[] => marks.map(({ mock }) => mock.callCount() > 0)
    const broken = context.mock.method(components, 'describeContainer', async (id: string) =>
      id === 'bad' ? fail() : { isRunning: true, escapesFence: false },
    )
    assert.deepEqual([await renew(), listEnforced(), listFailed()], [['bad', 'both', 'good'], [false, true], faults])
    broken.mock.restore()
    assert.deepEqual([await renew(), listEnforced(), listFailed()], [['bad', 'both', 'good'], [true, true], []])
  })
