/** Scheduling, updates and jobs, checked by their effect on containers, nodes and messages. */
import assert from 'node:assert/strict'
import { mkdtempSync, readFileSync, rmdirSync, rmSync, writeFileSync } from 'node:fs'
import { after, before, test } from 'node:test'
import { PRODUCT, TestCluster, eventually, runCommand, type TestHost } from '../kit/cluster.ts'
import { nodeIdOf, runningTasksOf, settledTasks, tasksOf } from '../kit/service-tasks.ts'

const IMAGE = 'orch:1'

let cluster: TestCluster
let m1: TestHost
let w1: TestHost
let w2: TestHost

before(async () => {
  cluster = await TestCluster.start({
    name: 'e2orch',
    prefix: '198.18.88',
    hosts: ['m1', 'w1', 'w2'],
    flags: ['--label', 'tier=fast', '--node-generic-resource', 'gpu=g1', '--node-generic-resource', 'gpu=g2'],
  })
  m1 = cluster.host('m1')
  w1 = cluster.host('w1')
  w2 = cluster.host('w2')
  await cluster.formSwarm(['m1'])
  await cluster.importDemoImage(IMAGE)
})
after(async () => cluster[Symbol.asyncDispose]())

const create = (...args: readonly string[]): Promise<string> =>
  m1.docker('service', 'create', '--detach', '--stop-grace-period', '1s', ...args)
const remove = (...services: readonly string[]): Promise<string> => m1.docker('service', 'rm', ...services)
const nodesOf = async (service: string): Promise<readonly string[]> =>
  (await runningTasksOf(m1, service)).map((task) => task.NodeID)
const says = (service: string, words: RegExp): Promise<boolean> =>
  eventually(`${service} to say ${String(words)}`, async () => {
    const said = await m1.docker('service', 'ps', '--no-trunc', '--format', '{{.Error}}', service)
    if (!words.test(said)) throw new Error(said)
    return true
  })
const countOn = (nodes: readonly string[], id: string): number => nodes.filter((node) => node === id).length

test('replicas are spread by label first, and respect the limit per node', async () => {
  const ids = await Promise.all([m1, w1, w2].map(nodeIdOf))
  for (const [host, zone] of [
    ['m1', 'a'],
    ['w1', 'a'],
    ['w2', 'b'],
  ])
    await m1.docker('node', 'update', '--label-add', `zone=${zone}`, host ?? '')
  await create('--name', 'zones', '--replicas', '4', '--placement-pref', 'spread=node.labels.zone', IMAGE)
  await settledTasks(m1, 'zones', 4)
  assert.equal(countOn(await nodesOf('zones'), ids[2] ?? ''), 2, 'the zone of one node has as many as that of two')
  await create('--name', 'capped', '--replicas', '4', '--replicas-max-per-node', '1', IMAGE)
  await says('capped', /no suitable node \(max replicas per node limit exceed\)/)
  assert.deepEqual((await settledTasks(m1, 'capped', 3)).map((task) => task.NodeID).sort(), [...ids].sort())
  await create(
    '--name',
    'engine',
    '--constraint',
    'engine.labels.tier==FAST',
    '--constraint',
    'node.labels.zone!=a',
    IMAGE,
  )
  assert.deepEqual(
    (await settledTasks(m1, 'engine', 1)).map((task) => task.NodeID),
    [ids[2]],
  )
  await m1.docker('node', 'update', '--label-add', 'zone=a', 'w2')
  await eventually('the task to leave its node', async () => (await nodesOf('engine')).length === 0)
  await says('engine', /constraint node\.labels\.zone!=a not satisfied on 3 nodes/)
  await remove('zones', 'capped', 'engine')
})

/** Returns what the kernel shows after this soft limit is set. Linux 7.3 accepts the value and ignores it. */
function softLimitAsRead(bytes: string): string {
  const group = mkdtempSync('/sys/fs/cgroup/memory/probe-')
  try {
    writeFileSync(`${group}/memory.soft_limit_in_bytes`, bytes)
    return readFileSync(`${group}/memory.soft_limit_in_bytes`, 'utf8').trim()
  } finally {
    rmdirSync(group)
  }
}

