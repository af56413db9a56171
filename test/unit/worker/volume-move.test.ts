/** When the two nodes of a move refuse to transfer files. Cluster tests run the transfer itself. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { Readable } from 'node:stream'
import { after, test } from 'node:test'
import { Volume, type DeepPartial, type VolumeOperation } from '../../../proto/gen/objects.ts'
import type { LiveVolume } from '../../../src/runtime/volume/index.ts'
import type { VolumeJob } from '../../../src/worker/volumes/contract.ts'
import { MoveOperator, serveMoves, type MoveComponents } from '../../../src/worker/volumes/move.ts'
import { ManualClock } from '../../kit/manual-clock.ts'

const directory = mkdtempSync(join(tmpdir(), 'volume-move-'))
after(() => rmSync(directory, { recursive: true }))

const MOVE = { id: 'move', nodeId: 'target', kind: { $case: 'move', value: {} } } as const
const VOLUME = Volume.create({ id: 'v', name: 'data', dataId: 'current', generation: 2, operation: MOVE })
const LOCKED = { path: directory, dataId: 'current', generation: 2, lock: { operationId: 'move' } }

interface Pass {
  readonly isLast?: boolean
  readonly operation?: DeepPartial<VolumeOperation>
  /** How the volume on the owner's disk differs from `LOCKED`. */
  readonly live?: object
}

/** Asks the owner for the volume, as the node `target`. */
async function askOwner({ isLast = true, operation, live }: Pass): Promise<unknown> {
  const handlers = new Map<string, (request: object, context: object) => unknown>()
  const register = handlers.set.bind(handlers)
  serveMoves({
    peers: { onCall: register, onStream: register },
    disk: { find: () => ({ ...LOCKED, ...live }) },
    assigned: () => Volume.create({ ...VOLUME, operation: { ...MOVE, ...operation } }),
  } as unknown as MoveComponents)
  const request = { volumeId: 'v', operationId: 'move', last: isLast }
  return await handlers.get('volume.measure')!(request, { caller: { nodeId: 'target' } })
}

const PASSES: readonly (readonly [string, Pass, boolean])[] = [
  ['a locked volume for the last pass', {}, true],
  ['a volume in use for an earlier pass', { isLast: false, live: { lock: undefined } }, true],
  ['a volume in use for the last pass', { live: { lock: undefined } }, false],
  ['a volume that only an earlier operation has locked', { live: { lock: { operationId: 'earlier' } } }, false],
  ['other data under the same name', { live: { dataId: 'other' } }, false],
  ['the older data of a disk that was set back', { live: { generation: 1 } }, false],
  ['a volume that moves to another node', { operation: { nodeId: 'other' } }, false],
  ['a volume for a move that has ended', { isLast: false, operation: { id: 'later' } }, false],
  ['a volume that is being restored', { operation: { kind: { $case: 'restore', value: {} } } }, false],
]

for (const [what, pass, isOffered] of PASSES)
  test(`the owner ${isOffered ? 'offers' : 'does not offer'} ${what}`, async () => {
    await (isOffered ? askOwner(pass) : assert.rejects(askOwner(pass), { code: 'volume-not-offered' }))
  })

interface Target {
  readonly sizeBytes?: number
  /** The owner's list of changed files. */
  readonly changes?: string
  readonly namesake?: Partial<LiveVolume>
}

const FILES_ASKED = /the files were asked for/

/** Returns the target of a move, whose pass ends with `FILES_ASKED` if nothing has refused it before. */
function createTarget({ sizeBytes = 0, changes = '\0', namesake }: Target) {
  const lasts: boolean[] = []
  const peers = {
    call: async () => sizeBytes,
    async stream(_nodeId: string, name: string, request: { readonly last: boolean }) {
      if (name === 'volume.changes') return Readable.from([Buffer.from(changes)])
      lasts.push(request.last)
      throw new Error(FILES_ASKED.source)
    },
  }
  const components = {
    peers,
    clock: new ManualClock(),
    disk: { find: () => namesake },
    makeRoom: async () => undefined,
  }
  const { signal } = new AbortController()
  const job = { volume: VOLUME, operation: VOLUME.operation, staged: { path: directory, dataId: 'new' }, signal }
  return { operator: new MoveOperator(components as unknown as MoveComponents), job: job as VolumeJob, lasts }
}

test('the target finishes a move with a pass for which the owner must have locked the volume', async () => {
  const { operator, job, lasts } = createTarget({ changes: 'changed\0\0' })
  await assert.rejects(operator.finish(job), FILES_ASKED)
  assert.deepEqual(lasts, [true])
})

test('the target does not finish a move with an incomplete list of changed files', async () => {
  const { operator, job } = createTarget({ changes: 'changed\0' })
  await assert.rejects(operator.finish(job), { code: 'node-unreachable' })
})

test('the target does not take a volume whose name one of its own has', async () => {
  const { operator, job } = createTarget({ namesake: { name: 'data' } })
  await assert.rejects(operator.finish(job), { code: 'volume-exists' })
})

test('the target does not begin to copy a volume that would fill its disk', async () => {
  const { operator, job } = createTarget({ sizeBytes: Number.MAX_SAFE_INTEGER })
  await assert.rejects(operator.prepare(job), { code: 'no-space' })
})
