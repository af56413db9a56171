/** Gives a cluster the work that it has in production, apart from its changes. */
import assert from 'node:assert/strict'
import { IPPROTO_TCP } from '../../../src/overlay/linux/conntrack.ts'
import { Namespaces } from '../../../src/overlay/linux/namespaces.ts'
import { CONNECTION } from '../../../src/overlay/model/routing.ts'
import { LocalDashboard, TestBrowser } from '../../kit/browser.ts'
import type { LoadResult } from '../../kit/load-client.ts'
import { startLoad } from '../../kit/steady-load.ts'
import { trackFlow } from '../../kit/tracked-flows.ts'
import { IMAGE, type BenchEngine, type BenchNetwork } from './engines.ts'

/** The labels of the service that gets all requests to the HTTP proxy. */
export const ROUTE_LABELS = {
  'traefik.http.routers.busy.rule': 'PathPrefix(`/`)',
  'traefik.http.services.busy.loadbalancer.server.port': '80',
}

/** All nodes share the machine's connection table, so together they get as many entries as one busy machine has. */
const TRACKED_CONNECTIONS = 90_000
/** busybox starts a process for each request, so a higher rate would not leave a core free. */
const REQUESTS_PER_SECOND = 100
const LOG_LINES_PER_SECOND = 100
/** A file that each container has. */
const PATH = '/etc/hostname'

export interface BusyOptions {
  readonly network: BenchNetwork
  readonly nodes: readonly BenchEngine[]
  readonly publishedPort: number
  /** Number of the tasks that write logs and have a health check. */
  readonly replicas: number
}

export interface BusyCluster extends AsyncDisposable {
  stopRequests(): Promise<LoadResult>
}

export async function makeBusy({ network, nodes, publishedPort, replicas }: BusyOptions): Promise<BusyCluster> {
  const manager = nodes[0]!
  await using parts = new AsyncDisposableStack()
  for (const node of nodes) trackClosedConnections(node, TRACKED_CONNECTIONS / nodes.length)
  await startChattyService(manager, replicas)
  const browser = parts.use(await TestBrowser.start())
  const dashboard = parts.use(await LocalDashboard.start(['-H', `unix://${manager.socket}`]))
  const page = await browser.open(await dashboard.link())
  await page.locator('[data-task]').first().waitFor()
  const urls = nodes.flatMap(({ host }) => [80, publishedPort].map((port) => `http://${host.address}:${port}${PATH}`))
  const load = parts.use(startLoad({ network: network.hosts }, urls, REQUESTS_PER_SECOND))
  const kept = parts.move()
  return {
    async stopRequests() {
      const result = await load.stop()
      assert.ok(result.responses > 0, `no request has succeeded: ${JSON.stringify(result.failures)}`)
      return result
    },
    [Symbol.asyncDispose]: () => kept.disposeAsync(),
  }
}

function trackClosedConnections({ host }: BenchEngine, count: number): void {
  const spaces = new Namespaces()
  const socket = spaces.netfilter(`/proc/${host.pid}/ns/net`)
  for (let index = 0; index < count; index += 1) {
    trackFlow(socket, {
      protocol: IPPROTO_TCP,
      client: ['198.19.0.1', 1_024 + index],
      called: [host.address, 9_000],
      server: ['198.19.1.1', 80],
      mark: CONNECTION.toOverlay,
      isClosed: true,
    })
  }
  spaces.close()
}

async function startChattyService(manager: BenchEngine, replicas: number): Promise<void> {
  const script = `while sleep 1; do busybox seq ${LOG_LINES_PER_SECOND}; done`
  const flags = ['--no-resolve-image', `--replicas=${replicas}`, '--health-cmd=true', '--health-interval=1s']
  await manager.docker('service', 'create', '--quiet', '--name=chatty', ...flags, IMAGE, 'sh', '-c', script)
}
