/** Upgrades a cluster whose users have grants of their own, and whose admin runs more in their stacks. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { eventually, PRODUCT, TestCluster, type TestHost } from '../kit/cluster.ts'
import { withConsent } from '../kit/consent.ts'
import { buildPrevious } from '../kit/previous-build.ts'
import { TestUsers } from '../kit/users.ts'

let cluster: TestCluster
let users: TestUsers
let m1: TestHost
let containers: string

function writeStack(stack: string, keys: object): void {
  const deploy = { update_config: { monitor: '1ms' }, restart_policy: { delay: '100ms' } }
  const app = { image: 'demo:1', stop_grace_period: '100ms', healthcheck: { disable: true }, deploy, ...keys }
  users.write(`${stack}.yml`, JSON.stringify({ services: { app } }))
}

const deploy = (stack: string): string => `essaim stack deploy -c ${stack}.yml ${stack}`
const errorOf = async (user: string, script: string): Promise<string> => (await users.try(user, script)).stderr
const readStatus = async (): Promise<string> =>
  (await users.try('local', 'essaim status')).stdout.replaceAll(/\s+/g, ' ')

before(async () => {
  const previous = buildPrevious()
  cluster = await TestCluster.start({ name: 'logrant', hosts: ['m1'], product: previous })
  m1 = cluster.host('m1')
  users = new TestUsers(cluster, m1)
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('demo:1')])
  const runOld = (user: string, script: string) => users.run(user, `PATH=${previous}/bin:$PATH\n${script}`)
  await runOld(
    'local',
    `essaim api enable
    essaim user add ana --role deployer --stack shop --stack wiki --stack ops --image demo --port 9000-9001
    essaim user add ben --role deployer --stack wiki --image demo
    essaim user add gone --role deployer --stack blog --image demo
    for user in ana ben gone; do docker context import $user $user.dockercontext; done`,
  )
  writeStack('shop', { ports: ['9000:80'] })
  writeStack('wiki', { ports: ['9001:80'] })
  writeStack('blog', {})
  writeStack('ops', { cap_add: ['SYS_ADMIN'] })
  await runOld('ana', `${deploy('shop')}; ${deploy('wiki')}`)
  await runOld('gone', deploy('blog'))
  await runOld('local', `${deploy('ops')}; essaim user rm gone`)
  containers = await m1.docker('ps', '--quiet')

  await m1.killDaemon('SIGTERM')
  m1.product = PRODUCT
  await m1.startDaemon()
  await eventually('the grants to move', async () => !(await users.run('ana', 'essaim whoami')).match(/^Ports/m))
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

test('no container restarts, and a deployer deploys a stack that fits', async () => {
  assert.equal(await m1.docker('ps', '--quiet'), containers)
  assert.match(await users.run('local', 'essaim stack grant shop'), /^Ports: 9000-9001\nImages: demo/)
  writeStack('shop', { ports: ['9000:80'], environment: { VERSION: '2' } })
  await users.run('ana', deploy('shop'))
})

test("no deployer gets a colleague's grant, until an admin runs the command of status", async () => {
  assert.match(await errorOf('ben', deploy('wiki')), /an admin must decide/)
  const [command = assert.fail('no command')] = /essaim stack grant wiki --port 9001/.exec(await readStatus()) ?? []
  await users.run('local', command)
  await users.run('ben', deploy('wiki'))
  assert.doesNotMatch(await readStatus(), /stack wiki, because/)
})

test('the stack of a removed deployer stays delegated', async () => {
  writeStack('blog', { privileged: true })
  assert.match(
    await errorOf('local', `essaim stack grant blog --image demo; ${deploy('blog')}`),
    /only an admin-only stack may/,
  )
})

test('a stack with a privileged service restarts, is closed to its deployer, and can become admin-only', async () => {
  assert.match(await readStatus(), /Only admins can change the delegated stack ops.* ops_app/)
  for (const command of ['docker service scale -d ops_app=0', 'docker exec ops_app.1 id'])
    assert.match(await errorOf('ana', command), /an admin must decide/)
  const findContainer = () => m1.docker('ps', '--quiet', '--filter', 'name=ops_app')
  const killed = await m1.docker('kill', await findContainer())
  await eventually('a new task', async () => ![killed, ''].includes(await findContainer()))

  await users.run('local', `essaim user update ana --stack-rm ops; ${withConsent(`${deploy('ops')} --admin-only`)}`)
  assert.doesNotMatch(await readStatus(), /Only admins/)
  assert.match(await errorOf('local', 'essaim stack grant ops'), /is admin-only/)
})
