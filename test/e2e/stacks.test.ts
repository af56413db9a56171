/** `docker stack deploy` of the stock client creates, updates and removes what a Compose file describes. */
import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import {
  DOCKER,
  DOCKER_20_10,
  PRODUCT,
  ROOT,
  TestCluster,
  eventually,
  runCommand,
  type TestHost,
} from '../kit/cluster.ts'
import { commandsOf } from '../kit/page.ts'
import { clientOf } from '../kit/release-builds.ts'
import { settledTasks, tasksOf } from '../kit/service-tasks.ts'
import { runningTask, tryEssaim } from '../kit/volumes.ts'

const IMAGE = 'stack:1'

let cluster: TestCluster
let m1: TestHost
let directory: string
let file: string

before(async () => {
  cluster = await TestCluster.start({ name: 'e2stk', prefix: '198.18.86', hosts: ['m1', 'w1'] })
  m1 = cluster.host('m1')
  await cluster.formSwarm(['m1'])
  await cluster.importDemoImage(IMAGE)
  await m1.docker('network', 'create', '--driver', 'overlay', 'outer')
  directory = mkdtempSync(join(tmpdir(), 'e2stk-'))
  file = join(directory, 'stack.yml')
  writeFileSync(join(directory, 'hush.txt'), 'quiet')
  writeFileSync(join(directory, 'page.txt'), 'a page')
})
after(async () => {
  rmSync(directory, { recursive: true, force: true })
  await cluster[Symbol.asyncDispose]()
})

interface StackOptions {
  readonly replicas: number
  readonly greeting: string
  readonly extra?: boolean
}

function write({ replicas, greeting, extra = false }: StackOptions): void {
  writeFileSync(
    file,
    `version: "3.9"
services:
  web:
    image: ${IMAGE}
    environment: { GREETING: ${greeting}, TASK: "{{.Task.Name}}", NODE: "{{.Node.Hostname}}" }
    ports: ["8080:80"]
    networks: { back: { aliases: [site] }, outer: {} }
    secrets: [{ source: hush, target: whisper, mode: 0400 }]
    configs: [{ source: page, target: /www/page.txt }]
    volumes: ["data:/data"]
    deploy:
      replicas: ${replicas}
      labels: { tier: front }
      restart_policy: { condition: on-failure }
      resources: { limits: { memory: 32M, cpus: "0.5" } }
      update_config: { parallelism: 2, order: start-first, monitor: 500ms }
  each:
    image: ${IMAGE}
    command: ["sleep", "100000"]
    stop_grace_period: 1s
    networks: [back]
    hostname: "{{.Task.Slot}}x"
    dns: 10.1.1.1
    dns_search: example.org
    extra_hosts: ["db:10.1.1.2"]
    cap_add: [NET_ADMIN]
    cap_drop: [MKNOD]
    sysctls: { net.ipv4.ip_forward: "0" }
    ulimits: { nofile: { soft: 1000, hard: 2000 } }
    healthcheck: { test: ["CMD", "true"], interval: 5s, retries: 2, start_period: 1s }
    logging: { driver: json-file, options: { max-size: 1m } }
    labels: { inner: "yes" }
    volumes: [{ type: tmpfs, target: /scratch, tmpfs: { size: 1000000 } }, { type: bind, source: /tmp, target: /host, read_only: true }]
    deploy: { mode: global, placement: { constraints: [node.role == worker] } }
${extra ? `  more:\n    image: ${IMAGE}\n    networks: [back]\n` : ''}networks:
  back: { attachable: true }
  outer: { external: true }
secrets: { hush: { file: ./hush.txt } }
configs: { page: { file: ./page.txt } }
volumes: { data: {} }
`,
  )
}

const deploy = (...args: readonly string[]): Promise<string> =>
  m1.docker('stack', 'deploy', '--detach=true', '--compose-file', file, ...args, 'shop')
const services = async (): Promise<readonly string[]> =>
  (await m1.docker('stack', 'services', '--format', '{{.Name}} {{.Mode}} {{.Replicas}}', 'shop')).split('\n').sort()

