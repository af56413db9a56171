/** One short case of each feature whose own files are too slow for `npm test`. They share a cluster and a stack. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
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
