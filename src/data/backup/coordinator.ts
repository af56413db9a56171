/**
 * Runs scheduled backup jobs, and the jobs that users request.
 *
 * One manager is the coordinator: the leader, or the manager that has the target's directory. It has no persistent
 * state of its own, so the next coordinator can continue from the store.
 */
import type { BackupItem, BackupOverview, BackupResult } from '../../../proto/gen/backup.ts'
import { deadlineExceeded, failedPrecondition, hasCode } from '../../shared/base/errors.ts'
import { untilAborted } from '../../shared/base/lifecycle.ts'
import type { Gateway } from './gateway.ts'
import * as jobs from './jobs.ts'
import { findItem, repositoryOf, toReason, type BackupJob, type BackupJobComponents } from './jobs.ts'
import { Permits } from './permits.ts'
import type { BackupCommand, BackupJobState, JobErrors } from '../../shared/peer/calls/backup.ts'
import { IMAGES, STATE, TargetSession } from './session.ts'
import { Turns, type JobPlan, type Turn } from './turns.ts'

export interface CoordinatorComponents extends BackupJobComponents {
  /** Requests another call of `Coordinator.advance`. */
  wake(): void
}

/** A job that runs, or waits for its turn. */
interface ActiveJob {
  readonly plan: JobPlan
  /**
   * True if the schedule started the job instead of a user. Such a job is skipped if it is no longer due at its turn.
   */
  readonly isScheduled: boolean
  readonly cancel: AbortController
  readonly gateways: Gateway[]
  /** The monotonic time at which the job was queued or, once it runs, at which it started. */
  sinceMs: number
  turn?: Turn
}

/** The timeout for a job whose node or command hangs. The next attempt reuses the data that was already uploaded. */
const JOB_TIMEOUT_MS = 24 * 3_600_000
/** The cluster's state is saved after the volume backups have finished, and at this interval while they are running. */
const STATE_PERIOD_MS = 10 * 60_000
/** Shells, logins and refusals change no state. The audit log is checked for such entries at this interval. */
const AUDIT_PERIOD_MS = 10 * 60_000

const idOf = (item: BackupItem): string => repositoryOf(item).id
/** The outcome under which a failure is stored, by kind of job. */
const FAILURES = { save: 'failed', prune: 'pruneFailed', test: 'testPostponed' } as const
const DUE_TIMES = { save: 'dueMs', test: 'testDueMs' } as const

function isDue(kind: JobPlan['kind'], item: BackupItem, { nowMs }: BackupOverview): boolean {
  if (kind === 'prune' || kind === 'verify') return kind === 'prune' && item.prune
  return item[DUE_TIMES[kind]] !== 0 && item[DUE_TIMES[kind]] <= nowMs
}

/** Returns a job for each group of volumes in which at least one volume matches the predicate. */
function planGroups(
  kind: 'save' | 'test',
  { items }: BackupOverview,
  needsBackup: (item: BackupItem) => boolean,
): readonly JobPlan[] {
  const isTestable = (item: BackupItem): boolean => !item.source?.untested && repositoryOf(item).backups.length > 0
  const groups = Map.groupBy(
    items.filter((item) => item.source && (kind === 'save' || isTestable(item))),
    ({ source }) => source?.group,
  )
  return [...groups.values()]
    .filter((group) => group.some(needsBackup))
    .map((group) => ({
      kind,
      repositories: group.map(idOf),
      nodeId: group[0]?.source?.volume?.nodeId,
      hasDump: kind === 'save' && group.some(({ source }) => source?.dumpCommand),
    }))
}

const toErrors = ({ repositories }: Pick<JobPlan, 'repositories'>, reason: string): JobErrors =>
  Object.fromEntries(repositories.map((id) => [id, reason]))

