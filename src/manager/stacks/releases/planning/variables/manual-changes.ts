/** Finds the manual changes of services that `stack env apply` would overwrite. */
import { ReleaseOrigin, ReleaseState, type Service, type ServiceSpec } from '../../../../../../proto/gen/objects.ts'
import { nameOf } from '../../../../../shared/service-spec/lookups.ts'
import type { ReleaseChange } from '../../../../../shared/api-types/releases.ts'
import { withoutDigest } from '../../../../../shared/syntax/image-reference.ts'
import type { ReadView } from '../../../../store/index.ts'
import { imageOf } from '../../model/databases.ts'
import type { Draft } from '../draft.ts'
import { contentOf, hasTakenEffect, listLeftServices, listReleases } from '../../model/records.ts'
import { listFieldChanges, withContainer } from '../../model/specs.ts'

/** A release that has taken effect, and was not made by hand. */
interface Baseline {
  /** By the names of the services. */
  readonly specs: ReadonlyMap<string, ServiceSpec | undefined>
  /** The fields that it has set, as `formatField` names them. Undefined for a whole deployment, which sets all. */
  readonly fields: ReadonlySet<string> | undefined
  /** For a failed release: the services that have kept its specs. It says nothing about the others. */
  readonly left: readonly string[] | undefined
}

const formatField = (service: string, field: string): string => `${field} of ${service}`

const listFields = ({ Name, Fields = [] }: ReleaseChange): readonly string[] =>
  Fields.map(({ Field }) => formatField(Name, Field))

/**
 * Asks if the plan changes a field that differs from the release which has last set it.
 * @param existing the services before the plan has changed them
 */
export function askAboutManualChanges(draft: Draft, existing: readonly Service[]): void {
  const { view, stack } = draft.writer
  const baselines = listBaselines(view, stack)
  const overwritten = draft.changes.flatMap((change) => {
    const current = existing.find((service) => nameOf(service) === change.Name)?.spec
    const ofService = baselines.filter(({ left }) => left?.includes(change.Name) ?? true)
    const fieldsByBaseline = Map.groupBy(listFields(change), (field) => findBaseline(ofService, field))
    return [...fieldsByBaseline].flatMap(([baseline, plannedFields]) => {
      const released = baseline?.specs.get(change.Name)
      // With nothing to compare, any of the fields may have been set by hand.
      if (current === undefined || released === undefined) return plannedFields
      const changesSinceRelease = listFieldChanges(view, unpinned(released), unpinned(current))
      const manualFields = new Set(listFields({ ...change, Fields: changesSinceRelease }))
      return plannedFields.filter((field) => manualFields.has(field))
    })
  })
  if (overwritten.length > 0) draft.report({ kind: 'manual-changes', fields: overwritten })
}

/** Returns the newest release that has set a field. If that has left the history, the oldest one stands in for it. */
function findBaseline(baselines: readonly Baseline[], field: string): Baseline | undefined {
  const lastWriter = baselines.find(({ fields }) => fields === undefined || fields.has(field))
  return lastWriter ?? baselines.at(-1)
}

/** An automatic image update changes only the digest. */
const unpinned = (spec: ServiceSpec): ServiceSpec => withContainer(spec, { image: withoutDigest(imageOf(spec)) })

/** Returns the newest first. */
function listBaselines(view: ReadView, stack: string): readonly Baseline[] {
  return listReleases(view, stack)
    .filter((release) => hasTakenEffect(view, release) && release.origin !== ReleaseOrigin.SERVICES)
    .map((release) => {
      const { services, changesJson } = contentOf(view, release)
      const changes = JSON.parse(changesJson || '[]') as readonly ReleaseChange[]
      const isWholeDeployment = release.origin === ReleaseOrigin.DEPLOY && release.selection === undefined
      return {
        specs: new Map(services.map(({ name, spec }) => [name, spec])),
        fields: isWholeDeployment ? undefined : new Set(changes.flatMap(listFields)),
        left: release.state === ReleaseState.COMPLETE ? undefined : listLeftServices(view, release),
      }
    })
}
