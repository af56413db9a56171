/** Alerts about copies of volumes and about the network, and their absence during planned maintenance. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import type { AlertMessage, AlertNotice, ProblemKind } from '../../src/shared/api-types/status.ts'
import type { Received } from '../kit/alert-receiver.ts'
import { eventually, ROOT, TestCluster, type TestHost } from '../kit/cluster.ts'
import { historySays, listProblems, statusSays } from '../kit/monitoring.ts'
import { protectedVolume, replicated } from '../kit/replicated.ts'
import { essaim, runningTask } from '../kit/volumes.ts'

const IMAGE = 'essaim/demo:1'
const DELAY_SECONDS = 8

let cluster: TestCluster
let m1: TestHost
let receiverLog: string

before(async () => {
  const flags = ['--alert-delay', String(DELAY_SECONDS)]
  cluster = await TestCluster.start({ name: 'alerts', hosts: ['m1', 'w1', 'w2'], flags })
  m1 = cluster.host('m1')
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage(IMAGE)])
  receiverLog = join(m1.host.stateDir, 'receiver.log')
  m1.host.spawn([process.execPath, join(ROOT, 'test/kit/alert-receiver.ts'), '127.0.0.1', '8025'], {
    logFile: receiverLog,
  })
  const create = 'service create --detach --no-resolve-image --stop-grace-period 1s -l essaim.backup=false'.split(' ')
  await m1.docker(...create, '--name', 'web', '--mode', 'global', '--publish', '8080:80', IMAGE)
  await m1.docker(
    ...[...create, '--name', 'db', '--constraint', 'node.role==worker'],
    ...['--mount', `src=data,dst=/data,${replicated('every=2s', 'max-lag=10s')}`],
    ...[IMAGE, 'sh', '-c', 'while sleep 0.5; do echo >>/data/log; done'],
  )
  await protectedVolume(m1, 'data')
  await statusSays(m1, /^$/)
  await essaim(m1, 'alert', 'add', 'http://127.0.0.1:8025/')
  await eventually('the receiver', () => essaim(m1, 'alert', 'test'))
})
after(() => cluster[Symbol.asyncDispose]())

const listAlerts = (): readonly AlertNotice[] =>
  readFileSync(receiverLog, 'utf8')
    .split('\n')
    .slice(0, -1)
    .flatMap((line) => (JSON.parse((JSON.parse(line) as Received).body) as AlertMessage).Alerts)

const waitForMessage = (kind: ProblemKind, state: AlertMessage['State']): Promise<AlertNotice> =>
  eventually(`the ${state} message of ${kind}`, async () =>
    listAlerts().find(({ Problem, State }) => Problem?.Kind === kind && State === state),
  )

async function findHolders(): Promise<{ readonly owner: TestHost; readonly copy: TestHost }> {
  await protectedVolume(m1, 'data')
  const { host: owner } = await runningTask(cluster, m1, 'db')
  return { owner, copy: cluster.host(owner.name === 'w1' ? 'w2' : 'w1') }
}

test('the drain of a node with a replica, and of one with the volume, is no problem and sends no alert', async () => {
  for (const role of ['copy', 'owner'] as const) {
    const { name } = (await findHolders())[role]
    await m1.docker('node', 'update', '--availability', 'drain', name)
    await delay(3 * DELAY_SECONDS * 1_000)
    const problems = await listProblems(m1)
    const { host } = await runningTask(cluster, m1, 'db')
    await m1.docker('node', 'update', '--availability', 'active', name)
    assert.notEqual(host.name, name)
    assert.deepEqual([problems, listAlerts()], [[], []], role)
  }
})

test('a copy that falls behind sends an alert with the cause, and a recovery', async () => {
  const { owner } = await findHolders()
  const subvolume = (action: string): Promise<string> =>
    owner.host.run(['btrfs', 'subvolume', action, join(owner.dataRoot, 'volumes/data/_data/inner')])
  await subvolume('create')
  const alert = await waitForMessage('copy-lags', 'firing').finally(() => subvolume('delete'))
  assert.match(alert.Text, /Volume data is not protected as it should be: .*contains a btrfs subvolume/)
  assert.equal((await waitForMessage('copy-lags', 'resolved')).ID, alert.ID)
})

test("a replica's read-only pool sends an alert about its node, and a recovery", async () => {
  const { copy } = await findHolders()
  const setReadOnly = (mode: string): Promise<string> =>
    eventually('the pool', () => copy.host.run(['mount', '-o', `remount,bind,${mode}`, join(copy.dataRoot, 'pool')]))
  await setReadOnly('ro')
  const alert = await waitForMessage('node-condition', 'firing').finally(() => setReadOnly('rw'))
  assert.match(alert.Text, new RegExp(`^Critical: Node ${copy.name} cannot write to its disk`))
  assert.equal((await waitForMessage('node-condition', 'resolved')).ID, alert.ID)
  await protectedVolume(m1, 'data')
})

test('a firewall between nodes sends one alert for all broken paths, and a recovery', async () => {
  const { host } = cluster.host('w1')
  await host.run(['nft', 'table ip wall { chain in { type filter hook input priority -10; udp dport 4789 drop; }; }'])
  const alert = await waitForMessage('network', 'firing').finally(() => host.run(['nft', 'delete table ip wall']))
  assert.match(alert.Text, /^Critical: Node \w+ cannot reach the tasks on \w+: /)
  assert.equal((await waitForMessage('network', 'resolved')).ID, alert.ID)
  assert.equal(listAlerts().filter(({ Problem }) => Problem?.Kind === 'network').length, 2)
  await historySays(m1, /cannot reach the tasks on w1[^]*reaches the other nodes again/)
})

test('a drained worker that is switched off is no problem', async () => {
  await m1.docker('service', 'rm', 'db')
  await essaim(m1, 'node', 'drain', 'w1')
  const before = listAlerts().length
  await cluster.host('w1').host.kill()
  await historySays(m1, /^The node w1 went down/m)
  await delay(3 * DELAY_SECONDS * 1_000)
  assert.deepEqual([await listProblems(m1), listAlerts().slice(before)], [[], []])
})
