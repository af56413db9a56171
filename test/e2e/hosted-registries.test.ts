/** The same deployments and updates against the personalities of Docker Hub, GHCR, ECR and GitLab. */
// Needs: docker-registry restic
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { createScratchArea, openStore, pushBusybox, startRegistry } from '../integration/runtime/images-fixture.ts'
import { eventually, TestCluster } from '../kit/cluster.ts'
import { HostedRegistry, loginOf } from '../kit/hosted-registry.ts'
import { DOCKER_HUB, GITLAB, PERSONALITIES, type Personality } from '../kit/registry-personalities.ts'
import { TestUsers } from '../kit/users.ts'

const PREFIX = '198.18.60'
/** The registries run in this process, which joins the network of the hosts under this address. */
const ADDRESS = `${PREFIX}.30`

const place = createScratchArea()
const ci = await openStore(place, 'ci', { insecure: [ADDRESS] })
let cluster: TestCluster
let users: TestUsers

before(async () => {
  const flags = ['--insecure-registry', ADDRESS]
  cluster = await TestCluster.start({ name: 'e2hosted', prefix: PREFIX, hosts: ['m1', 'w1', 'w2'], flags })
  users = new TestUsers(cluster, cluster.host('m1'))
  const { network } = cluster
  await network.runOutside(`ip link add hosted type veth peer name hosted netns ${process.pid}`.split(' '))
  await network.runOutside(`ip link set hosted master ${network.bridgeName} up`.split(' '))
  execFileSync('sh', ['-ec', `ip address add ${ADDRESS}/24 dev hosted; ip link set hosted up`])
  await cluster.formSwarm(['m1'])
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
  await place.leave()
})

const start = async (personality: Personality): Promise<HostedRegistry> =>
  HostedRegistry.start(personality, (await startRegistry(place)).host, ADDRESS)

/** Pushes a new version, and returns its name with the digest. */
const push = async (image: string): Promise<string> => `${image}@${await pushBusybox(place, ci, image, loginOf('ci'))}`

/** Writes a project with the service `web`, and returns the commands for it. */
function createProject(stack: string, image: string, constraint = 'node.hostname == w1') {
  const deploy = { update_config: { monitor: '100ms' }, placement: { constraints: [constraint] } }
  const web = { image, stop_signal: 'SIGKILL', network_mode: 'none', deploy }
  mkdirSync(join(users.directory, stack), { recursive: true })
  users.write(`${stack}/compose.yaml`, JSON.stringify({ services: { web } }))
  const inProject = (script: string): string => `exec 2>&1; cd ${stack}; ${script}`
  return {
    run: (script: string) => users.run('local', inProject(script)),
    async fail(script: string): Promise<string> {
      const { status, stdout } = await users.try('local', inProject(script))
      assert.notEqual(status, 0, `${script}: ${stdout}`)
      return stdout
    },
    readImage: () =>
      cluster
        .host('m1')
        .docker('service', 'inspect', '-f', '{{.Spec.TaskTemplate.ContainerSpec.Image}}', `${stack}_web`),
  }
}

const logIn = ({ host }: HostedRegistry): string => `echo secret | essaim login -u developer --password-stdin ${host}`

for (const [index, personality] of PERSONALITIES.entries())
  test(`${personality.name}: updates survive a 429, and fail with an expired login`, async () => {
    using registry = await start(personality)
    const image = `${registry.host}/team/app:latest`
    const stack = `shop${index}`
    const { run, fail, readImage } = createProject(stack, image)
    await push(image)
    registry.limitRateOnce(/^GET .*manifests/)
    await run(`${logIn(registry)}; essaim stack deploy --with-registry-auth ${stack}`)

    const second = await push(image)
    registry.limitRateOnce(/^GET .*manifests/)
    await run('essaim compose up -d --pull always')
    assert.equal(await readImage(), second)
    assert.deepEqual(registry.mishaps, [])
    // The other half runs without a copy on the manager.
    if (index % 2 === 1) await run(`essaim pull ${image}`)

    await push(image)
    registry.expiredUsers.add('developer')
    const update = `service update --detach --image ${image} ${stack}_web`
    const commands = [`essaim stack deploy ${stack}`, 'essaim compose up -d --pull always', `essaim ${update}`]
    for (const command of [...commands, `docker ${update}`])
      assert.match(await fail(command), personality.expiredLogin.words, command)
    assert.equal(await readImage(), second)
  })

test('Docker Hub: a mistyped name asks for no login, and a used-up quota does not blame the name', async () => {
  using registry = await start(DOCKER_HUB)
  const image = `${registry.host}/public/app:latest`
  const { fail } = createProject('blog', image)
  const pull = await fail(`docker pull ${registry.host}/pubilc/app </dev/null`)
  assert.match(pull, /pull access denied for \S+, repository does not exist/)
  assert.doesNotMatch(pull, /Username|prior to pull/)

  await push(image)
  registry.hasPullsLeft = false
  const deployment = await fail('essaim stack deploy blog')
  assert.match(deployment, /toomanyrequests: You have reached .*try again later, or log in/)
  assert.doesNotMatch(deployment, /check its name/)
  const limited = await fail('essaim compose pull')
  assert.match(limited, /toomanyrequests: .*a higher quota, run "essaim login"/)
  assert.match(await createProject('typo', `${registry.host}/pubilc/app`).fail('essaim compose pull'), /essaim login/)
})

