/**
 * Upgrades a running cluster from the previous build to this one, node by node, under load. It has a deployer with a
 * stack behind the HTTP ingress, a stack that follows git, a local and a replicated volume, and backups.
 */
// Runs alone: a node keeps its tasks only if its daemon restarts within 30 s, which other clusters can prevent.
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import type { CurrentUsage } from '../../src/shared/api-types/routes/metrics.ts'
import type { StackSpecs } from '../../src/shared/api-types/releases.ts'
import { FEATURE_LEVEL, OLDEST_LEVEL } from '../../src/shared/base/feature-level.ts'
import type { TaskObject } from '../../src/cli/swarm-types.ts'
import { backupsOf } from '../kit/backup-cluster.ts'
import { PRODUCT, runCommand, TestCluster, eventually, type TestHost } from '../kit/cluster.ts'
import { GitScene, siteFiles } from '../kit/git.ts'
import { importServers, NODE_MOUNTS, SERVER_HEALTH } from '../kit/graceful-server.ts'
import { buildPrevious } from '../kit/previous-build.ts'
import { PREVIOUS_COMMIT } from '../kit/previous-commit.ts'
import { protectedVolume, replicated } from '../kit/replicated.ts'
import { startLoad } from '../kit/steady-load.ts'
import type { TestUsers } from '../kit/users.ts'
import { essaim, runningTask, volumesNamed } from '../kit/volumes.ts'
import { crashContainer } from '../kit/crashes.ts'

const IMAGE = 'upgrade:1'
const BLOG_HOST = 'blog.example.org'
const MANAGERS = ['m1', 'm2', 'm3']
/** Each version gets to be a worker and a manager beside the other version. */
const ORDER = ['w1', 'm1', 'm2', 'm3', 'w2']

/**
 * Adds a line to its volume at each start. busybox's httpd would drop requests on a busy machine, so Node serves them.
 */
const KEEPER = 'echo started >>/data/log; exec /node/bin/node /server.cjs'
const SHOP = `
services:
  site:
    image: upgrade-shop:1
    command: [sh, -c, 'trap exit TERM; echo open; echo shop >/tmp/index.html; httpd -f -p 80 -h /tmp & wait']
    healthcheck: { disable: true }
    deploy:
      update_config: { monitor: 1ms }
      labels:
        traefik.http.routers.site.rule: Host(\`shop.example.org\`)
        traefik.http.services.site.loadbalancer.server.port: 80
`
let cluster: TestCluster
let git: GitScene
let users: TestUsers
let m1: TestHost

/** Lists each container with its process and start time. */
async function containers(): Promise<readonly string[]> {
  const format = '{{.Name}} {{.State.Status}} {{.State.Pid}} {{.State.StartedAt}}'
  const list = async (host: TestHost): Promise<string> =>
    host.docker('inspect', '--format', format, ...(await host.docker('ps', '--all', '--quiet')).split('\n').sort())
  return Promise.all(cluster.hosts.map(list))
}

const SERVICES = ['web', 'db', 'files', 'shop_site', 'blog_web']
const tasks = (manager: TestHost): Promise<string> =>
  manager.docker('service', 'ps', '--format', '{{.ID}} {{.Node}} {{.DesiredState}}', ...SERVICES)

async function readFeatureLevel(): Promise<number | undefined> {
  const { body } = await m1.api('GET', '/stacks/shop')
  return (body as StackSpecs).FeatureLevel
}

async function upgrade(host: TestHost): Promise<void> {
  await host.killDaemon('SIGTERM')
  host.product = PRODUCT
  await host.startDaemon()
}

/** Waits until all nodes are ready and all managers reachable, as the guide asks before the next node. */
async function untilWhole(manager: TestHost): Promise<void> {
  await eventually('all nodes to be ready', async () => {
    const lines = (await manager.docker('node', 'ls', '--format', '{{.Status}} {{.ManagerStatus}}')).split('\n')
    return lines.every((line) => /^Ready ?(Leader|Reachable)?$/.test(line))
  })
}

/** Runs a command in each worker's task, which reaches the other tasks by name over the overlay. */
async function execOnWorkers(manager: TestHost): Promise<void> {
  // A filter by name would also match `blog_web`, which may run on a worker.
  const ofWeb = 'label=com.docker.swarm.service.name=web'
  for (const worker of ['w1', 'w2']) {
    const id = await cluster.host(worker).docker('ps', '--quiet', '--no-trunc', '--filter', ofWeb)
    const fetch = ['/busybox', 'wget', '-q', '-O', '-', 'http://web/']
    await eventually(`exec from ${manager.name} on ${worker}`, () => manager.docker('exec', id, ...fetch))
  }
}

