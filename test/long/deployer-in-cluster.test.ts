/** The rules for deployers that need more than one node, or a receiver of alerts. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { eventually, ROOT, TestCluster, type TestHost } from '../kit/cluster.ts'
import { BuiltProject, clientOf } from '../kit/release-builds.ts'
import { TestUsers } from '../kit/users.ts'

const CREATE = 'docker service create --detach --no-resolve-image --stop-grace-period 1s'

let cluster: TestCluster
let m1: TestHost
let users: TestUsers

const admin = (script: string): Promise<string> => users.run('local', script)

before(async () => {
  cluster = await TestCluster.start({ name: 'depcl', hosts: ['m1', 'm2', 'w1'], flags: ['--alert-delay', '4'] })
  m1 = cluster.host('m1')
  users = new TestUsers(cluster, m1)
  await Promise.all([cluster.formSwarm(['m1', 'm2']), cluster.importDemoImage('demo:1')])
  await admin('essaim api enable; essaim http enable')
  await users.add('mallory', '--role deployer --stack shop', "--image demo --domain '*.example.org'")
  await users.run('mallory', 'docker network create -d overlay shop_default')
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

test('--workers-only moves the running tasks of a deployer off the managers', async () => {
  const runsOn = (nodes: RegExp) =>
    eventually(`the tasks on ${nodes.source}`, async () => {
      const states = await admin(`docker service ps --format '{{.Node}} {{.CurrentState}}' shop_web | sort`)
      assert.match([...states.matchAll(/(\w+) Running/g)].map(([, node]) => node).join(), nodes, states)
      return true
    })
  await users.run('mallory', `${CREATE} --name shop_web --network shop_default --replicas 3 demo:1`)
  // A node that is late with a heartbeat gets no task, so not every node must have one.
  await runsOn(/^m\d,\w+,\w+$/)
  await admin('essaim stack grant shop --workers-only')
  await runsOn(/^w1,w1,w1$/)
})

test('with --workers-only, a worker builds once it has the label of the stack, and a manager packs the mounted files', async () => {
  const { directory } = new BuiltProject('shop', users.directory, clientOf(m1)).write({
    'compose.yaml':
      'services: { site: { build: ., volumes: ["./page:/page:ro"], deploy: { update_config: { monitor: 1ms } } } }\nnetworks: { default: { name: shop_built } }',
    Dockerfile: 'FROM demo:1\nRUN echo built >/built',
    page: 'hello',
  })
  const deploy = `cd ${directory}; essaim stack deploy shop 2>&1`
  const { stdout } = await users.try('mallory', deploy)
  assert.match(stdout, /mounted files of shop_site on m\d/)
  const [command] = /essaim node update --label-add \S+/.exec(stdout) ?? assert.fail(stdout)
  await admin(`${command} w1`)
  assert.match(await users.run('mallory', deploy), /image of shop_site on w1/)
  await admin('essaim node update --label-rm essaim.builder.shop w1')
  assert.match(await admin('essaim status || true'), /Stack shop cannot build new versions/)
  await admin('docker service rm shop_site')
})

test("the dashboard takes its domain from a deployer's wildcard grant, and status says so", async () => {
  const labels = `-l 'traefik.http.routers.r.rule=Host(\`cluster.example.org\`)' -l traefik.http.services.s.loadbalancer.server.port=80`
  await users.run('mallory', `${CREATE} --name shop_trap --network shop_default ${labels} demo:1`)
  await admin('essaim dashboard enable --domain cluster.example.org')
  await eventually('the problem', async () =>
    /shop_trap\/r gets no requests for cluster.example.org/.test(
      (await admin('essaim status || true')).replaceAll(/\s+/g, ' '),
    ),
  )
})

test('an alert about a failed task has no password and no control character', async () => {
  const logs = ['m1', 'm2'].map((name) => {
    const { host } = cluster.host(name)
    const logFile = join(host.stateDir, 'receiver.log')
    host.spawn([process.execPath, join(ROOT, 'test/kit/alert-receiver.ts'), '127.0.0.1', '8025'], { logFile })
    return logFile
  })
  await admin(String.raw`essaim alert add http://127.0.0.1:8025/
    ${CREATE} --name share --mount 'src=share,dst=/data,volume-opt=type=nosuchfs,volume-opt=device=//share/x,"volume-opt=o=username=u,password=hunter22"' demo:1
    ${CREATE} --name escape --entrypoint "$(printf '/\033]0;title\007')" demo:1`)
  const posted = await eventually('both alerts', async () => {
    const text = logs.map((file) => readFileSync(file, 'utf8')).join('')
    return text.includes('Service share') && text.includes('its command cannot be run') && text
  })
  assert.doesNotMatch(posted, /hunter22|nosuchfs|0;title|u001b|u0007/)
})

test('a list of 70 MB passes through a manager that is not the leader', async () => {
  const Labels = { large: 'x'.repeat(1_000_000) }
  for (let at = 0; at < 70; at += 1)
    assert.equal((await m1.api('POST', '/secrets/create', { Name: `large${at}`, Data: 'eA==', Labels })).status, 201)
  for (const name of ['m1', 'm2'])
    assert.equal((await cluster.host(name).docker('secret', 'ls', '-q')).split('\n').length, 70, name)
})
