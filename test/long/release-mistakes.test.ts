/** What a Compose project means on real nodes, and what a release makes of everyday mistakes and of a lost node. */
import assert from 'node:assert/strict'
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { startLoad } from '../kit/steady-load.ts'
import { TestUsers } from '../kit/users.ts'

let cluster: TestCluster
let users: TestUsers
let [m1, w1] = [] as unknown as [TestHost, TestHost]

before(async () => {
  cluster = await TestCluster.start({ name: 'longmis', hosts: ['m1', 'w1'] })
  ;[m1, w1] = [cluster.host('m1'), cluster.host('w1')]
  users = new TestUsers(cluster, m1)
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('app:1', [m1])])
  await users.run('local', 'essaim http enable')
  mkdirSync(join(users.folder, 'site'))
  users.write('site/index.html', 'first')
  users.write('motd', 'hello')
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

/** Writes the project. `web` has further lines for that service, or replaces its own. */
function writeProject(web: Readonly<Record<string, unknown>> = {}): void {
  const services = {
    web: {
      image: 'app:1',
      expose: [80],
      volumes: ['./site:/www:ro', './motd:/etc/motd'],
      labels: ['traefik.enable=true', `traefik.http.routers.web.rule=Host(\`${m1.address}\`)`],
      deploy: { placement: { constraints: ['node.role==worker'] }, rollback_config: { parallelism: 2 } },
      ...web,
    },
    store: {
      image: 'app:1',
      container_name: 'files',
      environment: { KEY: '${KEY}' },
      volumes: ['./data:/data'],
      pre_start: [{ command: ['sh', '-c', 'echo $$KEY >>/data/starts'] }],
      deploy: { placement: { constraints: ['node.role==manager'] } },
    },
  }
  users.write('compose.yaml', JSON.stringify({ services }))
}

const page = (): string => `http://${m1.address}/index.html`
const findTask = (): Promise<string> => m1.docker('service', 'ps', '-q', '-f', 'desired-state=running', 'shop_web')

test('files travel, a missing folder becomes a volume, and pre_start runs once with the variables of the stack', async () => {
  writeProject()
  await users.run('local', 'essaim stack env set shop KEY=987654321098765432; essaim stack deploy shop')
  assert.equal(await cluster.curl(page()), 'first')
  assert.equal(
    await m1.docker('exec', 'shop_web', 'sh', '-c', 'cat /etc/motd; wget -q -O /dev/null http://files/'),
    'hello',
  )
  assert.equal(await m1.docker('exec', 'shop_store', 'cat', '/data/starts'), '987654321098765432')
})

for (const [mistake, web, cause] of [
  ['a misspelt command', { command: 'htpd' }, /htpd.*not found/],
  ['a misspelt image', { image: 'ap:1' }, /image .*ap:1/],
  [
    'a failing health check',
    { healthcheck: { test: 'echo no page; false', interval: '1s', retries: 1 } },
    /its health check failed/,
  ],
  ['too little memory', { mem_limit: '8m', command: ['sh', '-c', 'a=a; while :; do a=$$a$$a; done'] }, /memory/],
] as const)
  test(`a release with ${mistake} names the cause, and leaves the old task alone`, async () => {
    const task = await findTask()
    writeProject(web)
    const { status, stdout, stderr } = await users.try('local', 'essaim stack deploy shop')
    assert.equal(status, 1, stdout + stderr)
    assert.match(stderr.slice(stderr.indexOf('has failed')), cause)
    assert.equal(await findTask(), task)
  })

test('a node that is lost under load during the watch is no failure', async () => {
  users.write('site/index.html', 'second')
  const placement = { constraints: ['node.role==worker'] }
  writeProject({ deploy: { placement, update_config: { monitor: '20s' } } })
  using load = startLoad(cluster, [page()], 20)
  const deployed = users.try('local', 'essaim stack deploy shop')
  await eventually('the new page', async () => (await cluster.curl(page())) === 'second')
  await w1.host.setLink(false)
  await eventually('the node to be down', async () => (await m1.docker('node', 'ls')).includes('Down'))
  await w1.host.setLink(true)
  const { status, stdout, stderr } = await deployed
  assert.equal(status, 0, stdout + stderr)
  assert.match(Object.keys((await load.stop()).failures).join(), /status 503/)
  assert.equal(await m1.docker('exec', 'shop_store', 'cat', '/data/starts'), '987654321098765432')
})
