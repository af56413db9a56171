/** The cluster builds the images of a release, also while its nodes fail. Only m1 has the base image. */
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import type { Release, ReleaseContent } from '../../src/shared/api-types/releases.ts'
import { eventually, runCommand, TestCluster, type TestHost } from '../kit/cluster.ts'
import { BuiltProject, clientOf, type BuiltStack } from '../kit/release-builds.ts'

const SECRET = 'only-in-memory-4711'
const directory = mkdtempSync(join(tmpdir(), 'release-builds-'))
let cluster: TestCluster
let m1: TestHost
let w1: TestHost
let shop: BuiltProject

before(async () => {
  cluster = await TestCluster.start({ name: 'e2relbuild', hosts: ['m1', 'm2', 'm3', 'w1'] })
  m1 = cluster.host('m1')
  w1 = cluster.host('w1')
  await Promise.all([cluster.formSwarm(['m1', 'm2', 'm3']), cluster.importDemoImage('base:1', [m1])])
  shop = new BuiltProject('shop', directory, clientOf(m1))
  shop.write({
    'lib/big': randomBytes(2 << 20),
    'src/index.html': 'one',
    ignored: 'x',
    'app.conf': 'a',
    'site/a/b': 'b',
  })
})
after(async () => {
  await cluster[Symbol.asyncDispose]()
  rmSync(directory, { recursive: true })
})

const DOCKERFILE = `ARG BASE
FROM $BASE AS tools
ARG GREETING
RUN --mount=type=secret,id=token cat /run/secrets/token; echo; echo "$GREETING $(busybox wc -c </run/secrets/token)" >/made
FROM $BASE AS web
COPY --from=tools /made /www/made
COPY lib /lib/app
COPY src /www
CMD ["httpd", "-f", "-h", "/www"]
FROM $BASE AS unused
RUN false`

const BUILD = { Args: { BASE: 'base:1', GREETING: 'hello' }, Target: 'web', Secrets: { token: btoa(SECRET) } }
const web = (Dockerfile = DOCKERFILE, more = {}): BuiltStack => ({
  web: {
    build: { ...BUILD, Dockerfile, ...more },
    port: 8080,
    constraint: 'node.role==worker',
    shipped: { '/www/app.conf': 'app.conf', '/www/site': 'site/' },
  },
})
/** Its last step waits, so that the test can cause a fault meanwhile. */
const slow = (seconds: number): BuiltStack =>
  web(DOCKERFILE.replace('CMD', `RUN echo begun-$((1 + 1)) && sleep ${seconds} && echo ${Math.random()}\nCMD`))

const serves = (path: string, expected: string): Promise<unknown> =>
  eventually(
    `${path} to be ${expected}`,
    async () => (await cluster.curl(`http://${w1.address}:8080/${path}`)) === expected,
  )
const tasks = (): Promise<string> => m1.docker('service', 'ps', '-q', '--filter', 'desired-state=running', 'shop_web')
const buildNodeOf = async (release: Release): Promise<TestHost> =>
  cluster.host(
    (await shop.logs(release, /Building the image of shop_web on (\w+)\n(?!.*Building the image).*begun-2/s))[1]!,
  )

async function holdersOf(image: string, hosts = cluster.hosts): Promise<readonly string[]> {
  const found = await Promise.all(hosts.map((host) => host.tryDocker('image', 'inspect', image)))
  return hosts.filter((_, index) => found[index]?.status === 0).map(({ name }) => name)
}

async function leader(): Promise<TestHost> {
  const lines = await m1.docker('node', 'ls', '--format', '{{.Hostname}} {{.ManagerStatus}}')
  return cluster.host(/^(\w+) Leader$/m.exec(lines)?.[1] ?? '')
}

async function revive(host: TestHost): Promise<void> {
  await cluster.startAgain(host)
  await eventually('all nodes', async () => !/Down|Unreachable|Unknown/.test(await m1.docker('node', 'ls')), 60_000)
}

let first: Release
let kept: { readonly number: number; readonly image: string }

