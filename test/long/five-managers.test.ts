/** Leadership, votes and admission of five managers, through every change that a user can make. */
// Runs alone: other clusters would delay the heartbeats on which a failover depends.
import assert from 'node:assert/strict'
import { cpSync, existsSync, readFileSync, rmSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { ConfigWriter, configNames } from '../kit/config-writer.ts'
import { killManager, leaderAmong, managerState } from '../kit/manager-state.ts'
import { nodeIdOf, settledTasks } from '../kit/service-tasks.ts'

const IMAGE = 'five:1'
const ROUNDS = Number(process.env['ESSAIM_TEST_ROUNDS'] ?? 20)
/** Timeout for elections, joins and starting daemons on a busy machine. */
const LONG = 120_000

let cluster: TestCluster
let hosts: readonly TestHost[]
const ids = new Map<TestHost, string>()

before(async () => {
  cluster = await TestCluster.start({ name: 'e2five', prefix: '198.18.73', hosts: ['m1', 'm2', 'm3', 'm4', 'm5'] })
  hosts = cluster.hosts
  await cluster.formSwarm(['m1', 'm2', 'm3', 'm4', 'm5'])
  for (const host of hosts) ids.set(host, await nodeIdOf(host))
  await votersAre(5)
  await cluster.importDemoImage(IMAGE)
  await hosts[0]?.docker('service', 'create', '--detach', '--name', 'web', '--replicas', '5', IMAGE)
  await settledTasks(first(hosts), 'web', 5, LONG)
})
after(async () => cluster[Symbol.asyncDispose]())

const idOf = (host: TestHost): string => ids.get(host) ?? ''

function first<T>(all: readonly T[]): T {
  const [found] = all
  if (found === undefined) throw new Error('nobody left')
  return found
}

/** Returns the hosts whose manager is serving. */
async function managers(among = hosts): Promise<readonly TestHost[]> {
  const serving = await Promise.all(
    among.map(async (host) => (await managerState(host).catch(() => undefined))?.leaderNodeId),
  )
  return among.filter((_, at) => (serving[at] ?? '') !== '')
}

function votersAre(count: number, among = hosts): Promise<true> {
  return eventually(
    `${count} voters`,
    async () => {
      const states = await Promise.all((await managers(among)).map((host) => managerState(host)))
      const seen = states.map(({ managerCount }) => managerCount)
      if (states.length !== count || seen.some((each) => each !== count))
        throw new Error(`${states.length} managers that see ${seen.join()}`)
      return true as const
    },
    LONG,
  )
}

const isWorker = (host: TestHost): Promise<boolean> =>
  eventually(
    `${host.name} to be a worker`,
    async () =>
      (await host.docker('info', '--format', '{{.Swarm.LocalNodeState}} {{.Swarm.ControlAvailable}}')) ===
      'active false',
    LONG,
  )

/** Retries, because the role manager may change the node between the client's read and its update. */
function promote(by: TestHost, host: TestHost): Promise<unknown> {
  return eventually(`${host.name} to be promoted`, async () => {
    const { status, stderr } = await by.tryDocker('node', 'promote', idOf(host))
    if (status !== 0 && !stderr.includes('update out of sequence')) throw new Error(stderr)
    return status === 0
  })
}

/** Writes through the managers that stay. The writes must succeed under any leader. */
class Writers {
  readonly #writers: readonly ConfigWriter[]

  constructor(through: readonly TestHost[], prefix: string) {
    this.#writers = through.map((host) => new ConfigWriter(host, `${prefix}-${host.name}-`))
  }

  goOn(): Promise<true> {
    const before = this.#writers.map(({ acknowledged }) => acknowledged.length)
    return eventually(
      'writes to go on',
      async () =>
        this.#writers.every(({ acknowledged }, at) => acknowledged.length >= (before[at] ?? 0) + 3) ||
        Promise.reject(new Error(this.#writers.map(({ refusals }) => refusals.at(-1)).join('; '))),
      LONG,
    )
  }

  async assertKept(on: TestHost): Promise<void> {
    const acknowledged = (await Promise.all(this.#writers.map((writer) => writer.stop()))).flat()
    const present = new Set(await configNames(on))
    assert.deepEqual(
      acknowledged.filter((name) => !present.has(name)),
      [],
    )
  }
}

/** Returns each task with its container and process id. A restart changes one of them. */
async function tasks(): Promise<readonly string[]> {
  const running = await settledTasks(first(await managers()), 'web', 5, LONG)
  return running.map(({ ID, NodeID, Status }) => `${ID} on ${NodeID}: ${String(Status.ContainerStatus?.PID)}`)
}

test(`${ROUNDS} rounds of demotion and promotion, the leader in every other one: writes continue, no task restarts`, async () => {
  const before = await tasks()
  for (let round = 0; round < ROUNDS; round += 1) {
    const leader = await leaderAmong(hosts)
    const others = hosts.filter((host) => host !== leader)
    const demoted = round % 2 === 0 ? leader : (others[round % others.length] ?? leader)
    const staying = hosts.filter((host) => host !== demoted)
    const by = staying[round % staying.length]
    const witness = staying[(round + 1) % staying.length]
    assert.ok(by && witness)
    const writers = new Writers([by, witness], `r${round}`)
    await writers.goOn()
    assert.match(await by.docker('node', 'demote', idOf(demoted)), /demoted in the swarm/)
    await writers.goOn()
    // In every fourth round, the node is promoted again before it has followed the demotion.
    if (round % 4 !== 3) {
      await isWorker(demoted)
      await votersAre(4, staying)
    }
    await promote(witness, demoted)
    await votersAre(5)
    await writers.goOn()
    await writers.assertKept(demoted)
  }
  assert.deepEqual(await tasks(), before)
})

test("operations that would lose the quorum are refused with Docker's messages", async () => {
  const [m1, m2, m3, m4, m5] = hosts as [TestHost, TestHost, TestHost, TestHost, TestHost]
  const leader = await leaderAmong(hosts)
  for (const [host, words] of [
    [m2, /is a cluster manager and is a member of the raft cluster\. It must be demoted to worker before removal/],
    [leader, /is a cluster manager and is a member of the raft cluster\. It must be demoted to worker before removal/],
  ] as const) {
    for (const flags of [[], ['--force']])
      assert.match((await m1.tryDocker('node', 'rm', ...flags, idOf(host))).stderr, words)
  }
  await m4.killDaemon('SIGKILL')
  await killManager(m4)
  await m5.killDaemon('SIGKILL')
  await killManager(m5)
  const by = await leaderAmong([m1, m2, m3])
  await eventually(
    'both to be missed',
    async () =>
      (await by.docker('node', 'ls', '--format', '{{.ManagerStatus}}'))
        .split('\n')
        .filter((status) => status === 'Unreachable').length === 2,
  )
  // Three of five managers run. After a demotion, two of four would be no majority.
  const refused = await by.tryDocker('node', 'demote', idOf(by === m1 ? m2 : m1))
  assert.notEqual(refused.status, 0)
  assert.match(refused.stderr, /can't remove member from the raft: this would result in a loss of quorum/)
  assert.match(
    (await by.tryDocker('swarm', 'leave')).stderr,
    /participating as a manager\. Removing this node leaves 2 managers out of 5\. Without a Raft quorum your swarm will be inaccessible/,
  )
  // A dead manager can be demoted.
  await by.docker('node', 'demote', idOf(m5))
  await eventually('four voters', async () => (await managerState(by)).managerCount === 4)
  await m4.startDaemon()
  await m5.startDaemon()
  await isWorker(m5)
  await promote(by, m5)
  await votersAre(5)
})

test('a dead manager is removed by force, and its old certificate opens nothing when it comes back', async () => {
  const leader = await leaderAmong(hosts)
  const [gone, by] = hosts.filter((host) => host !== leader) as [TestHost, TestHost]
  const goneId = idOf(gone)
  await gone.killDaemon('SIGKILL')
  await killManager(gone)
  await eventually(
    'it to be down',
    async () =>
      (await by.docker('node', 'ls', '--filter', `id=${goneId}`, '--format', '{{.Status}} {{.ManagerStatus}}')) ===
      'Down Unreachable',
  )
  await by.docker('node', 'rm', '--force', goneId)
  await votersAre(
    4,
    hosts.filter((host) => host !== gone),
  )
  const kept = join(gone.dataRoot, 'kept')
  cpSync(join(gone.dataRoot, 'swarm'), kept, { recursive: true })
  await gone.startDaemon()
  await eventually(
    'it to say that it was removed',
    async () => /removed/.test(await gone.docker('info', '--format', '{{.Swarm.LocalNodeState}}: {{.Swarm.Error}}')),
    LONG,
  )
  for (const port of [2377, 7946]) await assertRefused(by, port, join(kept, 'certificates'))
  assert.equal((await by.docker('node', 'ls', '-q')).includes(goneId), false)
  assert.equal((await managerState(by)).managerCount, 4)
  await gone.docker('swarm', 'leave', '--force')
  rmSync(kept, { recursive: true })
  await cluster.join(gone, by, await by.docker('swarm', 'join-token', '-q', 'manager'))
  ids.set(gone, await nodeIdOf(gone))
  assert.notEqual(idOf(gone), goneId)
  await votersAre(5)
})

/**
 * Uses the node's old certificate. The handshake succeeds because the root is the same, and the connection then closes
 * without a response.
 */
async function assertRefused(host: TestHost, port: number, certificates: string): Promise<void> {
  const at = (name: string): string => join(certificates, name)
  const args = [
    '--http2-prior-knowledge',
    '--cacert',
    at('swarm-root-ca.crt'),
    '--cert',
    at('swarm-node.crt'),
    '--key',
    at('swarm-node.key'),
  ]
  const call = [
    'curl',
    '--silent',
    '--insecure',
    '--max-time',
    '5',
    '--output',
    '-',
    '--dump-header',
    '-',
    ...args,
    '--request',
    'POST',
  ]
  const headers = [
    '--header',
    'content-type: application/grpc',
    '--header',
    'te: trailers',
    '--data-binary',
    '@/dev/null',
  ]
  const response = await cluster.network
    .runOutside([...call, ...headers, `https://${host.address}:${String(port)}/essaim.v1.Control/ListNodes`])
    .catch((error: unknown) => String(error))
  assert.doesNotMatch(response, /grpc-status: 0/)
}

test('a leader that leaves transfers the leadership first, and writes continue', async (t) => {
  const leader = await leaderAmong(hosts)
  const others = hosts.filter((host) => host !== leader)
  const { raftTerm } = await managerState(leader)
  const writers = new Writers(others.slice(0, 2), 'leave')
  await writers.goOn()
  await leader.docker('swarm', 'leave', '--force')
  await writers.goOn()
  await votersAre(4, others)
  const next = await leaderAmong(others)
  t.diagnostic(`term ${raftTerm} before, ${(await managerState(next)).raftTerm} after`)
  // The leadership was transferred, so there was only one election.
  assert.equal((await managerState(next)).raftTerm, raftTerm + 1)
  await writers.assertKept(next)
  await next.docker('node', 'rm', '--force', idOf(leader))
  await cluster.join(leader, next, await next.docker('swarm', 'join-token', '-q', 'manager'))
  ids.set(leader, await nodeIdOf(leader))
  await votersAre(5)
})

test('the cluster is recovered from each survivor in turn, with its services, tokens and nodes', async () => {
  const [m1] = hosts as [TestHost]
  const seen = async (host: TestHost): Promise<readonly string[]> =>
    Promise.all([
      host.docker('service', 'ls', '--format', '{{.ID}} {{.Name}}'),
      host.docker('swarm', 'join-token', '-q', 'worker'),
      host.docker('swarm', 'join-token', '-q', 'manager'),
      host.docker('node', 'ls', '-q').then((all) => all.split('\n').sort().join()),
      host.docker('config', 'ls', '-q').then((all) => String(all.split('\n').length)),
    ])
  const before = await seen(m1)
  for (const survivor of hosts) {
    const others = hosts.filter((host) => host !== survivor)
    for (const host of others) {
      await host.killDaemon('SIGKILL')
      await killManager(host)
    }
    await survivor.docker('swarm', 'init', '--force-new-cluster')
    assert.deepEqual(await seen(survivor), before, `from ${survivor.name}`)
    assert.equal((await managerState(survivor)).managerCount, 1)
    for (const host of others) await host.startDaemon()
    for (const host of others) await isWorker(host)
    for (const host of others) await promote(survivor, host)
    await votersAre(5)
  }
  await settledTasks(m1, 'web', 5, LONG)
  assert.equal(
    existsSync(`${m1.dataRoot}/manager.log`) &&
      readFileSync(`${m1.dataRoot}/manager.log`, 'utf8').includes('manager exits'),
    false,
  )
})
