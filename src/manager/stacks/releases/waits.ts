/**
 * Compares how long requests wait at the new tasks of a service and at its old ones. Pure.
 *
 * One reading cannot tell a request that hangs from one that has just arrived. So a reading only gives symptoms. The watch
 * goes on while there is one, and the release fails when one has lasted for its time.
 */
import { RequestWaits } from '../../../../proto/gen/usage.ts'
import type { TrafficFailure, RequestCounts } from '../../../shared/causes/releases.ts'
import { MIN_COUNT, riseOf, isSignificant } from './answers.ts'

/** Longer than a garbage collection or a cold cache. */
const CLEAR_LIMIT_MS = 5_000
/** The share of open requests falls with time, unless they hang. For answers within 2 s, it is below a tenth by then. */
const BACKLOG_LIMIT_MS = 30_000
/** Long polls are answered within a minute, because many proxies would break them off then. */
const UNCLEAR_LIMIT_MS = 60_000
/** The share of requests without an answer must rise by this much. */
const MIN_RISE = 0.1
/** The new tasks may have this many times the long polls of the old ones, because visitors come and go. */
const GROWTH = 2

export interface Symptom {
  readonly name: 'hanging' | 'few-hanging' | 'silent' | 'abandoned' | 'backlog' | 'slow' | 'few-slow'
  /** How long it may last. */
  readonly limitMs: number
  /** What follows at the limit. Without a failure, the watch only stops waiting for evidence. */
  readonly failure?: TrafficFailure
}

export function sumWaits(all: readonly RequestWaits[]): RequestWaits {
  return all.reduce((sum, each) => combineWaits(sum, each, (left, right) => left + right), RequestWaits.create())
}

/** Applies `combine` to each field. */
export function combineWaits(
  left: RequestWaits,
  right: RequestWaits,
  combine: (left: number, right: number) => number,
): RequestWaits {
  const fields = Object.keys(left) as (keyof RequestWaits)[]
  return RequestWaits.create(Object.fromEntries(fields.map((field) => [field, combine(left[field], right[field])])))
}

const countAnswered = ({ fast, medium, slow }: RequestWaits): number => fast + medium + slow
const countEnded = (waits: RequestWaits): number => countAnswered(waits) + waits.abandoned + waits.held

/** Returns how many requests may wait at the new tasks, because as many waited long at the old ones. */
function countUsualWaiting(old: RequestWaits): number {
  return GROWTH * Math.max(old.held, Math.min(old.waiting, old.slow))
}

const countUnusualWaiting = (old: RequestWaits, fresh: RequestWaits): number =>
  Math.max(0, fresh.waiting - countUsualWaiting(old))

export function listSymptoms(old: RequestWaits, fresh: RequestWaits): readonly Symptom[] {
  return [...checkSilence(old, fresh), ...checkUnanswered(old, fresh), ...checkSpeed(old, fresh)]
}

/**
 * Gives more time to a service whose old task has to stop first. Servers such as gunicorn open their port before they load
 * the application. That only continues the gap, and going back would cause a second one.
 */
export function allowForGap(symptom: Symptom): Symptom {
  if (symptom.name === 'hanging') return { ...symptom, limitMs: BACKLOG_LIMIT_MS }
  // All requests of the gap were slow then. The fast ones need as long to outnumber them.
  return symptom.name === 'slow' ? { ...symptom, limitMs: UNCLEAR_LIMIT_MS } : symptom
}

function toUnanswered(old: RequestWaits, fresh: RequestWaits, waiting: number): TrafficFailure {
  return {
    code: 'no-answers',
    count: fresh.abandoned + waiting,
    requests: countEnded(fresh) + waiting,
    oldCount: old.abandoned,
    oldRequests: countEnded(old),
  }
}

/** The new tasks have requests, and answer none. This needs no statistics, so it also works for a quiet site. */
function* checkSilence(old: RequestWaits, fresh: RequestWaits): Generator<Symptom> {
  if (fresh.justAnswered > 0) return
  if (fresh.waiting > 0) yield { name: 'silent', limitMs: UNCLEAR_LIMIT_MS }

  const waiting = countUnusualWaiting(old, fresh)
  const unanswered = waiting + Math.max(0, fresh.abandonedSinceAnswer - GROWTH * old.abandoned)
  const failure = toUnanswered(old, fresh, fresh.waiting)
  // Without old answers, the requests may be the first long polls.
  if (unanswered >= MIN_COUNT && countAnswered(old) > 0) yield { name: 'hanging', limitMs: CLEAR_LIMIT_MS, failure }
  // Beside answers, a single request may be an upload. And a single visitor may just have left.
  const hasNeverAnswered = waiting > 0 && countAnswered(fresh) === 0
  if (unanswered > 1 || hasNeverAnswered) yield { name: 'few-hanging', limitMs: UNCLEAR_LIMIT_MS, failure }
}

/** A part of the requests gets no answer: those for one page, or for one task. */
function* checkUnanswered(old: RequestWaits, fresh: RequestWaits): Generator<Symptom> {
  const isWorse = (counts: RequestCounts): boolean =>
    counts.count > GROWTH * counts.oldCount && riseOf(counts) >= MIN_RISE && isSignificant(counts)
  const abandoned = toUnanswered(old, fresh, 0)
  if (isWorse(abandoned)) yield { name: 'abandoned', limitMs: CLEAR_LIMIT_MS, failure: abandoned }
  const withWaiting = toUnanswered(old, fresh, countUnusualWaiting(old, fresh))
  if (isWorse(withWaiting)) yield { name: 'backlog', limitMs: BACKLOG_LIMIT_MS, failure: withWaiting }
}

/** At least half of the answers that were fast are slow now. */
function* checkSpeed(old: RequestWaits, fresh: RequestWaits): Generator<Symptom> {
  // When visitors stop loading pages, only their long polls are left.
  const hasOnlyUsualPolls = old.slow + old.held > 0 && countUnusualWaiting(old, fresh) === 0
  if (hasOnlyUsualPolls || old.fast === 0 || fresh.slow === 0) return
  const oldRequests = countEnded(old)
  const counts = { count: fresh.slow, requests: countAnswered(fresh), oldCount: oldRequests - old.fast, oldRequests }
  if (riseOf(counts) < old.fast / oldRequests / 2) return
  const failure = { ...counts, code: 'slow-answers', oldCount: old.slow } as const
  if (isSignificant(counts)) yield { name: 'slow', limitMs: CLEAR_LIMIT_MS, failure }
  // One slow answer may have filled a cache.
  else if (fresh.slow + fresh.waiting > 1) yield { name: 'few-slow', limitMs: UNCLEAR_LIMIT_MS }
}
