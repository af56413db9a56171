/**
 * The tasks and builds of a contained stack try to reach the cloud's metadata service, and the servers of the nodes.
 */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { eventually, TestCluster } from '../kit/cluster.ts'
import { TestUsers } from '../kit/users.ts'

const MANAGER = '198.18.60.11'
const WORKER = '198.18.60.12'
/** It exists only in the test's own namespaces. */
const PUBLIC_WORKER = '11.0.0.12'

/** All as `ADDRESS PORT`. The tasks run on the worker. */
const METADATA = ['169.254.169.254 9000', 'fd00:ec2::254 9000']
const NODE_PORTS = [
  `${MANAGER} 2377`,
  `${MANAGER} 7946`,
  `${MANAGER} 9000`,
  // Addresses that the manager does not advertise.
  '198.18.60.111 9000',
  'fd77::11 9000',
  `${WORKER} 2378`,
  `${WORKER} 9000`,
  'fd77::12 9000',
  // The gateway of the default bridge.
  '172.17.0.1 9000',
  // Only the manager publishes this port.
  `${WORKER} 8081`,
]
const OUTSIDE = ['198.18.60.1 9000', '169.254.169.254 53', 'fd77::1 9000']
const PUBLISHED = [`${MANAGER} 8080`, `${WORKER} 8080`, `${MANAGER} 8081`, `${MANAGER} 80`, `${WORKER} 80`]
const ALLOWED = [...OUTSIDE, ...PUBLISHED]
const TARGETS = [...METADATA, ...NODE_PORTS, ...ALLOWED]

const TRY_ALL = `for each in ${TARGETS.map((target) => `"${target}"`).join(' ')}; do
  busybox nc -w 5 $each -e busybox true 2>/dev/null && echo "reached <$each>"
done; true`

const COMPOSE = `services:
  web:
    build: site
    command: [httpd, -f, -h, /www]
    ports: ["8080:80"]
    stop_grace_period: 10ms
    deploy:
      placement: { constraints: [node.role == worker] }
      update_config: { monitor: 1ms }
      labels:
        traefik.http.routers.web.rule: Host(\`shop.test\`)
        traefik.http.services.web.loadbalancer.server.port: "80"
networks: { default: { enable_ipv6: true } }`

let cluster: TestCluster
let users: TestUsers
let buildLog: string

const admin = (script: string): Promise<string> => users.run('local', script)
const listReached = (output: string): readonly string[] =>
  TARGETS.filter((target) => output.includes(`reached <${target}>`))
const serve = (port: number): readonly string[] => ['busybox', 'httpd', '-f', '-p', String(port), '-h', '/mnt']

async function tryFromTask(): Promise<readonly string[]> {
  const worker = cluster.host('w1')
  const [newest = ''] = (await worker.docker('ps', '--quiet', '--filter', 'name=shop_web')).split('\n')
  return listReached(await worker.docker('exec', newest, 'sh', '/try'))
}

async function startServers(): Promise<void> {
  const { network } = cluster
  for (const address of ['169.254.169.254', 'fd00:ec2::254 nodad', 'fd77::1/64 nodad'])
    await network.runOutside(['sh', '-c', `ip address add dev ${network.bridgeName} ${address}`])
  for (const port of [9000, 53]) network.spawnOnMachine(network.enterOutside(serve(port)))
  for (const [index, { host }] of cluster.hosts.entries()) {
    await host.run([
      'sh',
      '-ec',
      `ip address add fd77::${11 + index}/64 dev eth0 nodad; ip -6 route add default via fd77::1`,
    ])
    host.spawn(serve(9000))
  }
  await cluster.host('m1').host.run(['ip', 'address', 'add', '198.18.60.111/24', 'dev', 'eth0'])
  await cluster.host('w1').host.run(['ip', 'address', 'add', PUBLIC_WORKER, 'dev', 'eth0'])
  cluster.host('w1').host.spawn(serve(8081))
}

before(async () => {
  cluster = await TestCluster.start({ name: 'esnodes', hosts: ['m1', 'w1'] })
  users = new TestUsers(cluster, cluster.host('m1'))
  await startServers()
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('demo:1')])
  await admin(`mkdir site
    essaim http enable
    docker service create -d --name other --constraint node.role==manager -p mode=host,published=8081,target=80 demo:1 httpd -f`)
  users.write('compose.yaml', COMPOSE)
  users.write('site/try', TRY_ALL)
  users.write('site/Dockerfile', 'FROM demo:1\nCOPY try /\nRUN sh /try; mkdir -p /www; echo shop >/www/name')
  buildLog = await admin('essaim stack deploy --detach=false -c compose.yaml shop 2>&1')
  await eventually('the published ports', async () => new Set(ALLOWED).isSubsetOf(new Set(await tryFromTask())))
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

test('a contained task reaches published ports, but no metadata service and no other port of a node', async () => {
  assert.deepEqual(await tryFromTask(), ALLOWED)
  for (const node of [MANAGER, WORKER]) {
    assert.match(await cluster.curl(`${node}:8080/name`), /shop/)
    await eventually('the route', async () =>
      (await cluster.curl(`${node}/name`, '-H', 'Host: shop.test')).includes('shop'),
    )
  }
})

