/**
 * Compares how long requests wait at a service's new tasks and at its old tasks. Pure.
 *
 * A single sample cannot distinguish a hanging request from a request that has just arrived, so it only gives symptoms.
 * The watch continues while any symptom is present. The release fails if a symptom outlasts its limit.
 */
import { RequestWaits } from '../../../../../proto/gen/usage.ts'
import type { TrafficFailure, RequestCounts } from '../../../../shared/causes/releases.ts'
import { MIN_COUNT, riseOf, isSignificant } from './responses.ts'

/** How long a clear symptom may last. This is longer than a garbage collection or the warm-up of a cache. */
const CLEAR_LIMIT_MS = 5_000
/**
 * How long a backlog may last. The share of open requests falls over time, unless they hang. If responses take up to 2
 * s, the share is below a tenth after this time.
 */
const BACKLOG_LIMIT_MS = 30_000
/** How long an ambiguous symptom may last. Long polls finish within a minute, because many proxies time out then. */
const UNCLEAR_LIMIT_MS = 60_000
/** The minimum rise in the share of requests without a response. */
const MIN_RISE = 0.1
/** The new tasks may have this many times the long polls of the old ones, because visitors come and go. */
const GROWTH = 2

export interface Symptom {
  readonly name: 'hanging' | 'few-hanging' | 'silent' | 'abandoned' | 'backlog' | 'slow' | 'few-slow'
  /** How long the symptom may last. */
  readonly limitMs: number
  /** The failure to report after `limitMs`. If it is unset, the watch only stops waiting for this symptom. */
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

const countResponses = ({ fast, medium, slow }: RequestWaits): number => fast + medium + slow
const countEnded = (waits: RequestWaits): number => countResponses(waits) + waits.abandoned + waits.held

/** Returns how many waiting requests are normal for the new tasks, based on the long polls at the old tasks. */
function countUsualWaiting(old: RequestWaits): number {
  return GROWTH * Math.max(old.held, Math.min(old.waiting, old.slow))
}

const countUnusualWaiting = (old: RequestWaits, fresh: RequestWaits): number =>
  Math.max(0, fresh.waiting - countUsualWaiting(old))

export function listSymptoms(old: RequestWaits, fresh: RequestWaits): readonly Symptom[] {
  return [...checkSilence(old, fresh), ...checkMissingResponses(old, fresh), ...checkSpeed(old, fresh)]
}

/**
 * Extends a symptom's limit for a service whose old task must stop first. Servers such as gunicorn open their port
 * before they load the application. That only prolongs the existing downtime, and a rollback would cause more.
 */
export function allowForGap(symptom: Symptom): Symptom {
  if (symptom.name === 'hanging') return { ...symptom, limitMs: BACKLOG_LIMIT_MS }
  // Every request held during the gap counts as slow. Fast requests need about as long again to outnumber them.
  return symptom.name === 'slow' ? { ...symptom, limitMs: UNCLEAR_LIMIT_MS } : symptom
}

function toNoResponseFailure(old: RequestWaits, fresh: RequestWaits, waiting: number): TrafficFailure {
  return {
    code: 'no-answers',
    count: fresh.abandoned + waiting,
    requests: countEnded(fresh) + waiting,
    oldCount: old.abandoned,
    oldRequests: countEnded(old),
  }
}

/** Detects new tasks that get requests but respond to none. This needs no statistics, so it works for a quiet site. */
function* checkSilence(old: RequestWaits, fresh: RequestWaits): Generator<Symptom> {
  if (fresh.recentResponses > 0) return
  if (fresh.waiting > 0) yield { name: 'silent', limitMs: UNCLEAR_LIMIT_MS }

  const waiting = countUnusualWaiting(old, fresh)
  const missing = waiting + Math.max(0, fresh.abandonedSinceResponse - GROWTH * old.abandoned)
  const failure = toNoResponseFailure(old, fresh, fresh.waiting)
  // If the old tasks sent no responses, the waiting requests may be the site's first long polls.
  if (missing >= MIN_COUNT && countResponses(old) > 0) yield { name: 'hanging', limitMs: CLEAR_LIMIT_MS, failure }
  // One unanswered request counts only if the tasks have never responded. Otherwise it may be an upload, or its visitor
  // may have left.
  const hasNeverResponded = waiting > 0 && countResponses(fresh) === 0
  if (missing > 1 || hasNeverResponded) yield { name: 'few-hanging', limitMs: UNCLEAR_LIMIT_MS, failure }
}

/** Detects that some requests get no response, such as the requests for one page or to one task. */
function* checkMissingResponses(old: RequestWaits, fresh: RequestWaits): Generator<Symptom> {
  const isWorse = (counts: RequestCounts): boolean =>
    counts.count > GROWTH * counts.oldCount && riseOf(counts) >= MIN_RISE && isSignificant(counts)
  const abandoned = toNoResponseFailure(old, fresh, 0)
  if (isWorse(abandoned)) yield { name: 'abandoned', limitMs: CLEAR_LIMIT_MS, failure: abandoned }
  const withWaiting = toNoResponseFailure(old, fresh, countUnusualWaiting(old, fresh))
  if (isWorse(withWaiting)) yield { name: 'backlog', limitMs: BACKLOG_LIMIT_MS, failure: withWaiting }
}

/** Detects that at least half of the formerly fast responses are now slow. */
function* checkSpeed(old: RequestWaits, fresh: RequestWaits): Generator<Symptom> {
  // When visitors stop loading pages, only their long polls are left.
  const hasOnlyUsualPolls = old.slow + old.held > 0 && countUnusualWaiting(old, fresh) === 0
  if (hasOnlyUsualPolls || old.fast === 0 || fresh.slow === 0) return
  const oldRequests = countEnded(old)
  const counts = { count: fresh.slow, requests: countResponses(fresh), oldCount: oldRequests - old.fast, oldRequests }
  if (riseOf(counts) < old.fast / oldRequests / 2) return
  const failure = { ...counts, code: 'slow-answers', oldCount: old.slow } as const
  if (isSignificant(counts)) yield { name: 'slow', limitMs: CLEAR_LIMIT_MS, failure }
  // A single slow response is not a symptom, because it may have warmed a cache.
  else if (fresh.slow + fresh.waiting > 1) yield { name: 'few-slow', limitMs: UNCLEAR_LIMIT_MS }
}
