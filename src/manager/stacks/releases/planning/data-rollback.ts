/** Plans the data part of `essaim stack rollback --data`: the restore point of each volume, and the steps. */
import { StartRestoreRequest, type StartedRestore } from '../../../../../proto/gen/backup.ts'
import {
  DependencyCondition,
  ReleaseOrigin,
  ReleaseService,
  ReleaseState,
  StepKind,
} from '../../../../../proto/gen/objects.ts'
import type { Release, ReleaseStep, RestorePoint, Volume } from '../../../../../proto/gen/objects.ts'
import { nameOf } from '../../../../shared/service-spec/lookups.ts'
import { newClusterObjectId } from '../../../../shared/base/ids.ts'
import { formatRfc3339 } from '../../../../shared/base/units.ts'
import type { ReleaseEffect } from '../../../../shared/risks/index.ts'
import { findServiceDatabase } from '../../../../shared/service-spec/databases.ts'
import { startRestore } from '../../../backup/restores.ts'
import type { ReadView } from '../../../store/index.ts'
import { listMigrationRuns } from '../../../volumes/index.ts'
import { findPasswordChange } from '../../../volumes/passwords.ts'
import { mayBeUnsaved, UNSAVED } from '../../../volumes/writers.ts'
import { listServices } from '../../../facts/stack-index.ts'
import { choosePoints, isKnownTo, OTHER_SOURCES, refuse } from './choose-points.ts'
import {
  toRemainingMigration,
  findCodeAfter,
  findLastDeployment,
  findStateBefore,
  findStateFor,
} from '../model/data-history.ts'
import {
  adviseFurtherBack,
  adviseUndo,
  hasExchangedData,
  isDeployment,
  isRestart,
  listLaterReleases,
  mayHaveMigratedAtStart,
} from '../model/data-history.ts'
import type { Draft } from './draft.ts'
import { findLiveTask } from '../model/observe.ts'
import { after, sortByNeeds } from '../model/order.ts'
import { findService, isChange, newStep, releaseId } from '../model/records.ts'
import { runsOnce } from '../model/specs.ts'
import { findForeignUser, hasPeers, isDatabase, listMainMounts, listMountsOf } from '../model/stack-data.ts'
import { listUnmanagedData, listWrittenVolumes, writesTo } from '../model/stack-data.ts'
import { isVersion } from '../model/unverified.ts'
import type { Writer } from '../model/writes.ts'

/**
 * Returns the number of the release that ran before the last deployment.
 * @throws failed-precondition `no-data-rollback`
 */
export function findDataTarget({ view, stack }: Writer): number {
  const undone = findLastDeployment(view, stack)
  if (undone !== undefined && hasExchangedData(undone)) throw refuseRepeat(view, undone)
  const target = undone && (findAfterPlainRollback(view, undone) ?? findStateBefore(view, undone))
  if (target !== undefined) return target.number
  throw refuse(stack, `it has no complete release before its last "essaim stack deploy"; ${OTHER_SOURCES}`)
}

/** Creates the error for a repeated data rollback. Users repeat a command when they are unsure that it worked. */
function refuseRepeat(view: ReadView, rollback: Release): Error {
  const done = `release ${rollback.number} has already done that, so nothing was changed`
  return refuse(rollback.stack, `${done}; ${adviseUndo(view, rollback)}`)
}

/** Returns the rollback that has restored all of these points, unless other code has run since. */
function findSameRollback(view: ReadView, target: Release, points: readonly RestorePoint[]): Release | undefined {
  const last = listLaterReleases(view, target).findLast(
    (release) => release.origin === ReleaseOrigin.ROLLBACK || isDeployment(view, release),
  )
  if (last?.state !== ReleaseState.COMPLETE) return undefined
  const isRestored = ({ id, volume }: RestorePoint): boolean =>
    last.restored.some((point) => point.id === id && point.volume?.id === volume?.id)
  return points.every(isRestored) ? last : undefined
}

/** Returns the data target that matches the running code, if a plain rollback has already undone the deployment. */
function findAfterPlainRollback(view: ReadView, undone: Release): Pick<Release, 'number'> | undefined {
  const current = listLaterReleases(view, undone).findLast(
    (release) => isVersion(view, release) && release.origin !== ReleaseOrigin.SERVICES && !isRestart(view, release),
  )
  const number = current?.rollbackTo ?? 0
  if (number === 0 || number >= undone.number) return undefined
  const code = view.get('release', releaseId(undone.stack, number))
  return code ? findStateFor(view, code, undone) : { number }
}

