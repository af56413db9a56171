/**
 * Completes a release that has only some of a project's services. Its content must still describe the whole stack,
 * because rollbacks, stops and `stack env apply` read only one release. See docs/design/releases.md#partial-releases.
 */
import {
  ReleaseOrigin,
  ReleaseService,
  ReleaseState,
  type Release,
  type Service,
} from '../../../../../proto/gen/objects.ts'
import type { DesiredStack } from '../../../../../proto/gen/releases.ts'
import { nameOf } from '../../../../shared/service-spec/lookups.ts'
import type { ReleaseInputs } from '../../../../shared/api-types/releases.ts'
import { runsDatabase } from '../../../volumes/index.ts'
import { contentOf, hasTakenEffect, listReleases } from '../model/records.ts'
import { readTraits, type Writer } from '../model/writes.ts'
import type { Draft } from './draft.ts'

/** Returns the newest release with files that was not rolled back. Those of Docker's client have no files. */
export function findLastFromFiles({ view, stack }: Pick<Writer, 'view' | 'stack'>) {
  const isDeployed = (each: Release): boolean =>
    each.skipsRollback === true ? hasTakenEffect(view, each) : each.state === ReleaseState.COMPLETE
  const release = listReleases(view, stack).find((each) => isDeployed(each) && each.origin !== ReleaseOrigin.SERVICES)
  return release && { release, content: contentOf(view, release) }
}

/** Tells the draft which services the request omits, and returns the request with their build inputs. */
export function planScope(draft: Draft, desired: DesiredStack): DesiredStack {
  const requested = new Set(desired.services.map(({ name }) => name))
  draft.isPartial = desired.isPartial
  draft.omitted = new Set(desired.omittedServices).difference(requested)
  if (draft.omitted.size === 0) return desired

  const earlier = parseInputs(findLastFromFiles(draft.writer)?.content.inputsJson ?? '')
  const kept = Object.entries(earlier).filter(([name]) => draft.omitted.has(name))
  if (kept.length === 0) return desired
  return { ...desired, inputsJson: JSON.stringify({ ...Object.fromEntries(kept), ...parseInputs(desired.inputsJson) }) }
}

export const parseInputs = (json: string) => JSON.parse(json || '{}') as ReleaseInputs

/** Returns the entry of an omitted service: its current spec, and what its last release knew about it. */
export function toOmittedEntry({ writer }: Draft, service: Service): ReleaseService {
  const name = nameOf(service)
  const earlier = findLastFromFiles(writer)?.content.services.find((entry) => entry.name === name)
  const { dependsOn, hasOrder, hasRollbackOrder, hasFailureAction, imageVolumes, dockerfile } =
    earlier ?? ReleaseService.create({ hasOrder: true })
  const declared = { dependsOn, hasOrder, hasRollbackOrder, hasFailureAction, imageVolumes, dockerfile }
  const { spec, acceptedPorts } = service
  return {
    ...ReleaseService.create({ name, isLeftover: true }),
    ...declared,
    ...readTraits(writer.view, service),
    wasDatabase: runsDatabase(writer.view, service),
    spec,
    acceptedPorts,
  }
}
