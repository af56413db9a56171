/**
 * Decides when an alert begins and ends, and which messages are due. Pure.
 *
 * Managers copy the ledger to each other. Its fields only grow, so `mergeLedgers` gives the same result in any order.
 */
import type { AlertTarget } from '../../../proto/gen/objects.ts'
import type { Problem } from '../../shared/api-types/status.ts'
import { EVERY_STACK, followsAny, subscribedAtMs } from '../../shared/problems/alert-targets.ts'
import { mergeReleases, type DueRelease, type ReleaseEntry } from './releases.ts'

/** One period during which a problem has lasted. Times are since the epoch. */
export interface Alert {
  readonly id: string
  readonly problem: Problem
  readonly startedMs: number
  /** 0 while it lasts. */
  readonly endedMs: number
  /** All stacks that the problem has affected, also those that have left its node since. Absent in version 0.7. */
  readonly stacks?: readonly string[]
  /** The keys of the messages that have arrived. */
  readonly sent: readonly string[]
}

export interface Ledger {
  readonly alerts: readonly Alert[]
  /** Only those that a target wants. */
  readonly releases?: readonly ReleaseEntry[]
  /**
   * The ledger knows what became of the releases since this date. Earlier ones are never sent, so a cluster that has
   * lost its ledger does not repeat them.
   */
  readonly releasesSinceMs?: number
  /** The last attempt, by the id of each target. `error` is '' after a success. */
  readonly attempts: Readonly<Record<string, { readonly atMs: number; readonly error: string }>>
}

/** For how long each problem was seen, and for how long it has been gone since. Each manager has its own. */
export type ProblemDurations = ReadonlyMap<string, ProblemDuration>

interface ProblemDuration {
  readonly presentMs: number
  readonly absentMs: number
  /** The stacks that it has affected in that time. Their tasks may move away before the alert begins. */
  readonly stacks?: readonly string[]
}

export interface ProblemObservation {
  readonly problems: readonly Problem[]
  /** Returns true for a problem that may last although it is not listed. Its alert stays open. */
  isHidden(problemId: string): boolean
  /** Returns the stacks that a listed problem affects now. */
  stacksOf(problemId: string): readonly string[]
  /** Since the last observation. */
  readonly elapsedMs: number
  readonly nowMs: number
  /** How long a problem must last before its alert, and must be gone before its recovery. */
  readonly delayMs: number
  createId(): string
}

export interface DueAlert {
  readonly alert: Alert
  readonly state: 'firing' | 'resolved'
  readonly key: string
}

export type DueMessage = DueAlert | DueRelease

export const EMPTY_LEDGER: Ledger = { alerts: [], attempts: {} }
/** A message that has not arrived this long after the end of its problem is given up. */
const KEEP_MS = 3 * 86_400_000
/** Beyond this number, the oldest ended alerts are forgotten. It leaves room beside all open ones (`listQuotas`). */
const MAX_ALERTS = 700
/** Each alert of the same problem within this time makes its next recovery wait four times as long. */
const FLAP_WINDOW_MS = 6 * 3_600_000
const MAX_FLAP_FACTOR = 60
/** An alert that affects more stacks counts as affecting all. */
const MAX_STACKS = 500

export function observe(before: readonly Alert[], seen: ProblemDurations, observation: ProblemObservation) {
  const { problems, nowMs, delayMs } = observation
  const durations = updateProblemDurations(before, seen, observation)
  const current = new Map(problems.map((problem) => [problem.ID, problem]))
  const updated = before.map((earlier): Alert => {
    if (earlier.endedMs !== 0) return earlier
    const { absentMs = 0, stacks } = durations.get(earlier.problem.ID) ?? {}
    const alert = { ...earlier, stacks: uniteStacks(earlier.stacks, stacks) }
    const problem = current.get(alert.problem.ID)
    if (problem?.Severity === 'critical' && !isCritical(alert)) return { ...alert, problem }
    const isOver = absentMs >= delayMs * computeFlapFactor(before, alert)
    return isOver ? { ...alert, endedMs: Math.max(alert.startedMs, nowMs - absentMs) } : alert
  })
  const open = listOpenProblems(updated)
  const lastedMs = ({ ID }: Problem): number => (open.has(ID) ? -1 : (durations.get(ID)?.presentMs ?? 0))
  // Services that fail for one cause do so some seconds apart, so the first takes the others along.
  const isDue =
    withinQuotas(
      problems.filter((problem) => lastedMs(problem) >= delayMs),
      updated,
    ).length > 0
  const due = isDue ? problems.filter((problem) => lastedMs(problem) >= delayMs / 2) : []
  const begun = withinQuotas(due, updated).map((problem) => ({
    id: observation.createId(),
    problem,
    startedMs: nowMs - Math.min(delayMs, lastedMs(problem)),
    endedMs: 0,
    stacks: durations.get(problem.ID)?.stacks ?? [],
    sent: [],
  }))
  const remembered = [...durations].filter(([id, { absentMs }]) => open.has(id) || absentMs < delayMs)
  return { alerts: [...updated, ...begun], durations: new Map(remembered) as ProblemDurations }
}

