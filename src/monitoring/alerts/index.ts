/**
 * Sends a message when problems begin, when they end, and after releases: one for each round. The daemon loads this
 * code once the cluster has a target.
 *
 * The leader watches the problems and sends. A manager without a majority sends only the alert about that. Each alert
 * is written to the ledger before its first message, and each message is marked there after it has arrived. So a crash
 * at any moment repeats a message with the same id, and loses none.
 */
import type { AlertTarget } from '../../../proto/gen/objects.ts'
import type { EndedReleases, ProblemList } from '../../../proto/gen/status.ts'
import type { AlertMessage } from '../../shared/api-types/status.ts'
import { bestEffort } from '../../shared/base/best-effort.ts'
import { readDate } from '../../shared/base/dates.ts'
import { newClusterObjectId } from '../../shared/base/ids.ts'
import { EVERY_STACK } from '../../shared/problems/alert-targets.ts'
import { toApiProblem } from '../../shared/problems/index.ts'
import { deliver } from './deliver.ts'
import { LedgerCopies, type CopyComponents } from './ledger-copies.ts'
import { listDueMessages, observe, selectRound, topicOf, toReceipt } from './ledger.ts'
import type { Alert, DueMessage, ProblemDurations } from './ledger.ts'
import { createTestMessage, toMessage } from './messages.ts'
import { listDueReleases, toReleaseEntry, wantsRelease, wantsReleases, type ReleaseEntry } from './releases.ts'

export interface AlertComponents extends CopyComponents {
  readonly clusterId: string
  /** See `ProblemObservation`. */
  readonly delayMs: number
  /** Returns the problems if this manager leads or has no leader, and undefined if it follows another. */
  readProblems(signal: AbortSignal): Promise<ProblemList | undefined>
  readReleases(signal: AbortSignal): Promise<EndedReleases>
}

/**
 * For a target that refuses the combined message. The others wait, which keeps below the rate limits of chat services.
 */
const MESSAGES_PER_ROUND = 10
const HEARTBEAT_PERIOD_MS = 60_000
/** A release may end between the first subscription and the next round. */
const FIRST_ROUND_MS = 5 * 60_000

export class Alerts {
  readonly copies: LedgerCopies
  readonly #components: AlertComponents
  /** When each heartbeat has last arrived, by the monotonic clock. */
  readonly #beats = new Map<string, number>()
  /**
   * For each target, the topics whose messages have failed, the latest last. They wait behind the others, because a
   * spam filter may refuse one text for ever.
   */
  readonly #failed = new Map<string, readonly string[]>()
  #durations: ProblemDurations = new Map()
  #observedMs = 0

  constructor(components: AlertComponents) {
    this.#components = components
    this.copies = new LedgerCopies(components)
  }

  /** Returns why the last message did not reach the target, or ''. */
  findError({ id }: AlertTarget): string {
    return this.copies.ledger.attempts[id]?.error ?? ''
  }

  /** Returns as `deliver`. */
  async test(target: AlertTarget, signal: AbortSignal): Promise<string> {
    const error = await this.#send(target, this.#createTest(), signal)
    await this.copies.spread(signal)
    return error
  }

