/** The leader's loop that executes, records and forgets releases. All state that a new leader needs is in the store. */
import { ReleaseState, type Release } from '../../../../../proto/gen/objects.ts'
import { bestEffort } from '../../../../shared/base/best-effort.ts'
import { readDate, updatedDateOf } from '../../../../shared/base/dates.ts'
import { hasCode, messageOf } from '../../../../shared/base/errors.ts'
import { isBug, type FaultObject } from '../../../../shared/base/faults.ts'
import type { Logger } from '../../../../shared/base/logger.ts'
import type { Random } from '../../../../shared/base/random.ts'
import type { PageQueries } from '../../../rpc/page-queries.ts'
import { RoundLoop, whenAllEnded, type Cleanup } from '../../../loop/round-loop.ts'
import { listOneOffTasks } from '../../../facts/service-state.ts'
import type { Change, ReadView, Store, WriteView } from '../../../store/index.ts'
import type { ClusterUsage } from '../../../loop/usage.ts'
import { advance } from './advance.ts'
import { resumeOne } from './data-steps.ts'
import { abandon, rollBack, revert, forgetStack } from './ending.ts'
import { collectPoints } from './point-steps.ts'
import { record } from './recording.ts'
import { followRetention } from './retention.ts'
import { isDrivenByLeader, isInProgress, listReleases, stackOfSpec } from '../model/records.ts'
import { rememberPreviousStage } from '../verifying/route-reports.ts'
import { Run, RunMemory, type PageRequest, type RunContext } from '../run.ts'
import { readLastLines, type LogAccess } from './last-lines.ts'

export interface ReleaseLoopComponents extends LogAccess {
  readonly store: Store
  readonly random: Random
  readonly logger: Logger
  readonly usage: Pick<ClusterUsage, 'reports'>
  readonly silenceMs: RunContext['silenceMs']
  readonly pages: Pick<PageQueries, 'isConnected' | 'ask'>
}

/** The polling interval for timeouts and the proxies' request counts, which cause no commit to wake the loop. */
const PERIOD_MS = 500
/** Batches task changes. They come in bursts, and each round reads all tasks of the changed services. */
const TASK_DELAY_MS = 20
/** A stack without services keeps its history for this long, so that a user can read why it has none. */
const FORGET_AFTER_MS = 24 * 3_600_000
/** How often a removed stack is checked for its volumes. */
const RETENTION_PERIOD_MS = 3_600_000
/** If the wall clock jumps forward by this much between two rounds, it was set or the machine was suspended. */
const CLOCK_JUMP_MS = 5_000

export class ReleaseLoop extends RoundLoop {
  readonly #components: ReleaseLoopComponents
  /** Stacks to look at in the next round. */
  readonly #due = new Set<string>()
  /** Stacks whose release the leader is executing. */
  readonly #active = new Set<string>()
  /** When to look at a stack again if nothing changes, by the store's clock. */
  readonly #nextMs = new Map<string, number>()
  /** The ids of each stack's services. */
  readonly #services = new Map<string, Set<string>>()
  /** Releases whose failed task's log is being read. */
  readonly #reading = new Set<string>()
  /** The in-memory state of each release in progress, by stack. */
  readonly #memories = new Map<string, { readonly id: string; readonly memory: RunMemory }>()
  /** See `ObservationContext`. */
  #awakeSinceMs = 0
  /** The store's clock minus the monotonic one, at the last round. */
  #clockOffsetMs = 0

  constructor(components: ReleaseLoopComponents) {
    super(components, { name: 'releases' })
    this.#components = components
  }