test('a stack is deployed with networks, secrets, configs and services', async () => {
  write({ replicas: 2, greeting: 'hello', extra: true })
  const said = await deploy()
  for (const line of [
    'Creating network shop_back',
    'Creating secret shop_hush',
    'Creating config shop_page',
    'Creating service shop_web',
    'Creating service shop_each',
    'Creating service shop_more',
  ])
    assert.ok(said.includes(line), said)
  await settledTasks(m1, 'shop_web', 2)
  await settledTasks(m1, 'shop_each', 1)
  await settledTasks(m1, 'shop_more', 1)
  assert.deepEqual(await services(), ['shop_each global 1/1', 'shop_more replicated 1/1', 'shop_web replicated 2/2'])
  assert.match(await m1.docker('stack', 'ls'), /shop\s+3/)
  assert.match(await m1.docker('stack', 'ps', 'shop'), /shop_web\.1/)
  for (const host of cluster.hosts)
    assert.match(
      await eventually('a response', () => cluster.curl(`http://${host.address}:8080/cgi-bin/index.cgi`)),
      /^task shop_web\./,
    )
  assert.equal(await eventually('the config', () => cluster.curl(`http://${m1.address}:8080/page.txt`)), 'a page')
})

test('names within the stack, its secret and its volume are where the file says', async () => {
  const id = await eventually(
    'a container',
    async () => (await m1.docker('ps', '--quiet', '--filter', 'name=shop_web')).split('\n')[0],
  )
  assert.equal(await m1.docker('exec', id, 'cat', '/run/secrets/whisper'), 'quiet')
  assert.match(await m1.docker('exec', id, 'ls', '-l', '/run/secrets/whisper'), /^-r--------/)
  for (const name of ['site', 'web', 'more', 'tasks.web'])
    assert.match(await m1.docker('exec', id, 'nslookup', name), /Name:/)
  assert.match(await m1.docker('volume', 'ls'), /shop_data/)
  assert.match(await m1.docker('inspect', '--format', '{{.Config.Labels}}', id), /com\.docker\.stack\.namespace:shop/)
})

test('the same file again changes nothing', async () => {
  const before = (await settledTasks(m1, 'shop_web', 2)).map((task) => task.ID)
  await deploy()
  await m1.docker('service', 'scale', '--detach', 'shop_more=2')
  await settledTasks(m1, 'shop_more', 2)
  assert.deepEqual(
    (await settledTasks(m1, 'shop_web', 2)).map((task) => task.ID),
    before,
  )
})

test('stack diff names only what differs from the file, and changes nothing', async () => {
  const diff = (...flags: readonly string[]) =>
    tryEssaim(m1, 'stack', 'diff', '--exit-code', '--resolve-image=changed', '-c', file, ...flags, 'shop')
  // The test before has scaled this service by hand.
  const same = await diff()
  assert.equal(
    same.stdout.trim(),
    '~ service shop_more (adds or removes tasks)\n    ~ deploy.replicas: 2 -> 1',
    same.stderr,
  )
  const listVersions = async (): Promise<string> =>
    `${await m1.docker('service', 'inspect', '--format', '{{json .Spec}}', 'shop_web', 'shop_more')} ${await m1.docker('secret', 'inspect', 'shop_hush')} ${await m1.docker('secret', 'ls', '-q')}`
  const versions = await listVersions()
  write({ replicas: 3, greeting: 'confidential' })
  writeFileSync(join(directory, 'hush.txt'), 'loud')
  const changed = await diff('--prune')
  writeFileSync(join(directory, 'hush.txt'), 'quiet')
  assert.deepEqual(
    changed.stdout.trim().split('\n'),
    [
      '+ secret shop_hush_v2 (new content of shop_hush)',
      '~ service shop_web (replaces its tasks)',
      '    ~ deploy.replicas: 2 -> 3',
      '    ~ environment.GREETING: (old value) -> (new value)',
      '    ~ secrets.whisper: shop_hush (0:0 400) -> shop_hush_v2 (0:0 400)',
      '- service shop_more (stops its tasks; its volumes stay)',
    ],
    changed.stderr,
  )
  assert.equal(changed.status, 2)
  assert.equal(await listVersions(), versions)
})

