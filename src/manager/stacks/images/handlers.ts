/** The calls by which the leader's essaimd works on the images of releases. */
import { isDeepStrictEqual } from 'node:util'
import type * as calls from '../../../../proto/gen/builds.ts'
import type { Empty } from '../../../../proto/gen/control.ts'
import type { ImageTicket } from '../../../../proto/gen/dispatcher.ts'
import { notFound } from '../../../shared/base/errors.ts'
import type { CallContext, MessageSink } from '../../rpc/contract.ts'
import type { Store } from '../../store/index.ts'
import { listKeptImages } from './kept.ts'
import { recordLosses } from './losses.ts'
import { findOpenWork, recordResult, startNextStep, toWorkKey } from './work.ts'

export interface BuildHandlerParts {
  readonly store: Store
  /** This manager's node id. It is used as the leader's id, because only the leader serves `nextImageStep`. */
  readonly nodeId: string
  issueTicket(nodeId: string, digest: string): string
}

export function createBuildHandlers({ store, nodeId, issueTicket }: BuildHandlerParts) {
  return {
    /** Streams the list of releases whose images are not ready: immediately, and whenever the list changes. */
    async watchImageWork(_: Empty, replies: MessageSink<calls.OpenImageWork>, { signal }: CallContext): Promise<void> {
      const { initial, watch } = store.watch(findOpenWork, { kinds: ['releaseImages'] })
      const close = (): void => watch.close()
      signal.addEventListener('abort', close, { once: true })
      try {
        let sent = initial
        await replies.write(sent)
        for await (const _commit of watch.commits) {
          const open = store.view(findOpenWork)
          if (isDeepStrictEqual(open, sent)) continue
          sent = open
          await replies.write(open)
        }
      } finally {
        signal.removeEventListener('abort', close)
        close()
      }
    },

    /**
     * Starts and returns the next build or delivery of a release.
     * @throws the errors of `startNextStep`
     */
    nextImageStep: (request: calls.ImageStepRequest, { signal }: CallContext): Promise<calls.ImageStep> =>
      store.update((view) => startNextStep(view, request, nodeId), signal),

    async recordImageResult(result: calls.ImageResult, { signal }: CallContext): Promise<Empty> {
      await store.update((view) => recordResult(view, result), signal)
      return {}
    },

    /**
     * Returns the key of a release's image work, or the key '' if the release has no builds or deliveries.
     * @throws not-found `no-such-release`
     */
    async getImageWork({ releaseId }: calls.ImageStepRequest): Promise<calls.ImageWork> {
      return store.view((view) => {
        if (view.get('release', releaseId) === undefined)
          throw notFound('no-such-release', `no such release: ${releaseId}`)
        const images = view.get('releaseImages', releaseId)
        return { releaseId, key: images === undefined ? '' : toWorkKey(images) }
      })
    },

    listKeptImages: async (): Promise<calls.KeptImages> => store.view(listKeptImages),

    async recordLostImages({ references }: calls.LostImages, { signal }: CallContext): Promise<Empty> {
      await recordLosses(store, new Set(references), signal)
      return {}
    },

    async issueImageTicket({ nodeId: holder, digest }: calls.ImageTicketRequest): Promise<ImageTicket> {
      return { digest, ticket: issueTicket(holder, digest) }
    },
  }
}

export type BuildHandlers = ReturnType<typeof createBuildHandlers>
