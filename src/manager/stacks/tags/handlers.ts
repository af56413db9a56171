/** The calls with which essaimd reads and pulls the versions of a stack's tags. */
import type { Empty, GetRequest } from '../../../../proto/gen/control.ts'
import type { PullRequest, StackVersions } from '../../../../proto/gen/tags.ts'
import type { CallContext } from '../../rpc/contract.ts'
import type { Store } from '../../store/index.ts'
import { requireDeployer } from '../releases/handlers.ts'
import { listStackVersions, recordVersions } from '../releases/model/tags.ts'

/** `store` is unfiltered. The handlers check the user's permissions themselves. */
export function tagHandlers({ store }: { readonly store: Store }) {
  return {
    /** @throws permission-denied `user-removed`, `not-granted` */
    async getStackVersions({ reference: stack }: GetRequest, call: CallContext): Promise<StackVersions> {
      return store.view((view) => {
        requireDeployer(view, { stack }, call)
        return { tags: listStackVersions(view, stack) }
      })
    },

    /**
     * Records versions for the stack's next release. They prove no access to an image: each release does that again.
     * @throws permission-denied `user-removed`, `not-granted`; failed-precondition `feature-level`
     */
    async recordPull({ stack, versions }: PullRequest, call: CallContext): Promise<Empty> {
      const pulled = versions.map((version) => ({ version, isPull: true }))
      await store.update((view) => {
        requireDeployer(view, { stack }, call)
        recordVersions(view, stack, pulled)
      })
      return {}
    },
  }
}
