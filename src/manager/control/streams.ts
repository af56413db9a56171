/** Handlers with streamed replies. */
import type { LogsReply, LogsRequest, WatchEvent, WatchRequest } from '../../../proto/gen/control.ts'
import { StoreActionKind, type StoreAction } from '../../../proto/gen/objects.ts'
import { EssaimError, invalidArgument } from '../../shared/base/errors.ts'
import { hasJustEnded } from '../history/index.ts'
import type { CallContext, MessageSink } from '../rpc/contract.ts'
import type { Change, Commit, ObjectKind } from '../store/contract.ts'
import type { ControlParts } from './parts.ts'
import { redactAction } from './redact.ts'
import { find, findTask } from './references.ts'

/** The kinds that can be watched. ACME accounts and certificates are left out, because they contain keys. */
const KINDS: readonly ObjectKind[] = ['cluster', 'node', 'service', 'task', 'network', 'secret', 'config', 'volume']
const ACTION_KINDS = {
  create: StoreActionKind.CREATE,
  update: StoreActionKind.UPDATE,
  remove: StoreActionKind.REMOVE,
} as const

export function streamHandlers({ store, logBroker }: ControlParts) {
  return {
    /** Ends when the client disconnects. A client that reads too slowly gets the error `watch-overrun`. */
    async watch(request: WatchRequest, replies: MessageSink<WatchEvent>, call: CallContext): Promise<void> {
      const kinds = request.kinds.length === 0 ? KINDS : request.kinds.map(kindNamed)
      const isSelected = (change: Change): boolean =>
        kinds.includes(change.kind) &&
        (change.kind !== 'task' || request.onlyTaskEnds !== true || hasJustEnded(change as Change<'task'>))
      const { initial, watch } = store.watch((view) => view.index, { kinds })
      const close = (): void => watch.close()
      call.signal.addEventListener('abort', close, { once: true })
      try {
        if (request.afterStoreIndex !== 0 && request.afterStoreIndex < initial) {
          throw new EssaimError({
            class: 'out-of-range',
            code: 'watch-too-old',
            message: 'the requested events are no longer available',
          })
        }
        await replies.write({ storeIndex: initial, action: undefined, previous: undefined, established: true })
        for await (const commit of watch.commits) {
          for (const event of eventsOf(commit, isSelected)) await replies.write(event)
        }
      } finally {
        call.signal.removeEventListener('abort', close)
        watch.close()
      }
    },

    async logs(request: LogsRequest, replies: MessageSink<LogsReply>, call: CallContext): Promise<void> {
      const resolved = store.view((view) => ({
        ...request,
        serviceIds: request.serviceIds.map((reference) => find(view, 'service', reference).id),
        taskIds: request.taskIds.map((reference) => findTask(view, reference).id),
      }))
      await logBroker.logs(resolved, replies, call)
    },
  }
}

function kindNamed(name: string): ObjectKind {
  const kind = KINDS.find((known) => known === name)
  if (kind === undefined) throw invalidArgument('bad-kind', `unknown kind of object: '${name}'`)
  return kind
}

function* eventsOf(commit: Commit, isSelected: (change: Change) => boolean): Generator<WatchEvent> {
  for (const change of commit.changes) {
    if (!isSelected(change)) continue
    yield {
      storeIndex: commit.index,
      action: redactAction(toAction(change, change.object, ACTION_KINDS[change.type])),
      previous: change.previous && redactAction(toAction(change, change.previous, StoreActionKind.UPDATE)),
      established: false,
    }
  }
}

function toAction(change: Change, value: Change['object'], kind: StoreActionKind): StoreAction {
  return { kind, shared: 0, target: { $case: change.kind, value } as NonNullable<StoreAction['target']> }
}
