/** Everyday use of services: options take effect in the containers, and commands behave as in Docker. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { DOCKER, TestCluster, eventually, runCommand, type TestHost } from '../kit/cluster.ts'
import { nodeIdOf, runningTasksOf, settledTasks } from '../kit/service-tasks.ts'

const IMAGE = 'svc:1'
/** No other file on the hosts contains this text. */
const SECRET = 'b3f1-the-quiet-word-77aa'

let cluster: TestCluster
let m1: TestHost
let w1: TestHost

before(async () => {
  cluster = await TestCluster.start({ name: 'e2svc', prefix: '198.18.87', hosts: ['m1', 'w1', 'w2'] })
  m1 = cluster.host('m1')
  w1 = cluster.host('w1')
  await cluster.formSwarm(['m1'])
  await cluster.importDemoImage(IMAGE)
})
after(async () => cluster[Symbol.asyncDispose]())

const create = (...args: readonly string[]): Promise<string> =>
  m1.docker('service', 'create', '--detach', '--stop-grace-period', '1s', ...args)
const nodesOf = async (service: string): Promise<readonly string[]> =>
  (await runningTasksOf(m1, service)).map((task) => task.NodeID).sort()
async function inContainer(host: TestHost, service: string, ...command: readonly string[]): Promise<string> {
  const id = await eventually(
    `a container of ${service} on ${host.name}`,
    async () => (await host.docker('ps', '--quiet', '--filter', `name=${service}`)).split('\n')[0],
  )
  return host.docker('exec', id, ...command)
}

test('a replicated service is created, listed, shown, scaled, logged and removed', async () => {
  await create('--name', 'web', '--replicas', '2', IMAGE, 'sh', '-c', 'echo hello from $HOSTNAME; sleep 100000')
  await settledTasks(m1, 'web', 2)
  assert.match(await m1.docker('service', 'ls'), /web\s+replicated\s+2\/2/)
  assert.match(await m1.docker('service', 'ps', 'web'), /web\.1[\s\S]*web\.2/)
  assert.equal(await m1.docker('service', 'inspect', '--format', '{{.Spec.Mode.Replicated.Replicas}}', 'web'), '2')
  const before = (await runningTasksOf(m1, 'web')).map((task) => task.ID)
  assert.equal(await m1.docker('service', 'scale', '--detach', 'web=3'), 'web scaled to 3')
  const after = (await settledTasks(m1, 'web', 3)).map((task) => task.ID)
  assert.deepEqual(
    before.filter((id) => !after.includes(id)),
    [],
    'scaling replaces no task',
  )
  await eventually(
    'the lines of all tasks',
    async () =>
      (await m1.docker('service', 'logs', 'web')).split('\n').filter((line) => line.includes('hello from')).length ===
      3,
  )
  await m1.docker('service', 'rm', 'web')
  await eventually('it to go', async () => (await m1.docker('service', 'ls', '--quiet')) === '')
})

test('an update replaces the tasks, a rollback brings the earlier specification back', async () => {
  await create(
    '--name',
    'turn',
    '--replicas',
    '2',
    '--update-monitor',
    '300ms',
    '--rollback-monitor',
    '300ms',
    '--env',
    'A=1',
    IMAGE,
  )
  const first = (await settledTasks(m1, 'turn', 2)).map((task) => task.ID)
  await m1.docker('service', 'update', '--detach', '--env-add', 'A=2', 'turn')
  const state = (): Promise<string> => m1.docker('service', 'inspect', '--format', '{{.UpdateStatus.State}}', 'turn')
  await eventually('the update', async () => (await state()) === 'completed')
  assert.deepEqual(
    (await settledTasks(m1, 'turn', 2)).filter((task) => first.includes(task.ID)),
    [],
  )
  await m1.docker('service', 'rollback', '--detach', 'turn')
  await eventually('the rollback', async () => (await state()) === 'rollback_completed')
  assert.equal(
    await m1.docker('service', 'inspect', '--format', '{{.Spec.TaskTemplate.ContainerSpec.Env}}', 'turn'),
    '[A=1]',
  )
  await m1.docker('service', 'rm', 'turn')
})

