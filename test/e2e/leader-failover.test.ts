/** The leader's process or machine fails. The other managers continue, and no acknowledged write is lost. */
// Runs alone: other clusters would delay the heartbeats on which a failover depends.
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { TestCluster, eventually, type TestHost } from '../kit/cluster.ts'
import { ConfigWriter, configNames } from '../kit/config-writer.ts'
import { killManager, leaderAmong, logLines, managerState } from '../kit/manager-state.ts'
import { nodeIdOf, settledTasks, type ListedTask } from '../kit/service-tasks.ts'

const IMAGE = 'failover:1'
/** Enough writes that a bug would lose at least one. */
const WRITES_BEFORE = 20
const WRITES_AFTER = 20

let cluster: TestCluster
let managers: readonly TestHost[]

before(async () => {
  cluster = await TestCluster.start({ name: 'e2fail', prefix: '198.18.61', hosts: ['m1', 'm2', 'm3', 'w1'] })
  managers = ['m1', 'm2', 'm3'].map((name) => cluster.host(name))
  await cluster.formSwarm(['m1', 'm2', 'm3'])
  await cluster.importDemoImage(IMAGE)
  await cluster
    .host('m1')
    .docker('service', 'create', '--detach', '--name', 'web', '--replicas', '4', '--publish', '8080:80', IMAGE)
  await settledTasks(cluster.host('m1'), 'web', 4)
})
after(async () => cluster[Symbol.asyncDispose]())

test('a service finds its image by name although only another manager has it', async () => {
  const asked = cluster.host('m1')
  const builder = cluster.host('m2')
  await builder.docker('run', '--name=source', IMAGE, 'true')
  await builder.docker('commit', 'source', 'built:1')
  await builder.docker('rm', 'source')
  const flags = ['--detach', '--name=built', '--constraint=node.role==worker']
  assert.equal((await asked.tryDocker('service', 'create', ...flags, 'built:1', 'sleep', '600')).stderr, '')
  await settledTasks(asked, 'built', 1)
  await asked.docker('service', 'rm', 'built')
})

test('kill -9 of the leading manager process: writes resume, none that was acknowledged is lost, no task restarts', async () => {
  const leader = await leaderAmong(managers)
  const others = managers.filter((host) => host !== leader)
  const bystander = firstOf(others)
  const tasksBefore = identities(await settledTasks(bystander, 'web', 4))
  const served = await sessions(cluster.hosts)
  const { raftTerm, pid } = await managerState(leader)
  const writers = others.map((host) => new ConfigWriter(host, `${host.name}-a-`))
  await written(writers, WRITES_BEFORE)

  await killManager(leader)

  const atDeath = writers.map(({ acknowledged }) => acknowledged.length)
  await eventually('writes after the death of the leader', async () =>
    writers.every(({ acknowledged }, at) => acknowledged.length >= (atDeath[at] ?? 0) + WRITES_AFTER),
  )
  await assertKept(others, writers)
  const successor = await leaderAmong(others)
  assert.ok((await managerState(successor)).raftTerm > raftTerm)
  await assertSessions(served, leader)
  // essaimd restarts the manager, which rejoins and catches up.
  await eventually('the killed manager to be back', async () => {
    const state = await managerState(leader)
    return state.pid !== pid && state.leaderNodeId !== ''
  })
  await assertKept([leader], writers)
  const tasksAfter = identities(await settledTasks(leader, 'web', 4))
  assert.deepEqual(tasksAfter, tasksBefore, JSON.stringify((await leader.api('GET', '/history')).body))
})

test('the machine of the leader dies: writes resume, none that was acknowledged is lost, its tasks run elsewhere', async () => {
  const leader = await leaderAmong(managers)
  const leaderId = await nodeIdOf(leader)
  const others = managers.filter((host) => host !== leader)
  const bystander = firstOf(others)
  const tasksBefore = await settledTasks(bystander, 'web', 4)
  const writers = managers.map((host) => new ConfigWriter(host, `${host.name}-b-`))
  await written(writers, WRITES_BEFORE)

  await leader.host.kill()

  const surviving = writers.filter((_, at) => managers[at] !== leader)
  const atDeath = surviving.map(({ acknowledged }) => acknowledged.length)
  await eventually('writes after the death of the machine', async () =>
    surviving.every(({ acknowledged }, at) => acknowledged.length >= (atDeath[at] ?? 0) + WRITES_AFTER),
  )
  await assertKept(others, writers)
  await eventually('the dead manager to be seen as unreachable', async () => {
    const nodes = await bystander.docker('node', 'ls', '--format', '{{.ID}} {{.Status}} {{.ManagerStatus}}')
    if (!nodes.includes(`${leaderId} Down Unreachable`)) throw new Error(`${leaderId}: ${nodes}`)
    return true
  })
  const tasksAfter = identities(await settledTasks(bystander, 'web', 4))
  for (const task of tasksBefore) {
    const [identity] = identities([task])
    assert.equal(
      tasksAfter.includes(identity ?? ''),
      task.NodeID !== leaderId,
      `task ${task.ID} on ${task.NodeID}, the dead node is ${leaderId}`,
    )
  }
  assert.match(await cluster.curl(`http://${bystander.address}:8080/cgi-bin/index.cgi`), /serves client/)
})

