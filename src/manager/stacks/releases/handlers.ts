/** The calls that plan, start, show, cancel and replace releases. */
import { isDeepStrictEqual } from 'node:util'
import type { Empty } from '../../../../proto/gen/control.ts'
import { Release, ReleaseOrigin, ReleaseState, StepKind } from '../../../../proto/gen/objects.ts'
import type {
  GitCommit,
  ReleaseReply,
  ReleaseRequest,
  ReleaseSelector,
  StackPurge,
} from '../../../../proto/gen/releases.ts'
import { findDeployer, mayDeploy, maySee, refusal } from '../../../shared/access/index.ts'
import { endsWithin } from '../../../shared/base/clock.ts'
import { readDate } from '../../../shared/base/dates.ts'
import { conflict, hasCode, invalidArgument, notFound, permissionDenied } from '../../../shared/base/errors.ts'
import type { Random } from '../../../shared/base/random.ts'
import { Waiters } from '../../../shared/base/waiters.ts'
import { SKIP_TRAFFIC_CHECK } from '../../../shared/releases/choices.ts'
import { requireAllowed } from '../../../shared/risks/index.ts'
import { callerIdOf } from '../../control/access/as-user.ts'
import { startImages, listContextNeeds } from '../images/index.ts'
import type { CallContext } from '../../rpc/contract.ts'
import { markDelegated } from '../../access/stack-accounts.ts'
import { containIfNew } from '../../access/stack-settings.ts'
import { LARGE_TRANSACTION, type ReadView, type Store, type WriteView } from '../../store/index.ts'
import type { ClusterUsage } from '../../loop/usage.ts'
import { listServices } from '../../facts/stack-index.ts'
import { requireConsent } from './planning/consent.ts'
import { toContentJson, toReleaseJson, toSummary } from './describe.ts'
import { chooseDeadline, MAX_TIMEOUT_MS } from './running/deadline.ts'
import { rollBack, stopWaiting } from './running/ending.ts'
import { planRelease, type PlannedRelease } from './planning/plan.ts'
import { watchRoutes } from './planning/routes.ts'
import { recordStarts } from './running/starts.ts'
import { watch } from './running/recording.ts'
import { purge, retain } from './running/retention.ts'
import { replace } from './running/replacing.ts'
import { addRelease, contentOf, isDrivenByLeader, isInProgress, listReleases, releaseId } from './model/records.ts'
import { findDeployedCommit, isPreparatory, MAX_CONTENT_BYTES, sizeOf } from './model/records.ts'
import { MAX_NOTES, Run, RunMemory } from './run.ts'
import { describePendingSettings } from './planning/variables/settings.ts'
import { describeKeptValues } from './model/kept-values.ts'
import { findRunningContent, readRecord } from './model/variable-record.ts'
import { actorOf } from './model/writes.ts'
import { discardPulls, recordVersions } from './model/tags.ts'
import { CrashLines } from './crash-lines.ts'
import { type LogAccess } from './running/last-lines.ts'

export interface ReleaseHandlerParts extends LogAccess {
  /** The unfiltered store. The handlers check the user's permissions themselves. */
  readonly store: Store
  readonly random: Random
  readonly usage: Pick<ClusterUsage, 'reports' | 'samples'>
  /** Records that a commit has become a release, in the release's transaction. It throws to refuse the release. */
  readonly recordRelease?: (view: WriteView, commit: GitCommit, release: Release, warnings: readonly string[]) => void
}

/** A client that watches a release asks for it five times a second. If none has for this long, none is left. */
const WATCH_GAP_MS = 3_000

const ORIGINS = { desired: ReleaseOrigin.DEPLOY, rollback: ReleaseOrigin.ROLLBACK, variables: ReleaseOrigin.VARIABLES }

function findOrigin({ target }: ReleaseRequest): ReleaseOrigin {
  if (target?.$case === 'desired' && target.value.onlyBuilds) return ReleaseOrigin.BUILD
  if (target?.$case === 'desired' && target.value.run !== undefined) return ReleaseOrigin.RUN
  return ORIGINS[target?.$case ?? 'desired']
}

const reply = (value: unknown): ReleaseReply => ({ json: JSON.stringify(value) })

