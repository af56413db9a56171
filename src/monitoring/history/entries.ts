/** Stores events in the history store, and reads them with their repetitions folded. */
import { HISTORY_LEVELS } from '../../shared/api-types/history.ts'
import type { HistoryEvent, History, HistoryEntry, HistoryLevel } from '../../shared/api-types/history.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { RateLimit } from '../../shared/base/rate-limit.ts'
import { describesRemoval } from '../../shared/causes/foreign-texts.ts'
import { MAX_QUERY_RECORDS, type HistoryStore, type RecordQuery, type HistoryRecord } from './contract.ts'

/**
 * Frequent repetitions are a kind of their own. Queries and the size of the file are limited for each kind, so a crash
 * loop pushes out neither its first failure nor the deployment that caused it.
 */
const KINDS = { first: 'history', repeated: 'history-repeat' } as const
/** After a longer pause, an event starts a new entry. Hourly backups and jobs are folded. */
const MAX_PAUSE_MS = 90 * 60_000
/** Further failures are stored without their lines. */
const MAX_LOG_READS = 16
/** An entry names no further nodes. A hostile worker can take a new name for each failure. */
const MAX_NODES = 100

type Stored = HistoryEvent & { readonly Count: number }

export interface HistoryWriterComponents {
  readonly clock: Clock
  readonly historyStore: Pick<HistoryStore, 'add'>
  /** Returns the last lines of a task within a few seconds. Never rejects. */
  readLastLines(taskId: string): Promise<readonly string[]>
}

export class HistoryWriter {
  readonly #components: HistoryWriterComponents
  readonly #firsts: RateLimit
  /** The time of each service's last deployment. Failures after it are news again. */
  readonly #deployedAtMs = new Map<string, number>()
  readonly #reading = new Set<Promise<void>>()

  constructor(components: HistoryWriterComponents) {
    this.#components = components
    this.#firsts = new RateLimit(components, { perSecond: 1 / 3_600, burst: 3, maxKeys: 2_000 })
  }