test('without a quorum, changes are refused and tasks keep running; nothing is lost when it returns', async () => {
  const up = await Promise.all(managers.map(async (host) => ((await host.ping()) ? [host] : [])))
  const [last, other] = up.flat() as [TestHost, TestHost]
  const tasks = identities(await settledTasks(last, 'web', 4))
  await other.host.setLink(false)

  const change = (name: string): Promise<{ readonly status: number; readonly stderr: string }> =>
    last.tryDocker('config', 'create', name, '/etc/hostname')
  await eventually('the refusal', async () => /The swarm does not have a leader/.test((await change('late')).stderr))
  for (const host of [last, cluster.host('w1')]) {
    await eventually(`a response of ${host.name}`, async () =>
      /serves client/.test(await cluster.curl(`http://${host.address}:8080/cgi-bin/index.cgi`)),
    )
  }

  await other.host.setLink(true)
  await eventually('a change', async () => (await change('after')).status === 0)
  assert.deepEqual(identities(await settledTasks(last, 'web', 4)), tasks)
})

/** Returns each task with its container and process id. A restart changes one of them. */
function identities(tasks: readonly ListedTask[]): readonly string[] {
  return tasks.map(
    ({ ID, NodeID, Status }) =>
      `${ID} on ${NodeID}: ${Status.ContainerStatus?.ContainerID ?? ''} ${Status.ContainerStatus?.PID ?? 0}`,
  )
}

async function written(writers: readonly ConfigWriter[], count: number): Promise<void> {
  await eventually(`${count} writes`, async () => {
    if (writers.some(({ acknowledged }) => acknowledged.length < count))
      throw new Error(writers.map(({ refusals }) => refusals.at(-1)).join('; '))
    return true
  })
}

async function assertKept(hosts: readonly TestHost[], writers: readonly ConfigWriter[]): Promise<void> {
  const acknowledged = (await Promise.all(writers.map((writer) => writer.stop()))).flat()
  for (const host of hosts) {
    const names = await configNames(host)
    assert.equal(new Set(names).size, names.length, 'a config exists twice')
    const present = new Set(names)
    assert.deepEqual(
      acknowledged.filter((name) => !present.has(name)),
      [],
      `acknowledged, and missing on ${host.name}`,
    )
  }
}

interface Session {
  readonly host: TestHost
  /** Address of the manager that has the session. */
  readonly manager: unknown
  /** Number of sessions since essaimd started. */
  readonly count: number
}

const sessionLines = (host: TestHost): readonly { readonly [fact: string]: unknown }[] =>
  logLines(host).filter(({ msg }) => msg === 'session with a manager opened')

async function sessions(hosts: readonly TestHost[]): Promise<readonly Session[]> {
  return hosts.map((host) => {
    const lines = sessionLines(host)
    return { host, manager: lines.at(-1)?.['manager'], count: lines.length }
  })
}

/** Asserts that only the agents of the dead manager have new sessions. */
async function assertSessions(earlier: readonly Session[], dead: TestHost): Promise<void> {
  const deadAddress = `${dead.address}:2377`
  for (const { host, manager, count } of earlier) {
    if (manager !== deadAddress) {
      assert.equal(
        sessionLines(host).length,
        count,
        `the session of ${host.name} with ${String(manager)} was disturbed`,
      )
      continue
    }
    const next = await eventually(`a new session of ${host.name}`, async () =>
      sessionLines(host).length > count ? sessionLines(host)[count] : undefined,
    )
    assert.notEqual(next['manager'], deadAddress)
  }
}

function firstOf(hosts: readonly TestHost[]): TestHost {
  const [first] = hosts
  if (first === undefined) throw new Error('no host')
  return first
}
