/** The step of a release that fills its volumes from another stack. src/manager/backup/copies.ts has the rules. */
import { StepState, type ReleaseStep, type Volume } from '../../../../../proto/gen/objects.ts'
import { EssaimError, alreadyExists } from '../../../../shared/base/errors.ts'
import { newClusterObjectId } from '../../../../shared/base/ids.ts'
import { followCopies, startCopies, dropCopies } from '../../../backup/index.ts'
import type { ReleaseChange } from '../../../../shared/api-types/releases.ts'
import { hasEnded } from '../model/records.ts'
import type { Run } from '../run.ts'
import { type StepResult, CONTINUE, failed, WROTE } from '../step-result.ts'
import { findCopies } from '../planning/copies.ts'

/** Cleans up the volume copies of a failed release. Returns false if the release has none. */
export function endCopies(run: Run): boolean {
  const step = run.release.steps.find(
    ({ volumeIds, replacedData }) => volumeIds.length + Object.keys(replacedData).length > 0,
  )
  if (step === undefined) return false
  // The next deployment copies nothing, so the services that this one has not reached need their volumes too.
  if (step.state === StepState.DONE && run.release.skipsRollback === true) return false
  dropCopies(run.view, step, run.nowMs)
  // A completed step has already added these notes.
  if (step.state !== StepState.DONE) noteReplacedData(run, step)
  run.changeStep(step, { volumeIds: [], replacedData: {} })
  return true
}

function noteReplacedData(run: Run, { replacedData, dataFrom }: ReleaseStep): void {
  for (const [id, earlierDataId] of Object.entries(replacedData)) {
    const volume = run.view.get('volume', id)
    if (volume === undefined || volume.dataId === earlierDataId) continue
    run.note(
      `${volume.name} has the data of ${dataFrom} now; "essaim volume history ${volume.name}" lists its earlier data`,
    )
  }
}

/**
 * @throws permission-denied `not-granted` if the user may not read the source
 * @throws invalid-argument `bad-release` if the source is the same stack
 * @throws already-exists `volume-exists` if a target was created after the plan
 */
export function copy(run: Run, step: ReleaseStep): StepResult {
  if (hasEnded(step)) return CONTINUE
  if (step.state === StepState.PENDING) return start(run, step)
  const { open, error } = followCopies(run.view, step)
  if (error !== '') return failed({ code: 'copy-failed', quote: error })
  if (open.length > 0) return CONTINUE
  noteReplacedData(run, step)
  run.end(step)
  return CONTINUE
}

/** Starts the copies. They are planned again, because the cluster may have changed since the release was planned. */
function start(run: Run, step: ReleaseStep): StepResult {
  const { view, writer, content, nowMs } = run
  try {
    const { plans, replaced } = findCopies(writer, step.dataFrom, content.services)
    requireConsent(run, replaced)
    run.start(step)
    const started = startCopies(view, plans, { newId: () => newClusterObjectId(writer.random), nowMs })
    run.changeStep(step, started)
    return WROTE
  } catch (error) {
    if (!(error instanceof EssaimError)) throw error
    return failed({ code: 'copy-failed', quote: error.message })
  }
}

/**
 * Checks that the user agreed to replace each of these volumes.
 * @throws already-exists `volume-exists`
 */
function requireConsent({ content }: Run, replaced: readonly Volume[]): void {
  const changes = JSON.parse(content.changesJson) as readonly ReleaseChange[]
  const agreed = changes.filter(({ Kind, Action }) => Kind === 'volume' && Action === 'update').map(({ Name }) => Name)
  const other = replaced.find(({ name }) => !agreed.includes(name))
  if (other)
    throw alreadyExists('volume-exists', `the volume ${other.name} was created since the plan, and is not overwritten`)
}
