/** The history that clients see through three managers stays linearizable when processes, links and disks fail. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { TestCluster, eventually, type TestHost } from '../kit/cluster.ts'
import { HistoryClients } from '../kit/history-clients.ts'
import { killManager, leaderAmong, logLines, managerLogFile, managerState } from '../kit/manager-state.ts'

/** Size of one manager's disk for the log. It holds a few segments of 16 MiB. */
const SMALL_DISK_MIB = 64
/** Longer than an election. */
const AWAY_MS = 3_000
/** About 40 of these fill a segment. */
const LARGE = Buffer.alloc(480_000, 65).toString('base64')
const HOSTS = ['m1', 'm2', 'm3']

let cluster: TestCluster
let clients: HistoryClients

before(async () => {
  cluster = await TestCluster.start({ name: 'e2lin', prefix: '198.18.88', hosts: HOSTS })
  const small = cluster.host('m3')
  const directory = `${small.dataRoot}/swarm/raft`
  await small.host.run(['mkdir', '-p', directory])
  await small.host.run(['mount', '-t', 'tmpfs', '-o', `size=${SMALL_DISK_MIB}m,mode=0700`, 'essaim-small', directory])
  await cluster.formSwarm(HOSTS)
  clients = new HistoryClients(cluster.hosts)
})
after(async () => cluster[Symbol.asyncDispose]())

async function others(leader: TestHost): Promise<readonly TestHost[]> {
  return cluster.hosts.filter((host) => host !== leader)
}

test('clients keep working under this fault: kill -9 of the leading manager', async () => {
  await clients.progress(10)
  const leader = await leaderAmong(cluster.hosts)
  await killManager(leader)
  await leaderAmong(await others(leader))
  await clients.progress(20)
  await eventually('the killed manager to be back', async () => (await managerState(leader)).leaderNodeId !== '')
})

test('clients keep working under this fault: SIGSTOP and SIGCONT of the leading manager', async () => {
  const leader = await leaderAmong(cluster.hosts)
  const { pid } = await managerState(leader)
  process.kill(pid, 'SIGSTOP')
  try {
    await leaderAmong(await others(leader))
    await clients.progress(5)
    await delay(AWAY_MS)
  } finally {
    process.kill(pid, 'SIGCONT')
  }
  await clients.progress(20)
})

test('clients keep working under this fault: the link of the leader is cut', async () => {
  const leader = await leaderAmong(cluster.hosts)
  await leader.host.setLink(false)
  try {
    await leaderAmong(await others(leader))
    await clients.progress(5)
    await delay(AWAY_MS)
  } finally {
    await leader.host.setLink(true)
  }
  await clients.progress(20)
})

test('clients keep working under this fault: the disk of a manager is full, and has free space again', async () => {
  const small = cluster.host('m3')
  const said = (words: string): boolean => logLines(small, managerLogFile(small)).some(({ msg }) => msg.includes(words))
  const ballast = `${small.dataRoot}/swarm/raft/ballast`
  await small.host.run(['sh', '-c', `cat /dev/zero > ${ballast} 2> /dev/null || true`])
  for (let number = 0; number < 200 && !said('raft log is full'); number += 1) {
    const { status, body } = await small.api('POST', '/configs/create', {
      Name: `large-${number}`,
      Labels: {},
      Data: LARGE,
    })
    if (status === 201) await small.api('DELETE', `/configs/${(body as { readonly ID: string }).ID}`)
  }
  assert.ok(said('raft log is full'), 'the manager never noticed')
  await leaderAmong(await others(small))
  await clients.progress(20)
  await clients.observe(small)
  await small.host.run(['rm', ballast])
  await eventually('the manager to write again', async () => said('has free space again'))
  await clients.progress(20)
})

test('the history of all clients is linearizable', async () => {
  await clients.stop()
  assert.ok(clients.acknowledged > 100)
  assert.ok(clients.history.observations.length > 50)
  assert.deepEqual(clients.history.violations().slice(0, 10), [])
})
