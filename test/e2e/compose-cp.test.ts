/** `essaim compose cp` edits a service's files on another node, in every state of the service. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { eventually, TestCluster } from '../kit/cluster.ts'
import { TestUsers } from '../kit/users.ts'

const GENERATE = 'echo bad >/data/app.ini; chmod 600 /data/app.ini; chown 991:992 /data/app.ini'
const SERVE = 'trap "exit 0" TERM; httpd -h /www; sleep 1000 & wait'
const deploy = { update_config: { monitor: '1ms' }, placement: { constraints: ['node.hostname==w1'] } }
const PROJECT = {
  name: 'shop',
  services: {
    app: {
      image: 'base:1',
      command: ['sh', '-c', `grep good /data/app.ini || exit 1; ${SERVE}`],
      healthcheck: { test: 'wget -qO- 127.0.0.1', interval: '1s' },
      restart: 'always',
      volumes: ['./data:/data'],
      deploy,
    },
    web: { image: 'base:1', command: ['sh', '-c', SERVE], deploy: { ...deploy, replicas: 2 } },
    report: { image: 'base:1', command: ['sh', '-c', 'echo done >/report'], restart: 'no', deploy },
  },
}

let cluster: TestCluster
let users: TestUsers

/** A deployer's stack has a user namespace, in which owners differ from those on the host. */
const run = (script: string): Promise<string> => users.run('dana', script)

/** Changes the setting as a user would, and returns its former value. */
const edit = (value: string): Promise<string> =>
  run(`essaim compose cp app:/data/app.ini .
    cat app.ini
    echo ${value} >app.ini
    essaim compose cp app.ini app:/data/app.ini`)

async function assertSetting(value: string): Promise<void> {
  const found = await run(`docker exec shop-app-1 sh -c 'cat /data/app.ini; busybox stat -c "%u:%g %a" /data/app.ini'`)
  assert.equal(found, `${value}\n991:992 600`)
}

before(async () => {
  cluster = await TestCluster.start({ name: 'e2ccp', hosts: ['m1', 'w1'] })
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('base:1')])
  users = new TestUsers(cluster, cluster.host('m1'))
  await users.run('local', 'essaim api enable')
  await users.add('dana', '--role deployer --stack shop', '--image base')
  users.write('compose.yaml', JSON.stringify(PROJECT))
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

test('a file that a command has generated can be edited before the first release', async () => {
  await run(`essaim compose run --rm app sh -c '${GENERATE}' </dev/null`)
  assert.equal(await edit('wrong'), 'bad')
  await assert.rejects(run('essaim compose cp app.ini app:/etc'), /not in a volume.*copy into a volume: \/data/)
})

test('a setting that has made the first release fail can be corrected', async () => {
  await assert.rejects(run('essaim compose up -d'), /shop_app/)
  assert.equal(await edit('good-1'), 'wrong')
  await run('essaim compose up -d')
  await assertSetting('good-1')
})

test('a replaced file keeps its owner in a running and in a stopped service', async () => {
  await edit('good-2')
  await assertSetting('good-2')
  await run('docker exec shop-app-1 busybox ln -s /data /link; essaim compose stop app')
  assert.equal(await edit('good-3'), 'good-2')
  assert.equal(await run('essaim compose cp app:/ - | tar -xOP /data/app.ini'), 'good-3')
  await run('echo good-linked >app.ini; essaim compose cp app.ini app:/link/app.ini')
  await run('essaim stack start --wait shop app')
  await assertSetting('good-linked')
})

test('a crashing service recovers when its setting is corrected', async () => {
  await edit('bad')
  await users.try('dana', 'docker restart shop-app-1')
  const readState = (field: string) => run(`docker inspect -f '{{.State.${field}}}' shop-app-1`)
  await eventually('a crash', async () => (await readState('Status')) === 'restarting')
  assert.equal(await edit('good-4'), 'bad')
  await eventually('the recovery', async () => (await readState('Health.Status')) === 'healthy', 120_000)
  await assertSetting('good-4')
})

test('a file goes to all replicas, or to the one that --index names', async () => {
  await run(`echo all >note; essaim compose cp note web:/
    echo second >note; essaim compose cp --index 2 note web:/`)
  assert.equal(await run('docker exec shop-web-1 cat /note; docker exec shop-web-2 cat /note'), 'all\nsecond')
})

test('the files of a service that has ended can be read', async () => {
  assert.equal(await run('essaim compose cp report:/report - | tar -xO'), 'done')
})

test('a viewer is told why it may not copy', async () => {
  await users.add('vera', '--role viewer --stack shop')
  for (const args of ['app.ini app:/data', 'app:/data/app.ini .', '-L app:/data/app.ini .']) {
    const { status, stderr } = await users.try('vera', `essaim compose cp ${args}`)
    assert.equal(status, 1)
    assert.match(stderr, /Error response from daemon: .*vera/)
  }
})

test('essaim cp gives the same files as docker cp', async () => {
  const make = 'mkdir -p /t/sub; cd /t; echo x >sub/é; ln sub/é hard; ln -s sub link; chmod 550 sub; chmod 751 hard'
  await run(`docker exec shop-app-1 sh -c '${make}'`)
  const copies = ['/t .', '/t new', '/t/. contents', '/t/link .', '/t/hard file', '/t/sub/ new', '/t/link new/sub -L']
  const copyWith = (client: string): Promise<string> =>
    run(`mkdir by-${client}; cd by-${client}
      ${copies.map((args) => `${client} cp shop-app-1:${args}`).join('\n')}
      find . -printf '%p %y %m %n %l\\n' | sort; find . -type f -printf '%p %s %Ts\\n' | sort`)
  assert.equal(await copyWith('essaim'), await copyWith('docker'))
  await run('essaim cp shop-app-1:/ whole; test -f whole/t/hard')
})

test('after down, only the files in volumes can be edited', async () => {
  await run('essaim compose down')
  await edit('good-5')
  await assert.rejects(run('essaim compose cp app.ini app:/etc'), /will start in a new container/)
  await run('essaim compose up -d')
  await assertSetting('good-5')
})
