/** The working node's side of an operation on a volume. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { OperationPhase, Volume } from '../../../proto/gen/objects.ts'
import { systemClock } from '../../../src/shared/base/clock.ts'
import { silentLogger } from '../../../src/shared/base/logger.ts'
import { seededRandom } from '../../../src/shared/base/random.ts'
import type { VolumeExtension } from '../../../src/worker/volumes/index.ts'
import { VolumeJobs } from '../../../src/worker/volumes/jobs.ts'
import { SimVolumeDisk } from '../../sim/volume-disk.ts'
import { createBasics } from '../../kit/basics.ts'

const toMove = (phase: OperationPhase, id = 'move', name = 'data'): Volume =>
  Volume.fromPartial({ id: name, name, operation: { id, nodeId: 'target', phase } })

/** Returns the target of moves. Each `runAfterRestart` starts with nothing but the disk, and returns the reports. */
function createTarget(extension: VolumeExtension = {}) {
  const disk = new SimVolumeDisk(seededRandom(1)).open(async (action) => action())
  const transfers: string[] = []
  const operator = {
    prepare: async () => void transfers.push('prepare'),
    finish: async () => void transfers.push('finish'),
  }
  const createJobs = (changed: () => void) =>
    new VolumeJobs({
      disk,
      extensions: () => [{ operator: () => operator }, extension],
      nodeId: 'target',
      clock: systemClock(),
      logger: silentLogger,
      faults: createBasics().faults,
      changed,
    })
  const runAfterRestart = async (volume: Volume) => {
    const ended = Promise.withResolvers<undefined>()
    const jobs = createJobs(() => ended.resolve(undefined))
    jobs.follow([volume])
    await ended.promise
    return jobs.reports([volume]).map(({ done, dataId }) => ({ done, dataId }))
  }
  return { disk, transfers, createJobs, runAfterRestart }
}

test('a node that restarts with an old assignment reports its sealed volume, and transfers nothing into it', async () => {
  const { disk, transfers, runAfterRestart } = createTarget()
  const phases = [OperationPhase.PREPARING, OperationPhase.FINISHING]
  for (const phase of phases) await runAfterRestart(toMove(phase))
  // The leader may have committed the move by now, so this can be the only current copy.
  const sealed = disk.staged().find((each) => each.sealed) ?? assert.fail()
  for (const phase of phases)
    assert.deepEqual(await runAfterRestart(toMove(phase)), [{ done: true, dataId: sealed.dataId }])
  assert.deepEqual(transfers, ['prepare', 'finish'])
})

for (const [what, other] of [
  ['an earlier operation', toMove(OperationPhase.PREPARING, 'earlier')],
  ['another volume of the operation', toMove(OperationPhase.PREPARING, 'move', 'log')],
] as const)
  test(`a node that has lost a copy fails, and finishes neither an empty one nor that of ${what}`, async () => {
    const { transfers, runAfterRestart } = createTarget()
    await runAfterRestart(other)
    assert.deepEqual(await runAfterRestart(toMove(OperationPhase.FINISHING)), [{ done: false, dataId: '' }])
    assert.deepEqual(transfers, ['prepare'])
  })

test('a check that refuses the prepared files fails the operation before the tasks stop', async () => {
  const { runAfterRestart } = createTarget({ beforeStop: () => Promise.reject(new Error('another version')) })
  assert.deepEqual(await runAfterRestart(toMove(OperationPhase.PREPARING)), [{ done: false, dataId: '' }])
})

test('the working node reports nothing while the tasks stop, because the leader would take that for the lock', async () => {
  const { transfers, createJobs, runAfterRestart } = createTarget()
  await runAfterRestart(toMove(OperationPhase.PREPARING))
  const stopping = [toMove(OperationPhase.STOPPING)]
  const jobs = createJobs(() => undefined)
  jobs.follow(stopping)
  await setImmediate()
  assert.deepEqual([jobs.reports(stopping), transfers], [[], ['prepare']])
})