  /** @param hide removes passwords from the lines of the event's task */
  add(event: HistoryEvent, atMs: number, count: number, hide = (line: string): string => line): void {
    const { historyStore, readLastLines } = this.#components
    const { Kind, Task, Service = '', Stack = '', User = '' } = event
    if (isDeployment(event)) this.#noteDeployment(Service, atMs)
    const key = `${this.#deployedAtMs.get(Service) ?? 0} ${toFoldKey(event)}`
    const isFirst = isDeployment(event) || this.#firsts.take(key)
    const store = (Logs: readonly string[]): void => {
      const data: Stored = { ...event, Count: count, ...(Logs.length > 0 && { Logs }) }
      const kind = isFirst ? KINDS.first : KINDS.repeated
      // Each write changes eight pages of the file, and a crash loop only raises a count.
      const mayWait = !isFirst && RECURRING.includes(Kind)
      historyStore.add({ kind, subject: toSubject(event), stack: Stack, user: User, atMs, data }, { mayWait })
    }
    const wantsLogs = isFirst && event.Level !== 'info' && (Kind === 'failure' || Kind === 'exit')
    if (!wantsLogs || Task === undefined || this.#reading.size >= MAX_LOG_READS) store([])
    else {
      const reading: Promise<void> = readLastLines(Task)
        .then((lines) => store(lines.map(hide)))
        .finally(() => this.#reading.delete(reading))
      this.#reading.add(reading)
    }
  }

  /** Resolves when all events so far have been passed to the history store. */
  async settle(): Promise<void> {
    await Promise.all(this.#reading)
  }

  #noteDeployment(service: string, atMs: number): void {
    for (const [name, deployedAtMs] of this.#deployedAtMs) {
      if (deployedAtMs > atMs - MAX_PAUSE_MS) break
      this.#deployedAtMs.delete(name)
    }
    this.#deployedAtMs.delete(service)
    this.#deployedAtMs.set(service, atMs)
  }
}

const isDeployment = ({ Kind }: HistoryEvent): boolean => Kind === 'deploy' || Kind === 'rollback'

function toSubject({ Service, Volume, Node }: HistoryEvent): string {
  if (Service !== undefined) return `service/${Service}`
  if (Volume !== undefined) return `volume/${Volume}`
  return Node === undefined ? 'cluster' : `node/${Node}`
}

/** Errors may contain the id of their task or container, or a measured size. */
const toFoldKey = (event: HistoryEvent): string =>
  `${toSubject(event)} ${event.Stack ?? ''} ${event.User ?? ''} ${`${event.Text}${event.Quote ?? ''}`.replaceAll(/[a-z\d]{25,}|\d+ MiB/g, '')}`

export interface HistoryQuery {
  /** An entry must concern one of these, if any is set. */
  readonly about: Partial<Record<'service' | 'stack' | 'node' | 'volume', string>>
  readonly sinceMs: number
  readonly untilMs: number | undefined
  readonly level: HistoryLevel
  readonly tail: number
  readonly isAdmin: boolean
  /** The stacks that the client may see. Undefined stands for all, and for entries that belong to no stack. */
  readonly visibleStacks: readonly string[] | undefined
}

/** @throws the errors of `HistoryStore.query` */
export async function readHistory(historyStore: Pick<HistoryStore, 'query'>, query: HistoryQuery): Promise<History> {
  const { sinceMs, untilMs, level, tail, visibleStacks } = query
  const range = { sinceMs, untilMs, visibleStacks, limit: MAX_QUERY_RECORDS }
  const parts = await Promise.all(
    toSelections(query.about).flatMap((selection) =>
      Object.values(KINDS).map((kind) => historyStore.query({ ...range, ...selection, kinds: [kind] })),
    ),
  )
  const found = parts.flatMap((part) => part.records)
  const records = [...new Map(found.map((record) => [`${record.origin} ${record.sequence}`, record])).values()].sort(
    (a, b) => a.atMs - b.atMs || a.sequence - b.sequence,
  )
  const entries = fold(records).filter(({ Level }) => HISTORY_LEVELS.indexOf(Level) >= HISTORY_LEVELS.indexOf(level))
  const Truncated = entries.length > tail || parts.some(({ isTruncated }) => isTruncated)
  // A crash loop that began long ago and still goes on is among the newest entries.
  const newest = new Set(entries.toSorted((a, b) => Date.parse(a.LastTime) - Date.parse(b.LastTime)).slice(-tail))
  const Entries = entries
    .filter((entry) => newest.has(entry))
    .map((entry) => (query.isAdmin ? entry : withoutSettings(entry)))
  return { Entries: await withRemovers(historyStore, Entries), Truncated }
}

/** The reason of these failures may name the target of backups or the DNS provider, which only admins may know. */
const withoutSettings = (entry: HistoryEntry): HistoryEntry =>
  entry.Kind === 'backup' || entry.Kind === 'certificate' ? { ...entry, Text: entry.Text.replace(/: .*/s, '') } : entry

/** The reason of a failed operation may quote a database's upgrade or a restore command. */
export function withoutOutput({ Quote: _, ...entry }: HistoryEntry): HistoryEntry {
  return entry.Kind === 'volume' && entry.Level === 'error'
    ? { ...entry, Text: entry.Text.replace(/: .*/s, '') }
    : entry
}

function toSelections({ service, stack, node, volume }: HistoryQuery['about']): readonly Partial<RecordQuery>[] {
  const subjects = [...(service ? [`service/${service}`] : []), ...(volume ? [`volume/${volume}`] : [])]
  const selections = [
    ...(subjects.length > 0 ? [{ subjects }] : []),
    ...(stack ? [{ stacks: [stack] }] : []),
    ...(node ? [{ nodes: [node] }] : []),
  ]
  return selections.length > 0 ? selections : [{}]
}

/**
 * Failures of tasks, backups and certificates are folded with earlier ones, until their service is deployed again.
 * Other events are states, such as down and back. They are folded only if nothing lies between them.
 */
const RECURRING: readonly HistoryEvent['Kind'][] = ['failure', 'exit', 'wait', 'move', 'backup', 'certificate']

/** Each change of a spec, and each restore of a volume, has other results, although its sentence is the same. */
const isUnique = ({ Changes, Kind, Level }: HistoryEvent): boolean =>
  Changes !== undefined || (Kind === 'volume' && Level !== 'error')

function fold(records: readonly HistoryRecord[]): readonly HistoryEntry[] {
  const entries: HistoryEntry[] = []
  /** By subject and fold key: the index of the entry that takes repetitions. */
  const open = new Map<string, Map<string, number>>()
  const lastOfSubject = new Map<string, number>()
  for (const { atMs, subject, data } of records) {
    const stored = data as Stored
    const key = toFoldKey(stored)
    const time = new Date(atMs).toISOString()
    const index = open.get(subject)?.get(key) ?? -1
    const entry = entries[index]
    const nodes = stored.Node === undefined ? [] : [stored.Node]
    const mayFold = RECURRING.includes(stored.Kind) || (lastOfSubject.get(subject) === index && !isUnique(stored))
    if (entry !== undefined && mayFold && atMs - Date.parse(entry.LastTime) <= MAX_PAUSE_MS) {
      const first = !entry.Logs && stored.Logs ? { ...entry, ...stored } : entry
      const Nodes = entry.Nodes.length < MAX_NODES ? [...new Set([...entry.Nodes, ...nodes])] : entry.Nodes
      entries[index] = { ...first, LastTime: time, Count: entry.Count + stored.Count, Nodes }
      continue
    }
    if (isDeployment(stored)) open.delete(subject)
    open.set(subject, (open.get(subject) ?? new Map<string, number>()).set(key, entries.length))
    lastOfSubject.set(subject, entries.length)
    entries.push({ ...stored, Time: time, LastTime: time, Nodes: nodes })
  }
  return entries
}

/** The clocks of the leader and of the manager that served the request may differ by so much. */
const MAX_REMOVAL_SKEW_MS = 5_000

/** A removed service cannot say who removed it. The audit log can, whenever the cluster has users. */
async function withRemovers(
  historyStore: Pick<HistoryStore, 'query'>,
  entries: readonly HistoryEntry[],
): Promise<readonly HistoryEntry[]> {
  const isRemoval = ({ Removed, Service = '', Text }: HistoryEntry): boolean =>
    Removed ?? describesRemoval(Text, Service)
  const removals = entries.filter(isRemoval)
  if (removals[0] === undefined) return entries
  const sinceMs = Date.parse(removals[0].Time) - MAX_REMOVAL_SKEW_MS
  const subjects = removals.map(toSubject)
  const audit = await historyStore.query({ kinds: ['audit'], subjects, sinceMs, limit: MAX_QUERY_RECORDS })
  const requests = audit.records.filter(({ data }) => (data as { Action?: string }).Action === 'service remove')
  return entries.map((entry) => {
    if (!isRemoval(entry)) return entry
    const [request, another] = requests.filter(
      ({ subject, atMs }) =>
        subject === toSubject(entry) && Math.abs(atMs - Date.parse(entry.Time)) < MAX_REMOVAL_SKEW_MS,
    )
    return request && !another && request.user !== 'local' ? { ...entry, User: request.user } : entry
  })
}
