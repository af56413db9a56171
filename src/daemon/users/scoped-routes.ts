/**
 * The routes as viewers and deployers get them. Most are the admin routes, built on parts that know only the objects
 * that the user may see: above all a `control` whose calls name the user. A route that is not built here is refused.
 */
import { invalidArgument } from '../../shared/base/errors.ts'
import { KeyedQueue } from '../../shared/base/lifecycle.ts'
import type { StoredUser } from '../../../proto/gen/objects.ts'
import { authorizeRegistry, chooseStack, inStack, refusal, toVisibleEvent } from '../../shared/access/index.ts'
import type { EngineEvent } from '../../shared/api-types/events.ts'
import type { SystemInfo } from '../../shared/api-types/system.ts'
import { createControlClient, type ControlClient } from '../../api/control-client.ts'
import { clusterNetworks } from '../../api/convert/networks.ts'
import type { ApiRoute } from '../../api/route.ts'
import { configRoutes } from '../../api/routes/configs.ts'
import { networkRoutes } from '../../api/routes/networks.ts'
import { nodeRoutes } from '../../api/routes/nodes.ts'
import { secretRoutes } from '../../api/routes/secrets.ts'
import { releaseRoutes, type ReleaseRouteDeps } from '../../api/routes/stacks/releases.ts'
import { serviceRoutes, type ServiceRouteDeps } from '../../api/routes/services.ts'
import { pullRoutes } from '../../api/routes/stacks/pulls.ts'
import { stopRoutes } from '../../api/routes/stacks/stops.ts'
import { stackGitRoutes } from '../../api/routes/stacks/stack-git.ts'
import { containmentRoutes } from '../../api/routes/access/containment.ts'
import { stackVariableRoutes } from '../../api/routes/stacks/stack-variables.ts'
import { swarmVolumeRoutes, swarmVolumesAsLocal } from '../../api/routes/swarm-volumes.ts'
import { systemRoutes, type SystemDeps } from '../../api/routes/system.ts'
import { taskRoutes } from '../../api/routes/tasks.ts'
import { fromServiceError } from '../../manager/rpc/index.ts'
import { createRunDeps, systemDeps, type RouteParts, otherNodes } from '../serve-api/api-routes.ts'
import { runRoutes } from '../../api/routes/stacks/runs.ts'
import { createConfigFinder } from '../serve-api/image-resolver.ts'
import { TaskContainers } from './containers.ts'
import type { UserNeeds } from './contract.ts'
import { UserImages } from './images.ts'
import { withComposeAdvice } from '../../api/routes/stacks/stock-compose.ts'

/** The handlers of these paths check `ctx.user`, as the handlers of a `NodePart` do. */
const SELF_CHECKING_PATHS = ['/http/trace', '/http/errors/{stack}']

export class ScopedRoutes {
  readonly #needs: UserNeeds
  readonly #system: SystemDeps
  readonly #containers: TaskContainers
  readonly #images: UserImages
  readonly #plans = new KeyedQueue()

  constructor(needs: UserNeeds) {
    this.#needs = needs
    this.#system = systemDeps(needs.parts)
    this.#containers = new TaskContainers(needs.parts.engine)
    this.#images = new UserImages(needs.parts.images, otherNodes(needs.parts))
  }

  /** Returns the user's version of a route, for one request. @throws permission-denied `not-granted` */
  find(user: StoredUser, route: ApiRoute): ApiRoute {
    const found =
      this.#needs.filtersItself(route) || SELF_CHECKING_PATHS.includes(route.path)
        ? route
        : this.#create(user, route).find(({ method, path }) => method === route.method && path === route.path)
    if (found === undefined) throw refusal(user, '', `call ${route.method} ${route.path}`)
    return found
  }

