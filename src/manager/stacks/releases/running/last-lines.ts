/** Reads the end of a task's log, which says why it has failed. */
import type { LogsReply, LogsRequest } from '../../../../../proto/gen/control.ts'
import { sleep, type Clock } from '../../../../shared/base/clock.ts'
import { untilAborted, whenSettled } from '../../../../shared/base/lifecycle.ts'
import { shorten } from '../../../history/changes.ts'
import type { MessageSink } from '../../../rpc/contract.ts'

export interface LogAccess {
  /** The machine's clock. */
  readonly clock: Clock
  readonly logs: {
    logs(request: LogsRequest, replies: MessageSink<LogsReply>, call: { signal: AbortSignal }): Promise<void>
  }
}

const LOG_LINES = 20
const LOG_LINE_LENGTH = 300
/**
 * The timeout for reading a failed task's log. A busy node can need several seconds, but an unresponsive node delays
 * the end of the release by this long.
 */
const LOG_TIMEOUT_MS = 15_000
const LOG_RETRY_MS = 1_000

/** Returns the lines with the passwords that they may have, or '' if the node has not sent them in time. */
export async function readLastLines(access: LogAccess, taskId: string, signal: AbortSignal): Promise<string> {
  const { clock } = access
  const limit = new AbortController()
  const timer = clock.after(LOG_TIMEOUT_MS, () => limit.abort())
  const limited = AbortSignal.any([signal, limit.signal])
  let lines = await readOnce(access, taskId, limited)
  // Retry, because after a leader change the node needs a moment to open its new session.
  while (lines === undefined && !limited.aborted) {
    await sleep(clock, LOG_RETRY_MS, signal)
    lines = await readOnce(access, taskId, limited)
  }
  timer.clear()
  return (lines ?? []).join('\n').trimEnd()
}

/** Returns undefined if the node has not sent the log. */
async function readOnce({ logs }: LogAccess, taskId: string, signal: AbortSignal): Promise<string[] | undefined> {
  const read = { lines: [] as string[], isWhole: true }
  const write = async ({ lines, missing }: LogsReply): Promise<void> => {
    read.isWhole &&= missing.length === 0
    const added = lines.slice(-LOG_LINES).flatMap(({ data }) => data.toString().trimEnd().split('\n').slice(-LOG_LINES))
    read.lines = [...read.lines, ...added.map((line) => shorten(line, LOG_LINE_LENGTH))].slice(-LOG_LINES)
  }
  const options = {
    follow: false,
    stdout: true,
    stderr: true,
    tail: LOG_LINES,
    sinceMs: 0,
    untilMs: 0,
    namesRestriction: true,
  }
  const reading = logs.logs({ serviceIds: [], taskIds: [taskId], options }, { write }, { signal })
  await whenSettled(untilAborted(reading, signal))
  return read.isWhole || read.lines.length > 0 ? read.lines : undefined
}
