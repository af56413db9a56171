/** The calls with which a client creates, follows, starts, stops and removes a command. */
import { isDeepStrictEqual } from 'node:util'
import type { Empty, GetRequest } from '../../../../proto/gen/control.ts'
import { TaskState, type ReleaseContent, type Task } from '../../../../proto/gen/objects.ts'
import type { CreateRunRequest, RunStatus, StopRunRequest } from '../../../../proto/gen/runs.ts'
import {
  ADMIN,
  authorizeEntry,
  authorizeOneOff,
  authorizeTaskStart,
  checkSpecSize,
  findAdminsAccess,
  requireEntryPermissions,
  withConstraintOf,
  type Deployer,
  claimOneOff,
} from '../../../shared/access/index.ts'
import { endsWithin } from '../../../shared/base/clock.ts'
import { conflict, notFound } from '../../../shared/base/errors.ts'
import { newClusterObjectId } from '../../../shared/base/ids.ts'
import { listSources } from '../../backup/restores.ts'
import { actAs, callerIdOf } from '../../control/access/as-user.ts'
import { isStackVisible } from '../../control/access/containment.ts'
import { validateServiceSpec } from '../../../shared/validation/service.ts'
import type { CallContext } from '../../rpc/contract.ts'
import type { OneOffTask } from '../../facts/service-state.ts'
import type { ReadView, Store, WriteView } from '../../store/index.ts'
import { endRun, isEnding } from '../../task-rules/runs.ts'
import { planOnDraft, type ReleaseHandlerParts } from '../releases/handlers.ts'
import { requireConsent } from '../releases/planning/consent.ts'
import { toEarlierTask } from './earlier-data.ts'
import { findOneOffTask, removeOneOffTask } from './loop.ts'
import { findModel, type PlannedRun } from './model.ts'
import { describeRun, stackOfTask } from './status.ts'
import { toCommandTask } from './tasks.ts'

/**
 * How long `followRun` waits for a change; shorter than the timeout of a call. It is also how often the store records
 * that the client is still connected.
 */
const FOLLOW_MS = 10_000

type RunParts = Pick<ReleaseHandlerParts, 'store' | 'random' | 'usage'>

export function runHandlers(parts: RunParts) {
  const { store } = parts
  return {
    /**
     * Creates a command's task, which waits for `startRun`.
     * @throws permission-denied `not-granted`; conflict `needs-release`; failed-precondition `feature-level`; the
     * errors of `planRelease`, `requireConsent`, `findModel`, `toCommandTask` and `toEarlierTask`
     */
    async createRun(request: CreateRunRequest, call: CallContext): Promise<RunStatus> {
      const planned = planProject(parts, request, call)
      const { id, oneOff } = await store.update((view) => createRun(parts, view, { ...request, planned }, call))
      return { taskId: id, state: 'waiting', message: '', ...(oneOff?.earlier?.database && { runsServer: true }) }
    },

    /**
     * Returns the run's status once it differs from `known`, or after `FOLLOW_MS`. Records that it has a client.
     * @throws not-found `no-such-run`; permission-denied `not-granted`
     */
    async followRun(known: RunStatus, call: CallContext): Promise<RunStatus> {
      await store.update((view) => {
        const task = requireAllowedRun(view, known.taskId, call)
        const seenAtMs = store.clock.wallMs()
        if (seenAtMs - task.oneOff.seenAtMs >= FOLLOW_MS)
          view.update('task', { ...task, oneOff: { ...task.oneOff, seenAtMs } })
      })
      await untilChanged(store, known)
      return store.view((view) => describeRun(view, requireRun(view, known.taskId, call), store.clock.wallMs()))
    },

    /** @throws not-found `no-such-run`; permission-denied `not-granted` */
    startRun: ({ reference }: GetRequest, call: CallContext): Promise<Empty> =>
      store.update((view) => {
        const task = requireAllowedRun(view, reference, call)
        if (task.desiredState === TaskState.READY) view.update('task', { ...task, desiredState: TaskState.COMPLETE })
        return {}
      }),

    /**
     * Records that the run's client is gone. The loop decides what follows.
     * @throws not-found `no-such-run`
     */
    leaveRun: ({ reference }: GetRequest, call: CallContext): Promise<Empty> =>
      store.update((view) => {
        const task = requireRun(view, reference, call)
        view.update('task', { ...task, oneOff: { ...task.oneOff, seenAtMs: 0 } })
        return {}
      }),

    /** @throws not-found `no-such-run`; permission-denied `not-granted` */
    stopRun: ({ taskId, userName, timeoutSeconds }: StopRunRequest, call: CallContext): Promise<Empty> =>
      store.update((view) => {
        const task = requireRunOfStack(view, taskId, call)
        const reason = `${userName || 'an admin'} has stopped it`
        endRun(view, task, reason, timeoutSeconds)
        return {}
      }),

    /** @throws not-found `no-such-run`; permission-denied `not-granted`; conflict `run-not-ended` */
    deleteRun: ({ reference }: GetRequest, call: CallContext): Promise<Empty> =>
      store.update((view) => {
        const task = requireRunOfStack(view, reference, call)
        if (!isEnding(task)) throw conflict('run-not-ended', `run ${reference} has not ended; stop it first`)
        removeOneOffTask(view, task)
        return {}
      }),
  }
}

