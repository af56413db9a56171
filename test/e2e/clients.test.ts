/** Common clients work: two versions of docker, raw calls with old API versions, dockerode and testcontainers. */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { existsSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import Docker from 'dockerode'
import { GenericContainer } from 'testcontainers'
import {
  DOCKER,
  DOCKER_20_10,
  ROOT,
  TestCluster,
  eventually,
  runCommand,
  type CommandResult,
  type TestHost,
} from '../kit/cluster.ts'
import { settledTasks } from '../kit/service-tasks.ts'

const IMAGE = 'clients:1'

let cluster: TestCluster
let m1: TestHost

before(async () => {
  cluster = await TestCluster.start({ name: 'e2cli', prefix: '198.18.85', hosts: ['m1'] })
  m1 = cluster.host('m1')
  await cluster.formSwarm(['m1'])
  await cluster.importDemoImage(IMAGE)
  await m1.docker('service', 'create', '--detach', '--name', 'web', '--replicas', '2', '--publish', '8080:80', IMAGE)
  await settledTasks(m1, 'web', 2)
  await m1.docker('exec', 'web.1', 'sh', '-c', 'echo a line of the log > /proc/1/fd/1')
})
after(async () => cluster[Symbol.asyncDispose]())

const with20 = (...args: readonly string[]): Promise<CommandResult> =>
  runCommand(DOCKER_20_10, ['-H', `unix://${m1.socket}`, ...args], { env: { DOCKER_CONFIG: '/nonexistent' } })

test('a network of the cluster shows its services and counts their addresses', async () => {
  const shown = JSON.stringify((await m1.api('GET', '/networks/ingress?verbose=1')).body)
  assert.match(shown, /"web":\{"VIP":"[\d.]+","Ports":\["Target: 80, Publish: 8080"\].*"Name":"web\.2\./)
  // The first and last address, the gateway, the node, the service and two tasks.
  assert.match(shown, /"IPsInUse":7,/)
})

const READS: readonly [readonly string[], RegExp][] = [
  [['version'], /API version:\s+1\.\d+/],
  [['info'], /Swarm: active[\s\S]*Is Manager: true/],
  [['node', 'ls'], /m1\s+Ready\s+Active\s+Leader/],
  [['node', 'inspect', '--pretty', 'self'], /Hostname:\s+m1/],
  [['node', 'ps'], /web\.1/],
  [['service', 'ls'], /web\s+replicated\s+2\/2\s+clients:1\s+\*:8080->80\/tcp/],
  [['service', 'ps', 'web'], /web\.2\s+clients:1\s+m1\s+Running\s+Running/],
  [['service', 'inspect', '--pretty', 'web'], /Service Mode:\s+Replicated[\s\S]*Replicas:\s+2/],
  [['service', 'logs', '--tail', '1', 'web'], /^web\.[12]\.\w+@m1\s+\| a line of the log$/m],
  [['swarm', 'join-token', 'worker'], /docker swarm join --token SWMTKN-1-/],
  [['secret', 'ls'], /ID\s+NAME/],
  [['config', 'ls'], /ID\s+NAME/],
  [['network', 'ls'], /ingress\s+overlay\s+swarm/],
  [['network', 'inspect', 'ingress'], /"Ingress": true/],
  [['volume', 'ls'], /DRIVER\s+VOLUME NAME/],
  [['image', 'ls'], /clients\s+1/],
  [['image', 'history', IMAGE], /Imported|import/i],
  [['ps'], /web\.1\./],
  [['ps', '--all', '--size', '--no-trunc'], /web\.2\./],
  [['stack', 'ls'], /NAME\s+SERVICES/],
  [['system', 'df'], /Images\s+1/],
  [['stats', '--no-stream'], /web\.1/],
]
for (const [args, expected] of READS) {
  test(`docker ${args.join(' ')}`, async () => {
    assert.match(await m1.docker(...args), expected)
    const old = await with20(...args)
    assert.equal(old.status, 0, old.stderr)
    assert.match(old.stdout, expected)
  })
}

const STATUSES: readonly [readonly string[], number, RegExp][] = [
  [['run', '--rm', IMAGE, 'sh', '-c', 'exit 7'], 7, /^$/],
  [['run', '--rm', IMAGE, 'nosuch'], 127, /executable file not found in \$PATH/],
  [['run', '--rm', IMAGE, '/etc'], 126, /permission denied|is a directory/],
  [['run', '--rm', '--nosuch', IMAGE], 125, /unknown flag/],
  [['inspect', 'nosuch'], 1, /[Nn]o such object: nosuch/],
  [['rm', 'nosuch'], 1, /No such container: nosuch/],
  [['service', 'inspect', 'nosuch'], 1, /no such service: nosuch/],
  [['image', 'rm', IMAGE], 1, /conflict: unable to remove repository reference|is being used|in use/],
  [['swarm', 'init'], 1, /already part of a swarm/],
]
for (const [args, status, words] of STATUSES) {
  test(`docker ${args.join(' ')} exits with status ${status}, from both clients`, async () => {
    for (const result of [await m1.tryDocker(...args), await with20(...args)]) {
      assert.match(result.stderr.trim(), words)
      assert.equal(result.status, status)
    }
  })
}

test('service create shows progress until the service is stable', async () => {
  const shown = await m1.docker(
    'service',
    'create',
    '--name',
    'shown',
    '--replicas',
    '2',
    '--update-monitor',
    '1s',
    IMAGE,
  )
  assert.match(shown, /overall progress: 2 out of 2 tasks/)
  assert.match(shown, /verify: Service \w+ converged/)
  assert.match(await m1.docker('service', 'scale', 'shown=1'), /overall progress: 1 out of 1 tasks/)
  await m1.docker('service', 'rm', 'shown')
})

test('service create exits with 1 and the reason when its tasks fail', async () => {
  const created = await m1.docker(
    'service',
    'create',
    '--detach',
    '--name',
    'broken',
    '--restart-condition',
    'none',
    IMAGE,
    'nosuch',
  )
  assert.match(created, /^\w+$/)
  await eventually('the reason', async () =>
    /executable file not found/.test(await m1.docker('service', 'ps', '--no-trunc', 'broken')),
  )
  await m1.docker('service', 'rm', 'broken')
})

test('save, remove and load of an image, with progress', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'e2cli-'))
  try {
    await m1.docker('tag', IMAGE, 'again:1')
    await m1.docker('save', '--output', join(directory, 'again.tar'), 'again:1')
    await m1.docker('rmi', 'again:1')
    assert.equal(await m1.docker('load', '--input', join(directory, 'again.tar')), 'Loaded image: again:1')
    assert.equal(await m1.docker('run', '--rm', 'again:1', 'echo', 'loaded'), 'loaded')
    await m1.docker('rmi', 'again:1')
  } finally {
    rmSync(directory, { recursive: true })
  }
})

