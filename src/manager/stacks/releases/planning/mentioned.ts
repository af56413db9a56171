/**
 * Tells which lasting conditions the previous deployment has mentioned, so that a plan need not repeat them. No record
 * lists them: they follow from what that release has deployed.
 */
import { isDeepStrictEqual } from 'node:util'
import { ReleaseOrigin, ReleaseState, type ReleaseContent } from '../../../../../proto/gen/objects.ts'
import type { ReleaseService } from '../../../../../proto/gen/objects.ts'
import { containerOf } from '../../../facts/service-state.ts'
import { contentOf, listReleases } from '../model/records.ts'
import type { Writer } from '../model/writes.ts'

/** An object of the stack that the Compose file does not have. */
export interface Leftover {
  readonly type: 'service' | 'network' | 'secret' | 'config'
  readonly id: string
  readonly name: string
}

function findPreviousContent({ view, stack }: Writer): ReleaseContent | undefined {
  const previous = listReleases(view, stack).find(
    ({ origin, state }) => origin === ReleaseOrigin.DEPLOY && state === ReleaseState.COMPLETE,
  )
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

/** Returns true if the previous deployment had the same Compose files. */
export function hasSameSources(writer: Writer, sources: ReleaseContent['sources']): boolean {
  return sources.length > 0 && isDeepStrictEqual(findPreviousContent(writer)?.sources, sources)
}