test('a changed file changes its services in place, and prunes when asked to', async () => {
  const unchanged = (await settledTasks(m1, 'shop_each', 1)).map((task) => task.ID)
  write({ replicas: 3, greeting: 'bonjour' })
  assert.match(await deploy('--prune'), /Removing service shop_more/)
  await eventually(
    'the update',
    async () =>
      (await m1.docker('service', 'inspect', '--format', '{{.UpdateStatus.State}}', 'shop_web')) === 'completed',
  )
  await settledTasks(m1, 'shop_web', 3)
  assert.deepEqual(
    (await settledTasks(m1, 'shop_each', 1)).map((task) => task.ID),
    unchanged,
  )
  assert.match(
    await m1.docker('service', 'inspect', '--format', '{{.Spec.TaskTemplate.ContainerSpec.Env}}', 'shop_web'),
    /GREETING=bonjour/,
  )
  // Replaced tasks count until they have ended.
  await eventually(
    'the replaced tasks to end',
    async () => (await services()).join() === 'shop_each global 1/1,shop_web replicated 3/3',
  )
})

test('docker 20.10 reads and deploys the stack too', async () => {
  const old = (...args: readonly string[]) =>
    runCommand(DOCKER_20_10, ['-H', `unix://${m1.socket}`, ...args], { env: { DOCKER_CONFIG: '/nonexistent' } })
  assert.match((await old('stack', 'services', 'shop')).stdout, /shop_web/)
  const deployed = await old('stack', 'deploy', '--compose-file', file, 'shop')
  assert.equal(deployed.status, 0, deployed.stderr)
  assert.match(deployed.stdout, /Updating service shop_web/)
})

const essaim = async (...args: readonly string[]): Promise<string> => {
  const { status, stdout, stderr } = await runCommand(
    join(PRODUCT, 'bin/essaim'),
    ['-H', `unix://${m1.socket}`, ...args],
    { env: { DOCKER_CONFIG: '/nonexistent', IMAGE } },
  )
  assert.equal(status, 0, stderr)
  return stdout
}
const configs = async (): Promise<readonly string[]> =>
  (await m1.docker('config', 'ls', '--format', '{{.Name}}')).split('\n').sort()

test('a changed config or secret gets a new version, and its services are updated', async () => {
  const page = (text: string): Promise<boolean> =>
    eventually(
      `the page "${text}" from all tasks`,
      async () => (await cluster.curl(`http://${m1.address}:8080/page.txt`)) === text,
    )
  const deployed = async (text: string): Promise<string> => {
    writeFileSync(join(directory, 'page.txt'), text)
    const said = await essaim('stack', 'deploy', '--compose-file', file, 'shop')
    await page(text)
    return said
  }
  await deploy()
  const untouched = (await settledTasks(m1, 'shop_each', 1)).map((task) => task.ID)
  const specs = async (): Promise<readonly unknown[]> =>
    (
      JSON.parse(await m1.docker('service', 'inspect', 'shop_web', 'shop_each')) as readonly {
        readonly Spec: unknown
      }[]
    ).map(({ Spec }) => Spec)
  const ofDocker = await specs()
  await essaim('stack', 'deploy', '--compose-file', file, 'shop')
  assert.deepEqual(await specs(), ofDocker, 'essaim makes of a file what docker makes of it')
  assert.match(await deployed('another page'), /^\+ config shop_page_v2/m)
  // Earlier configs stay while a kept release needs them.
  assert.deepEqual(await configs(), ['shop_page', 'shop_page_v2'])
  assert.match(await deployed('a third page'), /^\+ config shop_page_v3/m)
  assert.deepEqual(await configs(), ['shop_page', 'shop_page_v2', 'shop_page_v3'])
  const third = await specs()
  assert.notDeepEqual(third[0], ofDocker[0])
  assert.deepEqual(third[1], ofDocker[1], 'what does not use it stays as it is')
  assert.match(await essaim('stack', 'deploy', '--compose-file', file, 'shop'), /^Nothing to change/)
  assert.deepEqual(await specs(), third, 'the same files again change nothing')
  await settledTasks(m1, 'shop_web', 3)
  assert.deepEqual(
    (await settledTasks(m1, 'shop_each', 1)).map((task) => task.ID),
    untouched,
    'no task is replaced for what one client leaves out and another sends',
  )
})