export function releaseHandlers(parts: ReleaseHandlerParts) {
  const { store } = parts
  const watchers = new Waiters<ReleaseSelector>()
  const crashLines = new CrashLines(parts)
  const show = (selector: Omit<ReleaseSelector, 'user'>, call: CallContext): ReleaseReply =>
    store.view((view) => {
      const release = findRelease(view, selector, call)
      const { deploys } = permissionsOf(view, selector, call)
      const shown = toReleaseJson(view, release, deploys)
      return reply(deploys && selector.watches === true ? crashLines.addTo(shown) : shown)
    })
  return {
    /**
     * Returns the plan of a release without changing the store.
     * @throws the errors of `planForUser`
     */
    async planRelease(request: ReleaseRequest, call: CallContext): Promise<ReleaseReply> {
      return reply(planForUser(parts, request, call).shown)
    },

    /**
     * Plans and starts a release.
     * @throws conflict `release-in-progress`; the errors of `planRelease`, `requireConsent` and `recordRelease`
     */
    async createRelease(request: ReleaseRequest, call: CallContext): Promise<ReleaseReply> {
      return show({ stack: request.stack, number: await create(parts, request, call) }, call)
    },

    /**
     * Lists a stack's releases, or the newest release of each visible stack if none is named.
     * @throws permission-denied `user-removed`
     */
    async listReleases(selector: ReleaseSelector, call: CallContext): Promise<ReleaseReply> {
      return store.view((view) => {
        if (selector.stack === '') return reply(listNewest(view, call).map(toSummary))
        const { sees, deploys } = permissionsOf(view, selector, call)
        const releases = sees ? listReleases(view, selector.stack) : []
        const shown = reply(releases.map((release) => toReleaseJson(view, release, deploys)))
        return { ...shown, featureLevel: view.cluster()?.featureLevel }
      })
    },

    /** @throws not-found `release-not-found`; permission-denied `user-removed` */
    async getRelease(selector: ReleaseSelector, call: CallContext): Promise<ReleaseReply> {
      if (selector.watches === true) watchers.notify(selector)
      return show(selector, call)
    },

    /** @throws not-found `release-not-found`; permission-denied `user-removed`, `not-granted` */
    async getReleaseContent(selector: ReleaseSelector, call: CallContext): Promise<ReleaseReply> {
      return store.view((view) => {
        const release = findOwnRelease(view, selector, call)
        const content = contentOf(view, release)
        const running = findRunningContent(view, release.stack)
        const record = content.id === running.id ? readRecord(running) : undefined
        return reply({
          ...toContentJson(content),
          ...(record && describeKeptValues(record)),
          NeedsWholeContext: listContextNeeds(view, release.id),
        })
      })
    },

    /** @throws permission-denied `user-removed`, `not-granted`; the errors of `describePendingSettings` */
    async getPendingVariables(selector: ReleaseSelector, call: CallContext): Promise<ReleaseReply> {
      return store.view((view) => {
        requireDeployer(view, selector, call)
        return reply({ Settings: describePendingSettings(view, selector.stack) })
      })
    },

    /**
     * Rolls a running release back, or stops waiting for its rollback.
     * @throws not-found `release-not-found`; permission-denied `user-removed`, `not-granted`; conflict `release-ended`
     */
    async cancelRelease(selector: ReleaseSelector, call: CallContext): Promise<ReleaseReply> {
      await store.update((view) => cancel(toRun(parts, view, findOwnRelease(view, selector, call)), selector.user))
      return show(selector, call)
    },

    /** @throws the errors of `replaceUnwatched` */
    async replaceRelease(selector: ReleaseSelector, call: CallContext): Promise<ReleaseReply> {
      await replaceUnwatched(parts, watchers, selector, call)
      return show(selector, call)
    },

    ...retentionHandlers(store),
  }
}

/** The calls of `essaim stack rm` and of a purge. */
function retentionHandlers(store: Store) {
  return {
    /** @throws permission-denied `user-removed`, `not-granted` */
    async retainStack(selector: ReleaseSelector, call: CallContext): Promise<ReleaseReply> {
      const Volumes = await store.update((view) => {
        requireDeployer(view, selector, call)
        return retain(view, selector.stack)
      })
      return reply({ Volumes })
    },

    async purgeStack({ stack, volumeIds }: StackPurge): Promise<Empty> {
      await store.update((view) => purge(view, stack, volumeIds))
      return {}
    },
  }
}

