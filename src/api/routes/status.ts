/** The routes `/status` and `/alerts`, which Docker does not have. */
import type { AlertTarget, StoredUser } from '../../../proto/gen/objects.ts'
import type { Problem, ProblemList } from '../../../proto/gen/status.ts'
import { hasRole, maySee } from '../../shared/access/index.ts'
import type { AlertCreateRequest, AlertFormat, AlertTestReply, ClusterStatus } from '../../shared/api-types/status.ts'
import type { AlertTarget as ApiTarget, ProblemKind } from '../../shared/api-types/status.ts'
import { notFound } from '../../shared/base/errors.ts'
import { toApiProblem } from '../../shared/problems/index.ts'
import type { ControlClient } from '../control-client.ts'
import { readBody } from '../fields/index.ts'
import type { ApiRoute, RouteContext } from '../route.ts'

export interface StatusRouteDeps {
  readonly control: ControlClient
  problems(signal: AbortSignal): Promise<ProblemList>
  /** Both functions return why a message did not arrive, or ''. */
  alerts(): Promise<{
    findError(target: AlertTarget): string
    test(target: AlertTarget, signal: AbortSignal): Promise<string>
  }>
  parseTarget(request: AlertCreateRequest): Promise<AlertTarget>
  targetsChanged(): void
}

/** These concern everybody, and their messages name only nodes. */
const SHARED_KINDS: readonly string[] = [
  'no-majority',
  'majority-at-risk',
  'node-down',
  'network',
  'disk-full',
  'proxy',
] satisfies ProblemKind[]

export function statusRoutes(deps: StatusRouteDeps): readonly ApiRoute[] {
  return [
    { method: 'GET', path: '/status', role: 'viewer', handle: (ctx) => status(ctx, deps) },
    { method: 'GET', path: '/alerts', role: 'admin', handle: (ctx) => list(ctx, deps) },
    { method: 'POST', path: '/alerts/create', role: 'admin', handle: (ctx) => create(ctx, deps) },
    { method: 'POST', path: '/alerts/{name}/test', role: 'admin', handle: (ctx) => test(ctx, deps) },
    { method: 'DELETE', path: '/alerts/{name}', role: 'admin', handle: (ctx) => remove(ctx, deps) },
  ]
}

async function status(ctx: RouteContext, deps: StatusRouteDeps): Promise<void> {
  const { problems, hasMajority, nodes, stacks, maintenance } = await deps.problems(ctx.signal)
  ctx.json(200, {
    Problems: problems.flatMap((problem) => toVisibleProblem(ctx.user, problem) ?? []).map(toApiProblem),
    HasMajority: hasMajority,
    Nodes: nodes,
    Services: stacks.filter((stack) => maySee(ctx.user, stack)).length,
    ...(maintenance && (ctx.user === undefined || hasRole(ctx.user, 'admin')) && { Maintenance: maintenance }),
  } satisfies ClusterStatus)
}

export function toVisibleProblem(user: StoredUser | undefined, problem: Problem): Problem | undefined {
  if (user === undefined || hasRole(user, 'admin')) return problem
  const { type = '', stack = '' } = problem.subject ?? {}
  const isOwn = ['stack', 'service', 'network', 'volume'].includes(type) && maySee(user, stack)
  const isOwnKey = type === 'user' && problem.subject?.id === user.id
  if (!isOwn && !isOwnKey && !SHARED_KINDS.includes(problem.kind)) return undefined
  return {
    ...problem,
    detail: '',
    covers: [],
    services: problem.services.filter((service) => maySee(user, service.stack)),
  }
}

function toApiTarget({ name, format, url, recipients }: AlertTarget, error: string): ApiTarget {
  const { protocol, host } = new URL(url)
  return { Name: name, Format: format as AlertFormat, URL: `${protocol}//${host}`, To: recipients, Error: error }
}

async function list(ctx: RouteContext, deps: StatusRouteDeps): Promise<void> {
  const { targets } = await deps.control.getAlertSettings({}, ctx.signal)
  const alerts = targets.length > 0 ? await deps.alerts() : undefined
  ctx.json(
    200,
    targets.map((target) => toApiTarget(target, alerts?.findError(target) ?? '')),
  )
}

async function create(ctx: RouteContext, deps: StatusRouteDeps): Promise<void> {
  const request = await deps.parseTarget(await readBody(ctx, 'POST /alerts/create'))
  const target = await deps.control.addAlertTarget(request, ctx.signal)
  deps.targetsChanged()
  ctx.json(201, toApiTarget(target, ''))
}

async function test(ctx: RouteContext, deps: StatusRouteDeps): Promise<void> {
  const { name = '' } = ctx.params
  const target = (await deps.control.getAlertSettings({}, ctx.signal)).targets.find((each) => each.name === name)
  if (target === undefined)
    throw notFound('no-such-alert-target', `alert target ${name} not found; "essaim alert ls" lists them`)
  ctx.json(200, { Error: await (await deps.alerts()).test(target, ctx.signal) } satisfies AlertTestReply)
}

async function remove(ctx: RouteContext, { control }: StatusRouteDeps): Promise<void> {
  await control.removeAlertTarget({ reference: ctx.params['name'] ?? '', force: false }, ctx.signal)
  ctx.empty(204)
}