test('a global service runs once on every node, constraints follow labels', async () => {
  await create('--name', 'everywhere', '--mode', 'global', IMAGE)
  assert.equal(new Set((await settledTasks(m1, 'everywhere', 3)).map((task) => task.NodeID)).size, 3)
  await create('--name', 'fast', '--replicas', '2', '--constraint', 'node.labels.disk==ssd', IMAGE)
  await eventually('the reason why it waits', async () =>
    /no suitable node/.test(await m1.docker('service', 'ps', '--no-trunc', 'fast')),
  )
  await m1.docker('node', 'update', '--label-add', 'disk=ssd', 'w1')
  await settledTasks(m1, 'fast', 2)
  const id = await nodeIdOf(w1)
  assert.deepEqual(await nodesOf('fast'), [id, id])
  await m1.docker('service', 'rm', 'fast', 'everywhere')
})

test('a task whose reservation fits no node stays pending with the reason', async () => {
  await create('--name', 'huge', '--reserve-memory', '900g', IMAGE)
  await eventually('the reason', async () =>
    /no suitable node \(insufficient memory on 3 nodes\)/.test(await m1.docker('service', 'ps', '--no-trunc', 'huge')),
  )
  await m1.docker('service', 'rm', 'huge')
})

test('limits, templates, a secret and a config are in the container; the secret is on no disk', async () => {
  const made = await runCommand(DOCKER, ['-H', `unix://${m1.socket}`, 'secret', 'create', 'hush', '-'], {
    input: SECRET,
  })
  assert.equal(made.status, 0, made.stderr)
  assert.equal(
    (await runCommand(DOCKER, ['-H', `unix://${m1.socket}`, 'config', 'create', 'page', '-'], { input: 'page' }))
      .status,
    0,
  )
  await create(
    '--name',
    'full',
    '--constraint',
    'node.hostname==w1',
    '--limit-memory',
    '33554432',
    '--limit-cpu',
    '0.5',
    '--secret',
    'hush',
    '--config',
    'source=page,target=/etc/page',
    '--env',
    'WHO={{.Service.Name}}.{{.Task.Slot}}@{{.Node.Hostname}}',
    IMAGE,
  )
  await settledTasks(m1, 'full', 1)
  assert.equal(await inContainer(w1, 'full', 'cat', '/run/secrets/hush'), SECRET)
  assert.equal(await inContainer(w1, 'full', 'cat', '/etc/page'), 'page')
  assert.match(await inContainer(w1, 'full', 'env'), /^WHO=full\.1@w1$/m)
  const limit = await w1
    .docker('ps', '--quiet', '--filter', 'name=full')
    .then((id) => w1.docker('inspect', '--format', '{{.HostConfig.Memory}} {{.HostConfig.NanoCpus}}', id))
  assert.equal(limit, '33554432 500000000')
  const found = await m1.host.run(['sh', '-c', `grep -rlaF ${SECRET} ${w1.dataRoot} ${m1.dataRoot} || true`])
  assert.equal(found.trim(), '', 'the secret is on a disk')
  assert.match((await m1.tryDocker('secret', 'rm', 'hush')).stderr, /in use by the following service: full/)
  await m1.docker('service', 'rm', 'full')
  await m1.docker('secret', 'rm', 'hush')
})