/**
 * Replaces the caller's own release, unless a client of the same user watches it.
 * @param watchers is notified of each request of such a client
 * @throws not-found `release-not-found`; permission-denied `user-removed`, `not-granted`; conflict
 * `release-in-progress`
 */
async function replaceUnwatched(
  parts: ReleaseHandlerParts,
  watchers: Waiters<ReleaseSelector>,
  selector: ReleaseSelector,
  call: CallContext,
): Promise<void> {
  const { store, clock } = parts
  const release = store.view((view) => findOwnRelease(view, selector, call))
  if (!isDrivenByLeader(release)) return
  const isOwn = release.user === selector.user && release.deployerId === callerIdOf(call)
  if (!isOwn) throw refuseSecondCommand(release)

  const isOfRelease = ({ stack, number, user }: ReleaseSelector): boolean =>
    releaseId(stack, number) === release.id && user === release.user
  const done = new AbortController()
  const nextRequest = watchers.next(isOfRelease, AbortSignal.any([call.signal, done.signal]))
  const isWatched = await endsWithin(clock, WATCH_GAP_MS, nextRequest).finally(() => done.abort())
  await store.update((view) => {
    const current = findOwnRelease(view, selector, call)
    if (!isDrivenByLeader(current)) return
    if (isWatched) throw refuseSecondCommand(current, ', and another command watches it')
    const run = toRun(parts, view, current)
    replace(run)
    run.save()
  })
}

function permissionsOf(view: ReadView, { stack }: Pick<ReleaseSelector, 'stack'>, call: CallContext) {
  if (callerIdOf(call) === '') return { user: undefined, sees: true, deploys: true }
  const user = findDeployer(view, callerIdOf(call))
  if (user === undefined) throw permissionDenied('user-removed', 'the user was removed')
  return { user, sees: maySee(user, stack), deploys: mayDeploy(user, stack) }
}

function listNewest(view: ReadView, call: CallContext): readonly Release[] {
  const stacks = new Set([...view.list('release')].map(({ stack }) => stack))
  return [...stacks].flatMap((stack) =>
    permissionsOf(view, { stack }, call).sees ? listReleases(view, stack).slice(0, 1) : [],
  )
}

/** Returns the selected release. A release that the user may not see is reported as missing. */
function findRelease(view: ReadView, selector: Omit<ReleaseSelector, 'user'>, call: CallContext): Release {
  const { stack, number } = selector
  const release = permissionsOf(view, selector, call).sees ? view.get('release', releaseId(stack, number)) : undefined
  if (release === undefined) throw notFound('release-not-found', `stack ${stack} has no release ${number}`)
  return release
}

function findOwnRelease(view: ReadView, selector: ReleaseSelector, call: CallContext): Release {
  const release = findRelease(view, selector, call)
  requireDeployer(view, selector, call)
  return release
}

/** @throws permission-denied `user-removed`, `not-granted` unless the caller may deploy the stack */
export function requireDeployer(view: ReadView, selector: Pick<ReleaseSelector, 'stack'>, call: CallContext): void {
  const { user, deploys } = permissionsOf(view, selector, call)
  if (user === undefined || deploys) return
  throw refusal(user, '', `change the stack ${selector.stack}, or read its files`, ['Stacks', selector.stack])
}

function toRun({ store, clock, random, usage }: ReleaseHandlerParts, view: WriteView, release: Release): Run {
  const nowMs = store.clock.wallMs()
  // A handler decides immediately and waits for no node, so it needs no heartbeat times.
  const outages = { silenceMs: () => 0, memoryOf: () => new RunMemory() }
  return new Run(
    { view, random, usage, nowMs, awakeSinceMs: nowMs, dateMs: readDate(clock).latestMs, ...outages },
    release,
  )
}

