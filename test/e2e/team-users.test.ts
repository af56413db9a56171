/** A team without three admins: grants to stacks, keys that their users renew, and contexts that outlive a manager. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { eventually, ROOT, TestCluster, type TestHost } from '../kit/cluster.ts'
import { commandsOf } from '../kit/page.ts'
import { TestUsers } from '../kit/users.ts'

const GUIDE = commandsOf(join(ROOT, 'docs/guides/users.md'))
const section = (heading: string): string => GUIDE.get(heading)?.join('\n') ?? assert.fail(heading)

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
  await users.run('local', 'essaim api enable; essaim stack grant lab --image app')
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

  await users.run('local', 'essaim stack revoke --yes shop --port 8080')
  assert.match(await refusalOf('ci', 'docker service update -d --env-add A=1 shop_web'), /may not publish/)
  assert.match(await users.run('local', 'essaim audit'), /stack:shop +ok +-port 8080/)
})

/** Runs a script with the configuration directory of another machine. */
const on = (machine: string, script: string): string =>
  `unset DOCKER_HOST; export DOCKER_CONFIG=$PWD/${machine}; ${script}`

test('a link makes a key once, on the machine that runs it, and only for the cluster that has made it', async () => {
  const login = /^essaim login \S+$/m.exec(await users.run('local', section('Add a colleague')))?.[0] ?? ''
  const forged = login.replace(/\.[\w-]{43}$/, `.${'A'.repeat(43)}`)
  assert.match(await refusalOf('local', on('laptop', forged)), /is not the cluster that has made this link/)
  const code = /\/([\w-]+)\.[\w-]+$/.exec(login)?.[1] ?? ''
  const stranger = users.client({ ca: users.tls('ci').ca })
  assert.equal((await stranger.call('GET /whoami', undefined, { Authorization: `Bearer ${code}` })).status, 401)
  const output = await users.run(
    'local',
    on('laptop', `${login} --name laptop; docker --context essaim service ls; essaim key ls`),
  )
  assert.match(output, /^You are ana[^]*shop_web[^]*ana +key +laptop \*/)
  assert.doesNotMatch(output, / ci /)
  assert.equal(await users.run('local', on('laptop', 'docker context show; essaim context show')), 'default\nessaim')
  assert.match(await refusalOf('local', on('thief', login)), /already used/)
  assert.ok(!(await users.run('local', 'essaim audit; essaim key ls; essaim user inspect ana')).includes(code))
})

test('a key warns before it expires, and a renewal replaces it until the last date', async () => {
  const link = await users.run('local', 'essaim user link -q --expires 10d --last-date 15d bob')
  await users.run('local', on('bob', `essaim login ${link}`) + '; cp -r bob copy')
  const { stdout, stderr } = await users.try('local', on('bob', 'essaim status'))
  assert.match(stderr, /^WARNING: your key expires on .*"essaim key renew"/)
  assert.match(stdout, /of user bob expires on/)
  assert.doesNotMatch((await users.try('ci', 'essaim status')).stdout, /bob/)
  await users.run('local', on('bob', `${section('Renew your key')}; docker --context essaim node ls`))
  assert.match(await refusalOf('local', on('copy', 'essaim whoami')), /removed or replaced/)
  assert.match(await refusalOf('local', on('bob', 'essaim user link --last-date 99d')), /may not choose how long/)
  await users.run(
    'local',
    on('brief', `essaim login ${await users.run('local', 'essaim user link -q --last-date 1h bob')}`),
  )
  assert.match(await refusalOf('local', on('brief', 'essaim key renew')), /cannot last longer than/)
})

test('removing a key removes the keys that were made with it, but not by accident', async () => {
  const link = await users.run('local', on('laptop', 'essaim user link -q'))
  await users.run('local', on('desktop', `essaim login --name desktop ${link}`))
  assert.match(await refusalOf('ci', 'essaim key rm laptop'), /not found/)
  assert.match(await refusalOf('local', on('desktop', 'essaim key rm laptop')), /desktop of ana \(in use now\)/)
  assert.equal(
    await users.run('local', 'essaim key rm laptop'),
    'Removed the key laptop of ana\nRemoved the key desktop of ana',
  )
  assert.match(await refusalOf('local', on('desktop', 'docker --context essaim node ls')), /removed or replaced/)
})

test("the guide's commands limit a stack", async () => {
  const output = await users.run('local', section('Limit what a stack may use'))
  assert.match(output, /Limit of tasks: 200/)
})

test('the port for users tells a client without a key what to do', async () => {
  assert.match(await refusalOf('local', `essaim -H tcp://${m1.address}:2376 ps`), /^.*needs the key of a user.*\n$/)
})

test('a forwarded port changes to another manager when its own stops responding', async () => {
  const nft = m1.host.enter(['nft']).join(' ')
  const silence = 'table inet silence { chain in { type filter hook input priority 0; tcp dport 2376 drop; }; }'
  const output = await users.run(
    'ci',
    `essaim service create --quiet --name shop_page --network shop_default --label com.docker.stack.namespace=shop app:1
    essaim port-forward shop_page 18080:80 2>&1 &
    trap "kill $!; ${nft} delete table inet silence" EXIT
    curl -sSf --retry 9 --retry-connrefused http://127.0.0.1:18080/
    ${nft} '${silence}'
    curl -sSf --max-time 60 http://127.0.0.1:18080/`,
  )
  assert.match(output, /is not available; using .*serves client/s)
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

  await cluster.host('m2').docker('node', 'demote', 'm1')
  await eventually('the context to turn to another manager', () => users.run('ci', 'essaim whoami; docker node ls'))
})
