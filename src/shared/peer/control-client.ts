/** The manager's `Control` service, as the parts of essaimd see it. src/api/control-client.ts implements it. */
import type { ControlService } from '../../../proto/gen/control.ts'

type Definition = typeof ControlService
type Name = keyof Definition
type RequestOf<N extends Name> = ReturnType<Definition[N]['requestDeserialize']>
type ReplyOf<N extends Name> = ReturnType<Definition[N]['responseDeserialize']>

export type ControlClient = {
  readonly [N in Name]: Definition[N]['responseStream'] extends true
    ? (request: RequestOf<N>, signal?: AbortSignal) => AsyncIterable<ReplyOf<N>>
    : (request: RequestOf<N>, signal?: AbortSignal) => Promise<ReplyOf<N>>
}