  /** Call it several times within `delayMs`. Rounds must not overlap. */
  async round(targets: readonly AlertTarget[], signal: AbortSignal): Promise<void> {
    const list = await this.#components.readProblems(signal)
    if (list === undefined) this.#durations = new Map()
    else this.#observe(list)
    if (list?.hasMajority && targets.some(wantsReleases))
      await bestEffort('read the releases for alerts', () => this.#observeReleases(targets, signal))
    await this.copies.spread(signal)
    if (list === undefined) return
    await Promise.all(targets.map((target) => this.#serve(target, list.hasMajority, signal)))
    await this.copies.spread(signal)
  }

  #observe({ problems, hasMajority, isPartial = false }: ProblemList): void {
    const { clock, delayMs } = this.#components
    const covered = new Set(problems.flatMap(({ covers }) => covers))
    const listed = new Map(problems.map(({ id, stacks }) => [id, hasMajority ? stacks : [EVERY_STACK]]))
    const { alerts, durations } = observe(this.copies.ledger.alerts, this.#durations, {
      problems: problems.map(toApiProblem),
      isHidden: (id) => !listed.has(id) && (covered.has(id) || !hasMajority || isPartial),
      stacksOf: (id) => listed.get(id) ?? [],
      // After a long pause, one observation must not decide alone.
      elapsedMs: Math.min(clock.monotonicMs() - this.#observedMs, delayMs / 2),
      nowMs: readDate(clock).latestMs,
      delayMs,
      createId: newClusterObjectId,
    })
    this.#observedMs = clock.monotonicMs()
    this.#durations = durations
    this.copies.add({ alerts })
  }

  async #observeReleases(targets: readonly AlertTarget[], signal: AbortSignal): Promise<void> {
    const { releasesSinceMs = readDate(this.#components.clock).earliestMs - FIRST_ROUND_MS } = this.copies.ledger
    this.copies.add({ releasesSinceMs })
    const isNews = (entry: ReleaseEntry): boolean =>
      entry.endedMs >= releasesSinceMs && targets.some((target) => wantsRelease(target, entry))
    const { releases } = await this.#components.readReleases(signal)
    this.copies.add({ releases: releases.map(toReleaseEntry).filter(isNews) })
  }

  async #serve(target: AlertTarget, hasMajority: boolean, signal: AbortSignal): Promise<void> {
    const { nodeId } = this.#components
    if (target.format === 'heartbeat') return hasMajority ? this.#beat(target, signal) : undefined
    const maySend = ({ problem }: Alert): boolean => hasMajority || problem.ID === `node/${nodeId}`
    const { alerts, releases = [] } = this.copies.ledger
    const messages = [
      ...listDueMessages(alerts.filter(maySend), target),
      ...(hasMajority ? listDueReleases(releases, target) : []),
    ]
    const round = selectRound(messages)
    if (round.length === 0 || (await this.#sendRound(target, round, signal)) || messages.length === 1) return
    const failed = (this.#failed.get(target.id) ?? []).filter((id) => messages.some((due) => topicOf(due) === id))
    const rank = (due: DueMessage): number => failed.indexOf(topicOf(due))
    for (const due of messages.toSorted((a, b) => rank(a) - rank(b)).slice(0, MESSAGES_PER_ROUND)) {
      if (await this.#sendRound(target, [due], signal)) continue
      this.#failed.set(target.id, [...failed.filter((id) => id !== topicOf(due)), topicOf(due)])
      return
    }
  }

  /** Returns true if the message has arrived. */
  async #sendRound(target: AlertTarget, round: readonly DueMessage[], signal: AbortSignal): Promise<boolean> {
    if ((await this.#send(target, toMessage(round, this.#components.clusterId), signal)) !== '') return false
    this.copies.add(toReceipt(round))
    return true
  }

  async #beat(target: AlertTarget, signal: AbortSignal): Promise<void> {
    const nowMs = this.#components.clock.monotonicMs()
    if (nowMs - (this.#beats.get(target.id) ?? -Infinity) < HEARTBEAT_PERIOD_MS) return
    if ((await this.#send(target, this.#createTest(), signal)) === '') this.#beats.set(target.id, nowMs)
  }

  #createTest(): AlertMessage {
    return createTestMessage(newClusterObjectId(), this.#components.clusterId, this.#components.clock.wallMs())
  }

  async #send(target: AlertTarget, message: AlertMessage, signal: AbortSignal): Promise<string> {
    const { clock, logger } = this.#components
    const error = await deliver(target, message, signal)
    if (signal.aborted || error === this.findError(target)) return error
    if (error !== '') logger.warn({ target: target.name, reason: error }, 'cannot send an alert')
    // The newer attempt wins in a merge, even if a clock was set back.
    const atMs = Math.max(clock.wallMs(), (this.copies.ledger.attempts[target.id]?.atMs ?? 0) + 1)
    this.copies.add({ attempts: { [target.id]: { atMs, error } } })
    return error
  }
}
