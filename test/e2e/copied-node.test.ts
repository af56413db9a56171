/** Two machines with the same data root: only one of them takes part in the cluster. */
import assert from 'node:assert/strict'
import { cpSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'

let cluster: TestCluster
let m1: TestHost, m2: TestHost, m3: TestHost, w1: TestHost, copy: TestHost

before(async () => {
  cluster = await TestCluster.start({ name: 'copied', hosts: ['m1', 'm2', 'm3', 'w1', 'copy'] })
  w1 = cluster.host('w1')
  m1 = cluster.host('m1')
  m2 = cluster.host('m2')
  m3 = cluster.host('m3')
  copy = cluster.host('copy')
  await m1.docker('swarm', 'init', '--advertise-addr', m1.address)
  const token = await m1.docker('swarm', 'join-token', '--quiet', 'manager')
  // m2 has a fixed address, and m3 follows its interface.
  await cluster.join(m2, m1, token)
  await m3.docker('swarm', 'join', '--advertise-addr', 'eth0', '--token', token, m1.address)
  await managersAre(m1, m2, m3)
})
after(() => cluster[Symbol.asyncDispose]())

async function managersAre(...hosts: readonly TestHost[]): Promise<void> {
  const format = '{{.ManagerStatus.Addr}} {{.ManagerStatus.Reachability}} {{.Status.State}}'
  await eventually('the managers', async () => {
    const listed = await m1.docker('node', 'inspect', '--format', format, ...hosts.map(({ name }) => name))
    assert.equal(listed, hosts.map(({ address }) => `${address}:2377 reachable ready`).join('\n'))
    return true
  })
}

/** Leaves both daemons stopped. */
async function copyDisk(original: TestHost): Promise<void> {
  await Promise.all([original.killDaemon('SIGTERM'), copy.killDaemon('SIGTERM')])
  cpSync(join(original.dataRoot, 'swarm'), join(copy.dataRoot, 'swarm'), { recursive: true })
}

async function stepsBack(host: TestHost, other: TestHost): Promise<void> {
  const expected = `another machine has the identity of this node, at ${other.address},`
  await eventually(`${host.name} to step back`, async () =>
    (await host.docker('info', '--format', '{{.Swarm.Error}}')).startsWith(expected),
  )
  assert.ok((await host.tryDocker('node', 'ls')).stderr.includes(expected))
  assert.doesNotMatch(await host.host.run(['ss', '--listening', '--tcp', '--numeric']), /:7946\b/)
}

test('the copy of a manager steps back, also for later starts, and leaves without harming the original', async () => {
  await copyDisk(m2)
  await m2.startDaemon()
  await copy.startDaemon()
  await stepsBack(copy, m2)

  await Promise.all([m2.killDaemon('SIGTERM'), copy.killDaemon('SIGTERM')])
  await copy.startDaemon()
  await stepsBack(copy, m2)
  await m2.startDaemon()
  await copy.docker('swarm', 'leave', '--force')
  await managersAre(m1, m2, m3)
})

/** Waits until the cluster has the worker at the address of `host`. */
async function workerIsAt(host: TestHost): Promise<void> {
  const format = '{{.Status.State}} {{.Status.Addr}}'
  const id = await host.docker('info', '--format', '{{.Swarm.NodeID}}')
  await eventually(
    `the worker at ${host.name}`,
    async () => (await m1.docker('node', 'inspect', '--format', format, id)) === `ready ${host.address}`,
  )
}

test('the copy of a worker that follows its interface steps back before it opens a session', async () => {
  await w1.docker('swarm', 'join', '--token', await m1.docker('swarm', 'join-token', '--quiet', 'worker'), m1.address)
  await workerIsAt(w1)
  await copyDisk(w1)
  await w1.startDaemon()
  await workerIsAt(w1)
  await copy.startDaemon()
  await stepsBack(copy, w1)
  assert.equal(await copy.docker('info', '--format', '{{.Swarm.NodeAddr}}'), w1.address)
  await copy.docker('swarm', 'leave', '--force')
  await workerIsAt(w1)
})

test('the copy of a worker that was down steps back when the original returns', async () => {
  await copyDisk(w1)
  await copy.startDaemon()
  await workerIsAt(copy)
  await w1.startDaemon()
  await stepsBack(copy, w1)
  await workerIsAt(w1)
  assert.equal(await w1.docker('info', '--format', '{{.Swarm.Error}}'), '')
  await copy.docker('swarm', 'leave', '--force')
})

test('a copy takes the place of a manager that is down, and the original steps back when it returns', async () => {
  await copyDisk(m3)
  await copy.startDaemon()
  await managersAre(m1, m2, copy)
  await m3.startDaemon()
  await stepsBack(m3, copy)
  await managersAre(m1, m2, copy)
})
