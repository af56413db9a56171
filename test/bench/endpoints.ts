/**
 * Measures what one change in a large cluster costs a worker that has no part in it.
 *
 *     npm run bench -- endpoints [--json] [--endpoints 400,4000] [--changes 9]
 *
 * The manager and one worker are real. The worker has two containers on each of ten overlays. All other tasks belong to
 * 50 services on these overlays, and run on simulated agents (kit/fleet.ts). A change starts one more task there. The
 * worker hears of it twice: when the task has an address, and when it serves.
 *
 * CPU time is that of the worker's essaimd, with all threads, in the 1.1 s after a change.
 * The median leaves out the audit, which runs every 30 s.
 */
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import type { Service } from '../../src/shared/api-types/swarm.ts'
import { eventually, TestCluster } from '../kit/cluster.ts'
import { AgentProcesses } from './kit/agent-processes.ts'
import { preciseCpuMsOf } from './kit/managers.ts'
import { median, print, row, type Row } from './kit/rows.ts'

const { values: options } = parseArgs({
  options: {
    json: { type: 'boolean' },
    endpoints: { type: 'string', default: '400,4000' },
    changes: { type: 'string', default: '9' },
  },
})
const AGENTS = 10
const NETWORKS = 10
const SERVICES = 50
const OWN_REPLICAS = 2
/** Long enough for both halves of a change, each with the worker's longest pause. */
const PERIOD_MS = 1_100
/** A worker that needs less CPU time in a period has caught up. */
const QUIET_MS = 30

await using cluster = await TestCluster.start({ name: 'bendp', prefix: '198.18.152', hosts: ['m1', 'w1'] })
const manager = cluster.host('m1')
const worker = cluster.host('w1')
await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('demo:1', [worker])])
const pid = await worker.daemonPid()

const forAll = (length: number, action: (index: number) => Promise<void>): Promise<unknown> =>
  Promise.all(Array.from({ length }, (_, index) => action(index)))

async function call(method: string, path: string, request?: object): Promise<unknown> {
  const { status, body } = await manager.api(method, path, request)
  if (status >= 300) throw new Error(JSON.stringify(body))
  return body
}

async function createService(Name: string, network: number, Replicas: number, constraint: string): Promise<void> {
  const TaskTemplate = {
    ContainerSpec: { Image: 'demo:1', Healthcheck: { Test: ['NONE'] } },
    Networks: [{ Target: `net${network}` }],
    Placement: { Constraints: ['node.role==worker', constraint] },
  }
  await call('POST', '/services/create', { Name, Mode: { Replicated: { Replicas } }, TaskTemplate })
}

async function scale(service: number, Replicas: number): Promise<void> {
  const { ID, Version, Spec } = (await call('GET', `/services/app${service}`)) as Service
  await call('POST', `/services/${ID}/update?version=${Version.Index}`, { ...Spec, Mode: { Replicated: { Replicas } } })
}

/** Waits until the worker's kernel knows the way to this number of tasks on other nodes. */
async function awaitEndpoints(count: number): Promise<void> {
  await eventually(`${count} endpoints on the worker`, async () => {
    const found = await worker.host.run(['sh', '-c', 'bridge fdb show | grep " dst " | wc -l'])
    return Number(found) === count
  })
}

/** Returns the median CPU time of periods that begin with `action`. */
async function measureCpuMs(periods: number, action?: (period: number) => Promise<void>): Promise<number> {
  const used: number[] = []
  for (let period = 0; period < periods; period += 1) {
    const before = preciseCpuMsOf(pid)
    await Promise.all([action?.(period), sleep(PERIOD_MS)])
    used.push(preciseCpuMsOf(pid) - before)
  }
  return median(used)
}

async function measure(agents: AgentProcesses, replicas: number): Promise<readonly Row[]> {
  const endpoints = replicas * SERVICES
  const changes = Number(options.changes)
  await forAll(SERVICES, (service) => scale(service, replicas))
  await agents.running(endpoints)
  await awaitEndpoints(endpoints)
  await eventually('the worker to be quiet', async () => (await measureCpuMs(1)) < QUIET_MS)
  const changingMs = await measureCpuMs(changes, (service) => scale(service, replicas + 1))
  await awaitEndpoints(endpoints + changes)
  return [row(`${endpoints} endpoints: CPU for a task that starts elsewhere`, changingMs, 'ms')]
}

const token = await manager.docker('swarm', 'join-token', '--quiet', 'worker')
const agents = new AgentProcesses(token, AGENTS, ['127.0.0.1:2377'], manager.host.enter([process.execPath]))
try {
  await forAll(NETWORKS, async (network) => {
    const IPAM = { Config: [{ Subnet: `10.${100 + network}.0.0/16` }] }
    await call('POST', '/networks/create', { Name: `net${network}`, Driver: 'overlay', IPAM })
    await createService(`own${network}`, network, OWN_REPLICAS, 'node.hostname==w1')
  })
  await forAll(SERVICES, (service) => createService(`app${service}`, service % NETWORKS, 0, 'node.hostname!=w1'))
  await agents.joined()
  await agents.connect()
  await eventually("the worker's containers", async () => {
    const ids = await worker.docker('ps', '--quiet')
    return ids.split('\n').length === NETWORKS * OWN_REPLICAS
  })
  const rows: Row[] = []
  for (const size of options.endpoints.split(','))
    rows.push(...(await measure(agents, Math.ceil(Number(size) / SERVICES))))
  print(rows)
} finally {
  agents.kill()
}
