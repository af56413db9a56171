/**
 * Runs the jobs that are due, and those that users ask for. One manager does this: the leader, or the manager that has
 * the target's folder. It keeps nothing but its running jobs, so the next one continues from the store.
 */
import pLimit from 'p-limit'
import type { BackupItem, BackupOverview, BackupResult } from '../../proto/gen/backup.ts'
import { deadlineExceeded, failedPrecondition } from '../base/errors.ts'
import { KeyedQueue, untilAborted } from '../base/lifecycle.ts'
import type { Logger } from '../base/logger.ts'
import * as jobs from './jobs.ts'
import { findItem, repositoryOf, toReason, type BackupJob, type BackupJobComponents } from './jobs.ts'
import { Permits } from './permits.ts'
import type { BackupCommand, JobErrors } from '../peer/calls/backup.ts'
import { IMAGES, STATE, TargetSession } from './session.ts'
import type { Workspace } from './workspace.ts'

export interface CoordinatorComponents extends BackupJobComponents {
  readonly logger: Logger
  readonly workspace: Workspace
  /** Asks for a call of `advance`. */
  wake(): void
}

interface Plan {
  readonly kind: 'save' | 'prune' | 'verify'
  readonly repositories: readonly string[]
  /** The node that does the work. It does one job at a time. */
  readonly nodeId?: string | undefined
}

/** Each job needs about 100 MB on the manager, for rclone or restic. */
const JOBS_AT_ONCE = 3
/** Ends a job whose node or command hangs. The next attempt does not upload the same data again. */
const JOB_TIMEOUT_MS = 24 * 3_600_000
/** The state is saved when the backups of volumes have ended, or at this interval while they run. */
const STATE_PERIOD_MS = 10 * 60_000

const idOf = (item: BackupItem): string => repositoryOf(item).id
const isDue = ({ dueMs }: BackupItem, { nowMs }: BackupOverview): boolean => dueMs !== 0 && dueMs <= nowMs

/** Returns the saves of all groups that have a wanted volume. */
function planGroups({ items }: BackupOverview, isWanted: (item: BackupItem) => boolean): readonly Plan[] {
  const groups = Map.groupBy(
    items.filter(({ source }) => source),
    ({ source }) => source?.group,
  )
  return [...groups.values()]
    .filter((group) => group.some(isWanted))
    .map((group) => ({ kind: 'save', repositories: group.map(idOf), nodeId: group[0]?.source?.volume?.nodeId }))
}

export class Coordinator {
  readonly permits = new Permits()
  readonly #components: CoordinatorComponents
  readonly #queues = new KeyedQueue()
  readonly #limit = pLimit(JOBS_AT_ONCE)
  /** The running jobs that no user has asked for, by kind and first repository. */
  readonly #scheduled = new Map<string, Promise<unknown>>()
  readonly #offeredAtMs = new Map<string, number>()
  #term = new AbortController()

  constructor(components: CoordinatorComponents) {
    this.#components = components
  }

  /** Starts the jobs that are due. Returns the time until the next one, in milliseconds. */
  advance(overview: BackupOverview): number {
    const groups = planGroups(overview, (item) => isDue(item, overview))
    for (const plan of groups) this.#schedule(plan.repositories[0] ?? '', (signal) => this.#run(plan, true, signal))
    const state = findItem(overview, STATE)
    const isOld = overview.nowMs - (repositoryOf(state).backups.at(-1)?.timeMs ?? 0) > STATE_PERIOD_MS
    const isWanted = overview.items.some((item) => !item.source && isDue(item, overview))
    if (isWanted && (groups.length === 0 || isOld)) this.#schedule(STATE, (signal) => this.#saveCluster(signal))
    for (const id of overview.items.filter(({ prune }) => prune).map(idOf))
      this.#schedule(`prune ${id}`, (signal) => this.#run({ kind: 'prune', repositories: [id] }, true, signal))
    return Math.min(...overview.items.map(({ dueMs }) => dueMs - overview.nowMs).filter((ms) => ms > 0))
  }

