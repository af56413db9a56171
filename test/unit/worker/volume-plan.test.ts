import assert from 'node:assert/strict'
import { test } from 'node:test'
import { OperationPhase, Volume } from '../../../proto/gen/objects.ts'
import type { LiveVolume } from '../../../src/runtime/volume/index.ts'
import { listLocked } from '../../../src/worker/volumes/plan.ts'

test('an owner that cannot write the lock of a move reports why, so that the stopped tasks start again', () => {
  const operation = { id: 'move', nodeId: 'b', phase: OperationPhase.STOPPING }
  const volume = Volume.fromPartial({ id: 'v', name: 'db', nodeId: 'a', secretHash: 'data', operation })
  const live = new Map([['db', { name: 'db', dataId: 'data', isMounted: false } as LiveVolume]])
  const view = { nodeId: 'a', assigned: [volume], storeIndex: 1, live, staged: [], removed: [], isInUse: () => false }
  const reports = (failure: string) =>
    listLocked(view, {
      sizeOf: () => -1,
      hasContainers: () => false,
      isForeign: () => false,
      lockFailure: () => failure,
    })
  assert.deepEqual(reports(''), [])
  assert.deepEqual(
    reports('no space left').map(({ done, error }) => ({ done, error })),
    [{ done: false, error: 'no space left' }],
  )
})
