/**
 * Two of five managers, including the leader, fail at the same time in several ways. Writes continue, and the history
 * stays linearizable.
 */
// Runs alone: other clusters would delay the heartbeats on which a failover depends.
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { HistoryClients } from '../kit/history-clients.ts'
import { leaderAmong, managerState } from '../kit/manager-state.ts'

const HOSTS = ['m1', 'm2', 'm3', 'm4', 'm5']
/** Timeout for elections and starting managers on a busy machine. */
const TIMEOUT_MS = 90_000

let cluster: TestCluster
let clients: HistoryClients

before(async () => {
  cluster = await TestCluster.start({ name: 'e2two5', prefix: '198.18.74', hosts: HOSTS })
  await cluster.formSwarm(HOSTS)
  clients = new HistoryClients(cluster.hosts)
})
after(async () => cluster[Symbol.asyncDispose]())

/**
 * Waits until all five managers follow one leader. Then fails the leader and one follower, and checks that the others
 * serve.
 */
async function loseTwo(
  lose: (host: TestHost, managerPid: number) => void | Promise<void>,
  giveBack: (host: TestHost, managerPid: number) => void | Promise<void>,
): Promise<void> {
  const states = await eventually(
    'all five to follow one leader',
    async () => {
      const found = await Promise.all(cluster.hosts.map(async (host) => ({ host, ...(await managerState(host)) })))
      const leaders = new Set(found.map(({ leaderNodeId }) => leaderNodeId))
      return leaders.size === 1 && !leaders.has('') && found.toSorted((a, b) => Number(b.leader) - Number(a.leader))
    },
    TIMEOUT_MS,
  )
  const lost = states.slice(0, 2)
  const staying = states.slice(2)
  try {
    for (const { host, pid } of lost) await lose(host, pid)
    await leaderAmong(staying.map(({ host }) => host))
    await clients.progress(10)
  } finally {
    for (const { host, pid } of lost) await giveBack(host, pid)
  }
}

test('the cluster keeps working when two of five managers are killed with kill -9', () =>
  loseTwo(
    (_host, pid) => void process.kill(pid, 'SIGKILL'),
    () => undefined,
  ))

test('the cluster keeps working when two of five managers are paused with SIGSTOP', () =>
  loseTwo(
    (_host, pid) => void process.kill(pid, 'SIGSTOP'),
    (_host, pid) => void process.kill(pid, 'SIGCONT'),
  ))

test('the cluster keeps working when two of five managers are cut off from the network', () =>
  loseTwo(
    ({ host }) => host.setLink(false),
    ({ host }) => host.setLink(true),
  ))

test('the history of all clients is linearizable', async () => {
  await clients.stop()
  assert.ok(clients.acknowledged > 30)
  assert.ok(clients.history.observations.length > 10)
  assert.deepEqual(clients.history.violations().slice(0, 10), [])
})
