/** Asks registries for the digests of tags. This node's manager needs them for automatic image updates. */
import type { TagQuery } from '../../proto/gen/control.ts'
import type { ControlClient } from '../api/control-client.ts'
import type { Clock } from '../base/clock.ts'
import { messageOf } from '../base/errors.ts'
import type { Logger } from '../base/logger.ts'
import { registryAuthOf } from '../engine-api/registry-auth.ts'
import type { ImageService } from '../runtime/image/contract.ts'
import { ReconcileLoop } from '../base/reconcile-loop.ts'

export interface TagAnswersComponents {
  readonly clock: Clock
  readonly logger: Logger
  readonly control: Pick<ControlClient, 'watchTagQueries' | 'answerTagQuery'>
  readonly images: Pick<ImageService, 'tagDigest'>
  isManager(): boolean
}

const RECONNECT_MS = 1_000
const REGISTRY_TIMEOUT_MS = 30_000

/** Returns a loop that stays connected to the manager. The manager limits the number of open queries. */
export function tagAnswers(components: TagAnswersComponents): ReconcileLoop {
  const { control, logger, isManager } = components
  // The stream of queries breaks whenever the manager stops, so this is no warning. The next leader asks again.
  const disconnected = (error: unknown): void =>
    logger.debug({ reason: messageOf(error) }, 'tag queries are interrupted')
  const serve = async (signal: AbortSignal): Promise<void> => {
    for await (const query of control.watchTagQueries({}, signal)) answer(components, query, signal).catch(disconnected)
  }
  return new ReconcileLoop(components, {
    failed: 'tag queries cannot be answered',
    periodMs: RECONNECT_MS,
    async round(signal) {
      if (isManager()) await serve(signal).catch(disconnected)
    },
  })
}

/** Answers one query. It never falls back to this node's own image, which may be older than the service's. */
async function answer({ control, images }: TagAnswersComponents, query: TagQuery, stopped: AbortSignal): Promise<void> {
  const { id, tag, registryAuth } = query
  const timeout = AbortSignal.timeout(REGISTRY_TIMEOUT_MS)
  const result = { id, tag, digest: '', error: '' }
  try {
    result.digest = await images.tagDigest(tag, {
      auth: registryAuthOf(registryAuth),
      signal: AbortSignal.any([stopped, timeout]),
    })
  } catch (error) {
    result.error = timeout.aborted ? 'the registry does not answer' : messageOf(error)
  }
  await control.answerTagQuery(result, stopped)
}