test('the export of a stack changes nothing, and the docker command reads it', async () => {
  await m1.docker('service', 'update', '--detach', '--label-add', 'price=5$', 'shop_web')
  const exported = join(directory, 'exported.yaml')
  writeFileSync(exported, await essaim('stack', 'export', 'shop'))
  assert.match(
    await essaim('stack', 'diff', '--resolve-image', 'never', '-c', exported, 'shop'),
    /^Nothing would change/,
  )
  assert.match(await m1.docker('stack', 'config', '-c', exported), /price: 5\$/)
})

test('a service is created when its dependencies are ready, and has the Essaim-only options', async () => {
  await essaim(
    'stack',
    'deploy',
    '--detach=true',
    '--compose-file',
    join(ROOT, 'deploy/examples/beyond-swarm.yaml'),
    'tour',
  )
  const [task] = await settledTasks(m1, 'tour_web', 1)
  const made = await m1.docker('service', 'inspect', '--format', '{{json .CreatedAt}}', 'tour_web')
  for (const [service, state] of [
    ['tour_migrate', 'complete'],
    ['tour_database', 'running'],
  ] as const) {
    const [before] = await tasksOf(m1, service)
    assert.equal(before?.Status.State, state)
    assert.ok(
      Date.parse(before.Status.Timestamp) <= Date.parse(JSON.parse(made) as string),
      `${service} was ${state} at ${before.Status.Timestamp}, tour_web was made at ${made}`,
    )
  }
  const id = task?.Status.ContainerStatus?.ContainerID ?? ''
  assert.match(
    await m1.docker(
      'exec',
      id,
      'sh',
      '-c',
      'while read -r _ where type options; do [ "$where" = /dev/shm ] && echo "$options"; done < /proc/mounts; true',
    ),
    /size=8192k/,
  )
  assert.equal(await m1.docker('exec', id, 'cat', '/motd'), 'hello')
  assert.match(await m1.docker('exec', id, 'sh', '-c', 'echo x > /dev/whole || echo full'), /full/)
  assert.match(
    await m1.docker('exec', id, 'sh', '-c', 'while read -r line; do echo "$line"; done < /proc/self/status'),
    /NoNewPrivs:\t1/,
  )
  assert.equal(
    await m1.docker('inspect', '--format', '{{.HostConfig.PidMode}} {{.HostConfig.IpcMode}}', id),
    'host private',
  )
  assert.doesNotMatch(await m1.docker('stack', 'services', 'tour'), /debug/)
  await essaim('stack', 'rm', 'tour')
})

/** Builds a substitute for an image of Docker Hub: the demo image, with the programs of the example's health checks. */
async function buildStandIn(name: string, port: number): Promise<void> {
  const dockerfile = `FROM ${IMAGE}
RUN printf '#!/bin/sh\\ntrue\\n' > /bin/pg_isready && busybox chmod 755 /bin/pg_isready
CMD ["sh", "-c", "trap 'exit 0' TERM; httpd -f -p ${port} -h /www & wait"]
`
  const { status, stderr } = await runCommand(DOCKER, ['-H', `unix://${m1.socket}`, 'build', '--tag', name, '-'], {
    env: { DOCKER_CONFIG: '/nonexistent', DOCKER_BUILDKIT: '0' },
    input: dockerfile,
  })
  assert.equal(status, 0, stderr)
}