/** Returns the groups to which a problem belongs, each with the number of alerts that may be open in it. */
function listQuotas({ Stack, Severity, Subject, Kind }: Problem): readonly (readonly [group: string, limit: number])[] {
  if (Subject.Type === 'node' || Kind === 'network') return [['nodes', 100]]
  if (!Stack) return [[Severity, 100]]
  return [
    [`stack ${Stack} ${Severity}`, 10],
    [`stacks ${Severity}`, 150],
  ]
}

/**
 * Further problems wait for the end of an alert in their group. So no stack floods a target, or silences the others.
 */
function withinQuotas(problems: readonly Problem[], alerts: readonly Alert[]): readonly Problem[] {
  const counts = new Map<string, number>()
  const add = (problem: Problem): void => {
    for (const [group] of listQuotas(problem)) counts.set(group, (counts.get(group) ?? 0) + 1)
  }
  for (const { problem, endedMs } of alerts) if (endedMs === 0) add(problem)
  return problems.filter((problem) => {
    const fits = listQuotas(problem).every(([group, limit]) => (counts.get(group) ?? 0) < limit)
    if (fits) add(problem)
    return fits
  })
}

function uniteStacks(left: readonly string[] = [], right: readonly string[] = []): readonly string[] {
  const stacks = new Set([...left, ...right])
  return stacks.has(EVERY_STACK) || stacks.size > MAX_STACKS ? [EVERY_STACK] : [...stacks].sort()
}

const isCritical = ({ problem }: Alert): boolean => problem.Severity === 'critical'

const listOpenProblems = (alerts: readonly Alert[]): ReadonlySet<string> =>
  new Set(alerts.filter(({ endedMs }) => endedMs === 0).map(({ problem }) => problem.ID))

/** Short gaps do not reset `presentMs`, so a problem that flickers is reported too. */
function updateProblemDurations(
  alerts: readonly Alert[],
  seen: ProblemDurations,
  observation: ProblemObservation,
): ProblemDurations {
  const { problems, elapsedMs } = observation
  const present = new Set(problems.map(({ ID }) => ID))
  const ids = new Set([...seen.keys(), ...present, ...listOpenProblems(alerts)])
  return new Map(
    ids.values().map((id): [string, ProblemDuration] => {
      const last = seen.get(id)
      const stacks = uniteStacks(last?.stacks, observation.stacksOf(id))
      if (last === undefined || observation.isHidden(id))
        return [id, { presentMs: last?.presentMs ?? 0, absentMs: 0, stacks }]
      if (present.has(id)) return [id, { presentMs: last.presentMs + elapsedMs, absentMs: 0, stacks }]
      return [id, { ...last, absentMs: last.absentMs + elapsedMs }]
    }),
  )
}

function computeFlapFactor(alerts: readonly Alert[], { problem, startedMs }: Alert): number {
  const earlier = alerts.filter(
    (each) =>
      each.problem.ID === problem.ID && each.endedMs !== 0 && Math.abs(startedMs - each.endedMs) < FLAP_WINDOW_MS,
  )
  return Math.min(4 ** earlier.length, MAX_FLAP_FACTOR)
}

