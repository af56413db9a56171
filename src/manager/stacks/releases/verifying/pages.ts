/**
 * Compares the home pages of a stack before and after a release, so that a site without visitors is verified too. The
 * leader's essaimd sends the requests. A new leader lacks the pages from before, and then only adds notes.
 */
import type { VisitedPage } from '../../../../../proto/gen/control.ts'
import { FailureAction, StepKind, TaskState } from '../../../../../proto/gen/objects.ts'
import { nameOf } from '../../../../shared/service-spec/lookups.ts'
import { formatPublicCause, type PageFailure } from '../../../../shared/causes/releases.ts'
import { findPhase } from '../../../facts/release-stages.ts'
import { newestFirst, stateOf } from '../../../task-rules/task-life.ts'
import { isInOutage } from './outages.ts'
import { findResponsibleStep } from './route-reports.ts'
import type { PageRequest, Run } from '../run.ts'
import { CONTINUE, failed, type StepResult } from '../step-result.ts'
import { hasLostDependency } from './traffic.ts'
import { listUrls } from '../model/urls.ts'
import { failureActionOf } from './verify.ts'

/** The pauses before a failing page is requested again. A backend without a health check may still be starting. */
const RETRY_PAUSES_MS = [2_000, 6_000, 12_000]

interface Regression {
  readonly page: VisitedPage
  readonly failure: PageFailure
}

function requestPages({ view, release, context }: Run, only?: readonly string[]): PageRequest {
  const isChecked = release.skipsTrafficCheck !== true
  const urls = isChecked ? (only ?? listUrls(view, release.stack)) : []
  return (urls.length > 0 && context.requestPages?.(release.stack, urls)) || { pages: [] }
}

/** Returns true until the leader has the pages from before the release. Call this before each change. */
export function awaitsOldPages(run: Run): boolean {
  const { release, memory } = run
  if (findPhase(release) !== undefined || release.steps.every(({ kind }) => kind !== StepKind.WATCH)) return false
  memory.pages.old ??= requestPages(run)
  return memory.pages.old.pages === undefined
}

/**
 * Requests the pages, and repeats those that have got worse. Returns undefined once the watch may end. Call this when
 * all other checks have passed.
 */
export function verifyPages(run: Run): StepResult | undefined {
  const { pages: memory } = run.memory
  memory.latest ??= requestPages(run)
  const { pages } = memory.latest
  if (pages === undefined) return CONTINUE
  const regressions = pages.flatMap((page) => findRegression(run, page) ?? [])
  if (regressions.length === 0) return undefined

  const pauseMs = RETRY_PAUSES_MS[memory.retries]
  const isExcused = isInOutage(run)
  if (pauseMs === undefined && !isExcused)
    return regressions.map((regression) => blame(run, regression)).find((result) => result !== undefined)
  memory.retryAtMs ??= run.nowMs + (pauseMs ?? 0)
  if (isExcused) memory.retries = 0
  else if (run.nowMs >= memory.retryAtMs) {
    memory.latest = requestPages(
      run,
      regressions.map(({ page }) => page.url),
    )
    memory.retries += 1
    memory.retryAtMs = undefined
  }
  return CONTINUE
}

/** A page that has not worked before gets only a note: a rollback would not repair it. */
function findRegression(run: Run, page: VisitedPage): Regression | undefined {
  const { url, status, missing, serviceId } = page
  const old = run.memory.pages.old?.pages?.find((each) => hostOf(each.url) === hostOf(url))
  if (status >= 500 && old !== undefined && old.status < 500)
    return { page, failure: { code: 'page-failed', status, quote: url } }
  // Bundlers rename files in each build, so a file that was always missing may have a new name.
  const added = missing.find((path) => old?.missing.includes(path) === false)
  if (old?.status === 200 && added !== undefined && missing.length > old.missing.length)
    return { page, failure: { code: 'script-missing', quote: new URL(url).origin + added } }

  const name = nameOf(run.view.get('service', serviceId) ?? {})
  if (status >= 500) run.note(`the home page of ${name} responds with status ${status}`)
  else if (missing.length > (old?.missing.length ?? 0))
    run.note(`the home page of ${name} names a script or style that does not load`)
  return undefined
}

const hostOf = (url: string): string => new URL(url).hostname

/** Returns undefined if the release continues all the same. */
function blame(run: Run, { page, failure }: Regression): StepResult | undefined {
  const routed = run.view.get('service', page.serviceId)
  const step = routed && findResponsibleStep(run, routed)
  if (routed === undefined || step === undefined || hasLostDependency(run, step, nameOf(routed))) return undefined
  const tasks = step.watched ? [...run.view.tasks({ serviceId: step.serviceId })].sort(newestFirst) : []
  const taskId = tasks.find((task) => stateOf(task) === TaskState.RUNNING)?.id ?? ''
  const cause = { ...failure, service: step.name, taskId }
  // A job or a removal has completed, so the failure is that of the watch.
  if (failureActionOf(run, step.name) !== FailureAction.CONTINUE) return failed(cause, step.watched ? step.name : '')
  run.note(`${formatPublicCause(cause)}; the release continues, as the update_config of ${step.name} allows`)
  return undefined
}
