/**
 * The only manager loses power, and its tasks end. The other nodes detect this by themselves, and send no traffic to a
 * dead address.
 */
// Runs alone: other clusters would delay the heartbeats on which a failover depends.
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { nodeIdOf, settledTasks } from '../kit/service-tasks.ts'

const IMAGE = 'lostmanager:1'
const PORT = 8080
/** Enough calls to reach each of three tasks. */
const CALLS = 12
/** A host firewall that admits only traffic for managers and VXLAN. */
const WALL =
  'table inet wall { chain in { type filter hook input priority 0; policy drop; iif lo accept; ct state established,related accept; tcp dport 2377 accept; udp dport 4789 accept; }; }'

let cluster: TestCluster
let manager: TestHost
let workers: readonly TestHost[]
/** Host names by node id. */
let names: ReadonlyMap<string, string>

before(async () => {
  cluster = await TestCluster.start({ name: 'e2lost', prefix: '198.18.75', hosts: ['m1', 'w1', 'w2'] })
  ;[manager, ...workers] = cluster.hosts as [TestHost, TestHost, TestHost]
  await cluster.formSwarm(['m1'])
  await cluster.importDemoImage(IMAGE)
  names = new Map(await Promise.all(cluster.hosts.map(async (host) => [await nodeIdOf(host), host.name] as const)))
  await manager.docker(
    'service',
    'create',
    '--detach',
    '--name',
    'web',
    '--mode',
    'global',
    '--publish',
    `${PORT}:80`,
    '--env',
    'NODE={{.Node.ID}}',
    IMAGE,
  )
  await settledTasks(manager, 'web', cluster.hosts.length)
  await Promise.all(cluster.hosts.map((host) => host.host.run(['nft', WALL])))
})
after(async () => cluster[Symbol.asyncDispose]())

/** Returns the names of the nodes whose tasks respond on the host's published port. Rejects if a call fails. */
async function responding(host: TestHost): Promise<readonly string[]> {
  const found = new Set<string>()
  for (let call = 0; call < CALLS; call += 1) {
    const [, nodeId = ''] = /on node (\w+)/.exec(await cluster.curl(`http://${host.address}:${PORT}/`)) ?? []
    found.add(names.get(nodeId) ?? nodeId)
  }
  return [...found].sort()
}

async function untilRespondingEverywhere(hosts: readonly TestHost[], expected: readonly string[]): Promise<void> {
  for (const host of hosts) {
    await eventually(
      `${expected.join(' and ')} to respond through ${host.name}, and nobody to be kept waiting`,
      async () => {
        assert.deepEqual(await responding(host), expected)
        return true
      },
    )
  }
}

test("without any manager, nodes remove a lost node's tasks from their load balancers until it returns", async (t) => {
  await untilRespondingEverywhere(cluster.hosts, ['m1', 'w1', 'w2'])
  // Cut the link first, as in a power failure. Otherwise the kernel would close the connections of killed processes.
  await manager.host.setLink(false)
  await manager.host.kill()
  const killedAtMs = Date.now()
  // Some of these calls first try the dead task.
  const patient = Array.from({ length: CALLS }, () =>
    cluster.curl(`http://${workers[0]?.address ?? ''}:${PORT}/`, '--max-time', '60'),
  )
  await untilRespondingEverywhere(workers, ['w1', 'w2'])
  t.diagnostic(`nobody sent there ${Date.now() - killedAtMs} ms after the death`)
  for (const response of await Promise.all(patient)) assert.match(response, /serves client/)
  t.diagnostic(`all waiting clients got a response ${Date.now() - killedAtMs} ms after the death`)
  await cluster.startAgain(manager)
  await settledTasks(manager, 'web', cluster.hosts.length)
  await untilRespondingEverywhere(cluster.hosts, ['m1', 'w1', 'w2'])
})

test('a node that finds the returned manager later than the others keeps its task', async () => {
  const late = cluster.host('w2')
  const container = await late.docker('ps', '--quiet')
  await manager.host.kill()
  await late.host.setLink(false)
  await cluster.startAgain(manager)
  const listStates = (): Promise<string> => manager.docker('node', 'ls', '--format', '{{.Hostname}} {{.Status}}')
  await eventually('the manager to miss w2', async () => (await listStates()).includes('w2 Unknown'))
  // A silent node is usually down by then.
  await manager.host.run(['sleep', '3'])
  await late.host.setLink(true)
  await eventually('w2 to return', async () => (await listStates()).includes('w2 Ready'))
  await settledTasks(manager, 'web', cluster.hosts.length)
  assert.equal(await late.docker('ps', '--quiet'), container)
})