test('the application of deploy/examples/notes.yaml is deployed with its secret, volume and health checks', async () => {
  const example = join(ROOT, 'deploy/examples/notes.yaml')
  await buildStandIn('postgres:17', 5432)
  await buildStandIn('adminer:5', 8080)
  writeFileSync(join(directory, 'password'), 'correct horse')
  await m1.docker('secret', 'create', 'database_password', join(directory, 'password'))
  // The other stack in this file already uses the port.
  const moved = join(directory, 'notes.yaml')
  writeFileSync(moved, readFileSync(example, 'utf8').replace('8080:8080', '8081:8080'))
  await m1.docker('stack', 'deploy', '--compose-file', moved, 'notes')
  const [database] = await settledTasks(m1, 'notes_database', 1)
  await settledTasks(m1, 'notes_web', 1)
  for (const host of cluster.hosts)
    assert.match(
      await eventually('a response', () => cluster.curl(`http://${host.address}:8081/cgi-bin/index.cgi`)),
      /^task /,
    )
  const id = database?.Status.ContainerStatus?.ContainerID ?? ''
  assert.equal(await m1.docker('exec', id, 'cat', '/run/secrets/database_password'), 'correct horse')
  await m1.docker('stack', 'rm', 'notes')
  await m1.docker('secret', 'rm', 'database_password')
})

test('an invalid file changes nothing', async () => {
  writeFileSync(file, 'version: "3.9"\nservices:\n  web: { image: x, networks: [nowhere] }\n')
  const refused = await m1.tryDocker('stack', 'deploy', '--compose-file', file, 'other')
  assert.equal(refused.status, 1)
  assert.match(refused.stderr, /nowhere/)
  assert.ok(!(await m1.docker('stack', 'ls')).includes('other'))
})

test('a stack does not start on an empty volume in the place of files on a node, or of an external volume', async () => {
  const project = mkdtempSync(join(directory, 'project-'))
  const diff = async (volume: string) => {
    const text = `services: { db: { image: '${IMAGE}', volumes: ['${volume}:/data'] } }\nvolumes: { old: { external: true } }`
    writeFileSync(join(project, 'compose.yaml'), text)
    return tryEssaim(m1, 'stack', 'diff', '--compose-file', join(project, 'compose.yaml'), 'other')
  }
  assert.match((await diff('old')).stderr, /compose\.yaml:1: .*the external volume old was not found/)
  await cluster.host('w1').docker('volume', 'create', 'old')
  assert.equal((await diff('old')).status, 0)
  assert.equal((await diff('./data')).status, 0)
  // The nodes share this machine's files, so the client would see a directory with files too.
  const DataChecks = [{ Kind: 'no-files', Name: project, Place: 'here' }]
  await assert.rejects(
    clientOf(m1).json('POST', '/stacks/other/plan', { body: { Services: [], DataChecks } }),
    /here: the node \w+ has files in/,
  )
})

test('a stack is deployed again right after its removal, while its tasks take their time to stop', async () => {
  const again = join(directory, 'again.yml')
  writeFileSync(
    again,
    `version: "3.9"
services:
  web: { image: ${IMAGE}, environment: { TASK: "{{.Task.Name}}" }, deploy: { replicas: 2 } }
  slow: { image: ${IMAGE}, command: ["sleep", "100000"], stop_grace_period: 30s, deploy: { replicas: 2 } }
`,
  )
  const up = async (): Promise<void> => {
    await m1.docker('stack', 'deploy', '-c', again, 'again')
    for (const service of ['again_web', 'again_slow']) await settledTasks(m1, service, 2)
  }
  const network = async (): Promise<string> => m1.docker('network', 'inspect', '-f', '{{.Id}}', 'again_default')
  await up()
  const before = await network()
  const [old = ''] = (await m1.docker('ps', '-q', '--filter', 'name=again_slow')).split('\n')
  await m1.docker('stack', 'rm', 'again')
  assert.doesNotMatch(await m1.docker('network', 'ls'), /again_default/)
  await up()
  assert.notEqual(await network(), before)
  assert.match(
    await m1.docker('ps', '-q'),
    new RegExp(old),
    'the old task was gone before the new one came: nothing was shown',
  )
  const [client = ''] = (await m1.docker('ps', '-q', '--latest', '--filter', 'name=again_web')).split('\n')
  const responses = new Set<string>()
  await eventually('both tasks respond on the new network', async () => {
    responses.add(await m1.docker('exec', client, 'wget', '-q', '-O', '-', 'http://web/cgi-bin/index.cgi'))
    return responses.size === 2
  })
  await m1.docker('stack', 'rm', 'again')
})

