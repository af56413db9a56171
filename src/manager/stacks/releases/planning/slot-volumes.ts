/** Gives the services of a release their slot volumes. See "Slot volumes" in docs/design/volumes.md. */
import type { ReleaseService, Service, ServiceSpec } from '../../../../../proto/gen/objects.ts'
import type { DesiredStack } from '../../../../../proto/gen/releases.ts'
import { nameOf } from '../../../../shared/service-spec/lookups.ts'
import { DATA_LABEL, SCRATCH_LABEL, SLOT_PLACEHOLDER } from '../../../../shared/api-types/slot-volumes.ts'
import { toSlotVolumeSource } from '../../../../shared/api-types/slot-volumes.ts'
import { locateDirectory } from '../../../../shared/service-spec/data-mounts.ts'
import { keepSlotVolumes, listSlotPaths } from '../../../../shared/service-spec/slot-volumes.ts'
import {
  MAX_IMAGE_VOLUMES,
  withSlotVolumes,
  type AnonymousPaths,
} from '../../../../shared/service-spec/slot-volumes.ts'
import { findLostDatabase } from '../../../control/lost-databases.ts'
import { volumeKeys, type ReadView } from '../../../store/index.ts'
import { trackedMounts } from '../../../volumes/index.ts'
import { adoptVolumes, findAdoptionObstacle, findEarlierVolumes, listAdoptablePaths } from '../model/adoption.ts'
import { choosePaths, listKeptDatabaseVolumes } from '../model/data-paths.ts'
import { imageOf } from '../model/databases.ts'
import type { Draft } from './draft.ts'
import { findBuiltVolumes, findCurrentVolumes, findReadVolumes, listEarlierEntries } from '../model/image-volumes.ts'
import { findService, stackOfSpec } from '../model/records.ts'
import type { Run } from '../run.ts'
import { replicasOf } from '../model/specs.ts'

type Entry = ReleaseService & { readonly spec: ServiceSpec }

/**
 * Adopts the anonymous volumes of the running tasks when the release is stored. So an unchanged service keeps running,
 * and new tasks find the files. Call this before the services are planned.
 */
export function planAdoptions(draft: Draft, { services }: DesiredStack): void {
  const { view, stack, random, nowMs } = draft.writer
  for (const { name, spec } of services) {
    const current = findService(view, stack, name)
    if (spec === undefined || current?.spec === undefined || draft.untouched.has(name)) continue
    const paths = listAdoptablePaths(view, current, spec)
    if (paths.length === 0) continue
    const obstacle = findAdoptionObstacle(view, current, paths)
    if (obstacle === undefined) {
      for (const path of paths) reportData(draft, current.spec, path, ' with its present files')
      draft.prepare(`service ${name}`, (_actor, whole) =>
        adoptVolumes({ view: whole, random, nowMs }, current.id, paths),
      )
    } else {
      draft.report({ kind: 'anonymous-data', service: name, paths, reason: obstacle })
    }
  }
}

/**
 * Asks before a task is replaced whose database no volume can take over.
 * @param existing the stack's services after the adoptions, and before the release
 */
export function askAboutUnkeptDatabases(draft: Draft, existing: readonly Service[]): void {
  for (const old of existing) {
    const service = nameOf(old)
    const path = findLostDatabase(draft.writer.view, old)
    const isAsked = draft.effects.some((effect) => effect.kind === 'anonymous-data' && effect.service === service)
    if (path === undefined || isAsked) continue
    const reason = 'its database is in the container; to keep it, copy it into a volume, and mount that there'
    draft.report({ kind: 'anonymous-data', service, paths: [path], reason })
  }
}

/**
 * Returns the entry with its slot volumes, and adds them to the plan.
 * @param entry with the images that the release takes from earlier builds
 */
export function planSlotVolumes(draft: Draft, entry: Entry): Entry {
  const { view, stack } = draft.writer
  if (draft.untouched.has(entry.name)) return entry
  const current = findService(view, stack, entry.name)
  const known = findKnownVolumes(view, entry, current)
  const volumes = known ?? predictVolumes(view, entry, current ?? findOriginal(draft, entry))
  const paths = choosePaths(view, current, entry.spec, volumes)
  reportChanges(draft, entry.spec, current, paths)
  const image = imageOf(entry.spec)
  if (volumes.length >= MAX_IMAGE_VOLUMES && image !== imageOf(current?.spec))
    draft.report({ kind: 'too-many-image-volumes', service: entry.name, limit: MAX_IMAGE_VOLUMES, keptPaths: volumes })
  // Without a digest, the same name may mean another image in the next task.
  const imageVolumes = known && image.includes('@') ? { image, paths: known } : entry.imageVolumes
  return { ...entry, spec: withSlotVolumes(entry.spec, paths.data), imageVolumes }
}

function findKnownVolumes(view: ReadView, entry: Entry, current: Service | undefined): readonly string[] | undefined {
  const image = imageOf(entry.spec)
  if (current !== undefined && imageOf(current.spec) === image)
    return findReadVolumes(entry) ?? findCurrentVolumes(view, current)
  return findReadVolumes(entry) ?? findBuiltVolumes(view, stackOfSpec(entry.spec), image)
}