function cancel(run: Run, user: string): void {
  const { stack, number, state, origin } = run.release
  const refuse = (why: string): Error =>
    conflict('release-ended', `release ${number} of ${stack} cannot be cancelled: ${why}`)
  // `stack rm` cancels the failed release of a stack without services, which takes the stack off the list.
  if (state === ReleaseState.FAILED && listServices(run.view, stack).length === 0) {
    run.note(`it had failed when the stack was removed${user && ` by ${user}`}`)
    run.change({ state: ReleaseState.CANCELLED })
    run.save()
    return
  }
  if (!isInProgress(run.release)) throw refuse(`it has ended; "essaim stack rollback ${stack}" rolls back`)
  if (origin === ReleaseOrigin.SERVICES)
    throw refuse(`its services were changed one by one; "essaim stack rollback ${stack}" rolls back`)
  if (state === ReleaseState.REVERTING) stopWaiting(run)
  else rollBack(run, { cause: { code: 'cancelled', user }, service: '' })
  run.save()
}

/**
 * Plans a release with the caller's permissions, without changing the store.
 * @throws invalid-argument `bad-release`; the errors of `planRelease` in plan.ts
 */
export function planOnDraft(
  { store, random, usage }: Pick<ReleaseHandlerParts, 'store' | 'random' | 'usage'>,
  request: ReleaseRequest,
  call: CallContext,
): PlannedRelease {
  if (request.timeoutMs < 0 || request.timeoutMs > MAX_TIMEOUT_MS)
    throw invalidArgument('bad-release', 'TimeoutMs must be at most 24 hours', { facts: { field: 'TimeoutMs' } })
  const images = call.caller.kind === 'user' ? call.caller.images : []
  const context = {
    random,
    nowMs: store.clock.wallMs(),
    deployerId: callerIdOf(call),
    images,
    samples: usage.samples(),
  }
  return store.draft((view) => planRelease({ ...context, view }, request))
}

/**
 * A rollback may replace a running release. But until that release has ended, the history lacks its points and its
 * result, so any other reason for a refusal would mislead.
 * @throws conflict `release-in-progress`; the errors of `planOnDraft`
 */
function planForUser(parts: ReleaseHandlerParts, request: ReleaseRequest, call: CallContext): PlannedRelease {
  try {
    return planOnDraft(parts, request, call)
  } catch (error) {
    if (hasCode(error, 'no-rollback') || hasCode(error, 'no-data-rollback'))
      parts.store.view((view) => requireNoRelease(view, request.stack))
    throw error
  }
}

/**
 * Plans and stores a release, and returns its number. If nothing has changed, only starts the replicas that do not run,
 * and returns the newest release's number.
 */
async function create(parts: ReleaseHandlerParts, request: ReleaseRequest, call: CallContext): Promise<number> {
  const { store, random } = parts
  const { stack, user } = request
  const writerOf = (view: WriteView) => ({
    view,
    random,
    nowMs: 0,
    stack,
    number: 0,
    user,
    deployerId: callerIdOf(call),
  })
  store.draft((view) => {
    actorOf(writerOf(view))
    requireNoRelease(view, stack)
    if (request.git) parts.recordRelease?.(view, request.git, Release.create(), [])
    if (request.git) requireNoStop(view, stack)
  })
  const planned = planOnDraft(parts, request, call)
  requireConsent(planned.shown, request)
  if (request.git === undefined && store.view((view) => isRepetition(view, stack, planned))) {
    const repeat = (view: WriteView): void => {
      if (planned.shown.OnlyStarts !== undefined) requireNoRelease(view, stack)
      if (planned.selection === undefined) renewVariables(view, stack, planned)
      updateTags(view, request, planned)
      recordStarts(writerOf(view), planned)
    }
    await store.update(repeat, undefined, LARGE_TRANSACTION)
    return planned.number - 1
  }
  const write = (view: WriteView): number => {
    for (const prepare of planned.preparations) prepare(actorOf(writerOf(view)), view)
    // Another stack may have started a release since the plan.
    const listRouteEffects = watchRoutes(writerOf(view))
    const number = start(parts, view, planned, { ...request, deployerId: callerIdOf(call) })
    listRouteEffects().forEach(requireAllowed)
    return number
  }
  // Use a single transaction, so that a refused release changes nothing.
  return await store.update(write, undefined, LARGE_TRANSACTION)
}

function updateTags(view: WriteView, request: ReleaseRequest, { rollbackTo }: PlannedRelease): void {
  if (request.target?.$case === 'rollback') discardPulls(view, request.stack, rollbackTo)
  else recordVersions(view, request.stack, request.foundVersions)
}