test('a release builds its image with arguments, a target and a secret, and ships files and directories', async () => {
  first = await shop.deploy(web())
  await Promise.all([
    serves('', 'one'),
    serves('made', `hello ${SECRET.length}`),
    serves('app.conf', 'a'),
    serves('site/a/b', 'b'),
  ])
  assert.match(await shop.imageOf('web'), /^build\.invalid\/shop\/web:([a-f\d]{12})@sha256:\1/)
  const { Inputs } = await shop.client.json<ReleaseContent>('GET', '/stacks/shop/releases/1/content')
  assert.deepEqual(Object.keys(Inputs['shop_web']?.Build ?? {}), ['Context', 'Dockerfile'])
})

test('every manager has the log, which hides the secret, and resolves the name of the image', async () => {
  const image = await shop.imageOf('web')
  for (const host of cluster.hosts.filter((each) => each !== w1)) {
    const log = await shop.log(first, 0, clientOf(host))
    assert.match(log, /Building the image of shop_web on m\d\n.*Step \d+\/\d+ : RUN --mount.*\n\*\*\*\n/s)
    assert.equal(await shop.log(first, 10, clientOf(host)), log.slice(10))
    assert.match(
      JSON.stringify(await host.api('GET', `/distribution/${image.split('@')[0]}/json`)),
      new RegExp(image.split('@')[1]!),
    )
  }
})

test('an unchanged project builds nothing, and a file that no step reads restarts nothing', async () => {
  const before = await tasks()
  shop.write({ ignored: 'y' })
  assert.deepEqual((await shop.plan(web())).Changes, [])
  const release = await shop.write({ 'README.md': 'new' }).deploy(web())
  assert.match(await shop.log(release), /COPY src \/www\n ---> Using cache/)
  assert.equal(await tasks(), before)
  assert.deepEqual((await shop.plan(web())).Changes, [])
})

test('a changed line travels alone through any manager, and is built from the cache', async () => {
  shop.client = clientOf(cluster.host('m2'))
  const log = await shop.log(await shop.write({ 'src/index.html': 'two' }).deploy(web()))
  assert.ok(shop.sentBytes < 2_000, `${shop.sentBytes} bytes`)
  assert.match(log, /COPY lib \/lib\/app\n ---> Using cache/)
  assert.doesNotMatch(log, /mounted files/)
  await serves('', 'two')
})

test('a changed shipped file reaches the service', async () => {
  await shop.write({ 'app.conf': 'changed' }).deploy(web())
  await serves('app.conf', 'changed')
})

