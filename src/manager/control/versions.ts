/** Lists and restores the versions of a service. */
import type { GetRequest, UpdateServiceRequest, VersionSummaries } from '../../../proto/gen/control.ts'
import type { Service, ServiceSpec } from '../../../proto/gen/objects.ts'
import { nameOf } from '../../shared/service-spec/lookups.ts'
import type { ServiceVersion } from '../../shared/api-types/history.ts'
import { failedPrecondition } from '../../shared/base/errors.ts'
import { listChanges } from '../history/index.ts'
import { containerOf } from '../facts/service-state.ts'
import { listVersions, withRunningState } from '../task-rules/service-versions.ts'
import type { ReadView } from '../store/contract.ts'
import type { ControlParts } from './parts.ts'
import { find } from './references.ts'

export function versionHandlers({ store, wholeStore = store }: ControlParts) {
  return {
    async listServiceVersions({ reference }: GetRequest): Promise<VersionSummaries> {
      const service = store.view((view) => find(view, 'service', reference))
      const versions = wholeStore.view((view) => listVersions(view, service))
      const now = versions.at(-1)?.spec
      const summaries = versions.map(({ number, atMs, user, cause, spec, isRollback }, index): ServiceVersion => {
        const before = versions[index - 1]?.spec
        return {
          Number: number,
          Time: new Date(atMs).toISOString(),
          User: user,
          Cause: cause,
          Image: containerOf(spec)?.image ?? '',
          Current: index === versions.length - 1,
          ...(isRollback && { IsRollback: true }),
          Changes: before && spec ? listChanges(withRunningState(before, spec), spec) : [],
          RollbackChanges: now && spec ? listChanges(now, withRunningState(spec, now)) : [],
        }
      })
      return { json: JSON.stringify(summaries) }
    },
  }
}

/** Returns the spec of a version, with the current number of replicas. @throws failed-precondition `no-such-version` */
export function restoreVersion(view: ReadView, service: Service, number: number): ServiceSpec {
  const kept = listVersions(view, service).filter(({ spec }) => spec !== undefined)
  const spec = kept.find((version) => version.number === number)?.spec
  if (spec !== undefined && service.spec !== undefined) return withRunningState(spec, service.spec)
  const others = kept.map((version) => version.number).join(', ') || 'none'
  throw failedPrecondition('no-such-version', `service ${nameOf(service)} has no version ${number}; it has ${others}`)
}

export function formatCause({ rollback, toVersion }: UpdateServiceRequest): string {
  if (rollback) return 'rolled back'
  return toVersion === undefined ? 'updated' : `rolled back to version ${toVersion}`
}
