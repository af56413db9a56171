/** On a node with many routes, new middlewares and rules start an interim process and leave the main process alone. */
import assert from 'node:assert/strict'
import { spawn, spawnSync } from 'node:child_process'
import { once } from 'node:events'
import { readFileSync, readlinkSync } from 'node:fs'
import { get, type IncomingMessage } from 'node:http'
import { Agent } from 'node:https'
import { test } from 'node:test'
import { identify } from '../../../src/base/process-identity.ts'
import { eventually } from '../../kit/cluster.ts'
import { routed, TestProxy, type TestService } from '../../kit/http-proxy.ts'
import { received, startApplication, statusOf } from './application.ts'

TestProxy.hasManyRoutes = true
await startApplication()

const MINUTE_MS = 60_000

/** Returns the service `app` with a middleware that sets the header `x-mark`. */
const marked = (mark: number, more: Partial<TestService> = {}): TestService =>
  routed(
    'app',
    { 'routers.app.middlewares': 'm', 'middlewares.m.headers.customrequestheaders.x-mark': `${mark}` },
    more,
  )

const markOf = async (...request: Parameters<typeof received>): Promise<number> =>
  Number((await received(...request)).headers['x-mark'])

test('a new middleware works at once, and the main process takes over after a pause', async () => {
  await using node = new TestProxy()
  await node.serve([routed('app')])
  const { pid } = node
  const options = { agent: new Agent({ keepAlive: true }) }
  for (const mark of [1, 2, 3]) {
    await node.serve([marked(mark)])
    assert.equal(await markOf('https://app.test/', options), mark)
  }
  const { interimPid } = node
  await node.serve([marked(3, { addresses: ['127.0.0.5'] })])
  assert.equal((await received('https://app.test/', options)).task, '127.0.0.5')
  assert.deepEqual([node.pid, node.interimPid], [pid, interimPid])

  const steps = await node.proxy.trace({ url: new URL('http://app.test/'), method: 'GET', headers: {}, client: '::1' })
  assert.equal(steps.map(({ Step }) => Step).join(), 'port,router,middleware,task')
  const reported = async () => (await node.proxy.report()).Routes.filter(({ Service }) => Service === 'app')
  await eventually('the requests to be counted', async () => (await reported())[0]!.RequestsPerSecond > 0)
  assert.equal((await reported()).length, 1)

  const call = get('http://127.0.0.1/events', { headers: { host: 'app.test' } })
  const [events] = (await once(call, 'response')) as [IncomingMessage]
  node.skippedMs += MINUTE_MS
  await eventually('a new main process', async () => node.pid !== pid)
  assert.equal(await markOf('https://app.test/', options), 3)
  assert.equal(events.destroyed, false)
  events.destroy()
  await eventually('the interim process to end', async () => identify(interimPid) === undefined)
  assert.deepEqual(node.warnings, [])
})

test('a rule outside the route table comes and goes, and only a rule without a host replaces the main process', async () => {
  await using node = new TestProxy()
  const other = (rule: string, address: string, name = 'other') =>
    routed(name, { [`routers.${name}.rule`]: rule }, { addresses: [address] })
  const lasting = [routed('app'), other('Method(`PUT`) && PathPrefix(`/`)', '127.0.0.6', 'uploads')]
  const tasks = async (): Promise<string> => {
    const requests = ['GET', 'POST', 'DELETE', 'PUT'].map((method) => received('http://app.test/', { method }))
    return (await Promise.all(requests)).map(({ task }) => task.at(-1)).join('')
  }
  await node.serve([...lasting, other('Host(`app.test`) && Method(`POST`)', '127.0.0.5')])
  const { pid } = node
  assert.equal(await tasks(), '2526')
  await node.serve(lasting)
  assert.equal(await tasks(), '2226')
  await node.serve([...lasting, other('Host(`app.test`) && Method(`DELETE`)', '127.0.0.5')])
  assert.deepEqual([await tasks(), node.pid], ['2256', pid])
  await node.serve([...lasting, other('HostRegexp(`^app`) && Method(`GET`)', '127.0.0.5')])
  assert.equal(await tasks(), '5226')
  assert.notEqual(node.pid, pid)
})

test('no request passes a protected route without a host while its middleware changes', async () => {
  await using node = new TestProxy()
  const admin = (round: number) =>
    routed('admin', {
      'routers.admin.rule': 'PathPrefix(`/admin`)',
      'routers.admin.middlewares': 'm',
      'middlewares.m.ipallowlist.sourcerange': `127.0.1.${round}`,
    })
  await node.serve([routed('app'), admin(0)])
  let isOver = false
  const clients = Object.entries({ '/': 200, '/admin': 403, '/x/../admin': 403 }).map(async ([path, status]) => {
    const agent = new Agent({ keepAlive: true })
    while (!isOver) assert.equal(await statusOf(`https://app.test${path}`, { agent }), status)
  })
  const change = async (): Promise<void> => {
    for (let round = 1; round <= 12; round += 1) {
      if (round % 3 === 0) node.skippedMs += MINUTE_MS
      await node.serve([routed('app', {}, { addresses: [`127.0.1.${round}`] }), admin(round)])
    }
  }
  const results = await Promise.allSettled([...clients, change().finally(() => (isOver = true))])
  assert.deepEqual([results.filter(({ status }) => status === 'rejected'), node.warnings], [[], []])
})

