/** A deployer runs commands with the settings of its services, and forwards ports, on a worker behind the manager. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { eventually, PRODUCT, TestCluster, type TestHost } from '../kit/cluster.ts'
import { Terminal } from '../kit/terminal.ts'
import { TestUsers } from '../kit/users.ts'

const COMPOSE = `
x-app: &app
  image: app:1
  entrypoint: [env]
  healthcheck: { disable: true }
  stop_grace_period: 100ms
  deploy: { update_config: { monitor: 1ms } }
services:
  web:
    <<: *app
    command: [sh, -c, 'echo uploaded >/data/file; httpd -p 127.0.0.1:81 -h /data; exec httpd -f -h /data']
    environment: { WORD: '\${WORD:-one}' }
    secrets: [token]
    volumes: ['data:/data']
    depends_on: { migrate: { condition: service_completed_successfully } }
  migrate: { <<: *app, command: ['\${MIGRATION:-true}'], restart: 'no', depends_on: [cache], deploy: {} }
  cache: { <<: *app, command: [httpd, -f, -h, /etc], hostname: cache }
volumes: { data: {} }
secrets: { token: { file: token } }
`
let cluster: TestCluster
let users: TestUsers
let m1: TestHost
let w1: TestHost

before(async () => {
  cluster = await TestCluster.start({ name: 'e2run', hosts: ['m1', 'w1'] })
  m1 = cluster.host('m1')
  w1 = cluster.host('w1')
  users = new TestUsers(cluster, m1)
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('app:1')])
  await users.run('local', 'essaim api enable; docker node update --availability pause m1')
  await users.add('dev', '--role deployer --stack shop', '--image app')
  users.write('compose.yaml', COMPOSE)
  users.write('token', 'sesame\n')
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

async function openShell(): Promise<Terminal> {
  const command = [join(PRODUCT, 'bin/essaim'), '--context', 'dev', 'stack', 'run', 'shop', 'web', 'sh']
  const [file, ...args] = cluster.network.enterOutside(command)
  const terminal = Terminal.run(file, args, { env: { DOCKER_CONFIG: users.directory }, rows: 31, columns: 97 })
  await terminal.until(/[#$] /)
  return terminal
}

const untilNoRunIsLeft = () =>
  eventually('the containers to be removed', async () => {
    const lists = await Promise.all([m1, w1].map((host) => host.docker('ps', '--all', '--format', '{{.Names}}')))
    return !lists.join().includes('.run.')
  })

test('after a failed first release, a command has its secrets, and reaches the services that have stayed', async () => {
  await assert.rejects(users.run('dev', 'MIGRATION=false essaim stack deploy shop'), /has failed/)
  const script = 'cat /run/secrets/token; echo seed >/data/seed; until wget -qO- cache/hostname; do sleep 1; done'
  assert.equal(await users.run('dev', `essaim stack run shop web sh -c '${script}'`), 'sesame\ncache')
  await untilNoRunIsLeft()
})

test("a command has the service's settings, separate streams and its exit status", async () => {
  await users.run('dev', 'essaim stack deploy shop')
  const script = 'echo $WORD $MORE; cat seed; wget -qO- web/file; echo bad >&2; exit 7'
  const result = await users.try('dev', `essaim stack run -e MORE={{more}} -w /data shop web sh -c '${script}'`)
  assert.deepEqual(result, { status: 7, stdout: 'one {{more}}\nseed\nuploaded\n', stderr: 'bad\n' })
  assert.equal((await users.try('dev', 'essaim stack run --rm -it --entrypoint nothing shop web')).status, 127)
})

test('pipes carry every byte, also to a slow reader', async () => {
  await users.run('dev', 'head -c 8000000 /dev/urandom >big; essaim stack run shop web cat <big | (sleep 2; cmp - big)')
})

test('a forwarded port reaches the task, also on its loopback', async () => {
  const output = await users.run(
    'dev',
    `essaim port-forward shop_web 8081:81 >forward.log 2>&1 &
    trap "kill -INT $!; wait" EXIT
    docker cp big shop_web:/data/big
    until [ -s forward.log ]; do sleep 0.1; done
    cat forward.log
    ss -Hltn 'sport = 8081'
    curl -fsS 127.0.0.1:8081/big | cmp - big`,
  )
  assert.match(output, /^Forwarding .*\nLISTEN .* 127\.0\.0\.1:8081 .*$/)
  // The node itself listens on this port.
  await assert.rejects(
    users.run('dev', 'essaim port-forward shop_web 2378'),
    /nothing accepts connections on port 2378/,
  )
  const audit = await users.run('local', 'essaim audit')
  assert.match(audit, /dev .*stack run +shop .*web cat/)
  assert.match(audit, /dev .*container forward +shop_web\.1.*port 81/)
})

test('a shell has a terminal, survives a release, and ends with a message when its volume moves', async () => {
  using shell = await openShell()
  await users.run('dev', 'WORD=two essaim stack deploy shop')
  shell.type('echo $WORD $(stty size)\n')
  await shell.until(/one 31 97/)
  assert.equal(await w1.docker('exec', 'shop_web', 'sh', '-c', 'echo $WORD'), 'two')
  await users.run('local', 'docker node update --availability active m1; essaim volume move shop_data m1')
  await shell.until(/did not finish: volume shop_data is moving to another node/)
  assert.equal(await shell.ended, 125)
})

test('the shell of a killed client ends without executing a half-typed line, and stays in the list', async () => {
  using shell = await openShell()
  shell.type('touch /data/half-typed')
  await shell.until(/half-typed/)
  shell.signal('SIGKILL')
  const list = () => users.run('dev', 'essaim stack ps --format "{{.Name}} {{.CurrentState}}" shop')
  await eventually('the end of the shell', async () => (await list()).includes('shop_web.run Exited ('))
  assert.doesNotMatch(await users.run('dev', 'essaim exec shop_web ls /data'), /half-typed/)
  assert.doesNotMatch(await users.run('dev', 'docker stack ps shop'), /run/)
})

test("no port is forwarded on a host's network, and no deployer attaches to a service", async () => {
  await m1.docker('run', '-d', '--name', 'probe', '--network', 'host', '--entrypoint', 'sleep', 'app:1', '1000')
  await assert.rejects(users.run('local', 'essaim port-forward probe 2377'), /uses the network of its host/)
  await m1.docker('rm', '--force', 'probe')
  await assert.rejects(users.client('dev').ok('POST /containers/shop_web/attach'), /may not attach/)
})