test('a deployment on a worker says that it needs a manager', async () => {
  writeFileSync(file, `services: { web: { image: '${IMAGE}' } }`)
  const args = ['-H', `unix://${cluster.host('w1').socket}`, 'stack', 'deploy', '--compose-file', file, 'misplaced']
  const { status, stderr } = await runCommand(join(PRODUCT, 'bin/essaim'), args, { env: { IMAGE } })
  assert.equal(status, 1)
  assert.match(stderr, /Please run this command on a manager node/)
  assert.doesNotMatch(stderr, /swarm join/)
})

test('stack rm removes everything except external objects', async () => {
  const said = await m1.docker('stack', 'rm', '--detach=true', 'shop')
  for (const line of [
    'Removing service shop_web',
    'Removing secret shop_hush',
    'Removing config shop_page_v3',
    'Removing network shop_back',
  ])
    assert.ok(said.includes(line), said)
  await eventually('all of it to go', async () => {
    const [networks, secrets, listed] = await Promise.all([
      m1.docker('network', 'ls', '--format', '{{.Name}}'),
      m1.docker('secret', 'ls', '--quiet'),
      m1.docker('service', 'ls', '--quiet'),
    ])
    return !networks.split('\n').includes('shop_back') && secrets === '' && listed === ''
  })
  assert.ok((await m1.docker('network', 'ls', '--format', '{{.Name}}')).split('\n').includes('outer'))
})

test('a dry run of a drain changes nothing, and the real drain does what it has predicted', async () => {
  await m1.docker('node', 'update', '--availability', 'pause', 'm1')
  const create = (name: string, ...flags: readonly string[]): Promise<string> =>
    m1.docker('service', 'create', '-d', '--name', name, '--stop-grace-period', '0s', ...flags, IMAGE)
  await create('ledger', '--mount', 'src=ledger,dst=/data')
  await create('pinned', '--constraint', 'node.hostname==w1')
  await Promise.all(['ledger', 'pinned'].map((name) => runningTask(cluster, m1, name)))
  await m1.docker('node', 'update', '--availability', 'active', 'm1')
  const [drain = '', failure = ''] =
    commandsOf(join(ROOT, 'docs/guides/maintenance.md')).get('See what would happen') ?? []
  const run = (line: string) => tryEssaim(m1, ...line.replace('worker-2', 'w1').split(' ').slice(1))
  // The volume can move once its node has reported it.
  await eventually('the forecast of the drain', async () => {
    const { stdout, status } = await run(drain)
    assert.match(stdout, /^ledger\.1 +move to m1$[^]*^pinned\.1 +wait: no suitable node[^]*^ledger .*move to m1$/m)
    assert.equal(status, 1)
    return true
  })
  assert.match((await run(failure)).stdout, /^ledger\.1 +wait: .*data[^]*^ledger .*stay: this node has the only copy/m)
  assert.equal(await m1.docker('node', 'inspect', '--format', '{{.Spec.Availability}}', 'w1'), 'active')
  const drained = await tryEssaim(m1, 'node', 'drain', 'w1')
  assert.match(
    drained.stderr,
    /may be switched off, but these wait until it is active again: .*pinned \(no suitable node/,
  )
  assert.equal(drained.status, 1)
  assert.equal((await runningTask(cluster, m1, 'ledger')).host, m1)
})
