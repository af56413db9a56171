/**
 * Makes the stock `docker compose` fail with advice if its project runs as a stack. Otherwise `stop` would find no
 * containers and report success, and `up` would start a second database on the stack's volumes.
 *
 * Tasks must not get Compose's labels instead: `docker compose up` would then destroy their containers.
 */
import type { ContainerEngine } from '../../../engine/contract.ts'
import { conflict, ignoreFailedRequest } from '../../../shared/base/errors.ts'
import { COMPOSE_LABEL, STACK_LABEL } from '../../../shared/base/stack-labels.ts'
import type { ControlClient } from '../../control-client.ts'
import type { ApiRoute, RouteContext } from '../../route.ts'

/** Every command that works on containers sends one of these requests before it changes anything. */
const GUARDED: ReadonlySet<string> = new Set([
  'GET /containers/json',
  'GET /events',
  'POST /containers/create',
  'POST /networks/create',
  'POST /volumes/create',
])

/** Early releases of Compose 2 present themselves as a Docker client without a version. */
const COMPOSE_AGENT = /^(?:(?:docker-)?compose\/|Docker-Client\/unknown-version)/

/** A plain Compose project needs no manager, so a cluster without a leader must not delay it for long. */
const MANAGER_TIMEOUT_MS = 3_000

interface Parts {
  /** Has the permissions of the caller. */
  readonly control: Pick<ControlClient, 'listServices'>
  /** Absent for users who can see only the containers of tasks. */
  readonly engine?: Pick<ContainerEngine, 'list'>
}

/** Returns the route. It answers conflict `project-is-stack` if Compose asks about a stack. */
export function withComposeAdvice(route: ApiRoute, parts: Parts): ApiRoute {
  if (!GUARDED.has(`${route.method} ${route.path}`)) return route
  return {
    ...route,
    async handle(ctx) {
      const project = await findProject(ctx)
      if (project && (await isOnlyStack(parts, project, ctx.signal))) throw projectIsStack(project)
      await route.handle(ctx)
    },
  }
}

function projectIsStack(project: string): Error {
  const problem = `${project} runs as a stack of this cluster, so Docker Compose cannot see its containers`
  const advice = 'write "essaim compose" instead of "docker compose", with the same arguments'
  return conflict('project-is-stack', `${problem}; ${advice}`)
}

/** Returns the project that a request of Compose is about; undefined for other clients. */
async function findProject(ctx: RouteContext): Promise<string | undefined> {
  if (!COMPOSE_AGENT.test(ctx.headers['user-agent'] ?? '')) return undefined
  if (ctx.method === 'GET') {
    const prefix = `${COMPOSE_LABEL}=`
    const labels = ctx.query.filters().get('label') ?? []
    // The `down` of a plain project looks for these helpers after it has removed the last of its own containers.
    if (labels.some((label) => label.startsWith('com.docker.compose.hook='))) return undefined
    return labels.find((label) => label.startsWith(prefix))?.slice(prefix.length)
  }
  const body = (await ctx.body()) as { readonly Labels?: Readonly<Record<string, unknown>> } | undefined
  const project = body?.Labels?.[COMPOSE_LABEL]
  return typeof project === 'string' ? project : undefined
}

async function isOnlyStack({ control, engine }: Parts, project: string, caller: AbortSignal): Promise<boolean> {
  const hasContainers = async (...labels: string[]): Promise<boolean> => {
    const found = await engine?.list({ all: true, size: false, filters: new Map([['label', labels]]) })
    return found !== undefined && found.length > 0
  }
  // A task inherits the project's label from an image that Compose has built, but not the second label.
  if (await hasContainers(`${COMPOSE_LABEL}=${project}`, 'com.docker.compose.oneoff')) return false
  const ofStack = `${STACK_LABEL}=${project}`
  const signal = AbortSignal.any([caller, AbortSignal.timeout(MANAGER_TIMEOUT_MS)])
  const listed = await control
    .listServices({ filters: { label: { values: [ofStack] } } }, signal)
    .catch(ignoreFailedRequest)
  // A worker knows only its own tasks, and so does a manager without a leader.
  return listed === undefined ? await hasContainers(ofStack) : listed.services.length > 0
}
