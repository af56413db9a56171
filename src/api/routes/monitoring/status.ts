/** The routes `/status` and `/alerts`, which Docker does not have. */
import type { AlertTarget, StoredUser } from '../../../../proto/gen/objects.ts'
import type { Problem, ProblemList } from '../../../../proto/gen/status.ts'
import { hasRole, mayDeploy, maySee } from '../../../shared/access/index.ts'
import type {
  AlertCreateRequest,
  AlertFormat,
  AlertPlan,
  AlertSeverity,
  AlertTestReply,
  ClusterStatus,
} from '../../../shared/api-types/status.ts'
import type { AlertTarget as ApiTarget, ProblemKind } from '../../../shared/api-types/status.ts'
import { notFound } from '../../../shared/base/errors.ts'
import { isDuplicate, requireTargetLevel } from '../../../shared/problems/alert-targets.ts'
import { toApiProblem } from '../../../shared/problems/index.ts'
import type { ControlClient } from '../../control-client.ts'
import type { ApiRoute } from '../../route.ts'
import { ownRoute, type Caller, type RouteCall } from '../../own-route.ts'

export interface StatusRouteDeps {
  readonly control: ControlClient
  problems(signal: AbortSignal): Promise<ProblemList>
  createBundle(signal: AbortSignal): Promise<string>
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
  'node-condition',
  'network',
  'disk-full',
  'proxy',
] satisfies ProblemKind[]

export function statusRoutes(deps: StatusRouteDeps): readonly ApiRoute[] {
  return [
    ownRoute('GET /status', (ctx) => status(ctx, deps)),
    ownRoute('POST /system/support-bundle', ({ signal }) => deps.createBundle(signal)),
    ownRoute('GET /alerts', (ctx) => list(ctx, deps)),
    ownRoute('POST /alerts/create', (ctx) => create(ctx, deps)),
    ownRoute('POST /alerts/{name}/update', (ctx) => update(ctx, deps)),
    ownRoute('POST /alerts/{name}/plan', (ctx) => plan(ctx, deps)),
    ownRoute('POST /alerts/{name}/test', (ctx) => test(ctx, deps)),
    ownRoute('DELETE /alerts/{name}', (ctx) => remove(ctx, deps)),
  ]
}

async function status(ctx: Caller, deps: StatusRouteDeps): Promise<ClusterStatus> {
  const { problems, hasMajority, nodes, stacks, maintenance, reminder, stopped, newerImages, drains } =
    await deps.problems(ctx.signal)
  const Stopped = stopped
    .filter(({ stack }) => maySee(ctx.user, stack))
    .map(({ name, stack, replicas, waitingFailovers, lacksGrant, hasMissedRelease }) => ({
      Name: name,
      Stack: stack,
      ...(replicas.length > 0 && { Replicas: replicas }),
      ...(waitingFailovers.length > 0 && { WaitingFailovers: waitingFailovers }),
      ...(lacksGrant === true && { LacksGrant: true }),
      ...(hasMissedRelease === true && { HasMissedRelease: true }),
    }))
  const NewerImages = newerImages
    .filter(({ stack }) => maySee(ctx.user, stack))
    .map(({ stack, images, baseImages, followsGit }) => ({
      Stack: stack,
      Images: images,
      BaseImages: baseImages,
      FollowsGit: followsGit,
    }))
  const Drains = drains.map(({ nodeId, hostname, waits }) => ({ NodeID: nodeId, Node: hostname, WaitsFor: waits }))
  const isAdmin = ctx.user === undefined || hasRole(ctx.user, 'admin')
  return {
    Problems: problems.flatMap((problem) => toVisibleProblem(ctx.user, problem) ?? []).map(toApiProblem),
    HasMajority: hasMajority,
    Nodes: nodes,
    Services: stacks.filter((stack) => maySee(ctx.user, stack)).length,
    ...(maintenance && isAdmin && { Maintenance: maintenance }),
    ...(Drains.length > 0 && isAdmin && { Drains }),
    ...(reminder && isAdmin && { Reminder: reminder }),
    ...(Stopped.length > 0 && { Stopped }),
    ...(NewerImages.length > 0 && { NewerImages }),
  }
}

export function toVisibleProblem(user: StoredUser | undefined, problem: Problem): Problem | undefined {
  if (user === undefined || hasRole(user, 'admin')) return { ...problem, detail: problem.quote ?? problem.detail }
  const { type = '', stack = '' } = problem.subject ?? {}
  const isOwn = ['stack', 'service', 'network', 'volume'].includes(type) && maySee(user, stack)
  const isOwnKey = type === 'user' && problem.subject?.id === user.id
  const isFault = problem.kind === 'internal-fault'
  const isShared = SHARED_KINDS.includes(problem.kind) || (isFault && type === 'node')
  const visible = {
    ...problem,
    detail: mayDeploy(user, stack) ? (problem.quote ?? '') : '',
    quote: undefined,
    covers: [],
    stacks: [],
    services: problem.services.filter((service) => maySee(user, service.stack)),
  }
  if (isOwn || isOwnKey || isShared) return visible
  return isFault ? toForeignFault(visible) : undefined
}

