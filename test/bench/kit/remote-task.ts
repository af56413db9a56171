/**
 * Measures what the start of a task costs a worker that does not run it.
 *
 * The manager and the worker are real. The worker has two containers on each overlay. All other tasks belong to 50
 * services on these overlays, and run on simulated agents (fleet.ts). A change starts one more task there. The worker
 * hears of it twice: when the task has an address, and when it serves.
 *
 * The cost is the CPU time of the worker's essaimd, with all threads, in the 1.1 s after a change, minus that of an
 * idle period. Both are medians, which leave out the audit that runs every 30 s.
 *
 * For a comparison, a second worker and the manager run the earlier build. Both workers get the same changes at the
 * same time, so other load on the machine affects both.
 */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Service } from '../../../src/shared/api-types/swarm.ts'
import { eventually, PRODUCT, runCommand, TestCluster, type TestHost } from '../../kit/cluster.ts'
import { AgentProcesses } from './agent-processes.ts'
import { preciseCpuMsOf } from './managers.ts'
import { median, row, type Row } from './rows.ts'

const AGENTS = 10
const SERVICES = 50
const OWN_REPLICAS = 2
const CHANGES = 15
/** Long enough for both halves of a change, even if a worker pauses for 500 ms after each. */
const PERIOD_MS = 1_100
/** A worker that needs less CPU time in a period has caught up. */
const QUIET_MS = 30
const SETUP_LIMIT_MS = 300_000

export interface RemoteTaskOptions {
  /** The numbers of remote tasks that the worker already knows, in ascending order. */
  readonly knownTasks: readonly number[]
  readonly networks: number
  /** Whether every third service has an HTTP route. The changes then concern only these services. */
  readonly hasRoutes: boolean
  /** The directory of the build to compare with. */
  readonly earlierBuild: string | undefined
}

const forAll = (length: number, action: (index: number) => Promise<void>): Promise<unknown> =>
  Promise.all(Array.from({ length }, (_, index) => action(index)))

async function call(manager: TestHost, method: string, path: string, request?: object): Promise<unknown> {
  const { status, body } = await manager.api(method, path, request)
  if (status >= 300) throw new Error(JSON.stringify(body))
  return body
}

function toSpec(Name: string, network: number, Replicas: number, constraints: readonly string[]): object {
  const TaskTemplate = {
    ContainerSpec: { Image: 'demo:1', Healthcheck: { Test: ['NONE'] } },
    Networks: [{ Target: `net${network}` }],
    Placement: { Constraints: constraints },
  }
  return { Name, Mode: { Replicated: { Replicas } }, TaskTemplate }
}

async function createServices({ hosts }: TestCluster, { networks, hasRoutes }: RemoteTaskOptions): Promise<void> {
  const [manager, ...workers] = hosts as [TestHost, ...TestHost[]]
  if (hasRoutes) {
    const command = ['-H', `unix://${manager.socket}`, 'http', 'enable']
    const { status, stderr } = await runCommand(join(manager.product, 'bin/essaim'), command)
    assert.equal(status, 0, stderr)
  }
  await forAll(networks, async (network) => {
    const IPAM = { Config: [{ Subnet: `10.${100 + network}.0.0/16` }] }
    await call(manager, 'POST', '/networks/create', { Name: `net${network}`, Driver: 'overlay', IPAM })
    for (const { name } of workers) {
      const spec = toSpec(`${name}-${network}`, network, OWN_REPLICAS, [`node.hostname==${name}`])
      await call(manager, 'POST', '/services/create', spec)
    }
  })
  const onAgents = hosts.map(({ name }) => `node.hostname!=${name}`)
  await forAll(SERVICES, async (service) => {
    const route = {
      [`traefik.http.routers.r${service}.rule`]: `Host(\`r${service}.test\`)`,
      [`traefik.http.services.r${service}.loadbalancer.server.port`]: '80',
    }
    const spec = toSpec(`app${service}`, service % networks, 0, onAgents)
    await call(manager, 'POST', '/services/create', { ...spec, Labels: hasRoutes && service % 3 === 0 ? route : {} })
  })
}