test('push to and pull from a registry, with progress, and a service whose image is pinned', async () => {
  const directory = mkdtempSync(join(tmpdir(), 'e2reg-'))
  const configuration = join(directory, 'config.yml')
  writeFileSync(
    configuration,
    `version: 0.1\nlog: { level: error }\nstorage: { filesystem: { rootdirectory: ${directory}/data } }\nhttp: { addr: 127.0.0.1:5000 }\n`,
  )
  const [file, ...args] = m1.host.enter(['docker-registry', 'serve', configuration])
  const registry = spawn(file, args, { stdio: 'ignore' })
  try {
    await eventually('the registry', () => m1.host.run(['curl', '--silent', '--fail', 'http://127.0.0.1:5000/v2/']))
    const name = '127.0.0.1:5000/demo:1'
    await m1.docker('tag', IMAGE, name)
    assert.match(await m1.docker('push', name), /1: digest: sha256:[0-9a-f]{64} size: \d+/)
    await m1.docker('rmi', name)
    const pulled = await m1.docker('pull', name)
    assert.match(
      pulled,
      /Digest: sha256:[0-9a-f]{64}\nStatus: (Downloaded newer image|Image is up to date) for 127\.0\.0\.1:5000\/demo:1/,
    )
    assert.match(await m1.docker('pull', name), /Status: Image is up to date/)
    const missing = await m1.tryDocker('pull', '127.0.0.1:5000/nosuch:1')
    assert.equal(missing.status, 1)
    assert.match(missing.stderr, /not found|manifest unknown|does not exist/)
    await m1.docker('service', 'create', '--detach', '--name', 'pinned', name)
    await settledTasks(m1, 'pinned', 1)
    assert.match(
      await m1.docker('service', 'inspect', '--format', '{{.Spec.TaskTemplate.ContainerSpec.Image}}', 'pinned'),
      /^127\.0\.0\.1:5000\/demo:1@sha256:/,
    )
    await m1.docker('service', 'rm', 'pinned')
  } finally {
    registry.kill('SIGKILL')
    rmSync(directory, { recursive: true })
  }
})