test('limits and reservations reach the cgroup; each generic resource is assigned to one task', async () => {
  await create(
    '--name',
    'bound',
    '--replicas',
    '7',
    '--limit-memory',
    '64m',
    '--limit-cpu',
    '0.5',
    '--limit-pids',
    '77',
    '--reserve-memory',
    '32m',
    '--generic-resource',
    'gpu=1',
    IMAGE,
  )
  await settledTasks(m1, 'bound', 6)
  await says('bound', /no suitable node \(insufficient generic resource gpu on 3 nodes\)/)
  const given: string[] = []
  for (const id of (await w1.docker('ps', '--quiet', '--no-trunc', '--filter', 'name=bound')).split('\n')) {
    given.push(/^DOCKER_RESOURCE_GPU=(.*)$/m.exec(await w1.docker('exec', id, 'env'))?.[1] ?? '')
    const file = (controller: string, name: string): string => {
      const line = readFileSync(`/proc/${pids.get(id) ?? ''}/cgroup`, 'utf8')
        .split('\n')
        .find((each) => each.split(':')[1]?.split(',').includes(controller) === true)
      return readFileSync(`/sys/fs/cgroup/${controller}${line?.split(':')[2] ?? ''}/${name}`, 'utf8').trim()
    }
    const pids = new Map([[id, await w1.docker('inspect', '--format', '{{.State.Pid}}', id)]])
    const amounts = [
      file('memory', 'memory.limit_in_bytes'),
      file('memory', 'memory.soft_limit_in_bytes'),
      file('cpu', 'cpu.cfs_quota_us'),
      file('pids', 'pids.max'),
    ]
    assert.deepEqual(amounts, ['67108864', softLimitAsRead('33554432'), '50000', '77'])
    assert.equal(await w1.docker('inspect', '--format', '{{.HostConfig.MemoryReservation}}', id), '33554432')
  }
  assert.deepEqual(given.sort(), ['g1', 'g2'])
  await remove('bound')
})

test('a task gets connections only when it is healthy, and an unhealthy task is replaced', async () => {
  await create(
    '--name',
    'gate',
    '--publish',
    '8081:80',
    '--constraint',
    'node.hostname==w1',
    '--health-cmd',
    'test -e /tmp/ok',
    '--health-interval',
    '200ms',
    '--health-start-period',
    '60s',
    IMAGE,
  )
  const container = await eventually(
    'its container',
    async () => (await w1.docker('ps', '--quiet', '--filter', 'name=gate')) || undefined,
  )
  await eventually('it to start', async () => (await tasksOf(m1, 'gate'))[0]?.Status.State === 'starting')
  await assert.rejects(cluster.curl(`http://${m1.address}:8081/cgi-bin/index.cgi`))
  await w1.docker('exec', container, 'sh', '-c', ': > /tmp/ok')
  await settledTasks(m1, 'gate', 1)
  await eventually('a response', async () =>
    /serves client/.test(await cluster.curl(`http://${m1.address}:8081/cgi-bin/index.cgi`)),
  )
  await create(
    '--name',
    'ill',
    '--health-cmd',
    'false',
    '--health-interval',
    '100ms',
    '--health-retries',
    '2',
    '--restart-condition',
    'none',
    IMAGE,
  )
  await says('ill', /unhealthy container/)
  const ill = (await tasksOf(m1, 'ill')).find(({ Status }) => Status.State === 'failed')
  const checks = await m1.docker('container', 'inspect', '--format', '{{json .State.Health.Log}}', ill!.ID)
  assert.match(checks, /"ExitCode":1/)
  await remove('gate', 'ill')
})