export class Coordinator {
  readonly permits = new Permits()
  readonly #components: CoordinatorComponents
  readonly #turns: Turns
  /** The queued and running jobs, each with a promise that settles when the job has finished. */
  readonly #active = new Map<ActiveJob, Promise<unknown>>()
  /** The jobs that the schedule has started, by kind and first repository. */
  readonly #scheduled = new Map<string, Promise<unknown>>()
  readonly #offeredAtMs = new Map<string, number>()
  #term = new AbortController()
  #nextAuditCheckMs: number

  constructor(components: CoordinatorComponents) {
    this.#components = components
    this.#turns = new Turns(components.clock)
    this.#nextAuditCheckMs = components.clock.monotonicMs() + AUDIT_PERIOD_MS
  }

  /** Starts the jobs that are due. Returns the time until the next backup, in milliseconds. */
  advance(overview: BackupOverview): number {
    const findDue = (kind: 'save' | 'test') => planGroups(kind, overview, (item) => isDue(kind, item, overview))
    const prunes = overview.items.filter(({ prune }) => prune).map((item) => [idOf(item)])
    const saves = findDue('save')
    for (const plan of [
      ...saves,
      ...prunes.map((repositories) => ({ kind: 'prune', repositories }) as const),
      ...findDue('test'),
    ])
      this.#schedule(`${plan.kind} ${plan.repositories[0] ?? ''}`, (signal) => this.#run(plan, true, signal))
    const aside = [...this.#active.keys()].flatMap(({ plan, turn }) => (turn?.isAside ? plan.repositories : []))
    const isSaving = saves.some(({ repositories }) => !repositories.some((id) => aside.includes(id)))
    this.#scheduleState(overview, isSaving)
    return Math.min(...overview.items.map(({ dueMs }) => dueMs - overview.nowMs).filter((ms) => ms > 0))
  }

  /** @param isSaving true while backups of volumes are due, which the state should list */
  #scheduleState(overview: BackupOverview, isSaving: boolean): void {
    const { clock, history } = this.#components
    const state = findItem(overview, STATE)
    const { backups, failure } = repositoryOf(state)
    const regularMs = backups.findLast(({ extra }) => extra !== true)?.timeMs ?? 0
    const needsBackup = (item: BackupItem | undefined): boolean =>
      item !== undefined && isDue('save', item, overview) && (!isSaving || overview.nowMs - regularMs > STATE_PERIOD_MS)
    if (needsBackup(state)) this.#schedule(STATE, (signal) => this.#saveCluster(signal))
    else if (state?.isChangeDue === true || needsBackup(findItem(overview, IMAGES)))
      this.#schedule(STATE, (signal) => this.#saveCluster(signal, { extra: true }))
    else if (failure === undefined && clock.monotonicMs() >= this.#nextAuditCheckMs) {
      this.#nextAuditCheckMs = clock.monotonicMs() + AUDIT_PERIOD_MS
      this.#schedule(STATE, async (signal) => {
        const { timeMs = 0, unsaved = '' } = backups.at(-1) ?? {}
        if (unsaved !== '' || (await history.hasAuditSince(timeMs))) await this.#saveCluster(signal, { extra: true })
      })
    }
  }

  /** Aborts all scheduled jobs. Call this when this manager is no longer the coordinator. */
  async resign(): Promise<void> {
    this.#term.abort(new Error('this manager no longer makes the backups'))
    this.#term = new AbortController()
    await Promise.all(this.#scheduled.values())
  }

  listJobs(): readonly BackupJobState[] {
    const nowMs = this.#components.clock.monotonicMs()
    return [...this.#active.keys()].map(({ plan: { kind, repositories }, turn, sinceMs, gateways }) => ({
      ...{ kind, repositories, isRunning: turn !== undefined, elapsedMs: nowMs - sinceMs },
      bytes: gateways.reduce((sum, { bytes }) => sum + bytes, 0),
    }))
  }

  /**
   * Runs a user's command, and returns an error message for each repository, or '' for success.
   *
   * @throws the leader's error if the results cannot be stored; the signal's reason
   */
  async execute({ command, repositories, extra }: BackupCommand, signal: AbortSignal): Promise<JobErrors> {
    if (command === 'cancel') return await untilAborted(this.#cancel(repositories), signal)
    const { control } = this.#components
    const overview = await control.getBackups({}, signal)
    const targetUrl = overview.settings?.target?.url ?? ''
    for (const repository of command === 'remove' ? repositories : []) {
      const results = [{ repository, outcome: { $case: 'removed', value: true } as const }]
      // Wait for running saves and tests, which would otherwise store their results after the removal.
      using _ = await this.#turns.take({ kind: 'prune', repositories: [repository] }, signal)
      await control.recordBackups({ targetUrl, results }, signal)
    }
    const plans: readonly JobPlan[] =
      command === 'save' || command === 'test'
        ? planGroups(command, overview, (item) => repositories.includes(idOf(item)))
        : repositories.map((id) => ({ kind: command === 'verify' ? 'verify' : 'prune', repositories: [id] }))
    const errors = await Promise.all(plans.map((plan) => this.#run({ ...plan, extra }, false, signal)))
    // An extra backup need not save the cluster's state here, because the state then becomes due automatically.
    if ((command === 'save' && extra !== true) || command === 'remove') errors.push(await this.#saveCluster(signal))
    this.#components.wake()
    return Object.assign({}, ...errors) as JobErrors
  }

  /** Cancels the jobs of the repositories, except prunes. Returns '' for each repository whose job was cancelled. */
  async #cancel(repositories: readonly string[]): Promise<JobErrors> {
    const chosen = [...this.#active].filter(
      ([{ plan }]) => plan.kind !== 'prune' && plan.repositories.some((id) => repositories.includes(id)),
    )
    for (const [{ cancel }] of chosen) cancel.abort(failedPrecondition('backup-cancelled', 'a user has cancelled it'))
    await Promise.allSettled(chosen.map(([, ended]) => ended))
    return toErrors({ repositories: chosen.flatMap(([{ plan }]) => plan.repositories) }, '')
  }

  #schedule(key: string, run: (signal: AbortSignal) => Promise<unknown>): void {
    if (this.#scheduled.has(key)) return
    const { logger, wake } = this.#components
    // Do not wake the loop after an error. The job is then still due, and should wait for the next regular round.
    const ended = run(this.#term.signal)
      .finally(() => this.#scheduled.delete(key))
      .then(wake, (error: unknown) => logger.warn({ job: key, reason: toReason(error) }, 'a backup job is interrupted'))
    this.#scheduled.set(key, ended)
  }

  /** Saves the images and then the cluster's state. In this order, the saved state lists the image backups. */
  async #saveCluster(signal: AbortSignal, { extra = false } = {}): Promise<JobErrors> {
    // Read the digest first. A release that ends during these jobs then gets another backup, which has its images.
    const digest = findItem(await this.#components.control.getBackups({}, signal), STATE)?.digest
    const images = await this.#run({ kind: 'save', repositories: [IMAGES] }, false, signal)
    return { ...images, ...(await this.#run({ kind: 'save', repositories: [STATE], extra, digest }, false, signal)) }
  }

  /**
   * Queues and runs a job, and returns its errors. Rejects only if the signal aborts or the result cannot be stored.
   */
  #run(plan: JobPlan, isScheduled: boolean, signal: AbortSignal): Promise<JobErrors> {
    const sinceMs = this.#components.clock.monotonicMs()
    const job: ActiveJob = { plan, isScheduled, cancel: new AbortController(), gateways: [], sinceMs }
    const ended = this.#runInTurn(job, signal).finally(() => this.#active.delete(job))
    this.#active.set(job, ended)
    return untilAborted(ended, signal)
  }

  async #runInTurn(job: ActiveJob, signal: AbortSignal): Promise<JobErrors> {
    const { clock, wake } = this.#components
    // eslint-disable-next-line essaim/no-discarded-errors -- it rejects only with the reason of a signal
    using turn = await this.#turns.take(job.plan, AbortSignal.any([signal, job.cancel.signal]), wake).catch(() => null)
    signal.throwIfAborted()
    // The job was cancelled while queued. `#attempt` records that as a failure, or the job would be due again
    // immediately.
    if (turn === null) return await this.#attempt(job, signal)
    Object.assign(job, { turn, sinceMs: clock.monotonicMs() })
    const timer = clock.after(JOB_TIMEOUT_MS, () =>
      job.cancel.abort(deadlineExceeded('backup-timeout', 'it took more than a day')),
    )
    return await this.#attempt(job, signal).finally(() => timer.clear())
  }

  async #attempt(job: ActiveJob, interrupted: AbortSignal): Promise<JobErrors> {
    const { control, logger } = this.#components
    const { plan, cancel } = job
    const overview = await control.getBackups({}, interrupted)
    const items = plan.repositories.flatMap((id) => findItem(overview, id) ?? [])
    if (job.isScheduled && !items.some((item) => isDue(plan.kind, item, overview))) return {}
    const targetUrl = overview.settings?.target?.url ?? ''
    const record = async (results: readonly BackupResult[]): Promise<void> => {
      await control.recordBackups({ targetUrl, results: results.map((result) => withPlan(result, plan)) }, interrupted)
    }
    try {
      const signal = AbortSignal.any([interrupted, cancel.signal])
      signal.throwIfAborted()
      return { ...toErrors(plan, ''), ...(await this.#work(job, items, { overview, record, signal })) }
    } catch (error) {
      interrupted.throwIfAborted()
      const reason = toReason(cancel.signal.aborted ? cancel.signal.reason : error)
      logger.warn({ job: plan.kind, repositories: plan.repositories, reason }, 'a backup job has failed')
      if (plan.kind !== 'verify' && !hasCode(error, 'feature-level')) {
        const outcome = { $case: FAILURES[plan.kind], value: reason }
        await record(items.map((item) => ({ repository: idOf(item), outcome })))
      }
      return toErrors(plan, plan.kind === 'test' ? `cannot make the test: ${reason}` : reason)
    }
  }

  /**
   * Opens the target and performs the job. Returns the errors that a restore test has found; other jobs throw their
   * errors.
   */
  async #work(
    { plan: { kind }, gateways }: ActiveJob,
    items: readonly BackupItem[],
    facts: Pick<BackupJob, 'overview' | 'record' | 'signal'>,
  ): Promise<JobErrors> {
    const { settings: { target, recoveryKey = '' } = {}, readOnly } = facts.overview
    if (target === undefined || (readOnly && (kind === 'save' || kind === 'prune')))
      throw failedPrecondition('backups-read-only', 'this cluster may not write to the backup target')
    const { workspace } = this.#components
    await using session = await TargetSession.open({ target, recoveryKey, workspace, signal: facts.signal })
    await session.requireEnabled()
    const grant: BackupJob['grant'] = (...args) => {
      const granted = this.permits.grant(session, ...args)
      gateways.push(granted.gateway)
      return granted
    }
    const own = { session, grant, permits: this.permits, offeredAtMs: this.#offeredAtMs }
    const job: BackupJob = { ...this.#components, ...facts, ...own }
    const [first] = items
    if (first === undefined) return {}
    if (kind === 'test') return await jobs.testGroup(job, items)
    if (kind !== 'save') await jobs[kind](job, repositoryOf(first))
    else if (idOf(first) === STATE) await jobs.saveState(job)
    else if (idOf(first) === IMAGES) await jobs.saveImages(job)
    else await jobs.saveGroup(job, items)
    return {}
  }
}

function withPlan(result: BackupResult, { extra, digest }: JobPlan): BackupResult {
  const { outcome } = result
  if (outcome?.$case !== 'saved') return result
  return { ...result, outcome: { ...outcome, value: { ...outcome.value, ...(extra && { extra }), digest } } }
}
