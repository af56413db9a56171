/** Asks before a release separates a service from its data, or gives a database an image that may harm its files. */
import { MountType, ReleaseState } from '../../../../../proto/gen/objects.ts'
import type { Mount, ReleaseService, Service, ServiceSpec } from '../../../../../proto/gen/objects.ts'
import type { ReleaseRequest } from '../../../../../proto/gen/releases.ts'
import { nameOf } from '../../../../shared/service-spec/lookups.ts'
import { UPGRADE_DATABASE } from '../../../../shared/releases/database-upgrades.ts'
import { listDataMounts } from '../../../../shared/service-spec/data-mounts.ts'
import { findServiceDatabase } from '../../../../shared/service-spec/databases.ts'
import { isSlotVolume } from '../../../../shared/service-spec/slot-volumes.ts'
import type { SeparationRemedy } from '../../../../shared/risks/effects/volumes.ts'
import { failedPrecondition } from '../../../../shared/base/errors.ts'
import { listNewlyUntracked } from '../../../../shared/volumes/tracked-mounts.ts'
import type { ReadView } from '../../../store/index.ts'
import {
  describeLostDatabase,
  findLeftDirectory,
  hostnameOf,
  listLeftMounts,
  listPlaces,
} from '../../../volumes/index.ts'
import { listHiddenDirectories, type IsEmpty } from '../../../volumes/index.ts'
import { listChangedDevices } from '../../../volumes/mount-drivers.ts'
import { trackedMounts } from '../../../volumes/mounts.ts'
import { mayHaveFiles } from '../../../volumes/separation.ts'
import {
  compareImages,
  formatImage,
  imageOf,
  isOtherServer,
  mayPinOlderVersion,
  returnsToItsFiles,
} from '../model/databases.ts'
import type { Draft } from './draft.ts'
import { listReleases } from '../model/records.ts'
import { runsOnce, sharesData } from '../model/specs.ts'
import { hasEverWorked } from '../model/unverified.ts'
import { planUpgrade } from './upgrades.ts'

/** The request, and the stack's services before the planner changed the draft. */
export interface DataFacts extends Pick<ReleaseRequest, 'confirmed' | 'emptyData' | 'target'> {
  readonly existing: readonly Service[]
}

/**
 * Adds the questions about data to the draft. Returns the services as they will be once the user consents.
 * @throws failed-precondition `no-upgrade`, `volume-driver-differs`
 */
export function planData(
  draft: Draft,
  facts: DataFacts,
  services: readonly ReleaseService[],
): readonly ReleaseService[] {
  const wantsUpgrade = !draft.isRollback && facts.confirmed.includes(UPGRADE_DATABASE)
  const withoutOmitted = services.filter(({ name }) => !draft.omitted.has(name))
  const planned = services.map((stored) => {
    // A rollback reuses an earlier release's entries. That release's consent and upgrade must not carry over.
    const { leavesData: _consent, upgradedVolumeId: _upgrade, ...entry } = stored
    const { name, spec, before } = entry
    const current = facts.existing.find((service) => nameOf(service) === name)
    const isUnchanged = current !== undefined && before === undefined
    if (spec === undefined || isUnchanged || entry.isCommand === true) return entry
    if (current !== undefined) refuseDeviceOverFiles(draft, facts, current, spec)
    const upgradedVolumeId = wantsUpgrade && current ? planUpgrade(draft, current, spec) : undefined
    const change = { name, spec, isUpgrade: upgradedVolumeId !== undefined }
    if (!draft.isRollback) askAboutImage(draft, services, change)
    const old = current ?? findPredecessor(facts, withoutOmitted, spec)
    const asked = old && askAboutSeparation(draft, facts, old, change)
    const hasPlaces = draft.writer.view.byName('service', name)[0]?.data !== undefined
    // Consent to leave another mount, such as a directory of dumps, must not let the database start empty.
    const leavesData = hasPlaces && asked === 'place'
    if (asked !== undefined && !runsOnce(spec)) noteWayBack(draft, entry)
    return { ...entry, ...(leavesData && { leavesData }), ...(upgradedVolumeId && { upgradedVolumeId }) }
  })
  if (wantsUpgrade && planned.every((entry) => !('upgradedVolumeId' in entry)))
    draft.report({ kind: 'nothing-to-upgrade' })
  return planned
}

const toIsEmpty =
  ({ emptyData }: DataFacts): IsEmpty =>
  (nodeId, source) =>
    emptyData.some((each) => each.nodeId === nodeId && each.sources.includes(source))

/** The volume's node would refuse the task too, but the task might start without the files on another node. */
function refuseDeviceOverFiles(draft: Draft, facts: DataFacts, current: Service, spec: ServiceSpec): void {
  const filled = listNewlyUntracked(current.spec?.task, spec.task).find((mount) =>
    mayHaveFiles(draft.writer.view, current, mount, toIsEmpty(facts)),
  )
  if (filled === undefined) return
  throw failedPrecondition(
    'volume-driver-differs',
    `service ${nameOf(current)}: volume ${filled.source} may have files, so it cannot get a device; take another name, ` +
      `or give its data up with "essaim compose down" and then "essaim volume rm --force ${filled.source}"`,
  )
}

interface Change {
  readonly name: string
  readonly spec: ServiceSpec
  readonly isUpgrade: boolean
}

