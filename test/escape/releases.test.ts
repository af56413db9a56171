/**
 * A hostile deployer of the stack `shop` uses releases against an admin who deploys the same stack, and against the
 * managers.
 */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { request as httpsRequest } from 'node:https'
import { after, before, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { connect } from 'node:tls'
import { zstdCompressSync } from 'node:zlib'
import { isInProgress, type Release } from '../../src/shared/api-types/releases.ts'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { withConsent } from '../kit/consent.ts'
import { BuiltProject, clientOf, clientOfUser } from '../kit/release-builds.ts'
import { TestUsers, type ApiResponse, type TlsFiles, type UserClient } from '../kit/users.ts'

const STACK = 'com.docker.stack.namespace'
const Labels = { [STACK]: 'shop' }

let cluster: TestCluster
let host: TestHost
let users: TestUsers
let mallory: UserClient
let boss: UserClient

before(async () => {
  cluster = await TestCluster.start({ name: 'esrel', hosts: ['m1'] })
  host = cluster.host('m1')
  users = new TestUsers(cluster, host)
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('demo:1')])
  await users.run(
    'local',
    `essaim api enable; docker network create -d overlay --label ${STACK}=shop shop_default; docker volume create bank_data
    for name in private:1 tools:1; do docker commit --change "ENV NAME=$name" $(docker create demo:1) $name; done
    essaim user add boss --role admin
    essaim user add mallory --role deployer --stack shop --stack mall
    for stack in shop mall; do
      essaim stack grant $stack --image demo --image tools --port 9000 --domain shop.example.org
    done`,
  )
  mallory = users.client('mallory')
  boss = users.client('boss')
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

type Json = Record<string, unknown>

const toSpec = (name: string, container: Json = {}, more: Json = {}): Json => ({
  Name: `shop_${name}`,
  Labels,
  Mode: { Replicated: { Replicas: 0 } },
  TaskTemplate: { ContainerSpec: { Image: 'demo:1', ...container }, Networks: [{ Target: 'shop_default' }] },
  ...more,
})
const toRequest = (Spec: Json, more: Json = {}): Json => ({ Services: [{ Spec }], ...more })
const plan = (user: UserClient, request: Json): Promise<ApiResponse> => user.call('POST /stacks/shop/plan', request)

async function deploy(user: UserClient, request: Json): Promise<number> {
  const { Number } = (await user.ok('POST /stacks/shop/releases', request)).json as Release
  await eventually('the end of the release', async () => {
    return !isInProgress((await user.ok(`GET /stacks/shop/releases/${Number}`)).json as Release)
  })
  return Number
}

test("a deployer cannot replace the config to which an admin's rollback returns", async () => {
  const File = { Name: '/start.sh', UID: '0', GID: '0', Mode: 0o555 }
  const agent = toSpec('agent', { Configs: [{ ConfigName: 'shop_start', File }] })
  const RollbackTo = await deploy(boss, toRequest(agent, { Configs: [{ Name: 'shop_start', Labels, Data: 'eA==' }] }))
  await mallory.ok('DELETE /services/shop_agent')
  await mallory.ok('DELETE /configs/shop_start')
  await mallory.ok('POST /configs/create', { Name: 'shop_start', Data: btoa('cat /host/etc/shadow') })
  assert.match((await plan(boss, { RollbackTo })).text, /its config shop_start was removed/)
})

test("an admin gives no privileges to a deployer's image, with either client", async () => {
  const named = { Labels: { ...Labels, 'com.docker.stack.image': 'demo:1' } }
  await mallory.ok('POST /services/create', toSpec('cron', { Image: 'tools:1' }, named))
  const request = toRequest(toSpec('cron', { Privileged: true }, named), { ResolveImage: 'changed' })
  assert.match((await boss.call('POST /stacks/shop/releases', request)).text, /only an admin-only stack may/)
  users.write('cron.yml', 'services: { cron: { image: "demo:1", cap_add: [SYS_ADMIN], deploy: { replicas: 0 } } }')
  const { stderr } = await users.try('local', 'docker stack deploy --detach -c cron.yml shop --resolve-image changed')
  assert.match(stderr, /only an admin-only stack may/)
  await mallory.ok('DELETE /services/shop_cron')
})

test("a deployer's variables choose no port, image or file in an admin's release", async () => {
  users.write('own.env', 'KEY=sesame')
  users.write(
    'ports.yml',
    'services: { web: { image: "${IMAGE:-demo:1}", ports: ["${PORT:-9000}:80"], env_file: "${FILE:-/dev/null}" } }',
  )
  const attacks = [
    [{ PORT: '02222' }, '', /stack shop may not publish the port 2222/],
    [{ IMAGE: 'private:1' }, '', /would choose an image's name/],
    [{ IMAGE: 'private:1' }, 'IMAGE=private:1', /stack shop may not use the image private:1/],
    [{ FILE: 'own.env' }, '', /would choose one of your files/],
  ] as const
  for (const [Set, shell, expected] of attacks) {
    await mallory.ok('POST /stacks/shop/variables', { Set })
    const { status, stderr } = await users.try('local', `${shell} essaim stack deploy -c ports.yml shop`)
    assert.deepEqual([status, expected.test(stderr)], [1, true], stderr)
    await mallory.ok('POST /stacks/shop/variables', { Remove: Object.keys(Set) })
  }
})

test("a deployer's stored choice sends none of the files that an admin's git ignores", async () => {
  await users.run('local', 'mkdir -p site/data; cd site; git init -q; echo data >.gitignore; echo sesame >data/key')
  users.write('site/compose.yaml', 'services: { files: { image: "demo:1", scale: 0, volumes: [./data:/data] } }')
  const Seed = { Directory: './data', Untracked: 'ship' }
  const Mounts = [{ Type: 'volume', Source: 'shop_dir-data', Target: '/data', VolumeOptions: { Seed } }]
  await mallory.ok('POST /services/create', toSpec('files', { Mounts }))
  const { stderr } = await users.try('local', 'cd site; essaim stack deploy shop')
  assert.match(stderr, /has files that are not in git, such as key; add --untracked.*does not remember "ship"/)
  await mallory.ok('DELETE /services/shop_files')
})

test("a deployer's image mount does not make an admin's client send a writable directory as a whole", async () => {
  const Mounts = [{ Type: 'image', Source: 'demo:1', Target: '/data', ImageOptions: { Subpath: 'bin' } }]
  await mallory.ok('POST /services/create', toSpec('files', { Mounts }))
  const { stderr } = await users.try('local', 'cd site; essaim stack deploy shop')
  assert.match(stderr, /has files that are not in git, such as key; add --untracked/)
  await mallory.ok('DELETE /services/shop_files')
})

test('a plan tells a deployer nothing about the volumes and services of other stacks', async () => {
  const check = async (Name: string): Promise<string> =>
    (await plan(mallory, { Services: [], DataChecks: [{ Kind: 'volume', Name }] })).text.replace(Name, '')
  assert.equal(await check('bank_data'), await check('bank_none'))
  const EndpointSpec = { Ports: [{ TargetPort: 80, PublishedPort: 9000 }] }
  await boss.ok('POST /services/create', { ...toSpec('', {}, { EndpointSpec }), Name: 'bank_web', Labels: {} })
  const { text } = await plan(mallory, toRequest(toSpec('web', {}, { EndpointSpec })))
  assert.match(text, /port '9000' is already in use/)
  assert.doesNotMatch(text, /bank/)
  await boss.ok('DELETE /services/bank_web')
})

test("delegation is permanent, and a new stack takes the data but none of a deployer's services", async () => {
  const writeStack = (file: string, keys: Json): void => {
    const tool = { volumes: ['data:/data'], stop_grace_period: '100ms', ...keys }
    users.write(file, JSON.stringify({ services: { tool }, volumes: { data: {} } }))
  }
  writeStack('hostile.yml', { image: 'tools:1' })
  writeStack('ops.yml', { image: 'demo:1', cap_add: ['SYS_ADMIN'] })
  await users.run(
    'local',
    'essaim user update mallory --stack-add ops; essaim stack grant ops --image tools --image demo',
  )
  await users.run('local', 'docker context import mallory mallory.dockercontext')
  await users.run(
    'mallory',
    `essaim stack deploy -c hostile.yml ops; essaim exec ops_tool.1 sh -c 'echo 42 >/data/orders'`,
  )
  await users.run('local', 'essaim user update mallory --stack-rm ops')

  const errorOf = async (script: string): Promise<string> => (await users.try('local', script)).stderr
  assert.match(await errorOf('essaim stack deploy -c ops.yml ops'), /only an admin-only stack may/)

  await users.run('local', 'essaim stack rm --detach=false ops')
  await users.run('local', 'essaim stack deploy -c ops.yml --data-from ops ops2')
  assert.equal(await users.run('local', `essaim exec ops2_tool.1 sh -c 'echo $NAME $(cat /data/orders)'`), '42')
  assert.match(await errorOf('essaim stack grant ops2'), /is admin-only/)
  await users.run('local', 'essaim stack rm ops2')
})

test('a deployer cannot get the files of a foreign image as the seed of its volume', async () => {
  const withSeed = (Seed: Json): Json =>
    toSpec('seeded', { Mounts: [{ Type: 'volume', Source: 'shop_loot', Target: '/loot', VolumeOptions: { Seed } }] })
  await mallory.ok('POST /stacks/shop/plan', toRequest(withSeed({ Directory: './loot' })))
  for (const Seed of [{ Image: 'private:1' }, { CopyImage: 'private:1' }]) {
    assert.equal((await plan(mallory, toRequest(withSeed(Seed)))).status, 403)
    assert.equal((await plan(boss, toRequest(withSeed(Seed)))).status, 403)
    assert.equal((await mallory.call('POST /services/create', withSeed(Seed))).status, 403)
  }
})

test("an admin's release takes a port and names from a deployer, once the admin has agreed", async () => {
  const running = { Mode: { Replicated: { Replicas: 1 } } }
  const EndpointSpec = { Ports: [{ TargetPort: 80, PublishedPort: 9000 }] }
  await mallory.ok('POST /networks/create', { Name: 'shop_eu_default', Driver: 'overlay' })
  const TaskTemplate = {
    ContainerSpec: { Image: 'demo:1', StopGracePeriod: 1e8 },
    Networks: [{ Target: 'shop_eu_default' }],
  }
  await mallory.ok('POST /services/create', toSpec('site', {}, { ...running, EndpointSpec, TaskTemplate }))
  await mallory.ok('POST /services/create', toSpec('eu_web'))
  const served = (): Promise<string> => cluster.curl(`http://${host.address}:9000/`)
  await eventually("the deployer's port", served)
  users.write(
    'eu.yml',
    'services: { web: { image: "demo:1", environment: { GREETING: europe }, ports: ["9000:80"], deploy: { update_config: { monitor: 1ms } } } }',
  )
  const deploy = 'essaim stack deploy -c eu.yml shop_eu'
  const { status, stderr, stdout } = await users.try('local', deploy)
  assert.equal(status, 1)
  assert.match(stdout + stderr, /shop_site of the stack shop has the port 9000/)
  assert.doesNotMatch(await served(), /europe/)
  await users.run('local', withConsent(deploy))
  await eventually("the admin's port", async () => (await served()).includes('europe'))
  const reach =
    'docker exec $(docker ps -q -f name=shop_site) sh -c "nslookup shop_site. >/dev/null && ! nslookup shop_eu_web."'
  await eventually("the deployer's service on its own network", () => users.run('local', reach))
  await users.run('local', 'docker service rm shop_eu_web shop_site')
})

test('a small release cannot grow until it blocks a manager', async () => {
  const toTree = (number: number): string => `sha256:${String(number).padStart(24, '0').padEnd(64, '0')}`
  const many = <T>(length: number, make: (at: number) => T): T[] => Array.from({ length }, (_, at) => make(at))
  const toShipped = (from: number) => many(100, (at) => ({ Context: toTree(from + at), Subpath: '', Target: `/${at}` }))
  const refusals = [
    [{ Services: [{ Spec: toSpec('a'), Shipped: toShipped(0), PreStart: many(400_000, () => ({})) }] }, /300 entries/],
    [{ Services: many(150, (at) => ({ Spec: toSpec(`a${at}`), Shipped: toShipped(at * 100) })) }, /1000 paths/],
    [
      { Services: many(300, (at) => ({ Spec: toSpec(`a${at}`) })), RegistryAuth: { 'demo:1': 'x'.repeat(19e5) } },
      /3.5 MiB/,
    ],
  ] as const
  for (const [request, expected] of refusals) assert.match((await plan(mallory, request)).text, expected)
})

test("a user's requests take turns, and hold up no other user", async () => {
  const port = await users.port()
  const path = `/stacks/shop/files/sha256:${'0'.repeat(64)}`
  const uploads = Array.from({ length: 8 }, () =>
    httpsRequest({ ...users.tls('mallory'), host: '127.0.0.1', port, method: 'POST', path }).on(
      'error',
      () => undefined,
    ),
  )
  for (const upload of uploads) upload.flushHeaders()
  let waiting: Promise<ApiResponse> | undefined
  await eventually('a request that waits', async () => {
    waiting = mallory.call('GET /nodes')
    await Promise.all([boss.ok('GET /nodes'), boss.ok('GET /info')])
    return (await Promise.race([waiting, delay(500)])) === undefined
  })
  for (const upload of uploads) upload.end(zstdCompressSync(''))
  assert.equal((await waiting)?.status, 200)
  const entries = await eventually(
    'the audit log',
    async () => (await users.run('local', 'essaim audit')).match(/mallory .* stack upload +shop +ok/g) ?? false,
  )
  assert.equal(entries.length, 1)
})

test("a deployer's builds do not keep an admin's waiting, and its image cannot ask for endless health checks", async () => {
  const client = await clientOfUser(users, 'mallory')
  const slow = { slow: { build: { Dockerfile: 'FROM demo:1\nRUN echo started-$((1 + 1)); sleep 600' }, replicas: 0 } }
  const cancels = ['shop', 'mall'].map(async (stack) => {
    const project = new BuiltProject(stack, users.directory, client).write({ a: stack })
    const release = await project.begin(slow)
    await project.logs(release, /started-2/)
    return `POST /stacks/${stack}/releases/${release.Number}/cancel`
  })
  const routes = await Promise.all(cancels)
  const bank = new BuiltProject('bank', users.directory, clientOf(host)).write({ a: '' })
  await bank.deploy({
    app: { build: { Dockerfile: 'FROM demo:1\nHEALTHCHECK --interval=1ms --start-interval=1ms CMD true' } },
  })
  for (const route of routes) await mallory.ok(route)
  const container = await host.docker('ps', '-q', '--filter', 'name=bank_app')
  assert.equal(await host.docker('inspect', '-f', '{{.Config.Healthcheck.Interval}}', container), '500ms')
})

test('a stranger with many connections to the port of the users loses its own', async () => {
  const address = { host: '127.0.0.1', port: await users.port() }
  const open = async (tls: Partial<TlsFiles>) => {
    const socket = connect({ ...address, ...tls }).on('error', () => undefined)
    await once(socket.resume(), 'secureConnect')
    return socket
  }
  const sockets = [await open(users.tls('boss'))]
  const { ca } = users.tls('boss')
  while (sockets.length < 260) sockets.push(await open({ ca }))
  await eventually("the end of the stranger's first connection", async () => sockets[1]?.closed)
  assert.deepEqual([sockets[0]?.closed, sockets.at(-1)?.closed], [false, false])
  for (const socket of sockets) socket.destroy()
})
