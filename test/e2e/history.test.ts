/** The history, the versions of services and past events on three managers, with the commands of the guide. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import type { History } from '../../src/shared/api-types/history.ts'
import { eventually, ROOT, TestCluster, type TestHost } from '../kit/cluster.ts'
import { commandsOf } from '../kit/page.ts'
import { TestUsers } from '../kit/users.ts'

const section = (heading: string): string =>
  commandsOf(join(ROOT, 'docs/guides/monitoring.md')).get(heading)?.join('\n') ?? assert.fail(heading)

const SHOP = 'com.docker.stack.namespace=shop'
const QUICK = '--detach --no-resolve-image --stop-grace-period 1ms --restart-delay 200ms --update-monitor 1ms'

let cluster: TestCluster
let users: TestUsers
let [m1, m2, m3] = [] as unknown as [TestHost, TestHost, TestHost]

before(async () => {
  cluster = await TestCluster.start({ name: 'e2hist', hosts: ['m1', 'm2', 'm3'] })
  m1 = cluster.host('m1')
  m2 = cluster.host('m2')
  m3 = cluster.host('m3')
  // m1 leads, so what m2 tells has been copied.
  users = new TestUsers(cluster, m2)
  await Promise.all([cluster.formSwarm(['m1', 'm2', 'm3']), cluster.importDemoImage('shop:1')])
  await users.run('local', 'essaim api enable')
  await users.add('anna', '--role admin')
  await users.add('ci', '--role deployer --stack shop', '--image shop')
  await users.add('eye', '--role viewer --stack shop')
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

/** Returns the output of the command once it matches. */
async function untilOutput(user: string, command: string, pattern: RegExp): Promise<string> {
  return eventually(`${command} to print ${pattern}`, async () => {
    const { stdout, stderr } = await users.try(user, command)
    if (pattern.test(stdout)) return stdout
    throw new Error(stdout + stderr)
  })
}

test('the history names who changed which fields, and never the value of a variable', async () => {
  await users.run(
    'anna',
    `docker network create --driver overlay --label ${SHOP} shop_net
     docker service create ${QUICK} --name shop_web --label ${SHOP} --container-label ${SHOP} \
       --network shop_net --constraint node.hostname==m3 \
       --limit-memory 32m --env PASSWORD=hunter2 shop:1 sh -c 'echo "$BROKEN"; test -z "$BROKEN" && exec sleep 1000'
     docker service update --detach --env-add PASSWORD=hunter3 --limit-memory 64m shop_web`,
  )
  await users.run('ci', 'docker service scale --detach shop_web=2')
  const text = await untilOutput('eye', 'essaim history shop', /scaled from 1 to 2 \[by ci\]/)
  assert.match(text, /shop_web was created with the image shop:1.* \[by anna\]/)
  assert.match(
    text,
    /shop_web was updated \(now version 2\) \[by anna\]\n +Env.PASSWORD changed\n +Resources.*32.*→ 64/,
  )
  const all = await users.run('eye', 'essaim history --format json; essaim service history --format json shop_web')
  assert.doesNotMatch(all, /hunter/)
})

