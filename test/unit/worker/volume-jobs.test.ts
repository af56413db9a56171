/** The working node's side of an operation on a volume. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { OperationPhase, Volume } from '../../../proto/gen/objects.ts'
import { systemClock } from '../../../src/shared/base/clock.ts'
import { silentLogger } from '../../../src/shared/base/logger.ts'
import { seededRandom } from '../../../src/shared/base/random.ts'
import { VolumeJobs } from '../../../src/worker/volumes/jobs.ts'
import { SimVolumeDisk } from '../../sim/volume-disk.ts'
import { createBasics } from '../../kit/basics.ts'

test('a node that restarts with an old assignment reports its sealed volume, and transfers nothing into it', async () => {
  const disk = new SimVolumeDisk(seededRandom(1)).open(async (action) => action())
  const transfers: string[] = []
  const operator = {
    prepare: async () => void transfers.push('prepare'),
    finish: async () => void transfers.push('finish'),
  }
  const runAfterRestart = async (phase: OperationPhase) => {
    const ended = Promise.withResolvers<undefined>()
    const jobs = new VolumeJobs({
      disk,
      extensions: () => [{ operator: () => operator }],
      nodeId: 'target',
      clock: systemClock(),
      logger: silentLogger,
      faults: createBasics().faults,
      changed: () => ended.resolve(undefined),
    })
    const volumes = [Volume.fromPartial({ id: 'v', name: 'data', operation: { id: 'move', nodeId: 'target', phase } })]
    jobs.follow(volumes)
    await ended.promise
    return jobs.reports(volumes).map(({ done, dataId }) => ({ done, dataId }))
  }

  const phases = [OperationPhase.PREPARING, OperationPhase.FINISHING]
  for (const phase of phases) await runAfterRestart(phase)
  // The leader may have committed the move by now, so this can be the only current copy.
  const sealed = disk.staged().find((each) => each.sealed) ?? assert.fail()
  for (const phase of phases) assert.deepEqual(await runAfterRestart(phase), [{ done: true, dataId: sealed.dataId }])
  assert.deepEqual(transfers, ['prepare', 'finish'])
})
