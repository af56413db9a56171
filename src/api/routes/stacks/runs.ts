/** The routes of `essaim stack run` and `essaim port-forward` (Essaim only). */
import type { StartRestoreRequest } from '../../../../proto/gen/backup.ts'
import type { StoredUser } from '../../../../proto/gen/objects.ts'
import { RunStatus } from '../../../../proto/gen/runs.ts'
import type { ContainerEngine } from '../../../engine/contract.ts'
import { nameOf } from '../../../shared/service-spec/lookups.ts'
import type { RunProgress } from '../../../shared/api-types/routes/runs.ts'
import { bestEffort } from '../../../shared/base/best-effort.ts'
import { sleep, type Clock } from '../../../shared/base/clock.ts'
import { hasClass, invalidArgument } from '../../../shared/base/errors.ts'
import { ownRoute, type RouteCall } from '../../own-route.ts'
import type { ApiRoute } from '../../route.ts'
import { deployerOf, parseTime } from '../backups/backups.ts'
import { checkStackName, toReleaseRequest, type ReleaseRouteDeps } from './releases.ts'

const RETRY_MS = 1_000

export interface RunRouteDeps extends ReleaseRouteDeps {
  readonly clock: Clock
  /**
   * Chooses the restore points or backups for a run with `At` or `Point`. A deployer must get only the data of its own
   * stacks.
   */
  readonly chooseServiceData: (
    selector: {
      readonly stack: string
      readonly service: string
      readonly atMs: number
      readonly ids: readonly string[]
    },
    call: { readonly deployer: StoredUser | undefined; readonly signal: AbortSignal },
  ) => Promise<StartRestoreRequest>
}

export function runRoutes(deps: RunRouteDeps): readonly ApiRoute[] {
  const { control } = deps
  return [
    ownRoute('POST /stacks/{name}/runs', async (ctx) => {
      const { params, body, user, signal } = ctx
      const project = await readProject(deps, ctx)
      const earlier = await chooseEarlierData(deps, ctx)
      const request = {
        earlier,
        project,
        release: body.Release,
        noDeps: body.NoDeps,
        detachment: body.Detach === true ? { autoRemove: body.AutoRemove === true } : undefined,
        stack: params.name,
        service: body.Service,
        command: body.Cmd ?? [],
        entrypoint: body.Entrypoint ?? [],
        env: body.Env ?? [],
        user: body.User ?? '',
        workingDir: body.WorkingDir ?? '',
        tty: body.Tty ?? false,
        userName: user && nameOf(user),
      }
      const { taskId, runsServer } = await control.createRun(request, signal)
      return { ID: taskId, DataTime: earlier && new Date(earlier.atMs).toISOString(), RunsServer: runsServer }
    }),
    ownRoute('POST /runs/{id}/wait', ({ params, signal }) => holdRun(deps, params.id, signal)),
    ownRoute('POST /runs/{id}/start', async ({ params, signal }) => {
      await control.startRun({ reference: params.id }, signal)
    }),
    ownRoute('POST /runs/{id}/stop', async ({ params, query, user, signal }) => {
      await control.stopRun({ taskId: params.id, userName: user ? nameOf(user) : '', timeoutSeconds: query.t }, signal)
    }),
    ownRoute('DELETE /runs/{id}', async ({ params, signal }) => {
      await control.deleteRun({ reference: params.id }, signal)
    }),
  ]
}

async function readProject(deps: RunRouteDeps, ctx: RouteCall<'POST /stacks/{name}/runs'>) {
  const { params, body } = ctx
  const sources = [body.Project, body.Release, body.At ?? body.Point].filter((each) => each !== undefined)
  if (sources.length > 1) throw invalidArgument('bad-run', 'use only one of Project, Release, At and Point')
  if (body.Project === undefined) return undefined
  checkStackName(params.name)
  return await toReleaseRequest(ctx, deps, params.name, body.Project)
}

async function chooseEarlierData(
  { chooseServiceData, clock }: RunRouteDeps,
  ctx: RouteCall<'POST /stacks/{name}/runs'>,
) {
  const { params, body, signal } = ctx
  if (body.At === undefined && body.Point === undefined) return undefined
  if (body.At !== undefined && body.Point !== undefined) throw invalidArgument('bad-run', 'use either --point or --at')
  if (body.Point === '') throw invalidArgument('bad-run', 'Point (--point) must not be empty')
  if (body.At === '') throw invalidArgument('bad-run', 'At (--at) must not be empty')
  const atMs = body.At === undefined ? 0 : parseTime(body.At, clock.wallMs())
  const selector = {
    stack: params.name,
    service: body.Service,
    atMs,
    ids: body.Point === undefined ? [] : [body.Point],
  }
  return await chooseServiceData(selector, { deployer: deployerOf(ctx), signal })
}

/** Keeps the run until the client leaves, also after the command's end: the client may still be reading its output. */
async function* holdRun(deps: RunRouteDeps, taskId: string, signal: AbortSignal): AsyncGenerator<RunProgress> {
  let status = await deps.control.followRun(RunStatus.create({ taskId }), signal)
  try {
    for (;;) {
      const { state, message, exitCode } = status
      yield {
        State: state as RunProgress['State'],
        Message: message,
        ...(exitCode !== undefined && { ExitCode: exitCode }),
      }
      status = await awaitChange(deps, status, signal)
    }
  } finally {
    // After a failure, the leader notices that nobody follows the run.
    await bestEffort('report that the client of a run has left', () =>
      deps.control.leaveRun({ reference: taskId }).catch((error: unknown) => {
        if (!hasClass(error, 'not-found')) throw error
      }),
    )
  }
}

/** A command outlives the election of a leader. */
async function awaitChange(
  { control, clock }: RunRouteDeps,
  known: RunStatus,
  signal: AbortSignal,
): Promise<RunStatus> {
  try {
    return await control.followRun(known, signal)
  } catch (error) {
    if (!hasClass(error, 'unavailable', 'deadline-exceeded')) throw error
    await sleep(clock, RETRY_MS, signal)
    return known
  }
}

export function forwardRoute(engine: Pick<ContainerEngine, 'dial'>): ApiRoute {
  return ownRoute('POST /containers/{id}/forward', ({ params, query }) => engine.dial(params.id, query.port))
}