test('a manager accesses containers on other nodes by container, task or slot name', async () => {
  await create(
    '--name',
    'far',
    '--constraint',
    'node.hostname==w1',
    IMAGE,
    'sh',
    '-c',
    'while :; do echo from afar; sleep 1; done',
  )
  const [task] = await settledTasks(m1, 'far', 1)
  const id = task?.Status.ContainerStatus?.ContainerID ?? ''
  const name = `far.1.${task?.ID ?? ''}`
  for (const reference of [name, id, id.slice(0, 12), task?.ID ?? '', 'far.1', 'far'])
    for (const host of [m1, w1])
      assert.equal(await host.docker('inspect', '--type', 'container', '--format', '{{.Id}}', reference), id, reference)
  assert.equal(await w1.docker('exec', 'far.1', 'echo', 'near'), 'near', 'on the node of the task')
  assert.match(await w1.host.run(['ss', '-Hltn']), /:2378\s/, 'managers reach it at a port that a firewall can name')
  assert.match(await w1.docker('logs', '--tail', '1', 'far.1'), /^from afar$/)
  assert.match(await w1.docker('top', 'far'), /from afar/)
  assert.equal(
    await m1.docker('exec', '--env', 'A=1', name, 'sh', '-c', 'echo $A@$(cat /etc/hostname)'),
    `1@${id.slice(0, 12)}`,
  )
  assert.equal(await m1.docker('exec', '--tty', 'far.1', 'sh', '-c', '[ -t 1 ] && echo a terminal'), 'a terminal')
  assert.equal((await m1.tryDocker('exec', name, 'sh', '-c', 'echo to stderr >&2; exit 7')).status, 7)
  const typed = 'x'.repeat(1_000_000)
  const echoed = await runCommand(DOCKER, ['-H', `unix://${m1.socket}`, 'exec', '--interactive', name, 'cat'], {
    input: typed,
  })
  assert.equal(echoed.stdout.length, typed.length, echoed.stderr)
  assert.match(await m1.docker('top', 'far.1'), /from afar/)
  assert.match(await m1.docker('logs', '--tail', '1', name), /^from afar$/)
  assert.match(
    await m1.docker('stats', '--no-stream', '--format', '{{.Name}} {{.MemUsage}}', name),
    new RegExp(`^${name} [\\d.]+\\w+ / `),
  )
  await runCommand(DOCKER, ['-H', `unix://${m1.socket}`, 'cp', m1.logFile, `${name}:/tmp/copied`])
  assert.match(await inContainer(w1, 'far', 'ls', '/tmp/copied'), /copied/)
  const attached = m1.spawnDocker('attach', '--no-stdin', '--sig-proxy=false', name)
  try {
    let said = ''
    attached.stdout?.on('data', (chunk: Buffer) => (said += chunk.toString()))
    await eventually('what the container says', () => Promise.resolve(said.includes('from afar')))
  } finally {
    attached.kill('SIGKILL')
  }
  await w1.docker('run', '--detach', '--name', 'byhand', IMAGE)
  for (const [host, reference] of [
    [m1, 'byhand'],
    [m1, 'far.2'],
    [cluster.host('w2'), 'far.1'],
  ] as const)
    assert.match(
      (await host.tryDocker('exec', reference, 'true')).stderr,
      new RegExp(`No such container: ${reference}`),
    )
  await w1.docker('rm', '--force', 'byhand')
})

test('configs are listed without their data, whatever their total size', async () => {
  const data = 'x'.repeat(900_000)
  const names = Array.from({ length: 6 }, (_, at) => `large-${at}`)
  for (const name of names)
    assert.equal(
      (await m1.api('POST', '/configs/create', { Name: name, Data: Buffer.from(data).toString('base64') })).status,
      201,
    )
  assert.equal((await m1.docker('config', 'ls', '--quiet', '--filter', 'name=large')).split('\n').length, 6)
  const { body } = await m1.api('GET', `/configs?filters=${encodeURIComponent('{"name":["large"]}')}`)
  assert.deepEqual(
    (body as readonly { readonly Spec: object }[]).map(({ Spec }) => Object.keys(Spec)),
    names.map(() => ['Name', 'Labels']),
  )
  assert.equal(await m1.docker('config', 'inspect', '--format', '{{len .Spec.Data}}', 'large-0'), String(data.length))
  assert.deepEqual((await m1.api('GET', `/configs?filters=${encodeURIComponent('{"name":["none"]}')}`)).body, [])
  await m1.docker('config', 'rm', ...names)
})

test('a client that waits for a service sees that its image is missing', async () => {
  const { status, stderr } = await m1.tryDocker('service', 'create', '--name', 'missing', 'nowhere.invalid/missing:1')
  assert.equal(status, 1)
  assert.match(stderr, /service update paused: task \w+ cannot start: .*nowhere\.invalid\/missing:1/)
  await m1.docker('service', 'rm', 'missing')
})