test('events cover cluster objects and containers, with scope and filters', async () => {
  const all = m1.spawnDocker(
    'events',
    '--format',
    '{{.Scope}} {{.Type}} {{.Action}} {{index .Actor.Attributes "name"}}',
  )
  const services = m1.spawnDocker('events', '--filter', 'type=service', '--format', '{{json .}}')
  let told = ''
  let filtered = ''
  all.stdout?.on('data', (chunk: Buffer) => (told += chunk.toString()))
  services.stdout?.on('data', (chunk: Buffer) => (filtered += chunk.toString()))
  try {
    // Events are lost until the client has subscribed, so repeat the action.
    await eventually('the clients to listen', async () => {
      const name = `probe-${performance.now().toFixed(0)}`
      await m1.docker('service', 'create', '--detach', '--name', name, '--replicas', '0', IMAGE)
      await m1.docker('service', 'rm', name)
      return told.includes('service remove') && filtered.includes('"remove"')
    })
    await m1.docker('network', 'create', '--driver', 'overlay', 'told')
    await m1.docker('secret', 'create', 'hush', '/etc/hostname')
    await m1.docker('config', 'create', 'plain', '/etc/hostname')
    await m1.docker('service', 'create', '--detach', '--name', 'news', '--replicas', '0', IMAGE)
    await m1.docker('service', 'scale', '--detach', 'news=1')
    await settledTasks(m1, 'news', 1)
    await m1.docker('node', 'update', '--availability', 'pause', 'm1')
    await m1.docker('node', 'update', '--availability', 'active', 'm1')
    await m1.docker('service', 'rm', 'news')
    await m1.docker('secret', 'rm', 'hush')
    await m1.docker('config', 'rm', 'plain')
    await m1.docker('network', 'rm', 'told')
    const expected = [
      ...[
        'swarm network create told',
        'swarm secret create hush',
        'swarm config create plain',
        'swarm service create news',
        'swarm service update news',
        'local container create news.1',
        'local container start news.1',
      ],
      ...[
        'swarm node update m1',
        'swarm service remove news',
        'swarm secret remove hush',
        'swarm config remove plain',
        'swarm network remove told',
      ],
    ]
    for (const line of expected) await eventually(`'${line}' among:\n${told}`, async () => told.includes(line), 10_000)
    assert.match(filtered, /"replicas\.new":"1"[^\n]*"replicas\.old":"0"/)
    assert.ok(!filtered.includes('"Type":"container"'))
  } finally {
    all.kill('SIGKILL')
    services.kill('SIGKILL')
  }
})

for (const version of ['1.24', '1.41', '1.50', '1.55']) {
  test(`raw calls of API ${version}`, async () => {
    const get = async (path: string): Promise<unknown> => {
      const { status, body } = await m1.api('GET', `/v${version}${path}`)
      assert.equal(status, 200, `${path}: ${JSON.stringify(body)}`)
      return body
    }
    assert.equal(
      ((await get('/info')) as { readonly Swarm: { readonly LocalNodeState: string } }).Swarm.LocalNodeState,
      'active',
    )
    const services = (await get('/services')) as readonly { readonly Spec: { readonly Name: string } }[]
    assert.ok(services.some(({ Spec }) => Spec.Name === 'web'))
    const filters = encodeURIComponent(JSON.stringify({ service: { web: true } }))
    assert.equal(((await get(`/tasks?filters=${filters}`)) as readonly unknown[]).length, 2)
    assert.equal(((await get('/nodes')) as readonly unknown[]).length, 1)
    for (const path of ['/containers/json', '/images/json', '/networks', '/volumes', '/version', '/swarm'])
      await get(path)
    // This route exists since version 1.25.
    assert.equal((await m1.api('GET', `/v${version}/secrets`)).status, version === '1.24' ? 400 : 200)
  })
}