  /**
   * The leader serves nobody else while it plans a release, not even heartbeats. So a user's plans wait for each other.
   * They get no signal: the leader would finish a cancelled one all the same.
   */
  #withTurns({ id }: StoredUser, control: ControlClient): ControlClient {
    const inTurn =
      <Request, Reply>(call: (request: Request) => Promise<Reply>) =>
      (request: Request, signal?: AbortSignal): Promise<Reply> =>
        this.#plans.run(id, () => {
          signal?.throwIfAborted()
          return call(request)
        })
    return {
      ...control,
      planRelease: inTurn(control.planRelease),
      createRelease: inTurn(control.createRelease),
      createRun: inTurn(control.createRun),
    }
  }

  #create(user: StoredUser, route: ApiRoute): readonly ApiRoute[] {
    const { swarm, clock } = this.#needs.parts
    const services = createUserDeps(this.#needs.parts, user, this.#images)
    const { control } = services
    const releases = { ...services, control: this.#withTurns(user, control) }
    return [
      ...systemRoutes(scopedSystem(this.#system, user)),
      ...nodeRoutes({ control }),
      ...serviceRoutes(services),
      ...releaseRoutes(releases),
      ...taskRoutes({ ...services, localNodeId: () => swarm.identity()?.nodeId }),
      ...secretRoutes({ control }),
      ...stackVariableRoutes({ control }),
      ...containmentRoutes({ control }),
      ...stopRoutes({ control }),
      ...pullRoutes(services),
      ...stackGitRoutes({ control }),
      ...runRoutes(createRunDeps(this.#needs.parts, releases)),
      ...configRoutes({ control }),
      ...scopedNetworkRoutes(user, control, this.#needs),
      ...swarmVolumeRoutes({ control, clock }),
      ...swarmVolumesAsLocal({ control, clock }),
      ...this.#images.routes(user, control),
      ...this.#containers.routes(user, control, route),
    ].map((each) => withComposeAdvice(each, { control }))
  }
}

/** Returns the dependencies that the routes of services and releases need, for one request of a user. */
export function createUserDeps(
  parts: RouteParts,
  user: StoredUser,
  userImages = new UserImages(parts.images, otherNodes(parts)),
): ServiceRouteDeps & ReleaseRouteDeps {
  const { swarm, clock, clusterLogs, peers } = parts
  const images: string[] = []
  const connection = { channel: () => swarm.manager.controlChannel(), errorOf: fromServiceError, clock }
  const control = createControlClient({ ...connection, user: { userId: user.id, images } })
  return {
    networks: {},
    peers,
    control,
    clusterLogs,
    nowMs: () => clock.wallMs(),
    async pinImages(ctx, spec, current) {
      const stack = chooseStack({ user }, spec.annotations, current && { spec: current })
      const account = await control.getStackAccount({ reference: stack }, ctx.signal)
      return await userImages.pin(
        { user: inStack(user, account), account, control, ctx, proven: images },
        spec,
        current,
      )
    },
    findImageConfig: createConfigFinder(parts.images, otherNodes(parts)),
    localNetworkName: () => undefined,
    generateName: () => '',
  }
}

function scopedSystem(all: SystemDeps, user: StoredUser): SystemDeps {
  return {
    version: all.version,
    swarmHeaders: all.swarmHeaders,
    now: all.now,
    info: async () => scopedInfo(await all.info()),
    diskUsage: () => Promise.reject(refusal(user, '', 'see what uses the disk')),
    async login(auth, signal) {
      // A refusal names the address, and is recorded.
      if (auth.serveraddress?.includes('@'))
        throw invalidArgument('bad-registry', 'serveraddress must not contain a user name or a password')
      const host = (auth.serveraddress || 'docker.io').replace(/^https:\/\//, '').replace(/\/(v[12]\/?)?$/, '')
      authorizeRegistry(user, 'serveraddress', host === 'index.docker.io' ? 'docker.io' : host)
      return await all.login(auth, signal)
    },
    watchTasks: (signal, onOpen) => onlyVisible(user, all.watchTasks(signal, onOpen)),
    history: (sinceMs) => onlyVisible(user, all.history(sinceMs)),
    subscribe: (listener) =>
      all.subscribe((event) => {
        const visible = toVisibleEvent(user, event)
        if (visible !== undefined) listener(visible)
      }),
  }
}

async function* onlyVisible(user: StoredUser, events: AsyncIterable<EngineEvent>): AsyncGenerator<EngineEvent> {
  for await (const event of events) {
    const visible = toVisibleEvent(user, event)
    if (visible !== undefined) yield visible
  }
}

/** Addresses of proxies and mirrors may contain passwords, and warnings name the objects of others. */
function scopedInfo({ Swarm: { Cluster: _, ...Swarm }, RegistryConfig, ...info }: SystemInfo): SystemInfo {
  const registries = { ...RegistryConfig, Mirrors: [], IndexConfigs: {} }
  return { ...info, Swarm, RegistryConfig: registries, HttpProxy: '', HttpsProxy: '', NoProxy: '', Warnings: null }
}

/** For users, the node has no networks of its own. */
function scopedNetworkRoutes(user: StoredUser, control: ControlClient, { parts }: UserNeeds): readonly ApiRoute[] {
  const refuse = (): never => {
    throw refusal(user, 'Driver', "use a node's own network", { advice: 'use the driver overlay' })
  }
  const cluster = { ...clusterNetworks(control), usage: async () => undefined }
  return networkRoutes({
    plane: {
      networks: () => [],
      network: () => undefined,
      sandboxes: () => [],
      createNetwork: refuse,
      removeNetwork: refuse,
    },
    engine: { connectNetwork: refuse, disconnectNetwork: refuse },
    cluster: () => cluster,
    requireCluster: () => cluster,
    now: () => parts.clock.wallMs(),
    emit: () => undefined,
  })
}
