/** An admin shuts out a deployer whose key was stolen. The thief has left commands and a service on a worker. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { eventually, TestCluster } from '../kit/cluster.ts'
import { TestUsers } from '../kit/users.ts'

let cluster: TestCluster
let users: TestUsers
let directory: string
let slowRunId: string

const admin = (script: string): Promise<string> => users.run('local', script)

/** Returns the services of the worker's running containers, with `.run` for a one-off command. */
async function listRunning(): Promise<string> {
  const names = (await cluster.host('w1').docker('ps', '--format', '{{.Names}}')).split('\n')
  return names
    .map((name) => name.replace(/(\.\d+)?\.\w+$/, ''))
    .sort()
    .join(' ')
}

before(async () => {
  cluster = await TestCluster.start({ name: 'e2revo', hosts: ['m1', 'w1'] })
  users = new TestUsers(cluster, cluster.host('m1'))
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('base:1')])
  await admin('essaim api enable; docker node update --availability pause m1; mkdir project granted')
  directory = `${users.directory}/granted`
  await users.add('thief', '--role deployer --stack shop', `--image base --host-folder ${directory} --reach node-ports`)
  await users.add('ann', '--role deployer --stack shop')
  // Process 1 ignores its stop signal, so each container would use its whole grace period.
  const service = {
    image: 'base:1',
    command: ['sleep', '10000'],
    stop_grace_period: '1h',
    deploy: { update_config: { monitor: '1ms' } },
  }
  const services = { web: { ...service, volumes: [`${directory}:/host`] }, cache: service }
  users.write('project/compose.yaml', JSON.stringify({ name: 'shop', services }))
  await users.run('thief', 'cd project; essaim compose up -d; essaim compose run -d web; essaim compose run -d cache')
  const slowRun = await cluster.host('w1').docker('ps', '--format', '{{.Names}}', '--filter', 'name=shop_cache.run')
  slowRunId = slowRun.replace('shop_cache.run.', '')
  await users.run('ann', 'cd project; essaim compose run -d web; essaim compose run -d cache')
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

test('the commands of a removed user end, and stay in the list as failures', async () => {
  assert.equal(await listRunning(), 'shop_cache shop_cache.run shop_cache.run shop_web shop_web.run shop_web.run')
  // One of them is stopping already, and has a day for that.
  assert.equal((await cluster.host('m1').api('POST', `/runs/${slowRunId}/stop?t=86400`)).status, 204)
  await admin('essaim user rm thief')
  await eventually(
    'the end of two commands',
    async () => (await listRunning()) === 'shop_cache shop_cache.run shop_web shop_web.run',
  )
  await eventually('the list', async () =>
    /shop_web\.run .*Exited \(137\).*its user thief has lost/.test(await admin('essaim stack ps --no-trunc shop')),
  )
})

test('revoke names the tasks that need the grant, asks, and returns when they have stopped', async () => {
  const revoke = `essaim stack revoke shop --host-folder ${directory}`
  const unconfirmed = await users.try('local', revoke)
  assert.equal(unconfirmed.status, 1)
  assert.match(
    unconfirmed.stderr,
    /shop_web will be stopped:\n +shop_web\.1\.[^]*shop_web\.run\.[^]*Nothing was revoked/,
  )
  assert.doesNotMatch(unconfirmed.stderr, /shop_cache/)
  // This stop alone would take an hour.
  const stopping = users.try('ann', 'docker stop shop-web-1')
  await eventually('the stop', async () =>
    /^Stopped:[^]*shop_web/m.test((await users.try('local', 'essaim status')).stdout),
  )
  await admin(`echo y | script -qec '${revoke}' /dev/null`)
  await stopping
  assert.equal(await listRunning(), 'shop_cache shop_cache.run')
})

test('no command starts the service again', async () => {
  const commands = [
    'essaim compose start',
    'essaim compose restart',
    'essaim compose up -d',
    'essaim stack run shop web true',
  ]
  for (const command of [...commands, 'docker start shop-web-1', 'docker service update --force -d shop_web']) {
    const { status, stdout, stderr } = await users.try('ann', `cd project; ${command}`)
    assert.notEqual(status, 0, command)
    assert.match(stdout + stderr, /--host-folder/, command)
  }
  assert.match((await users.try('local', 'essaim stack start shop')).stderr, /cannot start shop_web/)
  assert.equal(await listRunning(), 'shop_cache shop_cache.run')
})

test("without the nodes' ports, a command ends, and a service gets a new container", async () => {
  const findCache = () => cluster.host('w1').docker('ps', '--quiet', '--filter', 'name=shop_cache.1')
  const earlier = await findCache()
  await admin('essaim stack revoke --yes shop --reach node-ports')
  assert.notEqual(await findCache(), earlier)
  await eventually('the new container', async () => (await listRunning()) === 'shop_cache')
})
