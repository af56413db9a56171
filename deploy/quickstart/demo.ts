/** The cluster of `quickstart.sh up`: five nodes with demo services. */
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { addressOf, ROOT, run, type Hosts, type Node } from './hosts.ts'
import { essaim, get, joinCluster } from './nodes.ts'
import { step } from './output.ts'

const FIRST: Node = { name: 'manager1', octet: 11 }
const MORE_MANAGERS: readonly Node[] = [
  { name: 'manager2', octet: 12 },
  { name: 'manager3', octet: 13 },
]
const WORKERS: readonly Node[] = [
  { name: 'worker1', octet: 21 },
  { name: 'worker2', octet: 22 },
]
export const DEMO_NODES = [FIRST, ...MORE_MANAGERS, ...WORKERS] as const

/** Each is deployed from deploy/examples/<name>.yaml. */
const STACKS = ['demo', 'counter', 'visitors']
/** Three web servers, the counter and the visitors. */
const TASKS = 5
const WEB_PORT = 8080
/** What the stacks serve, by their ports. The user is offered the first that leads to the cluster. */
export const DEMO_PAGES = new Map([
  [WEB_PORT, 'Open the demo, which says which task has served you'],
  [8081, 'Open the demo, which counts your visits'],
])
const SERVICE_DEADLINE_MS = 180_000

interface ServiceSummary {
  readonly ServiceStatus: { readonly RunningTasks: number }
}

export async function formCluster(hosts: Hosts): Promise<void> {
  step(`essaim swarm init --advertise-addr ${addressOf(FIRST)}`)
  await essaim(hosts, FIRST, 'swarm', 'init', '--advertise-addr', addressOf(FIRST))
  step('essaim swarm join on the other four')
  const joinAll = async (role: string, nodes: readonly Node[]): Promise<void> => {
    const token = await essaim(hosts, FIRST, 'swarm', 'join-token', '--quiet', role)
    // The cluster allows only one change of its managers at a time.
    for (const node of nodes) await joinCluster(hosts, node, FIRST, token)
  }
  await Promise.all([joinAll('manager', MORE_MANAGERS), joinAll('worker', WORKERS)])
}

export async function deployDemo(hosts: Hosts): Promise<void> {
  step('essaim http enable')
  await essaim(hosts, FIRST, 'http', 'enable')
  for (const stack of STACKS) {
    const file = `deploy/examples/${stack}.yaml`
    step(`deploying ${file}`)
    await essaim(hosts, FIRST, 'stack', 'deploy', '--compose-file', join(ROOT, file), stack)
  }
  await waitForServices(hosts)
}

/** Waits until all replicas run, and the port responds on every node. */
async function waitForServices(hosts: Hosts): Promise<void> {
  const deadline = performance.now() + SERVICE_DEADLINE_MS
  for (;;) {
    // This does not use the client, because starting a process every 0.1 s would slow down the service.
    const text = await get({ ...hosts.api(FIRST), path: '/services?status=true' })
    const services = JSON.parse(text ?? '[]') as readonly ServiceSummary[]
    if (services.reduce((sum, { ServiceStatus }) => sum + ServiceStatus.RunningTasks, 0) === TASKS) break
    if (performance.now() > deadline)
      throw new Error(
        `the service does not converge:\n${await essaim(hosts, FIRST, 'stack', 'ps', '--no-trunc', 'demo')}`,
      )
    await delay(100)
  }
  for (const node of DEMO_NODES) {
    while ((await visit(hosts, node)) === undefined) {
      if (performance.now() > deadline) throw new Error(`port ${WEB_PORT} of ${node.name} does not respond`)
      await delay(50)
    }
  }
}

/** Returns the page of the demo at a node's address. Calls it from that node if this machine has no route there. */
async function visit(hosts: Hosts, node: Node): Promise<string | undefined> {
  if (hosts.areReachable) return get({ host: addressOf(node), port: WEB_PORT, timeout: 2_000 })
  const url = `http://${addressOf(node)}:${WEB_PORT}/`
  return run(hosts.enter(node, ['curl', '--silent', '--fail', '--noproxy', '*', '--max-time', '2', url])).catch(
    () => undefined,
  )
}