/**
 * Chooses the restore points from just before the release that followed `target`, and adds them to the draft. Returns
 * the release whose code ran on that data.
 * @param keep the volumes and host directories that stay as they are
 * @throws failed-precondition `no-data-rollback`; invalid-argument `bad-release`; the errors of `startRestore`
 */
export function planDataRollback(draft: Draft, target: Release, keep: readonly string[]): Release {
  const { view } = draft.writer
  const code = findCodeAfter(view, target) ?? target
  const points = choosePoints(draft, { target, code, keep })
  const same = findSameRollback(view, target, points)
  if (same !== undefined) throw refuseRepeat(view, same)
  draft.restored.push(...points)
  const { volumes } = restorePoints(draft.writer, points, { dryRun: true })
  for (const { name, timeMs } of volumes) {
    const Effect = `returns to ${formatRfc3339(timeMs).slice(0, 19)}Z; its present data is kept as another volume`
    draft.changes.push({ Action: 'update', Kind: 'volume', Name: name, Effect })
  }
  for (const entry of listCurrentEntries(draft.writer)) {
    const others = listWrittenVolumes(view, entry).filter(({ id }) => volumes.every(({ volumeId }) => volumeId !== id))
    for (const volume of others)
      draft.report({ kind: 'unrestored-data', source: volume.name, reason: explainStay(view, code, volume) })
    for (const { source } of listUnmanagedData(entry.spec))
      draft.report({ kind: 'unrestored-data', source, reason: undefined })
  }
  draft.report(...listEarlierAttempts(view, target, code))
  return code
}

function explainStay(view: ReadView, code: Release, volume: Volume): string | undefined {
  if (!isKnownTo(view, code, volume)) return `release ${code.number} does not use it`
  return mayBeUnsaved(view, volume) ? UNSAVED : undefined
}

/**
 * Returns notes about earlier failed releases whose writes remain. A migration that failed twice may have corrupted the
 * data in its first attempt.
 */
function listEarlierAttempts(view: ReadView, target: Release, code: Release): readonly ReleaseEffect[] {
  const failed = listLaterReleases(view, code).filter(({ number }) => number <= target.number)
  const runs = failed.flatMap((release) => listMigrationRuns(view, release))
  const starts = failed
    .filter(mayHaveMigratedAtStart)
    .map(({ number }): ReleaseEffect => ({ kind: 'remaining-writes', failedRelease: number }))
  if (runs.length + starts.length === 0) return []
  return [...runs.map(toRemainingMigration), ...starts, adviseFurtherBack(code)]
}

const listCurrentEntries = ({ view, stack }: Writer): readonly ReleaseService[] =>
  listServices(view, stack).map(({ spec }) => ({ ...ReleaseService.create(), name: nameOf({ spec }), spec }))

/**
 * Authorises the restore with the user's current permissions, and starts it unless this is a dry run. A refused restore
 * writes nothing.
 * @throws failed-precondition `no-data-rollback`; the errors of `startRestore`
 */
export function restorePoints(
  writer: Writer,
  points: readonly RestorePoint[],
  options: { readonly dryRun: boolean },
): StartedRestore {
  const { view, random, nowMs, deployerId } = writer
  const request = { ...StartRestoreRequest.create(), points, deployerId: deployerId || undefined }
  const context = { node: undefined, newId: () => newClusterObjectId(random), nowMs }
  const planned = startRestore(view, { ...request, dryRun: true }, context)
  for (const volume of planned.volumes.flatMap(({ volumeId }) => view.get('volume', volumeId) ?? [])) {
    const obstacle = findObstacle(writer, volume)
    if (obstacle !== undefined) throw refuse(writer.stack, obstacle)
  }
  return options.dryRun ? planned : startRestore(view, request, context)
}

function findObstacle(writer: Writer, volume: Volume): string | undefined {
  const { view, stack, deployerId } = writer
  const { name } = volume
  const byHand = `"essaim volume restore --as NAME ${name}" puts older data beside it`
  const foreign = findForeignUser(view, stack, volume)
  // A deployer must not learn the services of other stacks.
  if (foreign)
    return `volume ${name} is also used outside the stack${deployerId ? '' : `, by ${nameOf(foreign)}`}; ${byHand}`
  if (volume.hasContainers) return `a container that belongs to no service uses volume ${name}; remove it first`
  if (volume.operation !== undefined || volume.removing) return `volume ${name} is being moved, replaced or removed`
  const member = findClusterMember(writer, volume)
  return member && `the database ${member.name} has peers, which would not follow it into the past; ${byHand}`
}

