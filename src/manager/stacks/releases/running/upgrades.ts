/**
 * Upgrades the files of PostgreSQL before its service gets the new image. The node does the work, as an operation on
 * the volume (src/data/databases). The release commits it, in the transaction that writes the service.
 */
import { OperationPhase, type ReleaseStep } from '../../../../../proto/gen/objects.ts'
import type { Volume } from '../../../../../proto/gen/objects.ts'
import { newClusterObjectId } from '../../../../shared/base/ids.ts'
import type { ReadView } from '../../../store/index.ts'
import {
  abortOperation,
  commitOperation,
  keptSuffix,
  startOperation,
  volumesOfOperation,
} from '../../../volumes/operations.ts'
import { keepUpgradedFiles } from './point-steps.ts'
import type { Run } from '../run.ts'
import { CONTINUE, failed, WROTE, type StepResult } from '../step-result.ts'

/** Starts and follows the upgrade that a step needs. Returns undefined when its service may be written. */
export function awaitUpgrade(run: Run, step: ReleaseStep): StepResult | undefined {
  const { upgradedVolumeId } = run.entryOf(step.name)
  if (upgradedVolumeId === undefined) return undefined
  const fail = (quote: string) => failed({ code: 'upgrade-failed', service: step.name, quote }, step.name)
  const volume = run.view.get('volume', upgradedVolumeId)
  if (volume === undefined || volume.removing) return fail('its volume was removed')
  const { operation, failures } = volume
  if (step.upgradeId === undefined) return operation ? CONTINUE : startUpgrade(run, step, volume)
  if (operation?.id !== step.upgradeId || operation.kind?.$case !== 'upgrade')
    return fail(failures.find(({ operationId }) => operationId === step.upgradeId)?.reason ?? 'it was interrupted')
  const isComplete = operation.phase === OperationPhase.FINISHING && operation.done
  return isComplete || operation.kind.value.isNeedless ? undefined : CONTINUE
}

function startUpgrade(run: Run, step: ReleaseStep, volume: Volume): StepResult {
  const { view, nowMs, release, writer } = run
  const id = newClusterObjectId(writer.random)
  startOperation(view, [volume], {
    id,
    nodeId: volume.nodeId,
    kind: { $case: 'upgrade', value: { releaseId: release.id, serviceName: step.name, isNeedless: false } },
    startedAtMs: nowMs,
    keepAs: ({ name }) => name + keptSuffix(view, [volume], 'before-upgrade', nowMs),
  })
  run.changeStep(step, { upgradeId: id })
  return WROTE
}

/**
 * Replaces the old files with the upgraded files. Call this in the transaction that gives the service its new image.
 */
export function commitUpgrade(run: Run, step: ReleaseStep): void {
  const volume = findUpgraded(run.view, step)
  const operation = volume?.operation
  if (volume === undefined || operation?.kind?.$case !== 'upgrade') return
  if (operation.kind.value.isNeedless) {
    abortOperation(run.view, operation.id, 'the files need no upgrade', run.nowMs, true)
    run.changeStep(step, { upgradeId: undefined })
    run.note(`${step.name} keeps its major version, so its files needed no upgrade`)
    return
  }
  keepUpgradedFiles(run, volume)
  commitOperation(run.view, operation.id)
  run.note(
    `the database ${step.name} was upgraded; its old files stay in the volume ${operation.keepAs} until you remove it`,
  )
}

const findUpgraded = (view: ReadView, { upgradeId }: ReleaseStep): Volume | undefined =>
  upgradeId === undefined ? undefined : volumesOfOperation(view, upgradeId)[0]

const PROGRESS = {
  [OperationPhase.PREPARING]: 'checking the versions, the free space and the schema',
  [OperationPhase.STOPPING]: 'stopping the database for its upgrade',
  [OperationPhase.FINISHING]: 'the database is down while its data goes to the new version',
}

/** Describes the progress of the step's database upgrade. Returns undefined if no upgrade is running. */
export function describeUpgrade(view: ReadView, step: ReleaseStep): string | undefined {
  const { operation } = findUpgraded(view, step) ?? {}
  return operation && PROGRESS[operation.phase]
}
