/** One short case of each feature, for `npm test`. They share a cluster and a stack. */
// Needs: docker haproxy rsync restic rclone
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { inTask } from '../kit/backup-cluster.ts'
import { LocalDashboard, TestBrowser } from '../kit/browser.ts'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { TestUsers } from '../kit/users.ts'
import { essaim, runningTask, volumesNamed } from '../kit/volumes.ts'

const SHOP = `
services:
  web:
    image: shop:1
    command: [sh, -c, 'trap exit TERM; echo started >>/data/index.html; httpd -f -p 80 -h /data & wait']
    healthcheck: { disable: true }
    volumes: ['data:/data']
    deploy:
      update_config: { monitor: 1ms }
      labels:
        traefik.http.routers.web.rule: Host(\`shop.example.org\`)
        traefik.http.services.web.loadbalancer.server.port: 80
volumes:
  data:
`

const NEWS = `
services:
  web:
    build: .
    command: [sh, -c, 'trap exit TERM; httpd -f -p 80 -h /news & wait']
    healthcheck: { disable: true }
    ports: ['8080:80']
    deploy:
      update_config: { monitor: 1ms }
`

const started = new AsyncDisposableStack()
let cluster: TestCluster
let users: TestUsers
let m1: TestHost

const visit = ({ address }: TestHost, domain = 'shop.example.org'): Promise<string> =>
  cluster.curl(`http://${address}/`, '--fail', '--header', `Host: ${domain}`)

before(async () => {
  cluster = started.use(await TestCluster.start({ name: 'e2tour', hosts: ['m1', 'w1'] }))
  m1 = cluster.host('m1')
  users = started.use(new TestUsers(cluster, m1))
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('shop:1')])
  users.write('shop.yml', SHOP)
  await users.run('local', 'essaim http enable\ndocker stack deploy --compose-file shop.yml shop')
})
after(() => started.disposeAsync())

test('http: every node serves the route of a label, and no other host name', async () => {
  for (const host of cluster.hosts) {
    // While a route arrives, a request may still get a temporary redirect to HTTPS.
    await eventually(`the route on ${host.name}`, async () => (await visit(host)) === 'started')
    await assert.rejects(visit(host, 'other.example.org'), /404/)
  }
})

test('volumes: a volume moves to another node with its data, and its task follows', async () => {
  const { host } = await runningTask(cluster, m1, 'shop_web')
  const target = host === m1 ? 'w1' : 'm1'
  await eventually('the volume to be known', async () => (await volumesNamed(m1, 'shop_data')).length === 1)
  await essaim(m1, 'volume', 'move', 'shop_data', target)
  await eventually('the data of both tasks', async () => (await visit(m1)) === 'started\nstarted')
  assert.equal((await runningTask(cluster, m1, 'shop_web')).host.name, target)
})

test('backups: the backup of a volume is restored on the other node', async () => {
  const { host } = await runningTask(cluster, m1, 'shop_web')
  const other = cluster.host(host === m1 ? 'w1' : 'm1')
  await essaim(m1, 'backup', 'enable', '--to', `${users.directory}/backups`, '--schedule', '@every 24h')
  await essaim(m1, 'backup', 'now', 'shop_data')
  await essaim(m1, 'backup', 'restore', '--as', 'copy', '--node', other.name, 'shop_data')
  const read = ['--volume', 'copy:/copy', '--entrypoint', 'cat', 'shop:1', '/copy/index.html']
  assert.equal(await other.docker('run', '--rm', ...read), await visit(m1))
})

test('containers: a container reads its input, and its exit status reaches the client', async () => {
  const { status, stdout } = await users.try('local', "echo 'echo out; exit 7' | docker run --rm -i shop:1 sh")
  assert.deepEqual({ status, stdout }, { status: 7, stdout: 'out\n' })
})

test('users: a viewer sees the stack with the stock client, and cannot change it', async () => {
  await essaim(m1, 'api', 'enable')
  await users.add('vera', '--role viewer')
  assert.equal(await users.run('vera', "docker service ls --format '{{.Name}}'"), 'shop_web')
  const { status, stderr } = await users.try('vera', 'docker service rm shop_web')
  assert.notEqual(status, 0)
  assert.match(stderr, /viewer/)
})

test('cli: essaim lists the service as docker does, and fails for one that does not exist', async () => {
  const list = "service ls --format '{{.ID}} {{.Name}} {{.Mode}} {{.Image}}'"
  assert.equal(await users.run('local', `essaim ${list}`), await users.run('local', `docker ${list}`))
  assert.equal((await users.try('local', 'essaim service rm shop_wep')).status, 1)
})

test('images: an image is built from a Dockerfile and runs', async () => {
  const build = "printf 'FROM shop:1\\nRUN echo built >/note\\n' | essaim build --quiet --tag built:1 - >/dev/null"
  assert.equal(await users.run('local', `${build}\ndocker run --rm --entrypoint cat built:1 /note`), 'built')
})

test('dashboard: the page shows the running task of the stack', async () => {
  await using browser = await TestBrowser.start()
  using dashboard = await LocalDashboard.start(['-H', `unix://${m1.socket}`])
  const page = await browser.open(await dashboard.link())
  await page.locator('.cell.running[data-service=shop_web]').waitFor()
  assert.deepEqual(browser.faults, [])
})

test('stacks: a release is built from its directory, and a rollback brings back the one before', async () => {
  const waitFor = (text: string) => eventually(text, async () => (await cluster.curl(`${m1.address}:8080`)) === text)
  await users.run('local', 'mkdir news')
  users.write('news/compose.yaml', NEWS)
  for (const text of ['first', 'second']) {
    users.write('news/Dockerfile', `FROM shop:1\nRUN mkdir /news && echo ${text} >/news/index.html\n`)
    await users.run('local', 'essaim stack deploy --compose-file news/compose.yaml news')
    await waitFor(text)
  }
  await essaim(m1, 'stack', 'rollback', 'news')
  await waitFor('first')
})

/** Waits until the running tasks of the service `visitor` are on exactly these nodes. */
async function waitForVisitorsOn(...nodes: readonly string[]): Promise<void> {
  await eventually(`visitors on ${nodes.join(' and ')}`, async () => {
    const flags = ['--filter', 'desired-state=running', '--format', '{{.Node}} {{.CurrentState}}']
    const tasks = await m1.docker('service', 'ps', ...flags, 'visitor')
    assert.deepEqual(tasks.match(/^\w+(?= Running)/gm)?.sort(), nodes)
    return true
  })
}

test('services: the replicas of a service are spread over the nodes', async () => {
  const flags = '--detach --name visitor --replicas 2 --network shop_default --no-healthcheck --init'
  await users.run('local', `docker service create ${flags} shop:1 sh -c 'echo arrived; exec sleep 1000'`)
  await waitForVisitorsOn('m1', 'w1')
})

test('networks: a task on each node reaches a service by its name', async () => {
  for (const host of cluster.hosts) assert.match(await inTask(host, 'visitor', 'wget -qO- http://web/'), /^started/)
})

test('monitoring: the manager shows the logs of the tasks on both nodes', async () => {
  assert.equal(await m1.docker('service', 'logs', '--raw', 'visitor'), 'arrived\narrived')
})

test('nodes: the tasks of a node that loses its power start on the other one', async () => {
  await cluster.host('w1').host.kill()
  await waitForVisitorsOn('m1', 'm1')
})