function wantsAlert(target: AlertTarget, { problem, endedMs, stacks = [problem.Stack] }: Alert): boolean {
  const { Kind, Subject, Severity } = problem
  const lowest = target.subscription?.severity ?? 'warning'
  if (endedMs !== 0 && endedMs <= subscribedAtMs(target)) return false
  if (Subject.Type === 'alert' && Subject.Name === target.name) return false
  // A failed backup is only a warning, because nothing is down. But once it is needed, it is too late.
  const isSevere = Severity === 'critical' || Kind === 'backup'
  return (lowest === 'warning' || (lowest === 'critical' && isSevere)) && followsAny(target, stacks)
}

/**
 * Returns the messages that the target has not got, in the order in which it must get them. It gets the end of exactly
 * those alerts whose beginning it gets, even if its subscription has changed in between.
 */
export function listDueMessages(alerts: readonly Alert[], target: AlertTarget): readonly DueAlert[] {
  return alerts.flatMap((alert) => {
    const firing = { alert, state: 'firing', key: `${target.id}/${alert.problem.Severity}` } as const
    const resolved = { alert, state: 'resolved', key: `${target.id}/resolved` } as const
    const isWanted = wantsAlert(target, alert)
    const isTold = alert.sent.some((key) => key.startsWith(`${target.id}/`))
    const messages = [...(isWanted ? [firing] : []), ...(alert.endedMs !== 0 && (isWanted || isTold) ? [resolved] : [])]
    return messages.filter(({ key }) => !alert.sent.includes(key))
  })
}

/** Returns the id of the problem or the release that a message is about. */
export const topicOf = (due: DueMessage): string => (due.state === 'release' ? due.entry.id : due.alert.problem.ID)

/**
 * Returns the due messages that are sent as one: the next of each problem. Beginnings go before ends, and releases
 * come last.
 */
export function selectRound(due: readonly DueMessage[]): readonly DueMessage[] {
  const firsts = [...Map.groupBy(due, topicOf).values()].flatMap((all) => all.slice(0, 1))
  const { firing, resolved, release } = Object.groupBy(firsts, ({ state }) => state)
  return firing ?? resolved ?? release ?? []
}

/** Returns the change of the ledger which records that the messages have arrived. */
export function toReceipt(round: readonly DueMessage[]): Partial<Ledger> {
  return {
    alerts: round.flatMap((due) => (due.state === 'release' ? [] : { ...due.alert, sent: [due.key] })),
    releases: round.flatMap((due) => (due.state === 'release' ? { ...due.entry, sent: [due.key] } : [])),
  }
}

/**
 * Merges two ledgers, and drops entries that are too old or exceed the limits. The alerts are ordered by their start.
 */
export function mergeLedgers(left: Ledger, right: Ledger, nowMs: number): Ledger {
  const merged = [...Map.groupBy([...left.alerts, ...right.alerts], ({ id }) => id).values()].map((copies) =>
    copies.reduce((a, b) => ({
      ...(isCritical(a) ? a : b),
      endedMs: Math.max(a.endedMs, b.endedMs),
      ...((a.stacks ?? b.stacks) && { stacks: uniteStacks(a.stacks, b.stacks) }),
      sent: [...new Set([...a.sent, ...b.sent])].sort(),
    })),
  )
  const sorted = merged.sort((a, b) => a.startedMs - b.startedMs || (a.id < b.id ? -1 : 1))
  const ended = sorted.filter(({ endedMs }) => endedMs !== 0)
  const surplus = new Set(ended.slice(0, Math.max(0, sorted.length - MAX_ALERTS)))
  const attempts = [left, right]
    .flatMap((ledger) => Object.entries(ledger.attempts))
    .filter(([, { atMs }]) => nowMs - atMs < KEEP_MS)
    .sort(([leftId, a], [rightId, b]) => leftId.localeCompare(rightId) || a.atMs - b.atMs)
  const releases = mergeReleases([...(left.releases ?? []), ...(right.releases ?? [])], nowMs - KEEP_MS)
  const releasesSinceMs = Math.min(left.releasesSinceMs ?? Infinity, right.releasesSinceMs ?? Infinity)
  return {
    alerts: sorted.filter((alert) => !surplus.has(alert) && (alert.endedMs === 0 || nowMs - alert.endedMs < KEEP_MS)),
    ...(releases.length > 0 && { releases }),
    ...(releasesSinceMs < Infinity && { releasesSinceMs }),
    attempts: Object.fromEntries(attempts),
  }
}