async function scale(manager: TestHost, service: number, Replicas: number): Promise<void> {
  const { ID, Version, Spec } = (await call(manager, 'GET', `/services/app${service}`)) as Service
  const scaled = { ...Spec, Mode: { Replicated: { Replicas } } }
  await call(manager, 'POST', `/services/${ID}/update?version=${Version.Index}`, scaled)
}

/** Waits until the kernel of each worker knows this number of addresses on the services' overlays. */
async function untilKnown(workers: readonly TestHost[], count: number): Promise<void> {
  const command = ['sh', '-c', 'ip neighbour show nud permanent | grep "^10\\.1..\\." | wc -l']
  for (const { name, host } of workers)
    await eventually(
      `${count} tasks on ${name}`,
      async () => {
        assert.equal(Number(await host.run(command)), count)
        return true
      },
      SETUP_LIMIT_MS,
    )
}

/** Returns the median CPU time of each process, in periods that begin with `action`. */
async function measureCpuMs(
  pids: readonly number[],
  periods: number,
  action?: (period: number) => Promise<void>,
): Promise<readonly number[]> {
  const used: (readonly number[])[] = []
  for (let period = 0; period < periods; period += 1) {
    const before = pids.map(preciseCpuMsOf)
    await Promise.all([action?.(period), sleep(PERIOD_MS)])
    used.push(pids.map((pid, at) => preciseCpuMsOf(pid) - before[at]!))
  }
  return pids.map((_, at) => median(used.map((ofPeriod) => ofPeriod[at]!)))
}

async function measure({ hosts }: TestCluster, agents: AgentProcesses, networks: number, known: number): Promise<Row> {
  const [manager, ...workers] = hosts as [TestHost, ...TestHost[]]
  const pids = await Promise.all(workers.map((worker) => worker.daemonPid()))
  const replicas = Math.ceil(known / SERVICES)
  const remoteTasks = replicas * SERVICES
  const allTasks = remoteTasks + workers.length * networks * OWN_REPLICAS
  await forAll(SERVICES, (service) => scale(manager, service, replicas))
  await agents.running(remoteTasks)
  await untilKnown(workers, allTasks)
  await eventually('the workers to be quiet', async () => Math.max(...(await measureCpuMs(pids, 1))) < QUIET_MS)
  const idleMs = await measureCpuMs(pids, CHANGES)
  const busyMs = await measureCpuMs(pids, CHANGES, (change) => scale(manager, 3 * change, replicas + 1))
  await untilKnown(workers, allTasks + CHANGES)
  const [ours, earlier] = busyMs.map((each, at) => each - idleMs[at]!)
  return row(`CPU of a worker for one remote task, with ${remoteTasks} known`, ours!, 'ms', earlier)
}

/** Returns one row for each number of known tasks. */
export async function measureRemoteTask(options: RemoteTaskOptions): Promise<readonly Row[]> {
  const { earlierBuild } = options
  const hosts = earlierBuild === undefined ? ['m1', 'w1'] : ['m1', 'w1', 'w2']
  await using cluster = await TestCluster.start({ name: 'bremote', hosts, product: earlierBuild ?? PRODUCT })
  const manager = cluster.host('m1')
  const worker = cluster.host('w1')
  if (earlierBuild !== undefined) {
    await worker.host.kill()
    worker.product = PRODUCT
    await cluster.startAgain(worker)
  }
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('demo:1', cluster.hosts.slice(1))])
  const token = await manager.docker('swarm', 'join-token', '--quiet', 'worker')
  const agents = new AgentProcesses(token, AGENTS, ['127.0.0.1:2377'], manager.host.enter([process.execPath]))
  try {
    await createServices(cluster, options)
    await agents.joined()
    await agents.connect()
    const rows: Row[] = []
    for (const known of options.knownTasks) rows.push(await measure(cluster, agents, options.networks, known))
    return rows
  } finally {
    agents.kill()
  }
}
