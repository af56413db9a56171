/** Asks before a release separates a service from its data, or gives a database an image that may harm its files. */
import { MountType, ReleaseState } from '../../../../../proto/gen/objects.ts'
import type { Mount, ReleaseService, Service, ServiceSpec } from '../../../../../proto/gen/objects.ts'
import type { ReleaseRequest } from '../../../../../proto/gen/releases.ts'
import { nameOf } from '../../../../shared/access/index.ts'
import { UPGRADE_DATABASE } from '../../../../shared/releases/database-upgrades.ts'
import { listDataMounts } from '../../../../shared/service-spec/data-mounts.ts'
import { findServiceDatabase } from '../../../../shared/service-spec/databases.ts'
import { isSlotVolume } from '../../../../shared/service-spec/slot-volumes.ts'
import type { ReadView } from '../../../store/index.ts'
import {
  describeLostDatabase,
  findLeftDirectory,
  hostnameOf,
  listLeftMounts,
  listPlaces,
} from '../../../volumes/index.ts'
import { listHiddenDirectories, type IsEmpty } from '../../../volumes/index.ts'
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
import { planUpgrade } from '../running/upgrades.ts'

/** The request, and the stack's services before the planner changed the draft. */
export interface DataFacts extends Pick<ReleaseRequest, 'confirmed' | 'emptyData' | 'target'> {
  readonly existing: readonly Service[]
}

/**
 * Adds the questions about data to the draft. Returns the services as they will be once the user consents.
 * @throws failed-precondition `no-upgrade`
 */
export function planData(
  draft: Draft,
  facts: DataFacts,
  services: readonly ReleaseService[],
): readonly ReleaseService[] {
  const wantsUpgrade = !draft.isRollback && facts.confirmed.includes(UPGRADE_DATABASE)
  const planned = services.map((stored) => {
    // A rollback reuses an earlier release's entries. That release's consent and upgrade must not carry over.
    const { leavesData: _consent, upgradedVolumeId: _upgrade, ...entry } = stored
    const { name, spec, before } = entry
    const current = facts.existing.find((service) => nameOf(service) === name)
    if (spec === undefined || (current !== undefined && before === undefined)) return entry
    const upgradedVolumeId = wantsUpgrade && current ? planUpgrade(draft, current, spec) : undefined
    const change = { name, spec, isUpgrade: upgradedVolumeId !== undefined }
    if (!draft.isRollback) askAboutImage(draft, services, change)
    const old = current ?? findPredecessor(facts, services, spec)
    const asked = old && askAboutSeparation(draft, facts, old, change)
    const hasPlaces = draft.writer.view.byName('service', name)[0]?.data !== undefined
    // Consent to leave another mount, such as a directory of dumps, must not let the database start empty.
    const leavesData = hasPlaces && asked === 'place'
    if (asked !== undefined && !runsOnce(spec)) noteWayBack(draft, entry)
    return { ...entry, ...(leavesData && { leavesData }), ...(upgradedVolumeId && { upgradedVolumeId }) }
  })
  if (wantsUpgrade && planned.every((entry) => !('upgradedVolumeId' in entry)))
    draft.warnings.push(
      '--upgrade-database has no effect, because no service that has run PostgreSQL gets another image; after "stack rm", deploy the old version first',
    )
  return planned
}

interface Change {
  readonly name: string
  readonly spec: ServiceSpec
  readonly isUpgrade: boolean
}

const changesDatabases = ({ target }: DataFacts): boolean => target?.$case === 'rollback' && target.value.olderDatabases

function noteWayBack({ writer: { view, stack }, notes }: Draft, { name, wasDatabase }: ReleaseService): void {
  const running = listReleases(view, stack).find(({ state }) => state === ReleaseState.COMPLETE)
  if (running === undefined) return
  const command = `essaim stack rollback ${wasDatabase ? '--older-databases ' : ''}${stack} ${running.number}`
  notes.push(`the files that ${name} leaves stay where they are; "${command}" returns to them`)
}