test('a service keeps its version of an image whose name nobody knows any more', async () => {
  const name = 'nowhere.invalid/gone:1'
  await m1.docker('tag', IMAGE, name)
  await create('--name', 'pinned', name)
  const [task] = await settledTasks(m1, 'pinned', 1)
  await m1.docker('rmi', name)
  const { status, stderr } = await m1.tryDocker('service', 'update', '--detach', '--image', name, 'pinned')
  assert.equal(status, 1)
  assert.match(stderr, /cannot look up the current version/)
  const image = await m1.docker('service', 'inspect', '-f', '{{.Spec.TaskTemplate.ContainerSpec.Image}}', 'pinned')
  assert.match(image, /gone:1@sha256:/)
  assert.equal((await settledTasks(m1, 'pinned', 1))[0]?.ID, task?.ID)
  await m1.docker('service', 'rm', 'pinned')
})

test('a failed task is restarted only if its policy allows it', async () => {
  await create('--name', 'again', '--restart-delay', '100ms', '--restart-max-attempts', '2', IMAGE, 'false')
  await create('--name', 'once', '--restart-condition', 'none', IMAGE, 'false')
  const failed = async (service: string): Promise<number> =>
    (await m1.docker('service', 'ps', '--format', '{{.CurrentState}}', service))
      .split('\n')
      .filter((line) => line.startsWith('Failed')).length
  await eventually('three failures', async () => (await failed('again')) === 3)
  await eventually('one failure', async () => (await failed('once')) === 1)
  assert.match(await m1.docker('service', 'ps', '--no-trunc', 'once'), /task: non-zero exit \(1\)/)
  await m1.docker('service', 'rm', 'again', 'once')
})

test('drain moves the tasks off a node, and active allows new ones', async () => {
  await create('--name', 'move', '--replicas', '3', '--replicas-max-per-node', '3', IMAGE)
  await settledTasks(m1, 'move', 3)
  const id = await nodeIdOf(w1)
  assert.ok((await nodesOf('move')).includes(id), 'the replicas stand on three nodes')
  await m1.docker('node', 'update', '--availability', 'drain', 'w1')
  await eventually(
    'the node to be empty',
    async () => !(await nodesOf('move')).includes(id) && (await nodesOf('move')).length === 3,
  )
  await m1.docker('node', 'update', '--availability', 'active', 'w1')
  await m1.docker('service', 'rm', 'move')
})

test('a worker is promoted and demoted, leaves and is removed; join tokens rotate', async () => {
  const token = await m1.docker('swarm', 'join-token', '--quiet', 'worker')
  const rotated = await m1.docker('swarm', 'join-token', '--rotate', '--quiet', 'worker')
  assert.notEqual(rotated, token)
  assert.match(await m1.docker('node', 'promote', 'w2'), /promoted to a manager/)
  await eventually('w2 to be a manager', async () => (await cluster.host('w2').tryDocker('node', 'ls')).status === 0)
  assert.match(
    await eventually('the new manager to reach the task', () => cluster.host('w2').docker('exec', 'far.1', 'ps')),
    /from afar/,
  )
  await m1.docker('service', 'rm', 'far')
  await m1.docker('node', 'demote', 'w2')
  await eventually(
    'w2 to be a worker',
    async () => (await cluster.host('w2').docker('info', '--format', '{{.Swarm.ControlAvailable}}')) === 'false',
  )
  await cluster.host('w2').docker('swarm', 'leave')
  await eventually(
    'w2 to be down',
    async () => (await m1.docker('node', 'ls', '--filter', 'name=w2', '--format', '{{.Status}}')) === 'Down',
  )
  await m1.docker('node', 'rm', 'w2')
  const refused = await cluster.host('w2').tryDocker('swarm', 'join', '--token', token, `${m1.address}:2377`)
  assert.equal(refused.status, 1)
  await cluster.join(cluster.host('w2'), m1, rotated)
  await eventually(
    'w2 to be back',
    async () => (await m1.docker('node', 'ls', '--filter', 'name=w2', '--format', '{{.Status}}')) === 'Ready',
  )
})
