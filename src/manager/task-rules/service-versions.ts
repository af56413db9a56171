/**
 * Keeps the last versions of each service. They are an object of their own, because a service is written often, and is
 * part of many replies. Each version is written in the same transaction as the spec.
 */
import { ServiceVersions } from '../../../proto/gen/objects.ts'
import type { Service, ServiceSpec, ServiceVersions_Version as Version } from '../../../proto/gen/objects.ts'
import { toDate, updatedDateOf } from '../../shared/base/dates.ts'
import { recordLeftDirectories } from '../facts/left-directories.ts'
import { isSameService } from './same-spec.ts'
import { containerOf } from '../facts/service-state.ts'
import type { ReadView, WriteView } from '../store/contract.ts'
import { MAX_TRANSACTION_BYTES } from '../store/limits.ts'

const KEPT_VERSIONS = 10
/** Fewer versions are kept of a very large spec, so that the transaction has room for the service. */
const MAX_VERSIONS_BYTES = MAX_TRANSACTION_BYTES / 4

export interface SpecChange {
  /** See `ServiceVersions.Version`. */
  readonly cause: string
  readonly isRollback?: boolean
  readonly user?: string | undefined
  readonly atMs: number
}

/** Creates or updates a service. Adds a version unless the spec is the same, apart from scaling and restarts. */
export function writeService(
  view: WriteView,
  service: Service,
  { cause, isRollback = false, user, atMs }: SpecChange,
): void {
  const before = view.get('service', service.id)
  const { spec } = service
  const isRecorded = spec !== before?.spec
  view[before ? 'update' : 'create']('service', isRecorded ? { ...service, changedBy: user } : service)
  if (!isRecorded || spec === undefined) return
  if (before?.spec && isSameService(withRunningState(before.spec, spec), withRunningState(spec, spec))) return
  const stored = view.get('serviceVersions', service.id)
  const earlier = before ? listVersions(view, before) : []
  const number = (earlier.at(-1)?.number ?? 0) + 1
  const added = {
    number,
    atMs: toDate(atMs, view.get('service', service.id)?.meta),
    user: user ?? '',
    cause,
    spec: withoutLogin(spec),
    isRollback,
  }
  const versions = keepNewest([...earlier, added])
  view[stored ? 'update' : 'create']('serviceVersions', { id: service.id, meta: stored?.meta, versions })
}

export function removeService(view: WriteView, id: string): void {
  const service = view.get('service', id)
  if (service !== undefined) recordLeftDirectories(view, service)
  view.remove('service', id)
  if (view.get('serviceVersions', id) !== undefined) view.remove('serviceVersions', id)
}

/** Returns the versions, oldest first. A service of an earlier build starts with its current spec. */
export function listVersions(view: ReadView, { id, meta, spec }: Service): readonly Version[] {
  const first = (): Version => ({
    number: 1,
    atMs: updatedDateOf(meta),
    user: '',
    cause: 'deployed before versions were kept',
    spec: spec && withoutLogin(spec),
  })
  return view.get('serviceVersions', id)?.versions ?? [first()]
}

/**
 * Returns `spec` with the fields that belong to no version, taken from `current`: the replicas and the count of
 * restarts.
 */
export function withRunningState(spec: ServiceSpec, current: ServiceSpec): ServiceSpec {
  const { task, mode } = withoutLogin(spec)
  return {
    ...spec,
    mode: current.mode?.mode?.$case === 'replicated' ? current.mode : mode,
    task: task && { ...task, forceUpdate: current.task?.forceUpdate ?? 0 },
  }
}

function withoutLogin(spec: ServiceSpec): ServiceSpec {
  const container = containerOf(spec)
  if (spec.task === undefined || !container?.registryAuth) return spec
  return { ...spec, task: { ...spec.task, runtime: { $case: 'container', value: { ...container, registryAuth: '' } } } }
}

function keepNewest(all: readonly Version[]): readonly Version[] {
  const versions = all.slice(-KEPT_VERSIONS)
  const isTooLarge = (): boolean =>
    ServiceVersions.encode({ id: '', meta: undefined, versions }).finish().length > MAX_VERSIONS_BYTES
  while (versions.length > 1 && isTooLarge()) versions.shift()
  return isTooLarge() ? versions.map((version) => ({ ...version, spec: undefined })) : versions
}
