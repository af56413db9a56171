/** A node restarts the containers of a release in place, and their health only directs traffic. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import type { TaskObject } from '../../src/cli/swarm-types.ts'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { crashContainer } from '../kit/crashes.ts'
import { Shell } from '../kit/shell.ts'

const IMAGE = 'restarts:1'
const SERVE = 'busybox hostname >/index.html; exec busybox httpd -f -p 80 -h /'

let cluster: TestCluster
let m1: TestHost
let w1: TestHost
let sh: Shell

before(async () => {
  cluster = await TestCluster.start({ name: 'e2rest', hosts: ['m1', 'w1'] })
  m1 = cluster.host('m1')
  w1 = cluster.host('w1')
  sh = new Shell(m1)
  await cluster.formSwarm(['m1'])
  await cluster.importDemoImage(IMAGE)
})
after(async () => {
  sh[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

/** Returns a service that runs a script on the worker. */
function toService(script: string, keys: object = {}, deployKeys: object = {}): object {
  const deploy = {
    update_config: { monitor: '1s' },
    placement: { constraints: ['node.role == worker'] },
    ...deployKeys,
  }
  return { image: IMAGE, command: ['sh', '-c', script], stop_grace_period: '0s', deploy, ...keys }
}

function deploy(stack: string, file: object): Promise<string> {
  sh.write(`${stack}.yaml`, JSON.stringify(file))
  return sh.run(`TOKEN=hush essaim stack deploy -c ${stack}.yaml ${stack}`)
}

const toCheck = (command: string) => ({ healthcheck: { test: command, interval: '300ms', retries: 1 } })
const findContainer = (name: string): Promise<string> => w1.docker('ps', '--quiet', '--filter', `name=${name}`)

async function listTasks(service: string): Promise<readonly TaskObject[]> {
  const filters = encodeURIComponent(JSON.stringify({ service: [service] }))
  return (await m1.api('GET', `/tasks?filters=${filters}`)).body as readonly TaskObject[]
}

async function waitForOutput(command: string, pattern: RegExp): Promise<void> {
  await eventually(command, async () => {
    assert.match((await sh.try(command)).stdout, pattern)
    return true
  })
}

test('members that check each other become healthy, and an unhealthy one loses only its traffic', async () => {
  const toMember = (peer: string) => toService(SERVE, toCheck(`busybox wget -qO- http://${peer}/`))
  const web = toService(SERVE, { ports: ['8080:80'], ...toCheck('busybox test ! -e /sick') }, { replicas: 2 })
  await deploy('health', { services: { left: toMember('right'), right: toMember('left'), web } })
  const waitForServers = (count: number) =>
    eventually(`responses of ${count} tasks`, async () => {
      const requests = Array.from({ length: 12 }, () => cluster.curl(`http://${m1.address}:8080/`))
      return new Set(await Promise.all(requests)).size === count
    })

  await sh.run('essaim exec health_web.1 busybox touch /sick')
  await waitForOutput('essaim status', /health_web has 1 unhealthy task.*deploy\.restart_policy/s)
  await waitForServers(1)
  await sh.run('essaim exec health_web.2 busybox touch /sick')
  await waitForServers(2)
  await sh.run('essaim exec health_web.1 busybox rm /sick')
  await waitForOutput('essaim service ps health_web', /Running .*\n.*Unhealthy /)
  const restarts = (await listTasks('health_web')).map(({ Status }) => Status.Process?.Restarts)
  assert.deepEqual(restarts, [0, 0])
  await sh.run('essaim stack rm health')
})

test('with deploy.restart_policy, an unhealthy container is restarted once, and its log can be followed', async () => {
  const script = 'echo >>/starts; echo start $$(busybox wc -l </starts); sleep 1000'
  const app = toService(script, toCheck('busybox test ! -e /sick'), { restart_policy: { condition: 'any' } })
  await deploy('policy', { services: { app } })
  const follower = await sh.run('docker service logs --raw --follow policy_app >followed 2>&1 & echo $!')
  await waitForOutput('cat followed', /^start 1\n?$/)
  await sh.run('essaim exec policy_app.1 busybox touch /sick')
  await waitForOutput('essaim service ps --no-trunc policy_app', /Starting .*\(1 restart\).*has not passed yet/)
  await waitForOutput('cat followed', /^start 1\nstart 2\n?$/)
  await sh.run(`kill ${follower}; essaim stack rm policy`)
})

test('a crash loop with a stale pid file gets a new container, unless that would lose files', async () => {
  const guard = 'busybox test -e /app.pid && exit 7; echo 1 >/app.pid; sleep 1000'
  const policy = { restart_policy: { delay: '300ms' } }
  const services = { plain: toService(guard, {}, policy), notes: toService(`echo a >/notes; ${guard}`, {}, policy) }
  await deploy('loop', { services })
  for (const name of ['loop_plain', 'loop_notes']) await crashContainer(w1, await findContainer(name))
  await waitForOutput('essaim service ps loop_plain', /Running +Running .*\n.*Shutdown/)
  await waitForOutput('essaim status', /loop_notes crashes repeatedly: it exits with code 7.*--force\s+loop_notes/s)
  assert.equal((await listTasks('loop_notes')).length, 1)
  await sh.run('essaim stack rm loop')
})