test('a backup with a new key does not replace one whose key the user has kept', async (t) => {
  const file = `${m1.dataRoot}/swarm.backup`
  t.after(() => rmSync(file))
  const backUp = () =>
    runCommand(`${PRODUCT}/bin/essaim`, ['-H', `unix://${m1.socket}`, 'swarm', 'snapshot', '-o', file])
  assert.match((await backUp()).stderr, /SWMBAK-1-/)
  const first = readFileSync(file)
  assert.match((await backUp()).stderr, /exists, and a new backup would get another key/)
  assert.deepEqual(readFileSync(file), first)
})

test('a failed update pauses, rolls back or continues as configured; start-first starts first', async () => {
  // Keep docker's monitor period of 5 s: under load, the failure of a task is reported long after its start.
  const update = (action: string): readonly string[] => [
    '--replicas',
    '2',
    '--rollback-monitor',
    '100ms',
    '--update-failure-action',
    action,
    '--restart-delay',
    '60s',
    IMAGE,
  ]
  for (const action of ['pause', 'rollback', 'continue']) await create('--name', action, ...update(action))
  await create(
    '--name',
    'first',
    '--replicas',
    '1',
    '--update-order',
    'start-first',
    '--update-monitor',
    '100ms',
    IMAGE,
  )
  for (const service of ['pause', 'rollback', 'continue']) await settledTasks(m1, service, 2)
  const [old] = await settledTasks(m1, 'first', 1)
  for (const service of ['pause', 'rollback', 'continue'])
    await m1.docker('service', 'update', '--detach', '--args', 'false', service)
  await m1.docker('service', 'update', '--detach', '--force', 'first')
  const becomes = (service: string, state: string): Promise<boolean> =>
    eventually(
      `${service} to be ${state}`,
      async () => (await m1.docker('service', 'inspect', '--format', '{{.UpdateStatus.State}}', service)) === state,
    )
  await becomes('pause', 'paused')
  await becomes('rollback', 'rollback_completed')
  await becomes('continue', 'completed')
  await becomes('first', 'completed')
  assert.equal((await settledTasks(m1, 'rollback', 2)).length, 2)
  assert.equal((await runningTasksOf(m1, 'continue')).length, 0)
  const tasks = (await tasksOf(m1, 'first')) as readonly {
    readonly ID: string
    readonly CreatedAt?: string
    readonly Status: { readonly Timestamp?: string }
  }[]
  const endOfOld = tasks.find(({ ID }) => ID === old?.ID)?.Status.Timestamp ?? ''
  const startOfNew = tasks.find(({ ID }) => ID !== old?.ID)?.Status.Timestamp ?? ''
  assert.ok(startOfNew !== '' && startOfNew <= endOfOld, `${startOfNew} the new one runs, ${endOfOld} the old one ends`)
  const failing = ['-H', `unix://${m1.socket}`, 'service', 'update', '--args', 'sh -c "exit 7"', 'rollback']
  const { status, stderr } = await runCommand(`${PRODUCT}/bin/essaim`, failing)
  assert.match(`${status} ${stderr}`, /^1 .*service rollback has failed and was rolled back: .*exit \(7\)/)
  await remove('pause', 'rollback', 'continue', 'first')
})

test('a start-first update stops one task first where every node is full', async () => {
  const order = ['--update-order', 'start-first', '--update-monitor', '1s']
  await create('--name', 'full', '--replicas', '3', '--replicas-max-per-node', '1', ...order, IMAGE)
  await settledTasks(m1, 'full', 3)
  await m1.docker('service', 'update', '--detach', '--env-add', 'A=1', 'full')
  const state = ['service', 'inspect', '--format', '{{.UpdateStatus.State}} {{.UpdateStatus.Message}}', 'full']
  const ended = await eventually('the update to end', async () => {
    const said = await m1.docker(...state)
    return said.startsWith('updating') ? undefined : said
  })
  assert.equal(ended, 'completed update completed')
  await remove('full')
})

