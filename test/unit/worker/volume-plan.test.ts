import assert from 'node:assert/strict'
import { test } from 'node:test'
import { OperationPhase, Volume } from '../../../proto/gen/objects.ts'
import type { LiveVolume } from '../../../src/runtime/volume/index.ts'
import {
  isUsable,
  listAbsent,
  listFound,
  listLocked,
  planDisk,
  type VolumeView,
} from '../../../src/worker/volumes/plan.ts'

const FACTS = { sizeOf: () => -1, hasContainers: () => false, isForeign: () => false, lockFailure: () => '' }

/** Returns the view of node `a`, which owns the volume `db`. Its files have the fingerprint 7. */
function createView(stored: Parameters<typeof Volume.fromPartial>[0], onDisk: Partial<LiveVolume> = {}): VolumeView {
  const volume = Volume.fromPartial({ id: 'v', name: 'db', nodeId: 'a', dataId: 'data', ...stored })
  const live = { name: 'db', dataId: 'data', isMounted: false, generation: 0, fingerprint: 7, ...onDisk } as LiveVolume
  const disk = { live: new Map([['db', live]]), staged: [], removed: [], isInUse: () => false, fingerprint: () => 7 }
  return { nodeId: 'a', assigned: [volume], storeIndex: 1, isUnknown: () => false, ...disk }
}

test('a generation rises only for changed files, and only when the store has the one before', () => {
  assert.deepEqual(planDisk(createView({})), [])
  assert.deepEqual(planDisk(createView({}, { fingerprint: 6 })), [{ type: 'advance', name: 'db', fingerprint: 7 }])
  const ahead = createView({}, { fingerprint: 6, generation: 1 })
  assert.deepEqual(planDisk(ahead), [])
  assert.equal(listFound(ahead, FACTS)[0]?.generation, 1)
})

test('data of a lower generation is reported once, and is neither used nor locked for a move', () => {
  const view = createView({ generation: 2, operation: { id: 'move', phase: OperationPhase.STOPPING } })
  assert.deepEqual([planDisk(view), listFound(view, FACTS)], [[], []])
  assert.equal(listAbsent(view, FACTS)[0]?.lackedGeneration, 2)
  const known = createView({ generation: 2, missing: true, setBack: true })
  assert.deepEqual([listAbsent(known, FACTS), listFound(known, FACTS)], [[], []])
  assert.deepEqual(
    known.assigned.map((volume) => isUsable('a', volume, known.live.get('db'))),
    [false],
  )
})

test('an owner that cannot write the lock of a move reports why, so that the stopped tasks start again', () => {
  const view = createView({ operation: { id: 'move', nodeId: 'b', phase: OperationPhase.STOPPING } })
  const reports = (failure: string) => listLocked(view, { ...FACTS, lockFailure: () => failure })
  assert.deepEqual(reports(''), [])
  assert.deepEqual(
    reports('no space left').map(({ done, error }) => ({ done, error })),
    [{ done: false, error: 'no space left' }],
  )
})
