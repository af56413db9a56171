/** Which version of a tag a stack gets from a real registry. Compose on dockerd is the control. */
// Needs: dockerd docker-registry
import assert from 'node:assert/strict'
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { LocalDashboard, TestBrowser } from '../kit/browser.ts'
import { eventually, TestCluster } from '../kit/cluster.ts'
import { Internet, INTERNET_OCTET, PREFIX, REGISTRY, REPOSITORY } from '../kit/compose-histories/internet.ts'
import { COMPOSE, composeIsMissing } from '../kit/docker-compose.ts'
import { startDockerd } from '../kit/docker-hosts.ts'
import { TestUsers } from '../kit/users.ts'

const PRINT_VERSION = `sh -c 'echo $IMAGE_VERSION'`
const SERVER = {
  command: ['sleep', '9999'],
  stop_signal: 'SIGKILL',
  deploy: { update_config: { monitor: '100ms' }, resources: { limits: { cpus: '0.2', memory: '32m' } } },
}

let cluster: TestCluster
let internet: Internet
let users: TestUsers

before(async () => {
  const flags = ['--insecure-registry', REGISTRY]
  cluster = await TestCluster.start({ name: 'e2tags', prefix: PREFIX, hosts: ['m1'], flags })
  users = new TestUsers(cluster, cluster.host('m1'))
  internet = new Internet(await cluster.network.addHost('internet', INTERNET_OCTET))
  await Promise.all([internet.start(), cluster.formSwarm(['m1'])])
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

const toImage = (tag: string): string => `${REGISTRY}/${REPOSITORY}:${tag}`
const toServer = (tag: string, more = {}) => ({ ...SERVER, image: toImage(tag), ...more })

function push(version: number, ...tags: readonly string[]): void {
  for (const tag of tags) internet.push(toImage(tag), { version, user: '', volumes: [] })
}

function writeProject(name: string, services: object): void {
  mkdirSync(join(users.directory, name), { recursive: true })
  users.write(`${name}/compose.yaml`, JSON.stringify({ services, volumes: { data: {} } }))
}

/** Runs a script in a project's directory, and returns all its output. */
const runIn = (project: string, script: string, user = 'local'): Promise<string> =>
  users.run(user, `exec 2>&1; cd ${project}; ${script}`)

const readVersion = (service: string): Promise<string> => users.run('local', `docker exec ${service} ${PRINT_VERSION}`)

test('pull, run and up choose the same versions as with Compose', { skip: composeIsMissing }, async () => {
  const control = await cluster.network.addHost('control', INTERNET_OCTET + 1)
  const dockerd = await startDockerd(cluster, control, { 'insecure-registries': [`http://${REGISTRY}`] })
  const sides = [`DOCKER_HOST=unix://${dockerd.socket} ${COMPOSE}`, 'essaim compose']
  const services = {
    server: toServer('server', { volumes: ['data:/data'] }),
    worker: toServer('worker'),
    fixed: toServer('fixed', { pull_policy: 'missing' }),
    tool: toServer('tool', { profiles: ['tools'] }),
  }
  let newest = 0
  /** Moves all tags, and runs the commands on both sides. `exec` and `run` print the version of their service. */
  async function step(commands: readonly string[], expected = ''): Promise<void> {
    push(++newest, ...Object.keys(services))
    const toLine = (command: string): string =>
      /^(exec|run) /.test(command) ? `${command} ${PRINT_VERSION} </dev/null` : `${command} >&2`
    const scripts = sides.map((side) => commands.map((command) => `${side} ${toLine(command)}`).join('\n'))
    const outputs = await Promise.all(scripts.map((script) => users.run('local', `cd shop\n${script}`)))
    const [compose, essaim] = outputs.map((output) => output.replaceAll('\n', ' '))
    assert.deepEqual({ compose, essaim }, { compose: expected, essaim: expected }, commands.join(', '))
  }

  writeProject('shop', services)
  await step(['pull'])
  await step(['up -d', 'exec server', 'exec worker', 'run --rm tool'], '1 1 2')
  writeProject('shop', { ...services, cron: toServer('server') })
  await step(['down', 'up -d', 'exec worker', 'exec cron', 'run --rm tool'], '1 1 2')
  await step(['pull server fixed', 'exec server'], '1')
  await step(['run --rm server', 'up -d cron', 'exec cron', 'exec server'], '4 4 1')
  await step(['up -d', 'exec server', 'exec worker', 'exec fixed'], '4 1 1')
  await step(['up -d --pull always worker', 'exec worker', 'exec server'], '7 4')
})

test("a deployer's CI job cannot pass without deploying, and a rollback discards its pull", async () => {
  await users.run('local', 'essaim api enable')
  await users.add('ci', '--role deployer --stack site', `--registry ${REGISTRY}`)
  const asDeployer = (script: string): Promise<string> => runIn('site', script, 'ci')
  push(1, 'site')
  writeProject('site', { web: toServer('site') })
  await asDeployer('essaim stack deploy site')

  push(2, 'site')
  await assert.rejects(asDeployer('essaim stack deploy site'), /site has a newer version\n.*"pull_policy: always"/)
  assert.match(await asDeployer('essaim stack diff site'), /newer versions are not deployed/)
  await asDeployer('essaim compose pull')
  push(3, 'site')
  await asDeployer('essaim stack deploy site')
  assert.equal(await readVersion('site_web'), '2')

  await asDeployer('essaim compose pull; essaim stack rollback site; essaim compose up -d')
  assert.equal(await readVersion('site_web'), '1')
  writeProject('site', { web: toServer('site', { pull_policy: 'always' }) })
  await asDeployer('essaim stack deploy site')
  assert.equal(await readVersion('site_web'), '3')
})

test('a pull records nothing if an image fails, and a deployer pulls only what it may deploy', async () => {
  push(4, 'site')
  writeProject('site', { web: toServer('site'), inner: { image: '127.0.0.1:1/inner' } })
  await assert.rejects(runIn('site', 'essaim compose pull', 'ci'), /may not use the registry 127.*\nNothing was pulled/)
  assert.match(await runIn('site', 'essaim compose pull --ignore-pull-failures', 'ci'), /:site: pulled sha256:/)
  await assert.rejects(runIn('site', 'essaim compose -p shop pull web', 'ci'), /may not/)
})

test('a build takes the current base image, or the previous one if the registry is down', async () => {
  const deploy = (edit: number): Promise<string> => {
    users.write('blog/Dockerfile', `FROM ${toImage('base')}\nENV EDIT=${edit}`)
    return runIn('blog', 'essaim stack deploy blog')
  }
  writeProject('blog', { web: { ...SERVER, build: '.' } })
  push(1, 'base')
  // A manager's own copy of the tag must not hide newer versions.
  await users.run('local', `docker pull ${toImage('base')}`)
  await deploy(1)
  push(2, 'base')
  assert.match(await deploy(1), /Nothing to change/)
  await deploy(2)
  assert.equal(await readVersion('blog_web'), '2')

  push(3, 'base')
  const route = (verb: string) =>
    cluster.host('m1').host.run(['ip', 'route', verb, 'unreachable', `${PREFIX}.${INTERNET_OCTET}`])
  await route('add')
  const output = await deploy(3).finally(() => route('delete'))
  assert.match(output, /the base image \S+:base keeps its earlier version/)
  assert.equal(await readVersion('blog_web'), '2')
})

const readStatus = async (user: string): Promise<string> => (await users.try(user, 'essaim status')).stderr

test('status mentions newer images and base images, only to the users of their stack', async () => {
  await users.run('local', 'essaim swarm update --image-check=false; essaim swarm update --image-check=true')
  await eventually('the check', async () => {
    const text = await readStatus('local')
    assert.match(
      text,
      /^Newer images for blog: \S+:base \(base image\)\. Update with "essaim stack deploy --pull blog"/m,
    )
    assert.match(text, /^Newer images for site: \S+:site\./m)
    return true
  })
  assert.deepEqual((await readStatus('ci')).match(/Newer images for \w+/g), ['Newer images for site'])
  assert.doesNotMatch(
    (await users.try('local', 'essaim status --format json')).stdout,
    /application:/,
    'it is no problem',
  )
})

test('the dashboard mentions them in its overview, and names them on the page of the stack', async () => {
  await using browser = await TestBrowser.start()
  using dashboard = await LocalDashboard.start(['-H', `unix://${cluster.host('m1').socket}`])
  await using page = await browser.open(await dashboard.link())
  await page.getByText(/Newer images for .*blog/).waitFor()
  await page.getByRole('link', { name: 'Stacks', exact: true }).first().click()
  await page.getByRole('link', { name: 'blog', exact: true }).first().click()
  await page.getByText(/:base \(base image\)/).waitFor()
})

test('the mention ends with the update, or when the check is turned off', async () => {
  await runIn('blog', 'essaim stack deploy --pull blog')
  assert.equal(await readVersion('blog_web'), '3')
  assert.doesNotMatch(await readStatus('local'), /for blog/)
  await users.run('local', 'essaim swarm update --image-check=false')
  assert.doesNotMatch(await readStatus('local'), /Newer images/)
})