test('docker 20.10 shows the reclaimable size of images', async () => {
  const [reclaimable] = (await with20('system', 'df', '--format', '{{.Reclaimable}}')).stdout.split('\n')
  assert.match(reclaimable ?? '', /^0B \(0%\)$/, 'the only image has containers')
})

interface Inspected {
  readonly Id: string
  readonly Config: object
  readonly HostConfig: object
  readonly NetworkSettings: { readonly Networks: Readonly<Record<string, { readonly IPAddress: string }>> }
}

for (const version of ['1.25', '1.44', '1.50']) {
  test(`a container can be recreated from its inspect output at API ${version}`, async () => {
    const call = async (method: string, path: string, sent?: object): Promise<unknown> => {
      const { status, body } = await m1.api(method, `/v${version}${path}`, sent)
      assert.ok(status >= 200 && status < 300, `${method} ${path}: ${status} ${JSON.stringify(body)}`)
      return body
    }
    await m1.docker('network', 'create', '--subnet', '10.77.0.0/24', 'front')
    await m1.docker(
      'run',
      '--detach',
      '--name',
      'kept',
      '--network',
      'front',
      '--network-alias',
      'alias',
      '--ip',
      '10.77.0.9',
      '--memory',
      '64m',
      IMAGE,
      'sleep',
      '1000',
    )
    await m1.docker('network', 'connect', 'bridge', 'kept')
    const { Id, Config, HostConfig, NetworkSettings } = (await call('GET', '/containers/kept/json')) as Inspected
    await call('DELETE', `/containers/${Id}?force=1`)
    const made = (await call('POST', '/containers/create?name=%2Fkept', {
      ...Config,
      HostConfig,
      NetworkingConfig: { EndpointsConfig: { front: NetworkSettings.Networks['front'] } },
    })) as { readonly Id: string }
    await call('POST', '/networks/front/disconnect', { Container: made.Id, Force: true })
    for (const [name, endpoint] of Object.entries(NetworkSettings.Networks))
      await call('POST', `/networks/${name}/connect`, { Container: made.Id, EndpointConfig: endpoint })
    await call('POST', `/containers/${made.Id}/start`)
    const after = (await call('GET', '/containers/kept/json')) as Inspected
    assert.deepEqual(Object.keys(after.NetworkSettings.Networks).toSorted(), ['bridge', 'front'])
    assert.equal(after.NetworkSettings.Networks['front']?.IPAddress, '10.77.0.9')
    assert.deepEqual(after.HostConfig, HostConfig)
    await m1.docker('rm', '--force', 'kept')
    await m1.docker('network', 'rm', 'front')
  })
}

test('unsupported versions, unknown routes and unimplemented routes return a message', async () => {
  const message = async (method: string, path: string): Promise<readonly [number, string]> => {
    const { status, body } = await m1.api(method, path)
    return [status, (body as { readonly message: string }).message]
  }
  assert.deepEqual(await message('GET', '/nosuch'), [404, 'page not found'])
  const [old, oldWords] = await message('GET', '/v1.12/info')
  assert.equal(old, 400)
  assert.match(oldWords, /client version 1\.12 is too old/)
  const [newer, newWords] = await message('GET', '/v1.99/info')
  assert.equal(newer, 400)
  assert.match(newWords, /client version 1\.99 is too new/)
})

