/** Continues a search with new lines. They come from the log broker, which follows tasks as they start and move. */
import type { LogsReply, LogsRequest, ServiceSelector } from '../../../../proto/gen/control.ts'
import type { LogLine } from '../../../../proto/gen/dispatcher.ts'
import type { Task } from '../../../../proto/gen/objects.ts'
import type { LogLineJson, LogSearchMessage } from '../../../shared/api-types/logs.ts'
import { ignoreFailedRequest, unavailable } from '../../../shared/base/errors.ts'
import { formatTimestampNs } from '../../../runtime/log/format.ts'
import type { JobReport, LineFilter, StoredService } from './contract.ts'
import { readJsonLines, type LogJobs } from './jobs.ts'
import { formatTime } from './merge.ts'
import { toMissing, type NamedNode } from './node-client.ts'

const STDERR = 2
/** A crash loop adds tasks for ever. At this number, their names are looked up again. */
const MAX_KNOWN_TASKS = 10_000
/** Keeps a list of texts below the limit of a process's input. */
const CHARACTERS_PER_BATCH = 512 * 1_024

export interface FollowComponents {
  readonly jobs: LogJobs
  readonly control: {
    logs(request: LogsRequest, signal: AbortSignal): AsyncIterable<LogsReply>
    getTask(request: { reference: string }, signal: AbortSignal): Promise<Task>
  }
}

export interface Following {
  readonly services: readonly StoredService[]
  /** Adds the services that are created later. */
  readonly selector: ServiceSelector
  readonly filter: LineFilter
  /** Where the search of each node has ended, by that node's clock. Other nodes start at `nowMs`. */
  readonly searchedUntilMs: ReadonlyMap<string, number>
  readonly nowMs: number
  nameNode(nodeId: string): NamedNode
}

export async function* followLines(
  { control, jobs }: FollowComponents,
  following: Following,
  signal: AbortSignal,
): AsyncGenerator<LogSearchMessage> {
  const { services, selector, filter, searchedUntilMs, nowMs, nameNode } = following
  const serviceIds = services.map(({ id }) => id)
  const names = new Map(services.map(({ id, name }) => [id, name]))
  const tasks = new Map<string, TaskName>()
  const grep = filter.grep ? startGrep(jobs, filter, signal) : undefined
  const sinceMs = Math.min(nowMs, ...searchedUntilMs.values())
  const streams = { stdout: filter.stream !== 'stderr', stderr: filter.stream !== 'stdout' }
  const options = { ...streams, follow: true, tail: -1, sinceMs, untilMs: 0 }
  const isNew = ({ Time, NodeID, TaskID }: LogLineJson): boolean =>
    Time >= formatTime(searchedUntilMs.get(NodeID) ?? nowMs) &&
    Time >= (filter.since ?? '') &&
    TaskID.startsWith(filter.task ?? '')
  for await (const reply of control.logs({ serviceIds, selector, taskIds: [], options }, signal)) {
    for (const { nodeId, reason } of reply.missing) yield { Missing: toMissing(nameNode(nodeId), reason) }
    if (tasks.size > MAX_KNOWN_TASKS) tasks.clear()
    for (const { taskId: reference, serviceId } of reply.lines) {
      if (tasks.has(reference)) continue
      const task = await control.getTask({ reference }, signal).catch(ignoreFailedRequest)
      const Service = task?.serviceAnnotations?.name ?? names.get(serviceId) ?? serviceId
      tasks.set(reference, { Service, Slot: task?.slot ?? 0 })
    }
    const lines = reply.lines.map((line) => toJson(line, tasks.get(line.taskId), nameNode(line.nodeId))).filter(isNew)
    const Lines = grep ? await grep(lines) : lines
    if (Lines.length > 0) yield { Lines }
  }
}

type TaskName = Pick<LogLineJson, 'Service' | 'Slot'>

function toJson(line: LogLine, task: TaskName | undefined, node: NamedNode): LogLineJson {
  return {
    Time: formatTimestampNs(BigInt(line.timestampS) * 1_000_000_000n + BigInt(line.timestampNanos)),
    ServiceID: line.serviceId,
    Service: task?.Service ?? '',
    TaskID: line.taskId,
    Slot: task?.Slot ?? 0,
    ...node,
    Stream: line.stream === STDERR ? 'stderr' : 'stdout',
    Text: Buffer.from(line.data).toString().replace(/\n$/, ''),
  }
}

/** Returns a function that filters lines in a process, which ends with the signal. */
function startGrep(jobs: LogJobs, filter: LineFilter, signal: AbortSignal) {
  const job = jobs.start({ kind: 'match', filter }, signal)
  const reports = readJsonLines<JobReport>(job.output)
  signal.addEventListener('abort', () => job.output.destroy(), { once: true })
  return async (lines: readonly LogLineJson[]): Promise<readonly LogLineJson[]> => {
    const found: LogLineJson[] = []
    const longest = lines.reduce((most, { Text }) => Math.max(most, Text.length), 1)
    const step = Math.ceil(CHARACTERS_PER_BATCH / longest)
    for (let start = 0; start < lines.length; start += step) {
      const some = lines.slice(start, start + step)
      job.send(some.map(({ Text }) => Text))
      const { matches, problem = 'the process that applies the pattern has ended' } = (await reports.next()).value ?? {}
      if (matches === undefined) throw unavailable('grep-failed', problem)
      found.push(...some.filter((_, index) => matches[index]))
    }
    return found
  }
}