/** A commit waits for the start. Its question would otherwise refuse it permanently. */
function requireNoStop(view: ReadView, stack: string): void {
  if (listServices(view, stack).some(({ stop }) => stop !== undefined))
    throw conflict('stack-stopped', `${stack} has stopped services`)
}

/** Throws if the leader is executing a release of the stack. A release that it only watches does not count. */
function requireNoRelease(view: ReadView, stack: string): void {
  const [newest] = listReleases(view, stack)
  if (newest !== undefined && isDrivenByLeader(newest)) throw refuseSecondCommand(newest)
}

function refuseSecondCommand({ stack, number, user, state }: Release, detail = ''): Error {
  const what = `release ${number} of ${stack}${user && ` by ${user}`}`
  const progress = state === ReleaseState.RUNNING ? 'is in progress' : 'is rolling back'
  const advice = `wait for it, or run "essaim stack cancel ${stack}"`
  return conflict('release-in-progress', `${what} ${progress}${detail}; ${advice}`)
}

/**
 * Updates the newest release's variable record when a deployment changes nothing else. The same values may now come
 * from other sources, or the release may have no record yet.
 */
function renewVariables(view: WriteView, stack: string, { number, content: { variablesJson } }: PlannedRelease): void {
  const stored = view.get('releaseContent', releaseId(stack, number - 1))
  if (stored === undefined || variablesJson === undefined || stored.variablesJson === variablesJson) return
  const renewed = { ...stored, variablesJson }
  if (sizeOf(renewed) <= MAX_CONTENT_BYTES) view.update('releaseContent', renewed)
}

function isRepetition(view: ReadView, stack: string, planned: PlannedRelease): boolean {
  const { commit, content } = planned
  const [newest] = listReleases(view, stack)
  if (newest === undefined || planned.hasWork) return false
  // The record of a rollback discards the images that were built for the next release.
  if (planned.rollbackTo > 0 && isPreparatory(newest)) return false
  // The files and the commit of a partial release say nothing about the whole stack, so they are not worth a record.
  if (planned.selection !== undefined) return true
  const isWhole = newest.selection === undefined || newest.origin !== ReleaseOrigin.DEPLOY
  if (newest.state !== ReleaseState.COMPLETE || findDeployedCommit(view, newest).commit !== commit || !isWhole)
    return false
  return isDeepStrictEqual(contentOf(view, newest).sources, content.sources)
}

function start(
  parts: ReleaseHandlerParts,
  view: WriteView,
  planned: PlannedRelease,
  request: ReleaseRequest & { deployerId: string },
): number {
  const { stack, user, deployerId, timeoutMs } = request
  const { rollbackTo, commit, steps, points, restored, notes, content, builds } = planned
  requireNoRelease(view, stack)
  const [newest] = listReleases(view, stack)
  if (newest !== undefined && isInProgress(newest)) {
    const run = toRun(parts, view, newest)
    watch(run, true)
    run.save()
  }
  const number = (newest?.number ?? 0) + 1
  const origin = findOrigin(request)
  const release = {
    ...Release.create({ id: releaseId(stack, number), stack, number, origin, rollbackTo, user, deployerId, commit }),
    commitSubject: planned.commitSubject,
    commitAuthor: planned.commitAuthor,
    acceptedRisks: planned.acceptedRisks,
    selection: planned.selection,
    skipsRollback: planned.skipsRollback,
    stopTimeoutSeconds: request.stopTimeoutSeconds,
    createdAtMs: readDate(parts.clock).latestMs,
    ...chooseDeadline(view, planned, timeoutMs, parts.store.clock.wallMs()),
    steps,
    points,
    restored,
    skipsTrafficCheck: request.confirmed.includes(SKIP_TRAFFIC_CHECK) || undefined,
    periodicPoints: true,
    notes: notes.slice(-MAX_NOTES / 2),
  }
  if (request.target?.$case === 'desired') containIfNew(view, stack)
  if (deployerId !== '') markDelegated(view, stack)
  updateTags(view, request, planned)
  addRelease(view, release, content)
  if (request.git) parts.recordRelease?.(view, request.git, release, planned.shown.Warnings)
  if (steps.some(({ kind }) => kind === StepKind.DISTRIBUTE)) startImages(view, release, builds)
  return number
}
