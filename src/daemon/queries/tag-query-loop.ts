/** Asks registries for the digests of tags. This node's manager needs them for automatic image updates. */
import type { TagQuery } from '../../../proto/gen/control.ts'
import type { ControlClient } from '../../api/control-client.ts'
import { messageOf } from '../../shared/base/errors.ts'
import type { ReconcileLoop } from '../../shared/base/reconcile-loop.ts'
import { parseRegistryAuth } from '../../shared/api-types/registry-auth.ts'
import type { ImageService } from '../../runtime/image/contract.ts'
import { queryLoop, type QueryLoopComponents } from './query-loop.ts'

export interface TagQueryLoopComponents extends QueryLoopComponents {
  readonly control: Pick<ControlClient, 'watchTagQueries' | 'answerTagQuery'>
  readonly images: Pick<ImageService, 'tagDigest'>
}

const REGISTRY_TIMEOUT_MS = 30_000

export function tagQueryLoop(components: TagQueryLoopComponents): ReconcileLoop {
  return queryLoop(components, {
    name: 'tag queries',
    watch: (signal) => components.control.watchTagQueries({}, signal),
    respond: (query, signal) => respond(components, query, signal),
  })
}

/** Responds to one query. It never falls back to this node's own image, which may be older than the service's. */
async function respond(
  { control, images }: TagQueryLoopComponents,
  query: TagQuery,
  stopped: AbortSignal,
): Promise<void> {
  const { id, tag, registryAuth } = query
  const timeout = AbortSignal.timeout(REGISTRY_TIMEOUT_MS)
  const result = { id, digest: '', error: '' }
  try {
    result.digest = await images.tagDigest(tag, {
      auth: parseRegistryAuth(registryAuth),
      signal: AbortSignal.any([stopped, timeout]),
    })
  } catch (error) {
    result.error = timeout.aborted ? 'the registry does not respond' : messageOf(error)
  }
  await control.answerTagQuery(result, stopped)
}
