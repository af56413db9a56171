/** Watches the new tasks of a migration until they have proven themselves. */
import { Readable } from 'node:stream'
import { buffer } from 'node:stream/consumers'
import type { Service, Task } from '../../../shared/api-types/swarm.ts'
import { failedPrecondition } from '../../../shared/base/errors.ts'
import type { EngineClient } from '../../client.ts'
import { demultiplex } from '../../streams.ts'
import { keepsRestarting } from '../../service/outcome.ts'
import { isLive, isUp, waitFor, type Waiting } from '../calls.ts'
import type { NewService } from '../model.ts'
import { listServices } from './objects.ts'

/** Applications often end a few times while their database starts. */
const MAX_FAILURES = 4
const LOG_LINES = 10
const LOG_TIMEOUT_MS = 5_000

type Verdict =
  | { readonly kind: 'healthy'; readonly runIds: readonly string[]; readonly isUpdating: boolean }
  | { readonly kind: 'starting'; readonly reason: string }
  /** The log of `task` has the details. */
  | { readonly kind: 'failed'; readonly reason: string; readonly task?: Task | undefined }

/**
 * Waits until the same tasks of all services have run for `stableMs`. Returns the time since which they do.
 *
 * @throws failed-precondition `migrate-unhealthy`; deadline-exceeded `migrate-timeout`
 */
export async function awaitHealth(
  target: EngineClient,
  services: readonly NewService[],
  stableMs: number,
  waiting: Waiting,
): Promise<number> {
  const earlierFailures = (await target.json<Task[]>('GET', '/tasks')).filter(
    (task) => task.Status.Err && !isLive(task),
  )
  const ignoredIds = new Set(earlierFailures.map(({ ID }) => ID))
  let stableIds: string | undefined
  let stableSinceMs = 0
  await waitFor(waiting, async () => {
    const verdicts = await assessServices(target, services, ignoredIds)
    const failed = verdicts.find((each) => each.kind === 'failed')
    if (failed) {
      const log = failed.task ? await readLastLines(target, failed.task) : ''
      throw failedPrecondition('migrate-unhealthy', `${failed.reason}\n${log}`.trimEnd())
    }
    const starting = verdicts.find((each) => each.kind === 'starting')
    if (starting) {
      stableIds = undefined
      return starting.reason
    }
    const healthy = verdicts.filter((each) => each.kind === 'healthy')
    const ids = healthy.flatMap(({ runIds }) => runIds).join()
    if (ids !== stableIds) stableSinceMs = waiting.now()
    stableIds = ids
    const isStable = waiting.now() - stableSinceMs >= stableMs && !healthy.some(({ isUpdating }) => isUpdating)
    return isStable ? undefined : 'the new tasks are still being replaced'
  })
  return stableSinceMs
}

async function assessServices(
  target: EngineClient,
  services: readonly NewService[],
  ignoredIds: ReadonlySet<string>,
): Promise<readonly Verdict[]> {
  const existing = await listServices(target)
  const tasks = await target.json<Task[]>('GET', '/tasks')
  return services.map((service) => {
    const current = existing.find(({ Spec }) => Spec.Name === service.spec.Name)
    if (current === undefined) return { kind: 'failed', reason: `${service.spec.Name} has been removed` }
    const ownTasks = tasks.filter(({ ID, ServiceID }) => ServiceID === current.ID && !ignoredIds.has(ID))
    return assessService(service, current, ownTasks)
  })
}

function assessService(
  { spec, running, nodes }: NewService,
  { UpdateStatus }: Service,
  tasks: readonly Task[],
): Verdict {
  if (running === 0) return { kind: 'healthy', runIds: [], isUpdating: false }
  const newestFirst = tasks.toSorted((a, b) => (a.CreatedAt < b.CreatedAt ? 1 : -1))
  const lastFailed = newestFirst.find(({ Status }) => Status.Err ?? Status.Process?.LastExit)
  const error = lastFailed?.Status.Err ?? lastFailed?.Status.Process?.LastExit?.Err
  const failureLimit = spec.TaskTemplate?.RestartPolicy?.Condition === 'none' ? 1 : MAX_FAILURES
  const hasUpdateFailed = /^(paused|rollback)/.test(UpdateStatus?.State ?? '')
  const hasGivenUp = ({ Status }: Task): boolean => Status.State === 'failed' && Status.Process?.Phase === 'final'
  if (
    hasUpdateFailed ||
    tasks.some(keepsRestarting) ||
    tasks.some(hasGivenUp) ||
    countFailures(tasks) >= failureLimit
  ) {
    const reason = `${spec.Name} fails in the new cluster: ${error ?? UpdateStatus?.Message}`
    return { kind: 'failed', reason, task: lastFailed }
  }
  const hasFinished = ({ Status }: Task): boolean => Status.State === 'complete' && Status.Process?.Phase === 'final'
  const up = tasks.filter((task) => isUp(task) || hasFinished(task))
  const isTiedToNodes = nodes.length > 0 && !spec.Mode?.Global
  if (isTiedToNodes && up.some(({ NodeID = '' }) => !nodes.includes(NodeID)))
    return { kind: 'failed', reason: `${spec.Name} has started on a node without its data` }
  if (up.length < running) {
    const progress = `${spec.Name} has ${up.length} of ${running} healthy tasks`
    return { kind: 'starting', reason: error ? `${progress}: ${error}` : progress }
  }
  const runIds = up.map(({ ID, Status }) => `${ID}/${Status.Process?.Restarts ?? 0}`)
  return { kind: 'healthy', runIds: runIds.sort(), isUpdating: UpdateStatus?.State === 'updating' }
}

/** Returns the number of failed tasks in the slot that has the most. */
function countFailures(tasks: readonly Task[]): number {
  const failed = tasks.filter(({ Status }) => Status.State === 'failed' || Status.State === 'rejected')
  const bySlot = Map.groupBy(failed, (task) => task.Slot ?? task.NodeID)
  return Math.max(0, ...bySlot.values().map(({ length }) => length))
}

/** The user cannot read the log later, because a rollback removes the task. Returns '' if it cannot be read. */
async function readLastLines(target: EngineClient, task: Task): Promise<string> {
  const query = { stdout: true, stderr: true, tail: LOG_LINES }
  const log = await target
    .raw('GET', `/tasks/${task.ID}/logs`, { query, signal: AbortSignal.timeout(LOG_TIMEOUT_MS) })
    .then(buffer)
    .catch(() => Buffer.alloc(0))
  if (task.Spec.ContainerSpec?.TTY) return log.toString()
  let text = ''
  for await (const { data } of demultiplex(Readable.from([log]))) text += data.toString()
  return text
}