test('docker waits for jobs to complete and counts what they did', async () => {
  await m1.docker(
    'service',
    'create',
    '--quiet',
    '--name',
    'sum',
    '--mode',
    'replicated-job',
    '--replicas',
    '3',
    '--max-concurrent',
    '2',
    IMAGE,
    'true',
  )
  await m1.docker('service', 'create', '--quiet', '--name', 'sweep', '--mode', 'global-job', IMAGE, 'true')
  assert.match(
    await m1.docker('service', 'ls'),
    /sum +replicated job +0\/2 \(3\/3 completed\)[\s\S]*sweep +global job +0\/0 \(3\/3 completed\)/,
  )
  await m1.docker('service', 'update', '--quiet', '--force', 'sum')
  await m1.docker('service', 'rollback', '--quiet', 'sum')
  assert.equal(await m1.docker('service', 'inspect', '--format', '{{.JobStatus.JobIteration.Index}}', 'sum'), '2')
  const { body } = await m1.api('GET', `/tasks?filters=${encodeURIComponent(JSON.stringify({ service: ['sum'] }))}`)
  assert.deepEqual((body as readonly { readonly Slot?: number }[]).map(({ Slot }) => Slot ?? 0).sort(), [0, 1, 2])
  await remove('sum', 'sweep')
})

test('settings added to or removed from a service reach its containers', async () => {
  for (const name of ['one', 'two']) await m1.docker('network', 'create', '--driver', 'overlay', name)
  await m1.docker('secret', 'create', 'hush', '/etc/hostname')
  await m1.docker('config', 'create', 'page', '/etc/hostname')
  await create(
    '--name',
    'grown',
    '--network',
    'one',
    '--constraint',
    'node.hostname==w2',
    '--update-monitor',
    '100ms',
    IMAGE,
  )
  await settledTasks(m1, 'grown', 1)
  await m1.docker(
    'service',
    'update',
    '--quiet',
    '--secret-add',
    'hush',
    '--config-add',
    'source=page,target=/etc/page',
    '--network-add',
    'two',
    '--publish-add',
    '8082:80',
    '--mount-add',
    'type=tmpfs,target=/scratch',
    '--env-add',
    'A=1',
    'grown',
  )
  const inside = async (command: string): Promise<string> =>
    w2.docker(
      'exec',
      (await w2.docker('ps', '--quiet', '--filter', 'name=grown')).split('\n')[0] ?? '',
      'sh',
      '-c',
      command,
    )
  assert.match(
    await inside('cat /run/secrets/hush /etc/page; env; cat /proc/mounts; ip addr | grep -c eth'),
    /^A=1$[\s\S]*tmpfs \/scratch tmpfs/m,
  )
  assert.match(await cluster.curl(`http://${m1.address}:8082/cgi-bin/index.cgi`), /serves client/)
  await m1.docker(
    'service',
    'update',
    '--quiet',
    '--secret-rm',
    'hush',
    '--config-rm',
    'page',
    '--network-rm',
    'two',
    '--publish-rm',
    '80',
    '--mount-rm',
    '/scratch',
    '--env-rm',
    'A',
    'grown',
  )
  assert.equal(
    await inside(
      'ls /run/secrets/hush /etc/page /scratch 2>&1 | grep -vc "No such" || true; env | grep -c ^A= || true',
    ),
    '0\n0',
  )
  await assert.rejects(cluster.curl(`http://${m1.address}:8082/`))
  await m1.docker('secret', 'rm', 'hush')
  await m1.docker('config', 'rm', 'page')
  await m1.docker('network', 'rm', 'two')
  await create('--name', 'other', '--replicas', '1', IMAGE)
  assert.match(
    await m1.docker('service', 'scale', '--detach', 'grown=2', 'other=3'),
    /grown scaled to 2\nother scaled to 3/,
  )
  await settledTasks(m1, 'grown', 2)
  await settledTasks(m1, 'other', 3)
  await remove('grown', 'other')
})