test('a build that fails says why, and changes nothing', async () => {
  const before = await tasks()
  const { error, log } = await shop.fail(web(DOCKERFILE.replace('CMD', 'RUN echo no such $((1 + 1)); exit 3\nCMD')))
  assert.match(error, /^cannot build the image of shop_web on m\d: the last command .* exited with status 3$/)
  assert.match(log, /no such 2\n/)
  assert.match(
    (await shop.fail(web(DOCKERFILE, { Target: 'wbe' }))).error,
    /"wbe" could not be found \(there are: tools, web/,
  )
  assert.match(
    (await shop.fail(web('FROM base:1\nCOPY ignored /', { Target: '' }))).error,
    /excluded by \.dockerignore/,
  )
  assert.match((await shop.fail(web(DOCKERFILE, { Platform: 'linux/s390x' }))).error, /no s390x node/)
  assert.equal(await tasks(), before)
})

test('a cancelled release ends its build', async () => {
  const release = await shop.begin(slow(1_000))
  const node = await buildNodeOf(release)
  assert.match(await node.docker('ps', '--no-trunc'), /sleep 1000/)
  await shop.client.json('POST', `/stacks/shop/releases/${release.Number}/cancel`)
  assert.equal((await shop.end(release)).State, 'cancelled')
  await eventually(
    'the end of the build',
    async () => !(await node.docker('ps', '-a', '--no-trunc')).includes('sleep 1000'),
  )
})

test('a worker with the label builds, and no disk has the secret afterwards', async () => {
  await m1.docker('node', 'update', '--label-add', 'essaim.builder=true', 'w1')
  const release = await shop.write({ 'src/index.html': 'three' }).deploy(web())
  const log = await shop.log(release)
  kept = { number: release.Number, image: await shop.imageOf('web') }
  assert.match(log, /Building the image of shop_web on w1\n.*\n\*\*\*\n/s)
  assert.match((await holdersOf(await shop.imageOf('web'))).join(), /^m\d,w1$/)
  const patterns = [SECRET, btoa(SECRET)].flatMap((text) => ['-e', text])
  const search = (...args: readonly string[]) =>
    runCommand('grep', ['-rlF', '--devices=skip', ...args, ...cluster.hosts.map(({ host }) => host.stateDir)])
  assert.equal((await search(...patterns)).stdout, '')
  assert.match((await search('-e', `hello ${SECRET.length}`)).stdout, /w1/)
})

test('a build continues on its node when the leader dies', async () => {
  const old = await leader()
  const release = await shop.begin(slow(12))
  await buildNodeOf(release)
  const container = await w1.docker('ps', '--no-trunc', '--format', '{{.ID}} {{.Command}}')
  await old.host.kill()
  shop.client = clientOf(cluster.hosts.find((host) => host !== old)!)
  const ended = await shop.end(release)
  assert.deepEqual([ended.State, ended.Error], ['complete', undefined])
  assert.match(await shop.log(release), /begun-2\n.*Successfully built/s)
  const since = [
    '--since',
    '10m',
    '--until',
    '0s',
    '--filter',
    'event=die',
    '--format',
    '{{.Actor.Attributes.exitCode}}',
  ]
  assert.equal(
    await w1.docker('events', ...since, '--filter', `container=${/^(\w+) .*begun/m.exec(container)?.[1]}`),
    '0',
  )
  await revive(old)
  await m1.docker('node', 'update', '--label-rm', 'essaim.builder', 'w1')
})

test('a prune leaves two copies of the images of every kept release, so that a rollback works', async () => {
  const { image, number } = kept
  await cluster.importDemoImage('unused:1', [m1])
  await Promise.all(cluster.hosts.map((host) => host.docker('container', 'prune', '-f')))
  await Promise.all(cluster.hosts.map((host) => host.docker('image', 'prune', '-af')))
  assert.ok((await holdersOf(image)).length >= 2)
  assert.deepEqual(await holdersOf('unused:1'), [])
  const release = await shop.client.json<Release>('POST', '/stacks/shop/releases', { body: { RollbackTo: number } })
  assert.equal((await shop.end(release)).State, 'complete')
  await serves('', 'three')
})

test('a build starts again on another node when its node dies', async () => {
  const release = await shop.write({ 'src/index.html': 'four' }).begin(slow(4))
  const lost = await buildNodeOf(release)
  await lost.host.kill()
  shop.client = clientOf(cluster.hosts.find((host) => host !== lost)!)
  const { State, Error } = await shop.end(release)
  assert.deepEqual([State, Error], ['complete', undefined])
  await serves('', 'four')
  const alive = cluster.hosts.filter((host) => host !== lost)
  assert.equal((await holdersOf(await shop.imageOf('web'), alive)).length, 3)
  await revive(lost)
})

test('the name of a loaded image resolves after the loss of the only manager that had it', async () => {
  const m3 = cluster.host('m3')
  await cluster.importDemoImage('loaded:1', [m3])
  const blog = new BuiltProject('blog', directory, clientOf(m3))
  await blog.deploy({ app: { image: 'loaded:1', constraint: 'node.hostname==m3' } })
  const image = await blog.imageOf('app')
  await eventually('a second copy', async () => (await holdersOf(image)).length === 2, 90_000)
  await m3.host.kill()
  await eventually(
    'the loss of m3',
    async () => /m3 Down/.test(await m1.docker('node', 'ls', '--format', '{{.Hostname}} {{.Status}}')),
    90_000,
  )
  blog.client = clientOf(m1)
  await blog.deploy({ other: { image: 'loaded:1' } })
  assert.equal(await blog.imageOf('other'), image)
})