/** Returns the same service in the stack whose data the release copies. */
function findOriginal({ writer: { view, stack }, dataFrom }: Draft, { name }: Entry): Service | undefined {
  return dataFrom === '' ? undefined : findService(view, dataFrom, dataFrom + name.slice(stack.length))
}

/** Assumes that an unknown image has the volumes of the model's image, apart from changes in its Dockerfile. */
function predictVolumes(view: ReadView, { dockerfile, spec }: Entry, model: Service | undefined): readonly string[] {
  const declared = dockerfile?.volumes ?? []
  if (model === undefined) return declared
  const before =
    findEarlierVolumes(view, model, imageOf(spec)) ?? findCurrentVolumes(view, model) ?? listSlotPaths(model.spec)
  const built = listEarlierEntries(view, stackOfSpec(model.spec), nameOf(model)).find(
    (entry) => entry.dockerfile !== undefined && imageOf(entry.spec) === imageOf(model.spec),
  )
  const replaced = dockerfile ? (built?.dockerfile?.volumes ?? []) : []
  const kept = listSlotPaths(model.spec)
  // A mount that moves up follows an image whose volume has moved too, as with postgres:18.
  const hasMoved = (path: string): boolean => !kept.includes(path) && locateDirectory(spec.task, path) !== undefined
  return [...new Set([...declared, ...before.filter((path) => !replaced.includes(path) && !hasMoved(path))])]
}

/** Returns the spec of an earlier release. If that release knew nothing of slot volumes, it gets the current ones. */
export function withCurrentSlotVolumes(entry: Entry, current: ServiceSpec | undefined): ServiceSpec {
  if (findReadVolumes(entry) === undefined) return keepSlotVolumes(current, entry.spec)
  return withSlotVolumes(entry.spec, listKeptDatabaseVolumes(current, entry.spec))
}

/** Adds the volumes that only the build has revealed, such as those of a base image. */
export function withBuiltVolumes(run: Run, entry: Entry): Entry {
  const { view, release } = run
  const image = imageOf(entry.spec)
  const volumes = findBuiltVolumes(view, release.stack, image)
  if (volumes === undefined || findReadVolumes(entry) !== undefined || entry.isLeftover) return entry
  const current = run.serviceOf(entry.name)
  const { data } = choosePaths(view, current, entry.spec, volumes)
  const kept = listSlotPaths(current?.spec)
  for (const path of data.filter((each) => !kept.includes(each)))
    run.note(`the volume ${formatName(entry.spec, path)} ${describeData(entry.spec, path, '')}`)
  return { ...entry, spec: withSlotVolumes(entry.spec, data), imageVolumes: { image, paths: volumes } }
}

/** Reports the paths that are new to the service, or that change from data to scratch space or back. */
function reportChanges(draft: Draft, spec: ServiceSpec, current: Service | undefined, paths: AnonymousPaths): void {
  const { view } = draft.writer
  const kept = listSlotPaths(current?.spec)
  for (const path of paths.data.filter((each) => !kept.includes(each)))
    reportData(draft, spec, path, hasVolumeAt(view, spec, path) ? ' with the files that it had before' : '')
  const earlierVolumes = (current && findCurrentVolumes(view, current)) ?? paths.scratch
  const scratch = current?.spec ? choosePaths(view, current, current.spec, earlierVolumes).scratch : []
  for (const path of paths.scratch.filter((each) => !scratch.includes(each))) {
    const Effect = `scratch space, empty in each new task; to keep the files: ${DATA_LABEL}=${path}`
    draft.changes.push({ Action: 'create', Kind: 'volume', Name: `${nameOf({ spec })}:${path}`, Effect })
  }
}

function reportData({ changes }: Draft, spec: ServiceSpec, path: string, content: string): void {
  const Effect = describeData(spec, path, content)
  changes.push({ Action: 'create', Kind: 'volume', Name: formatName(spec, path), Effect })
}

function formatName(spec: ServiceSpec, path: string): string {
  return toSlotVolumeSource(nameOf({ spec }), path).replace(SLOT_PLACEHOLDER, replicasOf(spec) === 1 ? '1' : '*')
}

/** A service that has a volume already pays nothing more. */
function describeData(spec: ServiceSpec, path: string, content: string): string {
  const kept = `keeps ${path}${content}`
  if (trackedMounts(spec.task).some(({ readOnly }) => !readOnly)) return kept
  const cost = 'updates stop the old task first, and a task waits while its node is down'
  return `${kept}, so ${cost}; if the files may be lost: ${SCRATCH_LABEL}=${path}`
}

/** Returns true if a slot has a volume for this path. It may be from a stack that was removed, or that failed. */
function hasVolumeAt(view: ReadView, spec: ServiceSpec, path: string): boolean {
  const service = nameOf({ spec })
  const prefix = toSlotVolumeSource(service, path).replace(SLOT_PLACEHOLDER, '')
  return view.byName('volume', volumeKeys.service(service)).some(({ name }) => name.startsWith(prefix))
}