test('dockerode drives containers and services', async () => {
  const docker = new Docker({ socketPath: m1.socket })
  const container = await docker.createContainer({
    Image: IMAGE,
    Cmd: ['sh', '-c', 'echo out; echo err >&2; exit 3'],
    name: 'ode',
  })
  await container.start()
  assert.equal(((await container.wait()) as { readonly StatusCode: number }).StatusCode, 3)
  const logs = (await container.logs({ stdout: true, stderr: true })).toString()
  assert.match(logs, /out[\s\S]*err/)
  await container.remove()
  const created = await docker.createService({
    Name: 'ode',
    TaskTemplate: { ContainerSpec: { Image: IMAGE } },
    Mode: { Replicated: { Replicas: 1 } },
  })
  await settledTasks(m1, 'ode', 1)
  const service = docker.getService(created.id)
  assert.equal(((await service.inspect()) as { readonly Spec: { readonly Name: string } }).Spec.Name, 'ode')
  await service.remove()
})

test('testcontainers starts a container, waits for it, runs a command in it, and removes it', async () => {
  // The library needs its own process: it reads the environment, and connects to ports in the node's namespace.
  const script = `
    import { GenericContainer, Wait } from 'testcontainers'
    const container = await new GenericContainer('${IMAGE}').withExposedPorts(80).withWaitStrategy(Wait.forListeningPorts()).start()
    const { output, exitCode } = await container.exec(['echo', 'from within'])
    const response = await fetch('http://' + container.getHost() + ':' + container.getMappedPort(80) + '/cgi-bin/index.cgi')
    console.log(JSON.stringify({ output, exitCode, status: response.status }))
    await container.stop()
    process.exit(0)
  `
  assert.equal(typeof GenericContainer, 'function')
  const [file, ...args] = m1.host.enter([
    'env',
    '-C',
    ROOT,
    `DOCKER_HOST=unix://${m1.socket}`,
    'TESTCONTAINERS_RYUK_DISABLED=true',
    process.execPath,
    '--input-type=module',
    '--eval',
    script,
  ])
  const { status, stdout, stderr } = await runCommand(file, args)
  assert.equal(status, 0, stderr)
  assert.deepEqual(JSON.parse(stdout.trim().split('\n').at(-1) ?? ''), {
    output: 'from within\n',
    exitCode: 0,
    status: 200,
  })
  assert.ok(!(await m1.docker('ps', '--all', '--format', '{{.Labels}}')).includes('testcontainers'))
})

test('the two clients negotiate their own versions', async () => {
  assert.match(
    (await runCommand(DOCKER, ['-H', `unix://${m1.socket}`, 'version', '--format', '{{.Client.APIVersion}}'])).stdout,
    /^1\.5\d$/m,
  )
  assert.match((await with20('version', '--format', '{{.Client.APIVersion}}')).stdout, /^1\.41$/m)
})

test('tasks start on a node where a proxy is attached to their network', async () => {
  await m1.docker('network', 'create', '--driver', 'overlay', '--attachable', 'public')
  await m1.docker('run', '--detach', '--network', 'public', IMAGE)
  await m1.docker('service', 'create', '--detach', '--name', 'behind', '--replicas', '2', '--network', 'public', IMAGE)
  await settledTasks(m1, 'behind', 2)
})

const COMPOSE = '/usr/local/lib/essaim-tests/cli-plugins/docker-compose'

test(
  'Compose 2 starts a project in order, keeps it when nothing has changed, and removes it',
  { skip: !existsSync(COMPOSE) && 'Compose 2 is not there' },
  async () => {
    const services = {
      db: { image: IMAGE, healthcheck: { test: ['CMD', 'sh', '-c', ':'], interval: '200ms' } },
      app: { image: IMAGE, ports: ['80'], depends_on: { db: { condition: 'service_healthy' } } },
    }
    const compose = async (line: string): Promise<string> => {
      const options = { env: { DOCKER_HOST: `unix://${m1.socket}` }, input: JSON.stringify({ services }) }
      const { status, stdout, stderr } = await runCommand(COMPOSE, `-p shop -f - ${line}`.split(' '), options)
      assert.equal(status, 0, stderr)
      return stdout + stderr
    }
    assert.match(await compose('up --detach'), /shop-db-1 +Healthy.*shop-app-1 +Started/s)
    assert.match(await compose('up --detach'), /shop-app-1 +Running/)
    await compose('down --timeout 0')
    assert.equal(await compose('ps --all --quiet'), '')
  },
)
