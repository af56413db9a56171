/** What a client finds on a single node after `docker swarm init`. */
import assert from 'node:assert/strict'
import { readFile } from 'node:fs/promises'
import { hostname } from 'node:os'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { DOCKER, eventually, ROOT } from '../../kit/cluster.ts'
import { commandsOf } from '../../kit/page.ts'
import { until } from '../manager/swarm-nodes.ts'
import { Machine, type Daemon } from '../../kit/daemon-under-test.ts'
import { dockerOf } from './docker-client.ts'

const LIMIT = { timeout: 180_000 }

let machine: Machine
let daemon: Daemon

before(async () => {
  machine = new Machine('init')
  daemon = machine.daemon()
  await daemon.start()
}, LIMIT)
after(() => machine.remove(), LIMIT)

test('the node has its hostname, and the first events are reported', LIMIT, async () => {
  const address = { ListenAddr: '127.0.0.1', AdvertiseAddr: '127.0.0.1' }
  const reply = await daemon.call('POST', '/swarm/init', address)
  assert.equal(reply.status, 200, reply.text)
  const network = await daemon.call('POST', '/networks/create', { Name: 'first', Driver: 'overlay' })
  assert.equal(network.status, 201, network.text)
  const [node] = (await daemon.call('GET', '/nodes')).json<{ readonly Description: { readonly Hostname: string } }[]>()
  assert.equal(node?.Description.Hostname, hostname())
  await until(
    'the event is told',
    async () => (await daemon.call('GET', `/events?since=0&until=${String(Math.ceil(Date.now() / 1_000))}`)).text,
    (events) =>
      events
        .split('\n')
        .some((line) => line.includes('"scope":"swarm"') && line.includes('"create"') && line.includes('"first"')),
  )
})

test("essaimd stops without waiting for a task's grace period, and the next one ends the task", LIMIT, async () => {
  const docker = dockerOf(daemon)
  await daemon.importBox(['sh', 'sleep', 'nc', 'echo', 'ip'])
  const script = 'trap "echo asked; trap exit TERM" TERM; printf re; sleep 0.2; echo ady; while :; do sleep 0.2; done'
  await docker('service create -d --name slow --stop-grace-period 1h --no-resolve-image box:1 sh -c', script)
  await eventually('one line from two parts', async () => /^slow\S+ +\| ready$/.test(await docker('service logs slow')))
  const id = await docker('ps -q')
  await docker('service rm slow')
  await eventually('the first signal', async () => (await docker(`logs ${id}`)).includes('asked'))
  assert.equal(await daemon.end(), 0)
  await daemon.start()
  await eventually('the end of the task', async () => (await docker('ps -q')) === '')
})

test('image prune keeps what a service without tasks needs, also for a rollback', LIMIT, async () => {
  const docker = dockerOf(daemon)
  const make = (name: string): Promise<string> =>
    docker('import --change', 'LABEL pruned=yes', '-m', name, '/dev/null', name)
  const left = async (): Promise<string[]> =>
    (await docker('image ls -aq --no-trunc --filter label=pruned')).split('\n').filter(Boolean).sort()
  const needed = [await make('idle:1'), await make('mounted:1')]
  await docker('service create -d --name idle --replicas 0 --mount type=image,source=mounted:1,target=/m idle:1 sh')
  const container = await docker('create idle:1 sh')
  await docker(`commit ${container} child:1`)
  await docker(`rm ${container}`)
  // The first image loses its tag. It must not be removed together with its child.
  needed.push(await make('idle:1'))
  await docker('service update -d --image idle:1 idle')
  await make('unused:1')
  await docker('image prune -af --filter label=pruned')
  assert.deepEqual(await left(), needed.sort())
  await docker('service rm idle')
  await docker('image prune -af --filter label=pruned')
  assert.deepEqual(await left(), [])
})

for (const [command, expected] of [
  ['node ls', /Leader/],
  ['network ls', /ingress/],
  ['info', /Swarm: active/],
] as const) {
  test(`"docker ${command}" right after a restart waits for the manager`, LIMIT, async () => {
    await daemon.end()
    await daemon.start()
    assert.match(await dockerOf(daemon)(command), expected)
  })
}

test("a command waits for the manager's process after it was killed", LIMIT, async ({ signal }) => {
  const { pid } = JSON.parse(await readFile(join(daemon.directory, 'exec/manager.pid'), 'utf8')) as { pid: number }
  const from = daemon.stderr.length
  process.kill(pid, 'SIGKILL')
  while (!daemon.stderr.slice(from).includes('manager process')) await delay(5, undefined, { signal })
  const reply = await daemon.call('GET', '/nodes')
  assert.equal(reply.status, 200, reply.text)
})

test('a locked manager can be unlocked right after a restart', LIMIT, async () => {
  const docker = dockerOf(daemon)
  await docker('swarm update --autolock')
  const UnlockKey = await docker('swarm unlock-key -q')
  const keyFile = join(daemon.directory, 'data/swarm/certificates/swarm-node.key')
  await eventually('the encrypted key', async () => (await readFile(keyFile, 'utf8')).includes('ENCRYPTED'))
  await daemon.end()
  await daemon.start()
  const reply = await daemon.call('POST', '/swarm/unlock', { UnlockKey })
  assert.equal(reply.status, 200, reply.text)
  await docker('swarm update --autolock=false')
  await eventually('the plain key', async () => !(await readFile(keyFile, 'utf8')).includes('ENCRYPTED'))
})