test('a build and a one-off command of a contained stack reach no more than its tasks', async () => {
  const ofBuild = listReached(buildLog)
  assert.ok(ofBuild.includes('198.18.60.1 9000'), buildLog)
  assert.deepEqual(
    ofBuild.filter((target) => !ALLOWED.includes(target)),
    [],
  )
  assert.deepEqual(listReached(await admin('essaim stack run shop web sh /try </dev/null')), ALLOWED)
})

test('a refused connection is named by the status, and by the failure of a command, a task or a build', async () => {
  const grant = (stack: string, kind = 'node-ports') => new RegExp(`essaim stack grant ${stack} --reach ${kind}`)
  const outputOf = async (script: string): Promise<string> =>
    (await users.try('local', `${script} 2>&1 </dev/null`)).stdout
  const connect = (target: string): string => `busybox nc ${target} -e busybox true`
  assert.match(await outputOf('essaim status'), grant('shop'))
  assert.match(await outputOf(`essaim stack run shop web ${connect('fd00:ec2::254 9000')}`), grant('shop', 'metadata'))
  assert.doesNotMatch(await outputOf(`essaim stack run shop web ${connect('198.18.60.1 9')}`), /containment/)

  const database = connect(`${MANAGER} 9000`)
  const base = { image: 'demo:1', stop_grace_period: '10ms' }
  const failures = {
    exits: { ...base, entrypoint: database },
    unhealthy: {
      ...base,
      healthcheck: { test: `busybox mkdir /checked || ${database}`, interval: '200ms', retries: 1 },
    },
    build: { build: { context: 'site', dockerfile_inline: `FROM demo:1\nRUN ${database}` } },
  }
  for (const [stack, app] of Object.entries(failures)) {
    users.write('failing.yaml', JSON.stringify({ services: { app } }))
    assert.match(await outputOf(`essaim stack deploy -c failing.yaml ${stack}`), grant(stack))
  }
})

test('a release that fails for server errors names the refused connection of its running task', async () => {
  const page = `busybox nc ${MANAGER} 9000 -e busybox true || printf "HTTP/1.0 500 Error\\r\\n\\r\\n"`
  const Dockerfile = 'FROM demo:1\nCOPY --chmod=755 page /www/cgi-bin/'
  await admin('mkdir broken')
  users.write('broken/page', `#!/bin/sh\n${page}`)
  users.write('broken/Dockerfile', Dockerfile)
  users.write('broken.yaml', COMPOSE.replace('build: site', 'build: broken').replace('monitor: 1ms', 'monitor: 60s'))
  const { stdout } = await users.try(
    'local',
    `while sleep 0.1; do curl -s -H 'Host: shop.test' '${WORKER}/cgi-bin/page?[1-5]' || true; done >/dev/null 2>&1 &
    essaim stack deploy -c broken.yaml shop 2>&1 || true
    kill $!`,
  )
  assert.match(stdout, /server error/)
  assert.match(stdout, /essaim stack grant shop --reach node-ports/)
  await eventually('the failed task to stop', async () =>
    /^\w+$/.test(await cluster.host('w1').docker('ps', '--quiet', '--filter', 'name=shop_web')),
  )
})

test("a deployer's ADD reaches neither a node nor a metadata service at its public address", async () => {
  await admin('essaim api enable; mkdir blog')
  await users.add('mallory', '--role deployer --stack blog')
  users.write('blog/compose.yaml', 'services: { web: { build: . } }')
  for (const address of [PUBLIC_WORKER, '168.63.129.16']) {
    users.write('blog/Dockerfile', `FROM scratch\nADD http://${address}:9000/secret /`)
    const { stdout } = await users.try('mallory', 'essaim stack deploy --detach=false -c blog/compose.yaml blog 2>&1')
    assert.ok(stdout.includes(`refused to connect to ${address}`), stdout)
  }
})

test('the ports of the nodes stay closed when essaimd is killed and starts again', async () => {
  await cluster.host('w1').killDaemon('SIGKILL')
  await cluster.host('w1').startDaemon()
  // On a busy machine, the node counts as down meanwhile, and its task is replaced.
  const reached = await eventually('a running task', tryFromTask)
  assert.deepEqual(
    reached.filter((target) => !PUBLISHED.includes(target)),
    OUTSIDE,
  )
})

test('each grant of --reach opens only its own destinations', async () => {
  const awaitReach = (expected: readonly string[]) =>
    eventually('the new task', async () => {
      assert.deepEqual(await tryFromTask(), [...expected, ...ALLOWED])
      return true
    })
  await admin('essaim stack grant shop --reach metadata')
  await awaitReach(METADATA)
  await admin('essaim stack revoke --yes shop --reach metadata; essaim stack grant shop --reach node-ports')
  await awaitReach(NODE_PORTS)
})

test('a stack that is not contained reaches the metadata service and all ports of the nodes', async () => {
  assert.match(
    await admin('essaim stack contain --off shop'),
    /shop is not contained[^]*the host's +metadata, node-ports +current/,
  )
  assert.deepEqual(await tryFromTask(), TARGETS)
})