/**
 * Returns a member of a database cluster that writes to the volume. A primary's spec may not mention its peers, so a
 * server also counts if another server of the same kind in the stack has peers.
 */
function findClusterMember(writer: Writer, volume: Volume): ReleaseService | undefined {
  const entries = listCurrentEntries(writer)
  const members = entries.filter((entry) => hasPeers(writer.view, entry))
  const kindOf = ({ spec }: ReleaseService) => findServiceDatabase(spec?.task)?.database.kind
  const kinds = members.flatMap((member) => kindOf(member) ?? [])
  return entries
    .filter(({ spec }) => writesTo(spec, volume))
    .find((entry) => members.includes(entry) || kinds.some((kind) => kind === kindOf(entry)))
}

/**
 * Returns true if the rollback restores all data that the service had with this spec. The database guards then do not
 * apply.
 */
export function getsItsFiles({ restored }: Draft, { spec }: Pick<ReleaseService, 'spec'>): boolean {
  const covered = restored.flatMap(({ volume }) => (volume ? listMountsOf(spec, volume) : []))
  return covered.length > 0 && listMainMounts(spec).every((mount) => covered.includes(mount))
}

/**
 * Returns the steps of `rollback --data`. The specs change while the services are stopped, and the data exchange is the
 * last change. So every step before the exchange can be undone, and no later step needs to be.
 * @param steps the steps of the equivalent plain rollback
 */
export function toDataRollbackSteps(
  draft: Draft,
  { services, steps }: { readonly services: readonly ReleaseService[]; readonly steps: readonly ReleaseStep[] },
): readonly ReleaseStep[] {
  const { view } = draft.writer
  const stopped = services.filter((entry) => mustStop(draft, entry))
  const databases = stopped.filter((entry) => isDatabase(view, entry)).map(({ name }) => name)
  const clients = stopped.map(({ name }) => name).filter((name) => !databases.includes(name))
  const changes = steps.filter(isChange).map((step) => ({
    ...step,
    watched: false,
    needs: step.needs.filter(({ condition }) => condition === DependencyCondition.AFTER),
  }))
  if (stopped.length > 0) draft.report({ kind: 'stop-for-restore', services: [...clients, ...databases] })
  reportOldPasswords(draft)
  return [
    ...steps.filter(({ kind }) => kind === StepKind.DISTRIBUTE),
    newStep(StepKind.STAGE),
    ...clients.map((name) => newStep(StepKind.STOP, name)),
    ...databases.map((name) => newStep(StepKind.STOP, name, { needs: clients.map(after) })),
    ...changes,
    newStep(StepKind.EXCHANGE),
    ...toStartSteps(
      stopped.filter(({ spec }) => spec !== undefined && !runsOnce(spec)),
      databases,
    ),
  ]
}

/** Call this when the view has the specs after the rollback. A password in the Compose file returns with the data. */
function reportOldPasswords(draft: Draft): void {
  const { view } = draft.writer
  const changes = draft.restored.flatMap(({ volume: earlier }) => {
    const volume = view.get('volume', earlier?.id ?? '')
    return (volume && findPasswordChange(view, volume, earlier?.origin)) ?? []
  })
  for (const change of new Map(changes.map((each) => [each.service, each])).values())
    draft.report({ ...change, kind: 'restored-password' })
}

/**
 * Returns whether a service must stop for the exchange. Any service may be a client of the restored data. A database
 * without a restored volume keeps running, because its data may be only in memory.
 */
function mustStop({ writer: { view, stack }, restored }: Draft, entry: ReleaseService): boolean {
  if (runsOnce(entry.spec))
    return findLiveTask(view, findService(view, stack, entry.name)?.id ?? '', false) !== undefined
  if (!isDatabase(view, entry)) return true
  return restored.some(
    ({ volume }) => volume && [entry.spec, entry.before].some((spec) => listMountsOf(spec, volume).length > 0),
  )
}

/** Creates the start steps. A service waits for its dependencies, and for the databases that do not depend on it. */
function toStartSteps(entries: readonly ReleaseService[], databases: readonly string[]): readonly ReleaseStep[] {
  const names = entries.map(({ name }) => name)
  const dependenciesOf = (name: string) => entries.find((entry) => entry.name === name)?.dependsOn ?? []
  const order = sortByNeeds([...databases, ...names], dependenciesOf).filter((name) => names.includes(name))
  return order.map((name, index) => {
    const awaited = [...databases, ...dependenciesOf(name).map(({ service }) => service)]
    const needs = order.slice(0, index).filter((earlier) => awaited.includes(earlier))
    return newStep(StepKind.START, name, { needs: needs.map(after) })
  })
}