  protected follow(): readonly Cleanup[] {
    const { store } = this.#components
    this.#awakeSinceMs = store.clock.wallMs()
    this.onChange((change) => this.#onChange(change)).replay('service', 'release')
    const states = [this.#due, this.#active, this.#nextMs, this.#services, this.#memories]
    return states.map((state) => () => state.clear())
  }

  protected override retry({ id }: FaultObject): void {
    this.#mark(id)
  }

  #onChange(change: Change): void {
    if (change.kind === 'service') this.#onService(change as Change<'service'>)
    else if (change.kind === 'release' || change.kind === 'releaseImages')
      this.#mark((change as Change<'release'>).object.stack)
    else if (change.kind === 'cluster') this.wake()
    else if (change.kind === 'volume') this.#onVolume(change as Change<'volume'>)
    else if (change.kind === 'task' && this.#active.size > 0) {
      const stack = stackOfSpec({ annotations: (change as Change<'task'>).object.serviceAnnotations })
      if (!this.#active.has(stack)) return
      this.#due.add(stack)
      this.wakeWithin(TASK_DELAY_MS)
    }
  }

  #onVolume({ object: { origin, pointOrder, operation } }: Change<'volume'>): void {
    if (pointOrder !== undefined || operation?.releaseId !== undefined) this.#mark(origin?.stack ?? '')
  }

  #onService({ type, object, previous }: Change<'service'>): void {
    const stack = stackOfSpec(object.spec)
    const before = stackOfSpec((previous ?? object).spec)
    const isSame = previous?.specVersion === object.specVersion && previous.suspended === object.suspended
    if (type === 'update' && isSame && !this.#active.has(stack)) return
    this.#services.get(before)?.delete(object.id)
    if (this.#services.get(before)?.size === 0) this.#services.delete(before)
    if (type !== 'remove' && stack !== '')
      this.#services.set(stack, (this.#services.get(stack) ?? new Set<string>()).add(object.id))
    for (const each of [stack, before]) this.#mark(each)
  }

  #mark(stack: string): void {
    if (stack === '') return
    this.#due.add(stack)
    this.wake()
  }

  protected async round(signal: AbortSignal): Promise<void> {
    const { store } = this.#components
    await this.#allowForClockJump(signal)
    for (const [stack, atMs] of this.#nextMs) if (atMs <= store.clock.wallMs()) this.#due.add(stack)
    const stacks = [...this.#due].sort()
    this.#due.clear()
    try {
      await whenAllEnded(stacks.map((stack) => this.#workAlone(stack, signal)))
    } finally {
      for (const atMs of this.#nextMs.values()) this.wakeWithin(Math.max(0, atMs - store.clock.wallMs()))
    }
  }

  async #workAlone(stack: string, signal: AbortSignal): Promise<void> {
    try {
      await this.#work(stack, signal)
      this.bulkhead.forget(stack)
    } catch (error) {
      if (!isBug(error)) throw error
      this.#due.delete(stack)
      this.#nextMs.delete(stack)
      this.bulkhead.fail({ type: 'stack', id: stack }, error)
    }
  }

  /** Extends the releases' deadlines after the clock jumps forward. Otherwise the jump would time out migrations. */
  async #allowForClockJump(signal: AbortSignal): Promise<void> {
    const { store } = this.#components
    const nowMs = store.clock.wallMs()
    const jumpMs = Math.round(nowMs - store.clock.monotonicMs() - this.#clockOffsetMs)
    this.#clockOffsetMs += jumpMs
    if (jumpMs < CLOCK_JUMP_MS || this.#active.size === 0) return
    this.#awakeSinceMs = nowMs
    const postpone = (view: WriteView, stack: string): void => {
      const [newest] = listReleases(view, stack)
      if (newest && isDrivenByLeader(newest))
        view.update('release', { ...newest, deadlineMs: newest.deadlineMs + jumpMs })
    }
    await Promise.all([...this.#active].map((stack) => store.update((view) => postpone(view, stack), signal)))
  }

  async #work(stack: string, signal: AbortSignal): Promise<void> {
    const { store } = this.#components
    try {
      await store.update((view) => this.#step(view, stack, signal), signal)
    } catch (error) {
      const isTooLarge = hasCode(error, 'transaction-too-large')
      if (!isTooLarge) this.#due.add(stack)
      const open = store.view((view) => listReleases(view, stack).find(isDrivenByLeader))
      if (open === undefined || !(isTooLarge || open.deadlineMs <= store.clock.wallMs())) throw error
      await store.update((view) => this.#giveUp(view, open.id, messageOf(error)), signal)
    }
    store.view((view) => this.#schedule(view, stack, signal))
  }

  #contextOf(view: WriteView): RunContext {
    const { store, clock, random, usage, silenceMs } = this.#components
    return {
      view,
      random,
      usage,
      silenceMs,
      memoryOf: (release) => this.#memoryOf(release),
      nowMs: store.clock.wallMs(),
      awakeSinceMs: this.#awakeSinceMs,
      dateMs: readDate(clock).latestMs,
    }
  }

  #memoryOf({ id, stack }: Release): RunMemory {
    const known = this.#memories.get(stack)
    const memory = known?.id === id ? known.memory : new RunMemory()
    this.#memories.set(stack, { id, memory })
    return memory
  }

  #requestPages(stack: string, urls: readonly string[], signal: AbortSignal): PageRequest | undefined {
    const { pages } = this.#components
    if (!pages.isConnected) return undefined
    const request: PageRequest = { pages: undefined }
    void bestEffort('request the home pages', async () => {
      request.pages = (await pages.ask({ stack, urls }, signal)).pages
    }).finally(() => {
      request.pages ??= []
      if (!signal.aborted) this.#mark(stack)
    })
    return request
  }

  #step(view: WriteView, stack: string, signal: AbortSignal): void {
    const requestPages: RunContext['requestPages'] = (...query) => this.#requestPages(...query, signal)
    const context = { ...this.#contextOf(view), requestPages }
    const [newest] = listReleases(view, stack)
    if (newest !== undefined && isDrivenByLeader(newest)) {
      const run = new Run(context, newest)
      collectPoints(run)
      rememberPreviousStage(run)
      if (newest.state === ReleaseState.RUNNING) advance(run)
      else revert(run)
      run.save()
      return
    }
    const services = [...(this.#services.get(stack) ?? [])].flatMap((id) => view.get('service', id) ?? [])
    // An abandoned release may have left services suspended.
    if (resumeOne(view, services)) return
    record(
      context,
      stack,
      services.filter(({ spec }) => stackOfSpec(spec) === stack),
    )
    const isUnused = services.length === 0 && listOneOffTasks(view, stack).length === 0
    const [recorded] = listReleases(view, stack)
    if (recorded?.retention !== undefined) followRetention(view, recorded, readDate(this.#components.clock))
    else if (isUnused && recorded && this.#forgetInMs(recorded) <= 0) forgetStack(view, stack)
  }

  /** Returns the time until a removed stack is forgotten, or until that is checked again. */
  #forgetInMs({ meta, retention }: Release): number {
    if (retention !== undefined) return RETENTION_PERIOD_MS
    const ageMs = readDate(this.#components.clock).earliestMs - updatedDateOf(meta)
    return FORGET_AFTER_MS - Math.max(0, ageMs)
  }

  /**
   * Rolls back or abandons a release whose step cannot be stored. Either the step does not fit into a transaction, or
   * it has kept failing until the deadline.
   */
  #giveUp(view: WriteView, id: string, error: string): void {
    const release = view.get('release', id)
    if (release === undefined || !isInProgress(release)) return
    const run = new Run(this.#contextOf(view), release)
    if (release.state === ReleaseState.RUNNING)
      rollBack(run, { cause: { code: 'internal-error', quote: error }, service: '' })
    else abandon(run, error)
    run.save()
  }

  #schedule(view: ReadView, stack: string, signal: AbortSignal): void {
    const [newest] = listReleases(view, stack)
    this.#active.delete(stack)
    this.#nextMs.delete(stack)
    if (newest === undefined || !isInProgress(newest)) this.#memories.delete(stack)
    if (newest === undefined || signal.aborted) return
    if (isDrivenByLeader(newest)) this.#active.add(stack)
    const nowMs = this.#components.store.clock.wallMs()
    if (isInProgress(newest)) this.#nextMs.set(stack, nowMs + PERIOD_MS)
    else if (!this.#services.has(stack)) this.#nextMs.set(stack, nowMs + Math.max(PERIOD_MS, this.#forgetInMs(newest)))
    if (newest.failedTaskId === '' || newest.lastLines !== undefined || this.#reading.has(newest.id)) return
    this.#reading.add(newest.id)
    // A failure means that this manager has lost the leadership. The next leader then reads the log.
    void bestEffort("keep a task's last log lines", () => this.#keepLastLines(newest, signal)).finally(() =>
      this.#reading.delete(newest.id),
    )
  }

  async #keepLastLines({ id, failedTaskId }: Release, signal: AbortSignal): Promise<void> {
    const lastLines = await readLastLines(this.#components, failedTaskId, signal)
    await this.#components.store.update((view) => {
      const release = view.get('release', id)
      // A later failure may have replaced the cause.
      if (release?.failedTaskId === failedTaskId) view.update('release', { ...release, lastLines })
    }, signal)
  }
}