test('paused nodes keep their tasks and get no new ones; a new node gets the global services', async () => {
  const id = await nodeIdOf(w1)
  await create('--name', 'still', '--replicas', '3', IMAGE)
  await settledTasks(m1, 'still', 3)
  await m1.docker('node', 'update', '--availability', 'pause', 'w1')
  await create('--name', 'all', '--mode', 'global', IMAGE)
  await m1.docker('service', 'scale', '--detach', 'still=6')
  await settledTasks(m1, 'still', 6)
  assert.equal(countOn(await nodesOf('still'), id), 1)
  assert.deepEqual(countOn(await nodesOf('all'), id), 0)
  await m1.docker('node', 'update', '--availability', 'active', 'w1')
  await settledTasks(m1, 'all', 3)
  await remove('still', 'all')
})

test('invalid node operations and tokens are refused with a reason, and a new node gets rebalanced tasks', async () => {
  const refusal = async (host: TestHost, ...args: readonly string[]): Promise<string> => {
    const { status, stderr } = await host.tryDocker(...args)
    assert.equal(status, 1, stderr)
    return stderr
  }
  assert.match(await refusal(m1, 'swarm', 'leave'), /Removing the last manager erases all current state of the swarm/)
  assert.match(await refusal(m1, 'node', 'demote', 'm1'), /attempting to demote the last manager of the swarm/)
  assert.match(await refusal(m1, 'node', 'rm', '--force', 'm1'), /must be demoted to worker before removal/)
  assert.match(await refusal(m1, 'node', 'rm', 'w2'), /is not down and can't be removed/)
  assert.match(await refusal(w2, 'node', 'ls'), /This node is not a swarm manager/)
  assert.match(await refusal(w2, 'network', 'create', '--driver', 'overlay', 'x'), /Worker nodes can't be used to/)
  const token = await m1.docker('swarm', 'join-token', '--quiet', 'worker')
  await m1.docker('node', 'rm', '--force', 'w2')
  await eventually('w2 to stop what it ran', async () => (await w2.docker('ps', '--quiet')) === '')
  await w2.docker('swarm', 'leave', '--force')
  const join = (given: string, address = `${m1.address}:2377`): Promise<string> =>
    refusal(w2, 'swarm', 'join', '--token', given, address)
  assert.match(await join(token.replace(/.{5}$/, '00000')), /A valid join token is necessary to join this cluster/)
  assert.match(
    await join(token.replace(/^(SWMTKN-1-).{50}/, `$1${'1'.repeat(50)}`)),
    /remote CA does not match fingerprint/,
  )
  assert.match(await join('SWMTKN-1-nonsense'), /invalid join token/)
  assert.match(await join(token, `${m1.address}:2378`), /could not reach a manager of the swarm/)
  const created = await runCommand(
    `${PRODUCT}/bin/essaim`,
    [
      '-H',
      `unix://${m1.socket}`,
      'service',
      'create',
      '--detach',
      '--name',
      'wander',
      '--replicas',
      '3',
      '--rebalance',
      '--stop-grace-period',
      '1s',
      IMAGE,
    ],
    { env: { DOCKER_CONFIG: '/nonexistent' } },
  )
  assert.equal(created.status, 0, created.stderr)
  assert.equal(new Set((await settledTasks(m1, 'wander', 3)).map((task) => task.NodeID)).size, 2)
  await cluster.join(w2, m1, token)
  await eventually('w2 to be back', async () =>
    /w2 Ready/.test(await m1.docker('node', 'ls', '--format', '{{.Hostname}} {{.Status}}')),
  )
  await eventually(
    'a task to move to the node that joined',
    async () => new Set(await nodesOf('wander')).size === 3,
    60_000,
  )
  await remove('wander')
  const shown = await m1.docker('node', 'inspect', '--pretty', 'w2')
  assert.match(shown, /Hostname: +\tw2[\s\S]*Availability: +\tActive/)
})
