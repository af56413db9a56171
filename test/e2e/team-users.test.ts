/** A team without three admins: grants to stacks, keys that their users renew, and contexts that outlive a manager. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { TestUsers } from '../kit/users.ts'

const stackFile = (port: number): string => `
services:
  web:
    image: app:1
    command: [sleep, '1000']
    stop_grace_period: 0s
    environment: [PASSWORD=hunter2]
    ports: ['${port}:80']
    deploy:
      placement: { constraints: [node.hostname==m1] }
      update_config: { monitor: 1ms }
`

let cluster: TestCluster
let users: TestUsers
let m1: TestHost

const refusalOf = async (user: string, script: string): Promise<string> => {
  const { status, stdout, stderr } = await users.try(user, script)
  assert.notEqual(status, 0, `${script}: ${stdout}`)
  return stderr
}

before(async () => {
  cluster = await TestCluster.start({ name: 'e2team', hosts: ['m1', 'm2', 'm3'] })
  m1 = cluster.host('m1')
  users = new TestUsers(cluster, m1)
  await Promise.all([cluster.formSwarm(['m1', 'm2', 'm3']), cluster.importDemoImage('app:1', [m1])])
  users.write('shop.yml', stackFile(8080))
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

test("a stack's grants serve all its deployers, and another deployer only views the stack", async () => {
  assert.match(
    await users.run('local', 'essaim stack grant shop --port 8080 --image app'),
    /^Ports: 8080\nImages: app$/,
  )
  await users.run('local', 'essaim api enable')
  await users.add('ci', '--role deployer --stack shop --stack lab')
  await users.add('bob', '--role deployer --stack staging --view shop')
  assert.equal(await users.run('local', 'essaim user ls -q'), 'bob\nci')
  assert.match(await refusalOf('local', 'essaim user renew stack:shop -o x'), /not found/)
  assert.match(await refusalOf('ci', 'essaim stack deploy -c shop.yml lab'), /may not publish the port 8080/)
  await users.run('ci', 'docker stack deploy -c shop.yml shop')
  assert.match(await users.run('ci', 'essaim whoami'), /In the stack shop:\n {2}Ports: 8080/)

  await eventually('the task runs', async () => (await m1.docker('ps', '-q')) !== '')
  const seen = await users.run(
    'bob',
    'docker service inspect shop_web; docker inspect shop_web.1; docker ps --no-trunc',
  )
  assert.match(seen, /shop_web/)
  assert.doesNotMatch(seen, /hunter2|sleep/)
  for (const change of ['service scale -d shop_web=0', 'service rm shop_web', 'exec shop_web.1 env'])
    assert.match(await refusalOf('bob', `docker ${change}`), /user bob may not/)

  await users.run('local', 'essaim stack revoke shop --port 8080')
  assert.match(await refusalOf('ci', 'docker service update -d --env-add A=1 shop_web'), /may not publish/)
  assert.match(await users.run('local', 'essaim audit'), /stack:shop +ok +-port 8080/)
})

test('the port for users tells a client without a key what to do', async () => {
  assert.match(await refusalOf('local', `essaim -H tcp://${m1.address}:2376 ps`), /^.*needs the key of a user.*\n$/)
})

test('a context learns the managers, and works while its own is down', async () => {
  const others = ['m2', 'm3'].map((name) => `tcp://${cluster.host(name).address}:2376`)
  const known = await users.run('ci', 'essaim whoami >/dev/null; docker context inspect ci')
  for (const url of others) assert.ok(known.includes(url), known)
  await m1.killDaemon('SIGKILL')
  await eventually('another manager takes a change', async () => {
    const { stderr } = await users.try('ci', 'echo 1234 | essaim secret create shop_pin -')
    assert.match(stderr, /^WARNING: \S+ is not available; using \S+\n/)
    return (await users.try('ci', 'essaim secret ls --format {{.Name}}')).stdout === 'shop_pin\n'
  })
  assert.match((await users.try('ci', 'essaim status')).stdout, /3 nodes|m1/)
  assert.match(await refusalOf('ci', 'essaim ps'), /acts on one machine/)
})
