/**
 * An owner confirms a new standby only when the record is on its disk and in its kernel. Until then, it says why not.
 */
import assert from 'node:assert/strict'
import { mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test, type TestContext } from 'node:test'
import { Replication } from '../../../../proto/gen/objects.ts'
import type { OwnerReport, RenewRequest } from '../../../../proto/gen/replication.ts'
import type { FenceChange } from '../../../../src/overlay/contract.ts'
import type { ReplicationComponents } from '../../../../src/data/replication/contract.ts'
import { Fences } from '../../../../src/data/replication/fences.ts'
import { Holdings } from '../../../../src/data/replication/holdings.ts'
import { Leases, type LeaseParts } from '../../../../src/data/replication/leases.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'
import { Faults } from '../../../../src/shared/base/faults.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'

const VERSION = 7
const copies = [{ nodeId: 'b', current: true, standbySince: VERSION }]
const record = Replication.fromPartial({ version: VERSION, ownerId: 'a', copies, terms: { leaseMs: 24_000 } })
const renewal = { volumeId: 'v', name: 'v', generation: 0, dataId: 'd', record, leaseMs: 24_000 }
const ignore = (): void => undefined

/** The volume has a running container, and one that has ended. */
function createOwner(context: TestContext) {
  const directory = mkdtempSync(join(tmpdir(), 'acknowledgement-'))
  context.after(() => rmSync(directory, { recursive: true }))
  const kernel: { error?: Error | undefined } = {}
  let report: OwnerReport | undefined
  const clock = new ManualClock()
  const components = {
    clock,
    logger: silentLogger,
    faults: new Faults({ clock, logger: silentLogger }),
    disk: { find: () => ({ dataId: 'd', generation: 0, path: directory, referrers: ['running', 'ended'] }) },
    dataRootProbe: { unwritableMs: 0 },
    plane: {
      sandbox: (id: string) => (id === 'running' ? {} : undefined),
      changeFences: async (changes: readonly FenceChange[]) => changes.map(() => kernel.error),
    },
    peers: { call: async () => [null] },
    describeContainer: async (id: string) => ({ isRunning: id === 'running', escapesFence: false }),
    renew: async ({ owned }: RenewRequest) => {
      report = owned[0]
      return { renewals: [renewal], dropped: [], unknown: [], recoveredAtMs: 0 }
    },
  } as unknown as ReplicationComponents
  const file = join(directory, 'state')
  const holdings = new Holdings(components, { nodeId: 'a', file })
  holdings.join(renewal, record, false)
  const parts = { holdings, fences: new Fences(components, holdings), probe: { unwritableMs: 0 }, onResponse: ignore }
  const leases = new Leases(components, parts as unknown as LeaseParts)
  /** Returns the report that follows a response of the leader. */
  const renew = async (): Promise<Partial<OwnerReport>> => {
    for (let count = 0; count < 2; count += 1) await leases.extend()
    return { enforcedVersion: report!.enforcedVersion, problem: report!.problem }
  }
  return { kernel, file, renew }
}

test('an owner whose kernel refuses the lease says so, and confirms the standby when the kernel accepts it', async (context) => {
  const { kernel, renew } = createOwner(context)
  kernel.error = new Error('ENOMEM')
  assert.deepEqual(await renew(), {
    enforcedVersion: 0,
    problem: 'its node cannot give the lease to the kernel: ENOMEM',
  })
  kernel.error = undefined
  assert.deepEqual(await renew(), { enforcedVersion: VERSION, problem: '' })
})

test('an owner that cannot write its state says so, and confirms the standby when it can', async (context) => {
  const { file, renew } = createOwner(context)
  mkdirSync(file)
  const { enforcedVersion, problem = '' } = await renew()
  assert.equal(enforcedVersion, 0)
  assert.match(problem, /^its node cannot write .*state: .*illegal operation on a directory/)
  rmSync(file, { recursive: true })
  assert.deepEqual(await renew(), { enforcedVersion: VERSION, problem: '' })
})
