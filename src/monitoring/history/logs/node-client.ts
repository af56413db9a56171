/**
 * How a manager asks nodes for their logs. A node may be slow, dead or hostile, so each response has limits and is
 * checked.
 */
import type { Socket } from 'node:net'
import type { MissingLogs } from '../../../shared/api-types/logs.ts'
import type { Clock } from '../../../shared/base/clock.ts'
import { messageOf } from '../../../shared/base/errors.ts'
import { whenSettled } from '../../../shared/base/lifecycle.ts'
import { LOG_LINES } from '../../../shared/peer/calls/history.ts'
import { parseMessage } from '../../../shared/peer/calls/index.ts'
import type { NodeResponse, Peers } from '../../../shared/peer/contract.ts'
import type { FoundLine, JobReport, LineFilter, NodeInventory, StoredService } from './contract.ts'
import { readJsonLines } from './jobs.ts'

const LIST_TIMEOUT_MS = 5_000
/** A search reports every second, except while a slow pattern runs into its own timeout. */
const SILENCE_MS = 15_000
/** The merge waits for each node, so a node that reports for ever without a line would block the merge. */
const MAX_EMPTY_REPORTS = 300
const MAX_REASON_LENGTH = 300

export interface NodeCalls {
  readonly peers: Pick<Peers, 'askEach' | 'call' | 'stream'>
  readonly clock: Clock
}

export type NamedNode = Pick<MissingLogs, 'NodeID' | 'Node'>

export function askInventories(
  { peers }: NodeCalls,
  signal: AbortSignal,
): Promise<readonly NodeResponse<NodeInventory>[]> {
  const ask = (nodeId: string, limited: AbortSignal) => peers.call(nodeId, 'logs.list', {}, { signal: limited })
  return peers.askEach(ask, { signal, timeoutMs: LIST_TIMEOUT_MS })
}

/** The result names the node, so its reason needs no id. */
export const toMissing = (node: NamedNode, reason: unknown): MissingLogs => ({
  ...node,
  Reason: messageOf(reason)
    .replace(` (${node.NodeID})`, '')
    .replace(`node ${node.NodeID}`, 'the node')
    .slice(0, MAX_REASON_LENGTH),
})

export interface NodeSearchRequest {
  readonly node: NamedNode
  readonly services: ReadonlyMap<string, StoredService>
  readonly filter: LineFilter
  /** Called when lines are missing. */
  report(missing: MissingLogs): void
}

/** Starts the search immediately, so that all nodes work at the same time. Its lines never throw. */
export function searchNode(
  access: NodeCalls,
  request: NodeSearchRequest,
  signal: AbortSignal,
): AsyncGenerator<readonly FoundLine[]> {
  const { node, services, filter, report } = request
  const opening = access.peers.stream(
    node.NodeID,
    'logs.search',
    { ...filter, serviceIds: [...services.keys()] },
    { signal },
  )
  void whenSettled(opening)
  return (async function* () {
    try {
      for await (const { lines: sent = [], problem, done } of readReports(await opening, access.clock)) {
        const lines = parseMessage(LOG_LINES, sent, 'bad-reply', 'list of lines')
        if (problem !== undefined) report(toMissing(node, problem))
        if (done) return
        const named = lines.flatMap(({ Time, ServiceID, TaskID, Slot, Stream, Text, Attributes, LacksNewline }) => {
          const Service = services.get(ServiceID)?.name
          return Service === undefined
            ? []
            : {
                Time,
                ServiceID,
                Service,
                TaskID,
                Slot,
                ...node,
                Stream,
                Text,
                Attributes: filter.exact ? Attributes : undefined,
                LacksNewline: filter.exact ? LacksNewline : undefined,
              }
        })
        yield named
      }
      throw new Error('the search has ended early, because the node has failed or the search needed too much memory')
    } catch (error) {
      report(toMissing(node, error))
    }
  })()
}

async function* readReports(socket: Socket, clock: Clock): AsyncGenerator<JobReport> {
  const expectReport = () =>
    clock.after(SILENCE_MS, () => socket.destroy(new Error(`the node has not responded for ${SILENCE_MS / 1_000} s`)))
  let timer = expectReport()
  let empty = 0
  try {
    for await (const report of readJsonLines<JobReport>(socket)) {
      timer.clear()
      empty = report.lines?.length ? 0 : empty + 1
      if (empty > MAX_EMPTY_REPORTS) throw new Error('the node has searched for too long without a result')
      yield report
      timer = expectReport()
    }
  } finally {
    timer.clear()
  }
}