test('during an outage, an update to the same tag fails, and Docker still deploys a stack', async () => {
  const registry = await start(GITLAB)
  const image = `${registry.host}/team/app:latest`
  const { run, fail, readImage } = createProject('news', image)
  const first = await push(image)
  await run(`${logIn(registry)}; essaim stack deploy --with-registry-auth news; essaim pull ${image}`)
  await push(image)
  registry[Symbol.dispose]()

  for (const client of ['essaim', 'docker']) {
    const output = await fail(`${client} service update --detach --image ${image} news_web`)
    assert.match(output, /cannot look up the current version/, client)
  }
  await run('docker stack deploy --detach -c compose.yaml news')
  assert.equal(await readImage(), first)
})

/** The leader looks after the copies of images once a minute. */
const TWO_ROUNDS_MS = 150_000

async function waitUntilRunning(service: string, node: string): Promise<void> {
  const list = ['service', 'ps', '--format', '{{.Node}} {{.DesiredState}} {{.CurrentState}}', service]
  const runs = async () => (await cluster.host('m1').docker(...list)).includes(`${node} Running Running`)
  await eventually(`${service} to run on ${node}`, runs, TWO_ROUNDS_MS)
}

test('GitLab: after it has deleted the versions that services run', async (t) => {
  using registry = await start(GITLAB)
  const m1 = cluster.host('m1')
  const w1 = cluster.host('w1')
  const w2 = cluster.host('w2')
  const imageOf = (name: string): string => `${registry.host}/team/${name}:latest`
  const mail = createProject('mail', imageOf('mail'), 'node.role == worker')
  const wiki = createProject('wiki', imageOf('wiki'), 'node.labels.wiki == yes')
  const oldMail = await push(imageOf('mail'))
  await push(imageOf('wiki'))
  await push(imageOf('chat'))

  // Only w1 pulls the images.
  await m1.docker('node', 'update', '--availability', 'pause', 'w2')
  await m1.docker('node', 'update', '--label-add', 'wiki=yes', '--label-add', 'chat=yes', 'w1')
  await mail.run(`${logIn(registry)}; docker stack deploy --detach --with-registry-auth -c compose.yaml mail`)
  await wiki.run('essaim stack deploy --with-registry-auth wiki')
  const chat = `--name chat --constraint node.labels.chat==yes --stop-signal SIGKILL ${imageOf('chat')}`
  await users.run('local', `docker service create --detach --with-registry-auth ${chat}`)
  await Promise.all([waitUntilRunning('mail_web', 'w1'), waitUntilRunning('chat', 'w1')])

  const newWiki = await push(imageOf('wiki'))
  await push(imageOf('mail'))
  await push(imageOf('chat'))
  await registry.passDay()
  await m1.docker('node', 'update', '--availability', 'active', 'w2')

  await t.test('a task gets its image from a worker with which it shares no network', async () => {
    await m1.docker('node', 'update', '--label-add', 'chat=yes', 'w2')
    await m1.docker('node', 'update', '--label-rm', 'chat', 'w1')
    await waitUntilRunning('chat', 'w2')
  })

  await t.test("a stack of Docker's client survives the loss of the node that has pulled its image", async () => {
    await eventually(
      'a second copy',
      async () => (await w2.tryDocker('image', 'inspect', oldMail)).status === 0,
      TWO_ROUNDS_MS,
    )
    await w1.host.kill()
    t.after(() => cluster.startAgain(w1))
    await waitUntilRunning('mail_web', 'w2')
    assert.equal(await mail.readImage(), oldMail)
  })

  await t.test('a task whose last copy is lost suggests --pull, which repairs the stack', async () => {
    await m1.docker('node', 'update', '--label-add', 'wiki=yes', 'w2')
    await eventually('the advice', async () =>
      (await wiki.run('essaim service ps --no-trunc wiki_web')).includes('--pull'),
    )
    await wiki.run('essaim stack deploy --pull wiki')
    assert.equal(await wiki.readImage(), newWiki)
    await waitUntilRunning('wiki_web', 'w2')
  })
})

test('GitLab: a backup saves a deleted version that only a worker has', async () => {
  using registry = await start(GITLAB)
  const image = `${registry.host}/team/app:latest`
  const { run } = createProject('forum', image)
  const deleted = await push(image)
  await run(`${logIn(registry)}; essaim stack deploy --with-registry-auth forum`)
  await push(image)
  await registry.passDay()
  await assert.rejects(cluster.host('m1').docker('image', 'inspect', deleted))
  await run('essaim backup enable --to "$PWD/backups" --tests off; essaim backup now')
  await cluster.host('m1').docker('image', 'inspect', deleted)
  assert.match(await run('essaim backup ls images'), new RegExp(registry.host))
})
