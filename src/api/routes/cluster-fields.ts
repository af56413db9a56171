/**
 * Makes `docker inspect` work for tasks and services.
 *
 * The client first asks for a container of that name, and Essaim finds containers by their task or service, too.
 * `docker exec` starts with the same request. So the response has the fields of both objects.
 */
import { EssaimError, hasCode, notFound } from '../../shared/base/errors.ts'
import type { ControlClient } from '../control-client.ts'
import { serviceToJson } from '../convert/services.ts'
import { withDefaults } from '../../shared/service-spec/defaults.ts'
import type { ApiRoute, RouteContext } from '../route.ts'
import { fetchTaskJson } from './tasks.ts'

/**
 * The container's node does not need the managers, so a cluster without a leader must not delay the response for long.
 */
const MANAGER_TIMEOUT_MS = 3_000

type Fields = Readonly<Record<string, unknown>>

/** Returns the routes. The route that inspects a container also shows the task or service that the request names. */
export function withClusterFields(routes: readonly ApiRoute[], control: ControlClient): readonly ApiRoute[] {
  return routes.map((route) =>
    route.method === 'GET' && route.path === '/containers/{id}/json'
      ? { ...route, handle: (ctx) => inspect(ctx, route, control) }
      : route,
  )
}

async function inspect(ctx: RouteContext, route: ApiRoute, control: ControlClient): Promise<void> {
  const reference = ctx.params['id'] ?? ''
  const { status, value } = await responseOf(ctx, route).catch((error: unknown) => {
    if (!hasCode(error, 'node-unreachable')) throw error
    // Only after this status does the client go on, and ask for the task or service itself.
    throw notFound('no-such-container', `No such container: ${reference}: ${error.message}`, { cause: error })
  })
  const fields = status === 200 ? await fetchFields(control, reference, value, ctx.signal) : {}
  // Go's clients do not tell `ID` from `Id`, and take the last one. Both ids find the container.
  ctx.json(status, { ...value, ...fields })
}

/** Runs a route that responds with `ctx.json`, and returns its response instead of sending it. */
async function responseOf(ctx: RouteContext, route: ApiRoute): Promise<{ status: number; value: Fields }> {
  let response = { status: 500, value: {} }
  const { params, query, version, signal } = ctx
  const json = (status: number, value: unknown): void => void (response = { status, value: value as Fields })
  await route.handle({ params, query, version, signal, json } as RouteContext)
  return response
}

/** Returns no fields if the reference names the container itself, or if no manager responds. */
async function fetchFields(
  control: ControlClient,
  reference: string,
  container: Fields,
  caller: AbortSignal,
): Promise<object> {
  const labels = (container['Config'] as { Labels?: Fields } | undefined)?.Labels ?? {}
  const taskId = labels['com.docker.swarm.task.id']
  const isService = [labels['com.docker.swarm.service.name'], labels['com.docker.swarm.service.id']].includes(reference)
  if (typeof taskId !== 'string' || !(isService || taskId.startsWith(reference))) return {}
  const signal = AbortSignal.any([caller, AbortSignal.timeout(MANAGER_TIMEOUT_MS)])
  try {
    if (!isService) return await fetchTaskJson(control, reference, signal)
    const service = await control.getService({ reference }, signal)
    return serviceToJson({ ...service, spec: service.spec && withDefaults(service.spec) })
  } catch (error) {
    if (error instanceof EssaimError || signal.aborted) return {}
    throw error
  }
}
