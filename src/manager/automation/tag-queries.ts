/**
 * Asks this machine's essaimd for the digest of a tag. essaimd has the registry client with its mirrors, proxies and
 * certificates, and a hostile registry should not talk to the process that holds the cluster's keys.
 */
import type { TagAnswer, TagQuery } from '../../../proto/gen/control.ts'
import { unavailable } from '../../shared/base/errors.ts'
import { Queries } from '../rpc/queries.ts'

export class TagQueries extends Queries<TagQuery, TagAnswer> {
  /** The handlers of the control API that essaimd calls. */
  readonly handlers = { watchTagQueries: this.watch, answerTagQuery: this.respond }

  /** @throws unavailable `tag-query` with the registry's error; the errors of `ask` */
  async digestOf(tag: string, registryAuth: string, signal: AbortSignal): Promise<string> {
    const { digest, error } = await this.ask({ tag, registryAuth }, signal)
    if (digest === '') throw unavailable('tag-query', error)
    return digest
  }
}