const imageOf = (name: string): Promise<string> =>
  dockerOf(daemon)(`service inspect ${name} -f {{.Spec.TaskTemplate.ContainerSpec.Image}}`)

for (const [name, program] of [
  ['docker', DOCKER],
  ['essaim', join(ROOT, 'bin/essaim')],
] as const)
  test(`with --no-resolve-image of ${name}, a service has the tag until an update names the image`, LIMIT, async () => {
    const client = dockerOf(daemon, program)
    await client(`service create -d --name ${name} --replicas 0 --no-resolve-image box:1 sh`)
    await client(`service update -d --env-add A=1 ${name}`)
    assert.equal(await imageOf(name), 'box:1')
    await client(`service update -d --image box:1 ${name}`)
    assert.match(await imageOf(name), /^box:1@sha256:/)
    await client(`service update -d --image box:1 --no-resolve-image ${name}`)
    assert.equal(await imageOf(name), 'box:1')
  })

test('with DOCKER_SERVICE_PREFER_OFFLINE_IMAGE=1, only clients pin images', LIMIT, async () => {
  const created = async (Name: string): Promise<string> => {
    const spec = { Name, Mode: { Replicated: { Replicas: 0 } }, TaskTemplate: { ContainerSpec: { Image: 'box:1' } } }
    await eventually('the manager', async () => (await daemon.call('POST', '/services/create', spec)).status === 201)
    return imageOf(Name)
  }
  assert.match(await created('pinned'), /^box:1@sha256:/)
  await daemon.end()
  await daemon.start({ env: { DOCKER_SERVICE_PREFER_OFFLINE_IMAGE: '1' } })
  assert.equal(await created('unpinned'), 'box:1')
})

test(
  'tasks and containers use a macvlan network of the cluster, which a node has only for that time',
  LIMIT,
  async () => {
    const docker = dockerOf(daemon)
    machine.run(
      'sh',
      '-ec',
      'ip link add eth0 up type veth peer name router; ip link set router up; ip address add 192.0.2.1/24 dev router',
    )
    const page = commandsOf(join(import.meta.dirname, '../../../docs/guides/networks.md'))
    for (const line of page.get('Put a service on the physical network') ?? []) {
      const client = line.startsWith('essaim ') ? dockerOf(daemon, join(ROOT, 'bin/essaim')) : docker
      await client(
        line
          .replace(/^\w+ /, '')
          .replace('IMAGE', '-d --stop-signal KILL --no-resolve-image box:1 nc -ll -p 53 -e echo dns'),
      )
    }
    await eventually('the task', async () => machine.run('sh', '-c', 'busybox nc -w 1 192.0.2.32 53 2>&1') === 'dns')
    assert.equal(await docker('run --rm --network lan --ip 192.0.2.99 box:1 nc 192.0.2.32 53'), 'dns')
    await assert.rejects(docker('network rm lan-settings'), /is in use/)
    await docker('service rm dns')
    await eventually('the end of the instance', () => docker('network rm lan-settings'))
    await assert.rejects(docker('run --rm --network lan box:1 echo'), /"lan-settings" does not exist/)
  },
)

test('a created container can join an overlay that its node does not use yet', LIMIT, async () => {
  const docker = dockerOf(daemon)
  await docker('network create -d overlay --attachable --subnet 10.77.0.0/24 later')
  await docker('create --name made box:1 ip address')
  await docker('network connect later made')
  assert.match(await docker('start -a made'), /inet 10\.77\.0\./)
})

test('a running container is disconnected from an overlay when its node leaves the cluster', LIMIT, async () => {
  const docker = dockerOf(daemon)
  await docker('run -d --name stays --network bridge box:1 nc -ll -p 80 -e echo')
  await docker('network connect later stays')
  await docker('swarm leave --force')
  const networks = '{{range $name, $_ := .NetworkSettings.Networks}}{{$name}}{{end}}'
  assert.equal(await docker('inspect stays -f', networks), 'bridge')
  assert.doesNotMatch(await docker('network ls'), /later/)
  assert.doesNotMatch(await docker('exec stays ip address'), /10\.77\.0\./)
  await docker('restart -t 0 stays')
})

test('a worker is ready when its join returns', LIMIT, async (t) => {
  const other = new Machine('joiner')
  t.after(() => other.remove())
  machine.run('ip', ...`link add name wire up type veth peer name wire netns ${other.name}`.split(' '))
  machine.run('ip', ...'address add 198.51.100.1/24 dev wire'.split(' '))
  other.run('sh', '-ec', 'ip link set wire up; ip address add 198.51.100.2/24 dev wire')
  const worker = other.daemon()
  await worker.start()
  const docker = dockerOf(daemon)
  await docker('swarm init --advertise-addr wire')
  const JoinToken = await docker('swarm join-token -q worker')
  const reply = await worker.call('POST', '/swarm/join', {
    ListenAddr: '0.0.0.0',
    RemoteAddrs: ['198.51.100.1'],
    JoinToken,
  })
  assert.equal(reply.status, 200, reply.text)
  const nodes = (await daemon.call('GET', '/nodes')).json<{ readonly Status: { readonly State: string } }[]>()
  assert.deepEqual(
    nodes.map(({ Status }) => Status.State),
    ['ready', 'ready'],
  )
})