test('an export keeps the meaning of the restart keys, and a change of them replaces no task', async () => {
  const services = {
    always: toService('sleep 1000', { restart: 'always' }),
    never: toService('sleep 1000', { restart: 'no' }),
    policy: toService('sleep 1000', {}, { restart_policy: { condition: 'any' }, replicas: 1 }),
  }
  await deploy('keys', { services })
  await sh.run('essaim stack export keys >out.yaml && essaim stack diff --exit-code -c out.yaml keys')
  const container = await findContainer('keys_never')
  assert.match(await deploy('keys', { services: { ...services, never: services.always } }), /keys_never.*restart/s)
  await crashContainer(w1, container)
  await waitForOutput('essaim service ps keys_never', /Running .*\(1 restart\)/)
  await sh.run('essaim stack rm keys')
})

test('a user starts the same container again after its restart policy has left it down', async () => {
  const script =
    'busybox cat /run/secrets/token >>/runs; busybox httpd -p 80 -h /; until busybox rm /end; do busybox sleep 0.2; done'
  const services = {
    never: toService(script, { restart: 'no', ports: ['8090:80'], secrets: ['token'], volumes: ['data:/data'] }),
    done: toService(script, { restart: 'on-failure', ports: ['8091:80'], secrets: ['token'] }),
  }
  await deploy('ended', { services, secrets: { token: { environment: 'TOKEN' } }, volumes: { data: {} } })
  const replicas = 'ended_never.1 ended_done.1'
  const commands = [`docker start ${replicas}`, `docker restart ${replicas}`, 'essaim stack start ended never done']
  for (const [index, command] of commands.entries()) {
    await sh.run(`touch end; for each in ${replicas}; do docker cp end $each:/; done; docker wait ${replicas}`)
    if (index > 0) await waitForOutput('docker stack ps ended', /Complete.*Complete/s)
    await sh.run(`${command}; for each in ${replicas}; do docker exec $each busybox true; done`)
    for (const port of [8090, 8091])
      await eventually(`the files after ${command}`, async () => {
        const runs = await cluster.curl(`http://${m1.address}:${port}/runs`)
        return runs === 'hush'.repeat(index + 2)
      })
  }
  await sh.run('essaim stack rm ended')
})

test('a container outlives a crash without a manager, and a power cut, with its files, address and secret', async () => {
  const script = 'echo $$(busybox hostname; busybox hostname -i; cat /run/secrets/token) >>/starts; sleep 1000'
  const app = toService(script, { secrets: ['token'], volumes: ['data:/data'] })
  const once = toService('sleep 1000', { restart: 'no' })
  await deploy('kept', { services: { app, once }, secrets: { token: { environment: 'TOKEN' } }, volumes: { data: {} } })
  const container = await findContainer('kept_app')
  const waitForStarts = (count: number): Promise<readonly string[]> =>
    eventually(`${count} starts`, async () => {
      const starts = (await w1.docker('exec', container, 'cat', '/starts')).split('\n')
      return starts.length === count && starts
    })

  await m1.host.kill()
  await crashContainer(w1, container)
  await waitForStarts(2)
  await cluster.startAgain(m1)
  await waitForOutput('essaim service ps --no-trunc kept_app', /Running .*\(1 restart\).*exit \(137\)/)

  await w1.host.kill()
  await cluster.startAgain(w1)
  const starts = await waitForStarts(3)
  assert.match([...new Set(starts)].join('\n'), /^\S+ [\d.]+ .*hush$/)
  assert.equal(await w1.docker('inspect', '--format', '{{.RestartCount}}', container), '1')
  await waitForOutput('essaim status', /kept_once runs 0 of 1 task: its machine lost power/)
  assert.deepEqual([(await listTasks('kept_app')).length, (await listTasks('kept_once')).length], [1, 1])
})

test('a restarted replica is reachable, although the managers have vanished after the report of its crash', async () => {
  const labels = { 'traefik.http.routers.alone.rule': 'Host(`alone.test`)' }
  const keys = { labels, ports: ['8095:80'], volumes: ['data:/data'] }
  const app = toService(SERVE, keys, { restart_policy: { delay: '15s' } })
  await sh.run('essaim http enable')
  await deploy('alone', { services: { app, client: toService('sleep 1000') }, volumes: { data: {} } })
  const client = await findContainer('alone_client')
  const askName = () => w1.docker('exec', client, 'busybox', 'wget', '-qO-', 'http://app/')
  const askPort = () => cluster.curl(`http://${w1.address}:8095/`)
  const askRoute = () => cluster.curl(`http://${w1.address}/`, '--header', 'Host: alone.test')
  const hostname = await eventually('the first response', askName)

  await crashContainer(w1, await findContainer('alone_app'))
  await waitForOutput('essaim service ps --no-trunc alone_app', /exit \(137\)/)
  await m1.host.kill()
  for (const ask of [askName, askPort, askRoute])
    await eventually(`a response to ${ask.name}`, async () => (await ask()).trim() === hostname)
})