  /** Ends all scheduled jobs, because this manager is no longer the coordinator. */
  async resign(): Promise<void> {
    this.#term.abort(new Error('this manager no longer makes the backups'))
    this.#term = new AbortController()
    await Promise.all(this.#scheduled.values())
  }

  async execute({ command, repositories }: BackupCommand, signal: AbortSignal): Promise<JobErrors> {
    const { control } = this.#components
    const overview = await control.getBackups({}, signal)
    const targetUrl = overview.settings?.target?.url ?? ''
    for (const repository of command === 'remove' ? repositories : []) {
      const results = [{ repository, outcome: { $case: 'removed', value: true } as const }]
      // A save that is still running would list its backup after the removal.
      const removed = this.#queues.run(repository, () => control.recordBackups({ targetUrl, results }, signal))
      await untilAborted(removed, signal)
    }
    const plans: readonly Plan[] =
      command === 'save'
        ? planGroups(overview, (item) => repositories.includes(idOf(item)))
        : repositories.map((id) => ({ kind: command === 'verify' ? 'verify' : 'prune', repositories: [id] }))
    const errors = await Promise.all(plans.map((plan) => this.#run(plan, false, signal)))
    if (command !== 'verify') errors.push(await this.#saveCluster(signal))
    this.#components.wake()
    return Object.assign({}, ...errors) as JobErrors
  }

  #schedule(key: string, run: (signal: AbortSignal) => Promise<unknown>): void {
    if (this.#scheduled.has(key)) return
    const { logger, wake } = this.#components
    // If the result could not be stored, the job is still due. It then waits for the next regular round.
    const ended = run(this.#term.signal)
      .finally(() => this.#scheduled.delete(key))
      .then(wake, (error: unknown) => logger.warn({ job: key, reason: toReason(error) }, 'a backup job is interrupted'))
    this.#scheduled.set(key, ended)
  }

  /** The images come first, so that the state lists them. */
  async #saveCluster(signal: AbortSignal): Promise<JobErrors> {
    const images = await this.#run({ kind: 'save', repositories: [IMAGES] }, false, signal)
    return { ...images, ...(await this.#run({ kind: 'save', repositories: [STATE] }, false, signal)) }
  }

  /** Waits until no other job uses the node or the repositories. The order of the queues prevents a deadlock. */
  #run(plan: Plan, onlyIfDue: boolean, signal: AbortSignal): Promise<JobErrors> {
    const hold = ([first, ...rest]: readonly string[]): Promise<JobErrors> =>
      first === undefined
        ? this.#limit(() => this.#attempt(plan, onlyIfDue, signal))
        : this.#queues.run(first, () => hold(rest))
    return untilAborted(hold([...(plan.nodeId ? [`@${plan.nodeId}`] : []), ...plan.repositories.toSorted()]), signal)
  }

  /** Rejects only if the job was cancelled, or its result could not be stored. */
  async #attempt(plan: Plan, onlyIfDue: boolean, cancelled: AbortSignal): Promise<JobErrors> {
    const { clock, control, logger } = this.#components
    const overview = await control.getBackups({}, cancelled)
    const items = plan.repositories.flatMap((id) => findItem(overview, id) ?? [])
    const isStillDue = items.some((item) => (plan.kind === 'prune' ? item.prune : isDue(item, overview)))
    if (onlyIfDue && !isStillDue) return {}
    const targetUrl = overview.settings?.target?.url ?? ''
    const record = async (results: readonly BackupResult[]): Promise<void> => {
      await control.recordBackups({ targetUrl, results }, cancelled)
    }
    const timeout = new AbortController()
    const timer = clock.after(JOB_TIMEOUT_MS, () =>
      timeout.abort(deadlineExceeded('backup-timeout', 'it took more than a day')),
    )
    let reason = ''
    try {
      await this.#work(plan, items, { overview, record, signal: AbortSignal.any([cancelled, timeout.signal]) })
    } catch (error) {
      cancelled.throwIfAborted()
      reason = toReason(error)
      logger.warn({ job: plan.kind, repositories: plan.repositories, reason }, 'a backup job has failed')
      const outcome = { $case: plan.kind === 'save' ? 'failed' : 'pruneFailed', value: reason } as const
      if (plan.kind !== 'verify') await record(items.map((item) => ({ repository: idOf(item), outcome })))
    } finally {
      timer.clear()
    }
    return Object.fromEntries(plan.repositories.map((id) => [id, reason]))
  }

  async #work(plan: Plan, items: readonly BackupItem[], facts: Pick<BackupJob, 'overview' | 'record' | 'signal'>) {
    const { settings: { target, recoveryKey = '' } = {}, readOnly } = facts.overview
    if (target === undefined || (readOnly && plan.kind !== 'verify'))
      throw failedPrecondition('backups-read-only', 'this cluster may not write to the backup target')
    const { workspace } = this.#components
    await using session = await TargetSession.open({ target, recoveryKey, workspace, signal: facts.signal })
    await session.requireEnabled()
    const job: BackupJob = {
      ...this.#components,
      ...facts,
      session,
      permits: this.permits,
      offeredAtMs: this.#offeredAtMs,
    }
    const [first] = items
    if (first === undefined) return
    if (plan.kind !== 'save') await jobs[plan.kind](job, repositoryOf(first))
    else if (idOf(first) === STATE) await jobs.saveState(job)
    else if (idOf(first) === IMAGES) await jobs.saveImages(job)
    else await jobs.saveGroup(job, items)
  }
}