/** Runs the `essaim` command of the previous build on m1, as a user who has not upgraded the laptop. */
async function oldEssaim(line: string): Promise<string> {
  const args = ['-H', `unix://${m1.socket}`, ...line.split(' ')]
  const { status, stdout, stderr } = await runCommand(join(buildPrevious(), 'bin/essaim'), args, { timeoutMs: 240_000 })
  assert.equal(status, 0, `essaim ${line}: ${stderr}${stdout}`)
  return stdout
}

async function createServices(): Promise<void> {
  const create = (flags: string, ...rest: readonly string[]): Promise<string> =>
    m1.docker('service', 'create', '--detach', ...flags.split(' '), ...rest)
  const keep = (flags: string): Promise<string> =>
    create(
      `${flags} --constraint node.role==worker`,
      ...NODE_MOUNTS,
      ...SERVER_HEALTH,
      IMAGE,
      '/busybox',
      'sh',
      '-c',
      KEEPER,
    )
  await importServers([m1], 'upgrade', 1)
  await m1.docker('network', 'create', '--driver', 'overlay', 'back')
  await create('--name web --mode global --network back --publish 8080:80', ...NODE_MOUNTS, ...SERVER_HEALTH, IMAGE)
  await keep('--name db --mount source=db,target=/data')
  await keep(`--name files --publish 8081:80 --mount source=files,target=/data,${replicated('every=2s')}`)
  await m1.docker('run', '--detach', '--name', 'alone', IMAGE, '/busybox', 'sleep', '3600')
}

async function addDeployer(): Promise<void> {
  await cluster.importDemoImage('upgrade-shop:1', [m1])
  await oldEssaim('http enable')
  await oldEssaim('api enable')
  const context = join(users.directory, 'ci.dockercontext')
  await oldEssaim(`user add ci --role deployer --stack shop --output ${context}`)
  await oldEssaim('stack grant shop --domain shop.example.org')
  await users.run('local', `docker context import ci ${context}\ndocker save --output shop.tar upgrade-shop:1`)
  users.write('shop.yml', SHOP)
  await users.run('ci', 'docker load --input shop.tar\ndocker stack deploy --compose-file shop.yml shop')
}

async function followRepository(): Promise<void> {
  await cluster.importDemoImage('base:1', [m1])
  git.commit('blog', siteFiles(BLOG_HOST, 'one', '    volumes: [uploads:/www/cgi-bin]\nvolumes: { uploads: }\n'))
  await oldEssaim(`stack grant blog --image base --domain ${BLOG_HOST}`)
  await git.run(`${buildPrevious()}/bin/essaim stack deploy ${git.flags('blog')} blog`)
}

const readLog = async (service: string): Promise<string> => {
  const { host, container } = await runningTask(cluster, m1, service)
  return host.docker('exec', container, '/busybox', 'cat', '/data/log')
}
const untilLog = (service: string, text: string): Promise<boolean> =>
  eventually(`the volume of ${service} to have ${JSON.stringify(text)}`, async () => (await readLog(service)) === text)
const createPoint = (volume: string): Promise<string> => essaim(m1, 'volume', 'point', 'create', volume)
const askShop = ({ address }: TestHost): Promise<string> =>
  cluster.curl(`http://${address}/`, '--fail', '--header', 'Host: shop.example.org')

async function readRestoredLog(name: string): Promise<string> {
  const [volume] = await volumesNamed(m1, name)
  const imageId = await m1.docker('image', 'inspect', '--format', '{{.Id}}', IMAGE)
  const read = ['run', '--rm', '--volume', `${name}:/data`, imageId, '/busybox', 'cat', '/data/log']
  return cluster.host(volume?.Node ?? '').docker(...read)
}

before(async () => {
  cluster = await TestCluster.start({
    name: 'e2up',
    prefix: '198.18.141',
    hosts: ORDER.toSorted(),
    product: buildPrevious(),
  })
  m1 = cluster.host('m1')
  git = await GitScene.attach(cluster)
  users = git.users
  await cluster.formSwarm(MANAGERS)
  await createServices()
  await addDeployer()
  await followRepository()
  for (const name of ['db', 'files']) await untilLog(name, 'started')
  await protectedVolume(m1, 'files')
  await oldEssaim(`backup enable --to ${join(users.directory, 'backups')} --schedule @yearly`)
  for (const name of ['db', 'files']) await backupsOf(m1, name)
  await oldEssaim('backup now db files')
})
after(() => git[Symbol.asyncDispose]())

