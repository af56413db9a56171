/**
 * The log broker: returns the log lines of tasks on any node, from any manager.
 *
 * Lines are sorted by the time that their node's clock shows, and the lines of one task keep their order. If a task's
 * logs are not available, the reply names the task, its node and the reason, and the other tasks continue. A request
 * without `follow` always ends.
 *
 * The caller must mount `logRelayService(broker)` on the control server and handle `Control.Logs` with `broker.logs`.
 */
import type { LogsReply, LogsRequest } from '../../../proto/gen/control.ts'
import {
  LogRelayClient,
  LogRelayService,
  type LogBatch,
  type LogOptions,
  type LogSubscription,
} from '../../../proto/gen/dispatcher.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { newClusterObjectId } from '../../shared/base/ids.ts'
import type { Startable } from '../../shared/base/lifecycle.ts'
import type { Logger } from '../../shared/base/logger.ts'
import type { Random } from '../../shared/base/random.ts'
import { channelPair, clientChannel, serverChannel, type Channel } from '../dispatcher/channel.ts'
import type { SessionLogs } from '../dispatcher/session-logs.ts'
import { managerChannelCredentials, managerChannelOptions } from '../rpc/client.ts'
import { mount, type CallContext, type MessageSink, type MountedService } from '../rpc/contract.ts'
import type { CredentialSource } from '../../shared/peer/credentials.ts'
import type { Store } from '../store/contract.ts'
import { LogRequest } from './request.ts'
import { SessionSide } from './session-side.ts'

export interface LogBrokerComponents {
  readonly store: Store
  readonly sessions: SessionLogs
  readonly credentials: CredentialSource
  readonly clock: Clock
  readonly random: Random
  readonly logger: Logger
  /** Opens a stream to another manager's broker. Default: over gRPC. */
  readonly connect?: ((address: string) => Channel<LogBatch, LogSubscription>) | undefined
}

export interface LogBroker extends Startable {
  /** Handles `Control.Logs`. Resolves when there are no more lines or the client has disconnected. */
  logs(request: LogsRequest, replies: MessageSink<LogsReply>, call: Pick<CallContext, 'signal'>): Promise<void>
  /** Handles `LogRelay.Subscribe` from another manager's broker. */
  subscribe(channel: Channel<LogSubscription, LogBatch>): void
}

const ALL: LogOptions = { follow: false, stdout: true, stderr: true, tail: -1, sinceMs: 0, untilMs: 0 }

export function createLogBroker(
  components: LogBrokerComponents,
  options: { readonly nodeId: string; readonly clusterId: string },
): LogBroker {
  let side: SessionSide | undefined
  const open = (): readonly Channel<LogBatch, LogSubscription>[] => {
    const channels: Channel<LogBatch, LogSubscription>[] = []
    if (side !== undefined) {
      const { near, far } = channelPair<LogBatch, LogSubscription>()
      side.serve(far)
      channels.push(near)
    }
    components.store.view((view) => {
      for (const node of view.list('node')) {
        if (node.manager === undefined || node.id === options.nodeId || node.manager.address === '') continue
        const { address } = node.manager
        channels.push(components.connect?.(address) ?? remote(components, address, options.clusterId))
      }
    })
    return channels
  }
  return {
    start() {
      side ??= new SessionSide(components)
      return Promise.resolve()
    },
    stop() {
      side?.stop()
      side = undefined
      return Promise.resolve()
    },
    logs(request, replies, { signal }) {
      const id = newClusterObjectId(components.random)
      return new LogRequest(components, id, request, request.options ?? ALL).run(
        { open },
        (reply) => replies.write(reply),
        signal,
      )
    },
    subscribe(channel) {
      if (side === undefined) channel.close()
      else side.serve(channel)
    },
  }
}

function remote(
  components: LogBrokerComponents,
  address: string,
  clusterId: string,
): Channel<LogBatch, LogSubscription> {
  const credentials = managerChannelCredentials(components.credentials.current(), { clusterId })
  const client = new LogRelayClient(address, credentials, managerChannelOptions())
  const call = client.subscribe()
  // A cancelled call emits no `close`, but every call ends with a status.
  call.on('status', () => client.close())
  return clientChannel<LogBatch, LogSubscription>(call, (error) =>
    components.logger.debug({ address, error }, 'log stream from a manager was interrupted'),
  )
}

export function logRelayService(broker: LogBroker): MountedService {
  return mount(LogRelayService, { subscribe: (stream) => broker.subscribe(serverChannel(stream, '')) })
}