function askAboutImage(draft: Draft, services: readonly ReleaseService[], { name, spec }: Change): void {
  const old = services.find(({ before, wasDatabase }) => isOtherServer(spec, before, wasDatabase))?.before
  if (old === undefined || returnsToItsFiles(draft.writer.view, spec, old)) return
  const order = compareImages(spec, old)
  const start = `${name} would start ${formatImage(spec)} on files that`
  const risk = 'An older database may refuse such files, or corrupt them'
  if (order === 'older') {
    const Text = `${start} the newer ${formatImage(old)} has opened. ${risk}`
    draft.questions.push({ ID: `older-database:${name}`, Text })
  } else if (order === 'other-repository' || mayPinOlderVersion(spec, old)) {
    const Text = `${start} ${formatImage(old)} has opened. Their names do not show which is newer. ${risk}`
    draft.questions.push({ ID: `other-database:${name}`, Text })
  }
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
  const { view } = draft.writer
  const { name, spec } = change
  const isEmpty: IsEmpty = (nodeId, source) =>
    facts.emptyData.some((each) => each.nodeId === nodeId && each.sources.includes(source))
  const loss = change.isUpgrade ? undefined : describeLostDatabase(view, old, spec)
  // Without `--older-databases`, a rollback changes a database's files only by restoring them.
  if (loss !== undefined && draft.isRollback && !changesDatabases(facts)) return undefined
  const mounts = listLeftMounts(view, old, spec, isEmpty)
  const directory = findLeftDirectory(view, old, spec, isEmpty)
  const clauses = [
    ...(loss === undefined ? [] : [`the database ${name} ${loss}`]),
    ...(mounts.length === 0 ? [] : [`${name} would no longer have ${mounts.map(formatMount).join(', ')}`]),
    ...listHiddenDirectories(view, old, spec, isEmpty).map(
      (path) => `a new mount of ${name} would hide the files in ${path}`,
    ),
    ...(directory
      ? [
          `${name} could leave node ${hostnameOf(view, directory.nodeId)} and its files in ${directory.source}, unless a constraint keeps it there`,
        ]
      : []),
  ]
  if (clauses.length === 0) return undefined
  const advice = loss !== undefined && mayBeUpgrade(view, old, spec) ? UPGRADE_ADVICE : adviseOldName(old, spec)
  const Text = `${clauses.join('; ')}. The files stay there, but nothing copies them to the new place${draft.isRollback ? '' : advice}`
  draft.questions.push({ ID: `other-data:${name}`, Text })
  return loss === undefined && directory === undefined ? 'other-mounts' : 'place'
}

const UPGRADE_ADVICE =
  '. To take the data to a new major version of PostgreSQL, do not confirm this, but add --upgrade-database'

/** Returns advice on keeping the old volume if another volume takes over its mount path, and otherwise ''. */
function adviseOldName(old: Service, spec: ServiceSpec): string {
  const listVolumes = (each: ServiceSpec | undefined): readonly Mount[] =>
    listDataMounts(each?.task).filter(({ type }) => type === MountType.VOLUME)
  for (const { source, target } of listVolumes(old.spec)) {
    const successor = listVolumes(spec).find((mount) => mount.target === target && mount.source !== source)
    if (successor && isSlotVolume(spec, successor))
      return `. To keep them, mount a volume at ${target} that has the key "name: ${source}"`
    if (successor) return `. To keep them, give the volume ${successor.source} the key "name: ${source}"`
  }
  return ''
}

const formatMount = ({ source, target }: Mount): string => `the files of ${source} in ${target}`

const mayBeUpgrade = (view: ReadView, old: Service, spec: ServiceSpec): boolean =>
  imageOf(old.spec) !== imageOf(spec) && listPlaces(view, old).some(({ kind }) => kind === 'postgres')
