/** Alerts about copies of volumes and the network, their absence during planned maintenance, and who gets them. */
// Needs: restic rclone
import assert from 'node:assert/strict'
import { globSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import type { AlertMessage, AlertNotice, ProblemKind } from '../../src/shared/api-types/status.ts'
import type { Received } from '../kit/alert-receiver.ts'
import { failure, shell } from '../kit/backup-cluster.ts'
import { eventually, ROOT, TestCluster, type TestHost } from '../kit/cluster.ts'
import { historySays, listProblems, statusSays } from '../kit/monitoring.ts'
import { commandsOf } from '../kit/page.ts'
import { protectedVolume, replicated } from '../kit/replicated.ts'
import { TestUsers } from '../kit/users.ts'
import { essaim, runningTask } from '../kit/volumes.ts'

const IMAGE = 'essaim/demo:1'
const DELAY_SECONDS = 8
const PAGE = commandsOf(join(ROOT, 'docs/guides/monitoring.md'))

let cluster: TestCluster
let m1: TestHost
let receiverLog: string

before(async () => {
  const flags = ['--alert-delay', String(DELAY_SECONDS)]
  cluster = await TestCluster.start({ name: 'alerts', hosts: ['m1', 'w1', 'w2'], flags })
  m1 = cluster.host('m1')
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage(IMAGE)])
  receiverLog = join(m1.host.stateDir, 'receiver.log')
  m1.host.spawn([process.execPath, join(ROOT, 'test/kit/alert-receiver.ts'), m1.address, '8025'], {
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
  await essaim(m1, 'alert', 'add', toUrl(''))
  await eventually('the receiver', () => essaim(m1, 'alert', 'test'))
})
after(() => cluster[Symbol.asyncDispose]())

const toUrl = (path: string): string => `http://${m1.address}:8025/${path}`

const listAlerts = (path = ''): readonly AlertNotice[] =>
  readFileSync(receiverLog, 'utf8')
    .split('\n')
    .slice(0, -1)
    .map((line) => JSON.parse(line) as Received)
    .filter(({ to }) => to === `POST /${path}`)
    .flatMap(({ body }) => (JSON.parse(body) as AlertMessage).Alerts)

const waitForMessage = (kind: ProblemKind, state: AlertMessage['State'], path = ''): Promise<AlertNotice> =>
  eventually(`the ${state} message of ${kind}`, async () =>
    listAlerts(path).find(({ Problem, State }) => Problem?.Kind === kind && State === state),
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

/** Returns a script that writes the Compose file of a stack with one task. */
function writeStack(constraint: string, script = 'exec sleep 1d', monitor = '1ms'): string {
  const deploy = { update_config: { monitor }, placement: { constraints: [constraint] } }
  const app = {
    image: IMAGE,
    entrypoint: ['sh', '-c', script],
    stop_signal: 'SIGKILL',
    healthcheck: { disable: true },
    deploy,
  }
  return `echo '${JSON.stringify({ services: { app } })}' >compose.yaml`
}

const ON_M1 = 'node.hostname==m1'

test('subscriptions: the commands of the guide add each target once, and alert ls shows what it gets', async () => {
  const lines = ['Choose who gets what', 'Hear of releases'].flatMap((heading) => PAGE.get(heading)!)
  const [addPager = '', updatePager = '', addDeploys = ''] = lines.map((line) =>
    line.replace('https://ntfy.sh/TOPIC', toUrl('pager')).replace('https://example.org/deploys', toUrl('deploys')),
  )
  assert.match(await shell(m1, addPager), /^pager\nThere is no stack shop yet/)
  await shell(m1, addPager, updatePager, addDeploys, addDeploys, `essaim alert add ${toUrl('')}`)
  assert.match(await failure(m1, addPager), /pager already sends other messages to this address/)
  assert.deepEqual((await shell(m1, "essaim alert ls --format '{{.Name}}: {{.Gets}}'")).split('\n'), [
    'json: all problems',
    'pager: critical problems of blog, shop',
    'deploys: releases',
  ])
  await shell(
    m1,
    'essaim alert update pager --stack shop',
    `essaim alert add --name blog --stack blog ${toUrl('blog')}`,
  )
})

test('subscriptions: each release and rollback is sent, across a crash and a change of the leader', async () => {
  const w2 = cluster.host('w2')
  using users = new TestUsers(cluster, m1)
  await users.run('local', 'essaim api enable')
  await users.add('ana', '--role admin')
  const release = (script: string, subject: string, monitor?: string): string => `cd blog
    ${writeStack(ON_M1, script, monitor)}
    git add compose.yaml; git -c user.name=Ana -c user.email=ana@example.org commit -qm '${subject}'
    essaim stack deploy blog`
  const waitForRelease = (number: number): Promise<AlertNotice> =>
    eventually(`release ${number}`, async () => listAlerts('deploys').find(({ Release }) => Release?.Number === number))

  await users.run('ana', `git init -q blog; ${release('exec sleep 1d', 'First')}`)
  const commit = await users.run('local', 'git -C blog rev-parse HEAD')
  assert.equal(
    (await waitForRelease(1)).Text,
    `Release 1 of blog by ana is complete. Commit ${commit.slice(0, 12)}: First`,
  )
  await users.run('ana', release('exec sleep 2d', 'Second'))
  await m1.killDaemon('SIGKILL')
  await m1.startDaemon()
  await waitForRelease(2)
  await eventually('the API', async () => users.run('ana', 'essaim stack history blog'))
  assert.equal((await users.try('ana', release('exit 3', 'Broken', '20s'))).status, 1)
  assert.match((await waitForRelease(3)).Text, /by ana did not complete, and has rolled back\. Commit \w+: Broken$/)

  const handOver = async (from: TestHost, to: TestHost, lastRelease: number): Promise<void> => {
    await from.docker('node', 'promote', to.name)
    await eventually('two managers', async () => /Reachable/.test(await to.docker('node', 'ls')))
    // Only managers copy what was sent, so the old one must stay for a round.
    const readLedger = ({ dataRoot }: TestHost): string =>
      readFileSync(globSync(join(dataRoot, 'alerts/*.json'))[0]!, 'utf8')
    await eventually('the copy of the ledger', async () => readLedger(to).includes(`"blog.${lastRelease}.`))
    await to.docker('node', 'demote', from.name)
    const leader = new RegExp(`^(?![^]*Reachable)[^]* ${to.name} .*Leader`)
    await eventually('the new leader', async () => leader.test(await to.docker('node', 'ls')))
  }
  await handOver(m1, w2, 3)
  await shell(w2, 'essaim stack rollback blog 1')
  assert.partialDeepStrictEqual((await waitForRelease(4)).Release, {
    Outcome: 'rollback',
    RollbackTo: 1,
    Commit: commit,
  })
  await handOver(w2, m1, 4)
  await delay(DELAY_SECONDS * 1_000)
  // Only the message that the crash may have interrupted can arrive twice.
  const numbers = listAlerts('deploys').map(({ Release }) => Release?.Number)
  assert.match(numbers.join(), /^1,(2,){1,2}3,4$/)
  assert.deepEqual(listAlerts('pager'), [])
})

test('subscriptions: a backup of the state without the history is incomplete, and affects every stack', async () => {
  await shell(m1, `essaim backup enable --to ${join(m1.host.stateDir, 'backups')}`)
  const restartAfter = async (script: string): Promise<void> => {
    await m1.killDaemon('SIGTERM')
    await m1.host.run(['sh', '-ec', `cd ${m1.dataRoot}; ${script}`])
    await m1.startDaemon()
    await eventually('the manager', () => shell(m1, 'essaim backup ls'))
  }
  await restartAfter('mv timeline timeline.aside; touch timeline')
  assert.match(await failure(m1, 'essaim backup now >&2'), /the backup lacks the history and the audit log: \w/)
  assert.match(await shell(m1, 'essaim backup ls'), /\(cluster\) .*incomplete/)
  assert.match((await waitForMessage('backup', 'firing', 'blog')).Text, /cluster's state is incomplete/)
  await restartAfter('rm timeline; mv timeline.aside timeline')
  await shell(m1, 'essaim backup now')
  await waitForMessage('backup', 'resolved', 'blog')
  await waitForMessage('backup', 'resolved', 'pager')
})

test('subscriptions: staging wakes nobody, and a lost node wakes the stack whose task has left it', async () => {
  const w2 = cluster.host('w2')
  await shell(
    m1,
    'docker node update --label-add shop=yes w2',
    `cd $(mktemp -d -p ${m1.host.stateDir}); ${writeStack('node.labels.shop==yes')}; essaim stack deploy shop`,
    'docker node update --label-add shop=yes m1',
    `docker service create -dq --name staging_app -l com.docker.stack.namespace=staging --no-resolve-image \
      --constraint node.hostname==nowhere ${IMAGE}`,
  )
  const isOfStaging = ({ Problem }: AlertNotice): boolean =>
    Problem?.Stack === 'staging' && Problem.Severity === 'critical'
  await eventually('the alert about staging', async () => listAlerts().some(isOfStaging))
  await w2.host.kill()
  const alert = await waitForMessage('node-down', 'firing', 'pager')
  assert.equal((await runningTask(cluster, m1, 'shop_app')).host, m1)
  await shell(m1, 'essaim alert update pager --stack blog')
  await cluster.startAgain(w2)
  await waitForMessage('node-down', 'resolved', 'pager')
  const listStates = (path: string) => listAlerts(path).flatMap(({ ID, State }) => (ID === alert.ID ? State : []))
  assert.deepEqual(['pager', 'blog', 'deploys'].map(listStates), [['firing', 'resolved'], [], []])
  assert.deepEqual([...listAlerts('pager'), ...listAlerts('blog')].filter(isOfStaging), [])
})