test('a bad release is told with its last lines and its rollback, and the lines cannot control a terminal', async () => {
  await untilOutput('local', 'docker service ls', /shop_web .* 2\/2/)
  await users.run(
    'anna',
    `docker service update --detach --update-failure-action rollback --update-monitor 1h \
       --env-add "BROKEN=$(printf 'no \\033[2Jdatabase\\007')" shop_web`,
  )
  await untilOutput('eye', 'essaim history shop_web', /rolled back, because a new task failed \(now version 4\)/)
  await untilOutput(
    'eye',
    'essaim history shop_web',
    /shop_web failed: it exited with status 1 \[on m3.*\n +\| no database\n/,
  )
  assert.match(await users.run('local', section('Find out what happened')), /no database/)
})

test('a deployer restores an earlier version, and keeps the number of replicas', async () => {
  const command = section('Roll back to an earlier version').replace('rollback', 'rollback --detach')
  assert.match(await users.run('ci', command), /\n1 .* anna +created[^]*\n4 +\* .* rolled back/)
  const format = '{{.Spec.TaskTemplate.ContainerSpec.Env}} {{.Spec.Mode.Replicated.Replicas}}'
  assert.equal(await m2.docker('service', 'inspect', '-f', format, 'shop_web'), '[PASSWORD=hunter2] 2')
  assert.match(await users.run('eye', 'essaim service history shop_web'), /\n5 +\* .* ci +rolled back to version 1/)
  assert.match((await users.try('ci', 'essaim service rollback --to 9 shop_web')).stderr, /it has 1, 2, 3, 4, 5/)
  assert.notEqual((await users.try('eye', 'essaim service rollback --to 2 shop_web')).status, 0)
})

test('a deployer cannot restore a version whose grant was revoked', async () => {
  const update = 'docker service update --detach'
  await users.run('anna', `essaim stack grant shop --port 8022; ${update} --publish-add 8022:22 shop_web`)
  await users.run('anna', `${update} --publish-rm 22 shop_web; essaim stack revoke --yes shop --port 8022`)
  assert.match((await users.try('ci', 'essaim service rollback --to 6 shop_web')).stderr, /stack shop may not publish/)
})

test('a crash loop is one entry with the lines of its first failure, which users of other stacks do not see', async () => {
  await users.run('anna', `docker service create ${QUICK} --name loop shop:1 sh -c 'echo $HOSTNAME; exit 3'`)
  await untilOutput('local', 'essaim history loop', /status 3 \[.*; ([5-9]|\d\d+) times/)
  await users.run('anna', 'docker service rm loop')
  const text = await untilOutput('local', 'essaim history loop', /loop was removed \[by anna\]/)
  assert.equal(text.match(/status 3/g)?.length, 1)
  assert.match(text, /\| [\da-f]{12}\n/)
  assert.doesNotMatch(await users.run('eye', 'essaim history'), /loop/)
  assert.match((await users.try('eye', 'essaim history loop --since 1h')).stderr, /no service, stack, node or volume/)
})

test('essaim history shows the layers of an image, as docker does', async () => {
  assert.match(await users.run('local', 'essaim history shop:1'), /^IMAGE +CREATED/)
})

test('a client that filters for tasks sees them appear', async () => {
  const events = m2.spawnDocker('events', '--filter', 'type=task')
  let output = ''
  events.stdout?.on('data', (chunk: Buffer) => (output += chunk.toString()))
  try {
    await eventually('the creation of a task', async () => {
      if (/ task create \w+ .*service\.name=shop_web/.test(output)) return true
      await m2.docker('service', 'update', '--detach', '--force', 'shop_web')
      return false
    })
  } finally {
    events.kill()
  }
})

test('after the loss of the leader and a restart, a manager tells where the tasks went and has its events', async () => {
  await users.run(
    'local',
    `docker node update --availability pause m2; docker node update --availability pause m3
     docker service create ${QUICK} --name nomad shop:1 sleep 1000`,
  )
  await untilOutput('local', 'docker service ps nomad', /m1 +Running +Running/)
  await m2.docker('node', 'update', '--availability', 'active', 'm3')
  await m1.host.kill()
  await untilOutput('local', 'essaim history m1', /m1 went down with 1 running task[^]*nomad moved from m1 to m3/)
  await m3.killDaemon('SIGKILL')
  await m2.killDaemon('SIGTERM')
  await m2.startDaemon()
  // Without a majority.
  await eventually('the history', async () => {
    const { Entries } = (await m2.api('GET', '/history?level=error')).body as History
    return Entries.some(({ Logs }) => Logs?.[0] === 'no database') && Entries.some(({ Node }) => Node === 'm1')
  })
  assert.match(await users.run('local', section('Read past events')), / task fail \w+ .*exitCode=3/)
})
