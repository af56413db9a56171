/**
 * Runs images, volumes, data plane, engine and the container routes in a process that a test can kill.
 * Arguments: data directory, path of the API socket. Prints `ready` when it serves.
 */
import { createServer } from 'node:http'
import { join } from 'node:path'
import { containerRoutes } from '../../../src/api/routes/containers.ts'
import type { ContainerCreateRequest } from '../../../src/shared/api-types/containers.ts'
import { networkRoutes } from '../../../src/api/routes/networks.ts'
import { execRoutes } from '../../../src/api/routes/exec.ts'
import { createApiServer } from '../../../src/api/server.ts'
import type { ApiRoute } from '../../../src/api/route.ts'
import { sleep, systemClock } from '../../../src/shared/base/clock.ts'
import { Faults } from '../../../src/shared/base/faults.ts'
import { createLogger } from '../../../src/shared/base/logger.ts'
import { createContainerEngine, type ContainerEngine } from '../../../src/engine/index.ts'
import { createNetworkPlane } from '../../../src/overlay/index.ts'
import { DeviceCatalog } from '../../../src/runtime/cdi/index.ts'
import { createImages } from '../../../src/runtime/image/index.ts'
import { Volumes } from '../../../src/runtime/volume/index.ts'

const [directory = '', socket = ''] = process.argv.slice(2)
const clock = systemClock()
const logger = createLogger({ level: process.env['ESSAIM_LOG'] === 'debug' ? 'debug' : 'warn' })
const faults = new Faults({ clock, logger })
const dataRoot = join(directory, 'data')
const execRoot = join(directory, 'exec')
const late: { engine?: ContainerEngine } = {}
const { images, snapshots } = createImages({
  dataRoot,
  clock,
  logger,
  faults,
  usersOf: (imageId) => late.engine?.imageUsers(imageId) ?? [],
})
const volumes = new Volumes({ dataRoot, clock, logger, faults })
const plane = createNetworkPlane({
  execRoot: join(execRoot, 'net'),
  stateDir: join(dataRoot, 'network'),
  clock,
  logger,
  faults,
})
await images.start()
await volumes.start()
await plane.start()
const served = createContainerEngine({
  devices: new DeviceCatalog([]),
  dataRoot,
  execRoot,
  images,
  snapshots,
  volumes,
  plane,
  clock,
  logger,
  faults,
  cgroupParent: process.env['ESSAIM_CGROUP'] ?? '/essaim-test',
})
late.engine = served
await served.start()

const load: ApiRoute = {
  method: 'POST',
  path: '/images/load',
  role: 'admin',
  async handle(ctx) {
    const out = ctx.jsonStream()
    for (const name of await images.load(ctx.bodyStream, { signal: ctx.signal }))
      await out.write({ stream: `Loaded image: ${name}\n` })
    out.end()
  },
}
const importRoute: ApiRoute = {
  method: 'POST',
  path: '/images/create',
  role: 'admin',
  async handle(ctx) {
    const out = ctx.jsonStream()
    const reference = `${ctx.query.text('repo') ?? ''}:${ctx.query.text('tag') || 'latest'}`
    await out.write({ status: await images.import(ctx.bodyStream, { reference, changes: ctx.query.all('changes') }) })
    out.end()
  },
}
interface TaskRequest {
  readonly request: ContainerCreateRequest
  readonly files: readonly {
    readonly target: string
    readonly text: string
    readonly uid: number
    readonly gid: number
    readonly mode: number
  }[]
}
/** Creates a container as the worker does for a task. */
const task: ApiRoute = {
  method: 'POST',
  path: '/tasks',
  role: 'admin',
  async handle(ctx) {
    const { request, files } = (await ctx.body()) as TaskRequest
    const memoryFiles = files.map(({ text, ...file }) => ({ ...file, data: Buffer.from(text) }))
    ctx.json(201, {
      Id: (
        await served.create({
          request,
          task: { taskId: 'task', serviceId: 'service', addresses: new Map() },
          memoryFiles,
        })
      ).id,
    })
  },
}
/** Responds when the container is frozen, and resumes it after `ms`. */
const freeze: ApiRoute = {
  method: 'POST',
  path: '/freeze/{id}',
  role: 'admin',
  handle: (ctx) =>
    served.whileFrozen([ctx.params['id'] ?? ''], ctx.query.integer('limitMs') ?? 60_000, () => {
      ctx.empty(204)
      return sleep(clock, ctx.query.integer('ms') ?? 0)
    }),
}
/** Creates an endpoint without a container, like one whose release has failed. */
const staleEndpoint: ApiRoute = {
  method: 'POST',
  path: '/stale-endpoint/{network}',
  role: 'admin',
  async handle(ctx) {
    const networkId = plane.network(ctx.params['network'] ?? '')?.id ?? ''
    await plane.createSandbox({
      containerId: 'f'.repeat(64),
      containerName: 'gone',
      hostname: 'gone',
      dns: { nameservers: [], search: [], options: [] },
      endpoints: [{ networkId, aliases: [], driverOptions: {} }],
      ports: [],
    })
    ctx.empty(201)
  },
}
const ping: ApiRoute = { method: 'GET', path: '/_ping', role: 'admin', handle: async (ctx) => ctx.json(200, 'OK') }
const headPing: ApiRoute = {
  method: 'HEAD',
  path: '/_ping',
  role: 'admin',
  handle: async (ctx) => void ctx.stream(200, 'text/plain').end(),
}
const networks = networkRoutes({
  plane,
  engine: served,
  cluster: () => undefined,
  requireCluster: () => {
    throw new Error('this engine is in no cluster')
  },
  now: () => clock.wallMs(),
  emit: () => undefined,
})
const routes = [
  load,
  importRoute,
  task,
  staleEndpoint,
  freeze,
  ping,
  ...networks,
  headPing,
  ...containerRoutes(served, {
    pause: (ms, signal) => sleep(clock, ms, signal).catch(() => undefined),
    nowMs: () => clock.wallMs(),
  }),
  ...execRoutes(served),
]
const api = createApiServer({ routes, logger, faults }, { version: 'test' })
const server = createServer()
api.serve(server)
server.listen(socket, () => process.stdout.write('ready\n'))
process.on('SIGTERM', () => {
  server.close()
  server.closeAllConnections()
  void served
    .stop()
    .then(() => plane.stop())
    .then(() => volumes.stop())
    .then(() => images.stop())
    .then(() => process.exit(0))
})