const changesDatabases = ({ target }: DataFacts): boolean => target?.$case === 'rollback' && target.value.olderDatabases

function noteWayBack(draft: Draft, { name, wasDatabase }: ReleaseService): void {
  const { view, stack } = draft.writer
  const running = listReleases(view, stack).find(({ state }) => state === ReleaseState.COMPLETE)
  if (running === undefined) return
  draft.report({ kind: 'left-files', stack, service: name, isDatabase: wasDatabase, runningRelease: running.number })
}

function askAboutImage(draft: Draft, services: readonly ReleaseService[], { name, spec }: Change): void {
  const old = services.find(({ before, wasDatabase }) => isOtherServer(spec, before, wasDatabase))?.before
  if (old === undefined || returnsToItsFiles(draft.writer.view, spec, old)) return
  const order = compareImages(spec, old)
  const facts = { service: name, image: formatImage(spec), lastImage: formatImage(old) }
  if (order === 'older') draft.report({ kind: 'older-database', ...facts })
  else if (order === 'other-repository' || mayPinOlderVersion(spec, old))
    draft.report({ kind: 'other-database', ...facts })
}

/**
 * Returns the service that a new service seems to replace. The predecessor is no longer in the file, and has the same
 * data, kind of database or mount target.
 */
function findPredecessor({ existing }: DataFacts, services: readonly ReleaseService[], spec: ServiceSpec) {
  const isDropped = (service: Service): boolean =>
    services.some((entry) => entry.name === nameOf(service) && (entry.isLeftover || entry.spec === undefined))
  const database = findServiceDatabase(spec.task)?.database
  const targets = listDataMounts(spec.task).map(({ target }) => target)
  const isAlike = ({ spec: old }: Service): boolean =>
    sharesData(old, spec) ||
    (database !== undefined && findServiceDatabase(old?.task)?.database === database) ||
    listDataMounts(old?.task).some(({ target }) => targets.includes(target))
  const candidates = existing.filter(isDropped).filter(isAlike)
  return candidates.find((old) => sharesData(old.spec, spec)) ?? candidates[0]
}

/**
 * Asks if the change would separate a service from its data. Returns `place` if the question is about a data location
 * that a node has reported, `other-mounts` if it is only about other mounts, or undefined without a question.
 */
function askAboutSeparation(
  draft: Draft,
  facts: DataFacts,
  old: Service,
  change: Change,
): 'place' | 'other-mounts' | undefined {
  const { view, stack } = draft.writer
  const { name, spec } = change
  const isEmpty = toIsEmpty(facts)
  const loss = change.isUpgrade ? undefined : describeLostDatabase(view, old, spec)
  // Without `--older-databases`, a rollback changes a database's files only by restoring them.
  if (loss !== undefined && draft.isRollback && !changesDatabases(facts)) return undefined
  // No node looks into a device. It counts as filled once the service has worked with it.
  const hasWorked = hasEverWorked(view, stack, old)
  const isInspected = (mount: Mount): boolean =>
    mount.type !== MountType.VOLUME || trackedMounts(old.spec?.task).includes(mount)
  const leftMounts = listLeftMounts(view, old, spec, isEmpty).filter((mount) => hasWorked || isInspected(mount))
  const changedDevices = hasWorked ? listChangedDevices(old, spec) : []
  const hiddenPaths = listHiddenDirectories(view, old, spec, isEmpty)
  const directory = findLeftDirectory(view, old, spec, isEmpty)
  const leavesPlace = loss !== undefined || directory !== undefined
  if (!leavesPlace && [leftMounts, hiddenPaths, changedDevices].every(({ length }) => length === 0)) return undefined

  const needsUpgrade = loss !== undefined && mayBeUpgrade(view, old, spec)
  const remedy = needsUpgrade ? UPGRADE_REMEDY : findVolumeRemedy(old, spec)
  draft.report({
    kind: 'other-data',
    service: name,
    databaseLoss: loss,
    leftMounts,
    hiddenPaths,
    changedDevices,
    leftDirectory: directory && { node: hostnameOf(view, directory.nodeId), source: directory.source },
    // A rollback reads no file that the user could correct.
    remedy: draft.isRollback ? undefined : remedy,
  })
  return leavesPlace ? 'place' : 'other-mounts'
}

const UPGRADE_REMEDY: SeparationRemedy = { action: 'upgrade-database' }

/** Returns how to keep an old volume, if another volume takes over its mount path. */
function findVolumeRemedy(old: Service, spec: ServiceSpec): SeparationRemedy | undefined {
  const listVolumes = (each: ServiceSpec | undefined): readonly Mount[] =>
    listDataMounts(each?.task).filter(({ type }) => type === MountType.VOLUME)
  for (const { source, target } of listVolumes(old.spec)) {
    const successor = listVolumes(spec).find((mount) => mount.target === target && mount.source !== source)
    if (successor === undefined) continue
    if (isSlotVolume(spec, successor)) return { action: 'mount-volume', path: target, oldVolume: source }
    return { action: 'name-volume', newVolume: successor.source, oldVolume: source }
  }
  return undefined
}

const mayBeUpgrade = (view: ReadView, old: Service, spec: ServiceSpec): boolean =>
  imageOf(old.spec) !== imageOf(spec) && listPlaces(view, old).some(({ kind }) => kind === 'postgres')