/** A fault of an object that the user may not see has absorbed the problems of the user's services, if any. */
function toForeignFault(problem: Problem): Problem | undefined {
  const [subject] = problem.services
  if (subject === undefined) return undefined
  const message = `A bug in Essaim affects something that service ${subject.name} needs`
  return { ...problem, subject, message, advice: 'Ask an admin to run "essaim status"' }
}

function toApiTarget(target: AlertTarget, error: string): ApiTarget {
  const { name, format, url, recipients, sender, caPem, subscription } = target
  const { protocol, host } = new URL(url)
  return {
    Name: name,
    Format: format as AlertFormat,
    URL: `${protocol}//${host}`,
    To: recipients,
    From: sender,
    CA: caPem,
    Stacks: subscription?.stacks ?? [],
    Severity: (subscription?.severity ?? 'warning') as AlertSeverity,
    Releases: subscription?.releases ?? false,
    Error: error,
  }
}

async function list(ctx: Caller, deps: StatusRouteDeps): Promise<readonly ApiTarget[]> {
  const { targets } = await deps.control.getAlertSettings({}, ctx.signal)
  const alerts = targets.length > 0 ? await deps.alerts() : undefined
  return targets.map((target) => toApiTarget(target, alerts?.findError(target) ?? ''))
}

async function create(ctx: RouteCall<'POST /alerts/create'>, deps: StatusRouteDeps): Promise<ApiTarget> {
  const request = await parseRequest(ctx.body, deps, ctx.signal)
  const target = await deps.control.addAlertTarget(request, ctx.signal)
  deps.targetsChanged()
  return toApiTarget(target, '')
}

async function plan(ctx: RouteCall<'POST /alerts/{name}/plan'>, deps: StatusRouteDeps): Promise<AlertPlan> {
  const { stored, next, others } = await parseChange(ctx, deps)
  const Duplicates = others.filter((each) => isDuplicate(each, next)).map(({ name }) => name)
  return { ...toApiTarget(next, ''), ChangesURL: next.url !== stored?.url, Duplicates }
}

async function update(ctx: RouteCall<'POST /alerts/{name}/update'>, deps: StatusRouteDeps): Promise<ApiTarget> {
  const target = await deps.control.updateAlertTarget((await parseChange(ctx, deps)).next, ctx.signal)
  deps.targetsChanged()
  return toApiTarget(target, '')
}

interface TargetChange {
  readonly stored: AlertTarget | undefined
  readonly next: AlertTarget
  readonly others: readonly AlertTarget[]
}

async function parseChange(
  { params: { name }, body, signal }: RouteCall<'POST /alerts/{name}/update' | 'POST /alerts/{name}/plan'>,
  deps: StatusRouteDeps,
): Promise<TargetChange> {
  const { targets } = await deps.control.getAlertSettings({}, signal)
  const stored = targets.find((each) => each.name === name)
  const next = await parseRequest({ ...body, Name: name, URL: body.URL ?? stored?.url }, deps, signal)
  return { stored, next, others: targets.filter((each) => each !== stored) }
}

/** Checks the feature level too, because a leader with an earlier build would drop a subscription. */
async function parseRequest(
  body: AlertCreateRequest,
  deps: StatusRouteDeps,
  signal: AbortSignal,
): Promise<AlertTarget> {
  const target = await deps.parseTarget(body)
  requireTargetLevel(target, (await deps.control.getCluster({ reference: '' }, signal)).featureLevel)
  return target
}

async function test(ctx: RouteCall<'POST /alerts/{name}/test'>, deps: StatusRouteDeps): Promise<AlertTestReply> {
  const { name } = ctx.params
  const target = (await deps.control.getAlertSettings({}, ctx.signal)).targets.find((each) => each.name === name)
  if (target === undefined)
    throw notFound('no-such-alert-target', `alert target ${name} not found; "essaim alert ls" lists them`)
  return { Error: await (await deps.alerts()).test(target, ctx.signal) }
}

async function remove(ctx: RouteCall<'DELETE /alerts/{name}'>, { control }: StatusRouteDeps): Promise<void> {
  await control.removeAlertTarget({ reference: ctx.params.name, force: false }, ctx.signal)
}