test(`a cluster of ${PREVIOUS_COMMIT} is upgraded node by node: no request fails and no container restarts`, async () => {
  await eventually('five tasks', async () =>
    (await m1.docker('service', 'ls', '--format', '{{.Replicas}}')).includes('5/5'),
  )
  const urls = [8080, 8081].flatMap((port) => cluster.hosts.map(({ address }) => `http://${address}:${port}/`))
  for (const url of urls) await eventually(`a response from ${url}`, () => cluster.curl(url))
  for (const host of cluster.hosts) await eventually(`the route on ${host.name}`, () => askShop(host))
  const atStart = { containers: await containers(), tasks: await tasks(m1) }

  using load = startLoad(cluster, urls, 100)
  for (const name of ORDER) {
    await upgrade(cluster.host(name))
    await untilWhole(MANAGERS.includes(name) ? cluster.host(name) : m1)
    for (const manager of [m1, cluster.host('m3')]) await execOnWorkers(manager)
    await cluster.host('m3').docker('config', 'create', `after-${name}`, '/etc/hostname')
    for (const host of cluster.hosts) assert.equal(await askShop(host), 'shop', `the route on ${host.name}`)
    const logs = 'docker service logs --raw shop_site'
    await eventually('the deployer to read logs', async () => {
      assert.equal(await users.run('ci', logs), 'open')
      return true
    })
    assert.equal(await users.run('ci', "docker service ls --format '{{.Name}}'"), 'shop_site')
    await protectedVolume(m1, 'files')
    // Here the coordinator and the workers have different builds.
    if (name === 'm1') await essaim(m1, 'backup', 'now', 'db', 'files')
    if (name === 'm2') assert.equal(await readFeatureLevel(), OLDEST_LEVEL, 'm3 still runs the previous build')
  }
  await eventually('the new feature level', async () => (await readFeatureLevel()) === FEATURE_LEVEL)
  const { responses, failures, losses } = await load.stop()

  assert.deepEqual(failures, {}, `the first failed requests: ${JSON.stringify(losses)}`)
  assert.ok(responses > 100, `only ${responses} requests got a response`)
  assert.deepEqual({ containers: await containers(), tasks: await tasks(m1) }, atStart)
  assert.equal((await m1.docker('config', 'ls', '--quiet')).split('\n').length, ORDER.length)
})

test('a container that the previous build has started is restarted in place', async () => {
  const { id, host, container } = await runningTask(cluster, m1, 'blog_web')
  const waitForRestarts = (count: number) =>
    eventually(`${count} restarts`, async () => {
      const { Status } = (await m1.api('GET', `/tasks/${id}`)).body as TaskObject
      return Status.State === 'running' && Status.Process?.Restarts === count
    })
  await waitForRestarts(0)
  await crashContainer(host, container)
  await waitForRestarts(1)
})

test('a stack that follows git deploys its next commit without a question', async () => {
  const { State, Error } = await git.push('blog', { 'site/index.html': 'two' })
  assert.equal(State, 'complete', Error)
  assert.equal(await git.visit(BLOG_HOST), 'two')
})

test('the upgraded cluster restores a backup of the previous build', async () => {
  const [oldest] = (await backupsOf(m1, 'db')).Backups
  await essaim(m1, 'backup', 'restore', '--at', oldest?.Time ?? '', '--as', 'db-copy', 'db')
  assert.equal(await readRestoredLog('db-copy'), 'started')
})

test('the upgraded cluster creates a restore point of an old volume, and restores it', async () => {
  const point = await createPoint('db')
  await essaim(m1, 'volume', 'restore', '--point', point, '--as', 'db-point', 'db')
  assert.equal(await readRestoredLog('db-point'), 'started')
})

test('the upgraded cluster estimates the memory of tasks that the previous build has started', async () => {
  await eventually(
    'an estimate',
    async () => {
      const { Services } = (await m1.api('GET', '/metrics/current')).body as CurrentUsage
      return Services.some(({ Name, Estimate }) => Name === 'web' && (Estimate?.Memory ?? 0) > 0)
    },
    120_000,
  )
})

test('the upgraded cluster moves both volumes of the previous build with their tasks', async () => {
  for (const name of ['db', 'files']) {
    const found = await readLog(name)
    const { host } = await runningTask(cluster, m1, name)
    await essaim(m1, 'volume', 'move', name, host.name === 'w1' ? 'w2' : 'w1')
    await untilLog(name, `${found}\nstarted`)
    assert.notEqual((await runningTask(cluster, m1, name)).host, host)
  }
})

test('the upgraded cluster updates a service, and the deployer deploys its stack again', async () => {
  await m1.docker('service', 'update', '--detach', '--update-parallelism', '0', '--env-add', 'AFTER=1', 'web')
  await eventually(
    'the upgraded cluster to update the service',
    async () => (await m1.docker('service', 'inspect', '--format', '{{.UpdateStatus.State}}', 'web')) === 'completed',
  )
  assert.equal(await essaim(m1, 'stack', 'grant', 'shop'), 'Domains: shop.example.org')
  users.write('shop.yml', SHOP.replace('echo shop', 'echo new'))
  await users.run('ci', 'docker stack deploy --compose-file shop.yml shop')
  await eventually('the new version of the shop', async () => (await askShop(m1)) === 'new')
})
