/**
 * Tells which lasting conditions the previous deployment has mentioned, so that a plan need not repeat them. No record
 * lists them: they follow from what that release has deployed.
 */
import { ReleaseOrigin, type ReleaseContent } from '../../../../../proto/gen/objects.ts'
import type { ReleaseService } from '../../../../../proto/gen/objects.ts'
import { containerOf } from '../../../facts/service-state.ts'
import { contentOf, listReleases } from '../model/records.ts'
import { listSplitTags } from '../model/tags.ts'
import type { Writer } from '../model/writes.ts'

/** An object of the stack that the Compose file does not have. */
export interface Leftover {
  readonly type: 'service' | 'network' | 'secret' | 'config'
  readonly id: string
  readonly name: string
  /** True if it cannot be pruned yet. */
  readonly isNeeded?: boolean
}

/** A deployment that has failed has shown its plan too. */
function findPreviousContent({ view, stack }: Writer): ReleaseContent | undefined {
  const previous = listReleases(view, stack).find(({ origin }) => origin === ReleaseOrigin.DEPLOY)
  return previous && contentOf(view, previous)
}

/** Returns true if the file of the previous deployment lacked the object too. */
export function wasLeftover(writer: Writer, { type, id, name }: Leftover): boolean {
  const entries = findPreviousContent(writer)?.services
  if (entries === undefined) return false
  if (type === 'service') return entries.some((entry) => entry.name === name && entry.isLeftover)
  return !entries.some((entry) => !entry.isLeftover && listUsedIds(entry).includes(id))
}

function listUsedIds({ spec }: ReleaseService): readonly string[] {
  const { secrets = [], configs = [] } = containerOf(spec) ?? {}
  const networkIds = spec?.task?.networks.map(({ target }) => target) ?? []
  return [...networkIds, ...[...secrets, ...configs].map(({ objectId }) => objectId)]
}

/** Returns the service's entry in the previous deployment. */
export function findPreviousEntry(writer: Writer, name: string): ReleaseService | undefined {
  return findPreviousContent(writer)?.services.find((entry) => entry.name === name)
}

/** Returns the tags of which the services keep different versions, unless they did so in the previous deployment. */
export function listNewlySplitTags(writer: Writer, services: readonly ReleaseService[]): readonly string[] {
  const mentioned = listSplitTags(findPreviousContent(writer)?.services ?? [])
  return listSplitTags(services).filter((tag) => !mentioned.includes(tag))
}
