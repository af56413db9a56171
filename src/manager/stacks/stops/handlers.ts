/** The calls that stop, start and restart services, and the call with which a client follows them. */
import type { GetRequest } from '../../../../proto/gen/control.ts'
import type { ReleaseReply } from '../../../../proto/gen/releases.ts'
import type { StackActionReply, StackActionRequest } from '../../../../proto/gen/stops.ts'
import { authorizeServiceStart, requireEntryPermissions } from '../../../shared/access/index.ts'
import type { StackAction } from '../../../shared/api-types/stops.ts'
import { invalidArgument, notFound } from '../../../shared/base/errors.ts'
import { newClusterObjectId } from '../../../shared/base/ids.ts'
import type { Random } from '../../../shared/base/random.ts'
import { actAs, callerIdOf } from '../../control/access/as-user.ts'
import { isStackVisible } from '../../control/access/containment.ts'
import type { CallContext } from '../../rpc/contract.ts'
import type { Store, WriteView } from '../../store/index.ts'
import { findService } from '../releases/model/records.ts'
import { planCommand, recordCommand } from './commands.ts'
import { requireNoConflict } from './releases.ts'
import { describeStack } from './state.ts'

export function stopHandlers({ store, random }: { readonly store: Store; readonly random: Random }) {
  /** @throws the errors of `requireAllowed`, `planCommand` and `requireNoConflict` */
  async function record(
    action: StackAction,
    request: StackActionRequest,
    call: CallContext,
  ): Promise<StackActionReply> {
    const { stack } = request
    // The index of stacks has all other services under this name.
    if (stack === '') throw invalidArgument('bad-field', 'the name of the stack must not be empty')
    const command = await store.update((view) => {
      requireAllowed(view, stack, call)
      const planned = planCommand(view, action, request, newClusterObjectId(random))
      // This comes last, because a client answers it by replacing the release.
      requireNoConflict(view, stack, planned)
      return planned
    })
    // One transaction for a large stack would exceed the store's limits. All are queued before any later change.
    const writes = command.names.map((name) =>
      store.update((view) => {
        requireAllowed(view, stack, call)
        requireNoConflict(view, stack, command)
        const service = findService(view, stack, name)
        if (service === undefined) return
        // A grant may have been revoked since the plan.
        if (action !== 'stop') authorizeServiceStart(view, service)
        recordCommand(view, command, service)
      }),
    )
    await Promise.all(writes)
    return { services: command.names, unrepeated: command.unrepeated }
  }

  return {
    stopStack: (request: StackActionRequest, call: CallContext) => record('stop', request, call),
    startStack: (request: StackActionRequest, call: CallContext) => record('start', request, call),
    restartStack: (request: StackActionRequest, call: CallContext) => record('restart', request, call),

    /** @throws not-found `stack` if the user may not see the stack */
    async getStackState({ reference: stack }: GetRequest, call: CallContext): Promise<ReleaseReply> {
      return store.view((view) => {
        if (!isStackVisible(view, stack, call)) throw notFound('stack', `nothing found in stack: ${stack}`)
        return { json: JSON.stringify(describeStack(view, stack)) }
      })
    },
  }
}

/** @throws permission-denied `not-granted` */
function requireAllowed(view: WriteView, stack: string, call: CallContext): void {
  const { user } = actAs(view, callerIdOf(call), [])
  if (user !== undefined) requireEntryPermissions({ user, facts: view, images: [] }, stack, 'stop or start')
}