test('a trusted proxy keeps its headers through the interim process, and other clients do not', async () => {
  await using node = new TestProxy()
  const listeners = { httpPort: 80, httpsPort: 443, trustedProxies: ['127.0.0.8/32'] }
  await node.serve([routed('app')], { listeners })
  await node.serve([marked(1)], { listeners })
  const claims = { 'x-forwarded-for': '192.0.2.1', 'x-forwarded-proto': 'https', 'x-real-ip': '192.0.2.2' }
  const seen = async (localAddress: string): Promise<unknown[]> => {
    const { headers } = await received('http://app.test/', { headers: claims, localAddress })
    return Object.keys(claims).map((name) => headers[name])
  }
  assert.deepEqual(await seen('127.0.0.8'), ['192.0.2.1', 'https', '192.0.2.1'])
  assert.deepEqual(await seen('127.0.0.9'), ['127.0.0.9', 'http', '127.0.0.9'])
  assert.ok(identify(node.interimPid))
})

test('no request fails while interim and main processes follow each other', async () => {
  await using node = new TestProxy()
  await node.serve([marked(0)])
  let applied = 0
  let isOver = false
  const clients = [true, true, false, false].map(async (keepAlive) => {
    const options = { agent: new Agent({ keepAlive }), method: 'POST' }
    while (!isOver) {
      const least = applied
      assert.ok((await markOf('https://app.test/', options, Buffer.from('data'))) >= least)
    }
  })
  const change = async (): Promise<void> => {
    for (let round = 1; round <= 20; round += 1) {
      if (round % 7 === 0) await node.restart()
      if (round % 3 === 0) node.skippedMs += MINUTE_MS
      await node.serve([marked(round, { addresses: [`127.0.1.${round}`] })])
      applied = round
    }
  }
  const results = await Promise.allSettled([...clients, change().finally(() => (isOver = true))])
  assert.deepEqual([results.filter(({ status }) => status === 'rejected'), node.warnings], [[], []])
})

test('a request for an idle service keeps waiting while its route moves between processes', async () => {
  await using node = new TestProxy()
  const idle = { addresses: [], autoscaled: true, scalesToZero: true }
  await node.serve([marked(1, idle)])
  for (const isInterim of [false, true]) {
    if (isInterim) await node.serve([marked(2, idle)])
    const announced = new Promise<void>((resolve) => node.proxy.onWaiting(resolve))
    const answer = markOf('https://app.test/')
    await Promise.race([announced, answer])
    await node.serve([marked(3, idle)])
    if (isInterim) node.skippedMs += MINUTE_MS
    await node.serve([marked(3, { ...idle, addresses: ['127.0.0.2'] })])
    assert.equal(await answer, 3)
  }
  assert.deepEqual(node.warnings, [])
})

/** Waits until an HAProxy process of the node waits for its configuration, and returns its pid. */
function standbyOf(node: TestProxy): Promise<number> {
  return eventually('a standby process', async () => {
    const pids = spawnSync('pidof', ['haproxy'], { encoding: 'utf8' }).stdout.match(/\d+/g) ?? []
    const isStandby = (pid: string): boolean =>
      readlinkSync(`/proc/${pid}/cwd`).startsWith(node.folder) && readlinkSync(`/proc/${pid}/fd/0`).startsWith('pipe:')
    return pids.filter(isStandby).map(Number)[0]
  })
}

test('a standby process becomes the next interim process, is replaced if it is killed, and ends with essaimd', async () => {
  await using node = new TestProxy()
  await node.serve([routed('app')])
  const first = await standbyOf(node)
  const commandLine = readFileSync(`/proc/${first}/cmdline`, 'utf8')
  await node.serve([marked(1)])
  assert.equal(readFileSync(`/proc/${node.interimPid}/cmdline`, 'utf8'), commandLine)

  process.kill(await standbyOf(node), 'SIGKILL')
  await node.serve([marked(2)])
  assert.deepEqual([await markOf('https://app.test/'), node.warnings], [2, []])

  const last = await standbyOf(node)
  await node.restart()
  await eventually('its end', async () => identify(last) === undefined)
  assert.equal(await markOf('https://app.test/'), 2)
})

test('a standby process whose essaimd is killed ends without reading a configuration', async () => {
  await using node = new TestProxy()
  const { folder } = node
  const module = import.meta.resolve('../../../src/ingress/haproxy/standby.ts')
  const script = `new (await import('${module}')).StandbyProcess(['-D'], '${folder}')`
  using owner = spawn(process.execPath, ['--input-type=module', '-e', script], { stdio: 'ignore' })
  const standby = await standbyOf(node)
  owner.kill('SIGKILL')
  await eventually('its end', async () => identify(standby) === undefined)
})

test('without HAProxy, the error says how to install it', () => {
  const [standby, clock] = ['ingress/haproxy/standby', 'base/clock'].map((name) =>
    import.meta.resolve(`../../../src/${name}.ts`),
  )
  const script = `await new (await import('${standby}')).StandbyProcess([], '/').run('/dev/null', (await import('${clock}')).systemClock())`
  const hidden = 'mount -t tmpfs none /usr/sbin && exec "$0" --input-type=module -e "$1"'
  const { stderr } = spawnSync('unshare', ['--mount', 'sh', '-c', hidden, process.execPath, script], {
    encoding: 'utf8',
  })
  assert.match(stderr, /HAProxy is not installed.*code: 'haproxy-missing'/s)
})

test('a killed interim process is replaced, and it ends with the ingress', async () => {
  await using node = new TestProxy()
  await node.serve([routed('app')])
  await node.serve([marked(1)])
  process.kill(node.interimPid, 'SIGKILL')
  await eventually('a new process', async () => (await statusOf('http://app.test/')) === 200)
  await node.serve([marked(2)])
  const { interimPid } = node
  await node.restart()
  await node.proxy.assign(undefined)
  await eventually('its end', async () => identify(interimPid) === undefined)
})