/** Returns the calling deployer, or undefined for an admin. */
function findCaller(view: WriteView, call: CallContext): Deployer | undefined {
  const { user } = actAs(view, callerIdOf(call), [])
  return user && { user, facts: view, images: [] }
}

/** Plans the request's project, with all checks of a release. Returns the content that such a release would have. */
function planProject(
  parts: RunParts,
  { stack, project }: CreateRunRequest,
  call: CallContext,
): ReleaseContent | undefined {
  if (project === undefined) return undefined
  const { shown, content } = planOnDraft(parts, { ...project, stack }, call)
  if (shown.NeedsRelease !== false)
    throw conflict('needs-release', `this command now needs a release of ${stack}; try again`)
  requireConsent(shown, project)
  return content
}

function createRun({ store, random }: RunParts, view: WriteView, request: PlannedRun, call: CallContext): Task {
  const { stack } = request
  const deployer = findCaller(view, call)
  // Authorise first, because the other errors reveal the names of the stack's services.
  const account = (deployer ? requireEntryPermissions(deployer, stack) : findAdminsAccess(view, stack))?.user
  const model = findModel({ view, stack }, request)
  const identity = { id: newClusterObjectId(random), userId: callerIdOf(call), nowMs: store.clock.wallMs() }
  const sources = request.earlier && listSources(view, { ...request.earlier, deployerId: deployer?.user.id })
  const requested = sources
    ? toEarlierTask(view, model, { ...request, sources }, identity)
    : toCommandTask(view, model, request, identity)

  const asked = { ...model.spec, task: requested.spec }
  if (deployer) checkSpecSize(deployer, asked)
  validateServiceSpec(asked)
  const confined = account ? withConstraintOf(account, asked) : asked
  const placed = { ...requested, spec: confined.task }
  const task = deployer ? claimOneOff(deployer, placed) : placed
  if (deployer) authorizeOneOff(deployer, task)
  authorizeTaskStart(view, task)
  view.create('task', task)
  return task
}

/** Returns the task of a run. A deployer can find only its own runs. */
function requireRun(view: ReadView, id: string, call: CallContext): OneOffTask {
  const task = findOneOffTask(view, id)
  if (task !== undefined && [ADMIN, task.oneOff.userId].includes(callerIdOf(call))) return task
  throw noSuchRun(id)
}

/** Returns the task of a run that the caller may end. Like a service, any deployer of its stack may stop it. */
function requireRunOfStack(view: WriteView, id: string, call: CallContext): OneOffTask {
  const task = findOneOffTask(view, id)
  if (task === undefined || !isStackVisible(view, stackOfTask(task), call)) throw noSuchRun(id)
  const deployer = findCaller(view, call)
  if (deployer) requireEntryPermissions(deployer, stackOfTask(task), 'stop')
  return task
}

const noSuchRun = (id: string): Error => notFound('no-such-run', `run ${id} not found`)

/** Returns the task of a run after authorising the user again, since its permissions may have been revoked. */
function requireAllowedRun(view: WriteView, id: string, call: CallContext): OneOffTask {
  const task = requireRun(view, id, call)
  const deployer = findCaller(view, call)
  // The full check applies only before the start. Later, a release may remove the task's old secrets, which would make
  // that check fail.
  if (deployer && task.desiredState === TaskState.READY) authorizeEntry(deployer, task)
  else if (deployer) requireEntryPermissions(deployer, stackOfTask(task))
  return task
}

/** Resolves when the run has another status, or after `FOLLOW_MS`. */
async function untilChanged(store: Store, known: RunStatus): Promise<void> {
  const changed = Promise.withResolvers<undefined>()
  const check = (view: ReadView): void => {
    const task = findOneOffTask(view, known.taskId)
    const status = task && describeRun(view, task, store.clock.wallMs())
    if (!isSameStatus(status, known)) changed.resolve(undefined)
  }
  const unsubscribe = store.onCommit(() => store.view(check))
  store.view(check)
  await endsWithin(store.clock, FOLLOW_MS, changed.promise).finally(unsubscribe)
}

const isSameStatus = (left: RunStatus | undefined, right: RunStatus): boolean =>
  isDeepStrictEqual([left?.state, left?.message], [right.state, right.message])
