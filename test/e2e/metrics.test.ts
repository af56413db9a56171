/** Metrics on a real cluster: the guide's commands, the API for each role, Prometheus, restarts, and a dead node. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { existsSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import type { CurrentUsage, MetricName, MetricsHistory } from '../../src/shared/api-types/metrics.ts'
import { eventually, ROOT, TestCluster, type TestHost } from '../kit/cluster.ts'
import { commandsOf } from '../kit/page.ts'
import { Terminal } from '../kit/terminal.ts'
import { TestUsers } from '../kit/users.ts'

const MIB = 2 ** 20
/** Nodes measure every 10 s, and managers copy once a minute. */
const SAMPLES_MS = 90_000
const COPY_MS = 200_000

const SHOP = `
services:
  web:
    image: essaim/demo:1
    command: [sh, -c, 'head -c 30m /dev/zero >/dev/shm/held; httpd -p 80 -h /www; while :; do :; done']
    stop_grace_period: 1s
    deploy:
      placement: { constraints: [node.hostname==w1] }
      resources: { limits: { cpus: '0.05', memory: 100M }, reservations: { cpus: '0.25', memory: 50M } }
      labels:
        traefik.http.routers.web.rule: Host(\`shop.test\`)
        traefik.http.services.web.loadbalancer.server.port: 80
`

interface Grafana {
  readonly panels: readonly { readonly targets: readonly { readonly expr: string }[] }[]
}

let cluster: TestCluster
let users: TestUsers
let m1: TestHost
let w1: TestHost

before(async () => {
  cluster = await TestCluster.start({ name: 'e2met', hosts: ['m1', 'w1'], flags: ['--metrics-addr', '0.0.0.0:9323'] })
  m1 = cluster.host('m1')
  w1 = cluster.host('w1')
  users = new TestUsers(cluster, m1)
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('essaim/demo:1')])
  users.write('shop.yml', SHOP)
  await users.run(
    'local',
    `essaim http enable; essaim api enable; docker stack deploy --detach --resolve-image=never -c shop.yml shop
     docker service create --detach --no-resolve-image --name crash --constraint node.hostname==m1 \\
       --restart-delay 1s --restart-max-attempts 2 essaim/demo:1 false`,
  )
  await users.add('ann', '--role viewer --stack shop')
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

async function get<T>(path: string): Promise<T> {
  const { status, body } = await m1.api('GET', path)
  assert.equal(status, 200, JSON.stringify(body))
  return body as T
}

const history = (query: string): Promise<MetricsHistory> => get(`/metrics/series?${query}`)
const values = ({ Series }: MetricsHistory, metric: MetricName): readonly number[] =>
  Series.flatMap(({ Values }) => Values[metric] ?? []).filter((value) => value !== null)
const sum = (numbers: readonly number[]): number => numbers.reduce((a, b) => a + b, 0)
const names = (list: readonly { Name: string }[]): readonly string[] => list.map(({ Name }) => Name)

async function until(what: string, check: () => Promise<void>, timeoutMs = SAMPLES_MS): Promise<void> {
  // Each attempt asks all nodes, so there is a pause between them.
  await eventually(
    what,
    () =>
      delay(400)
        .then(check)
        .then(() => true),
    timeoutMs,
  )
}

test('the current metrics of a service show its CPU limit, its memory and its requests', () =>
  until('a sample with requests', async () => {
    assert.match(await cluster.curl('http://shop.test/', '--connect-to', `::${m1.address}:`), /serves client/)
    const { Services, Nodes, Tasks } = await get<CurrentUsage>('/metrics/current?tasks=true')
    const { Used, Reserved, Limit } = Services.find(({ Name }) => Name === 'shop_web') ?? assert.fail()
    const { Cpu = 0, Memory = 0, Requests = 0, NetworkOut = 0, LatencyP95 = 0 } = Used
    assert.ok(Cpu > 0.02 && Cpu < 0.07 && Memory > 30 * MIB && Memory < 50 * MIB, JSON.stringify(Used))
    assert.ok(Requests > 0 && NetworkOut > 0 && LatencyP95 > 0, JSON.stringify(Used))
    assert.deepEqual(
      [Reserved, Limit],
      [
        { Cpu: 0.25, Memory: 50 * MIB },
        { Cpu: 0.05, Memory: 100 * MIB },
      ],
    )
    const worker = Nodes.find(({ Name }) => Name === 'w1') ?? assert.fail()
    assert.deepEqual([worker.Reserved, worker.Tasks, Tasks[0]?.NodeID], [Reserved, 1, worker.ID])
    assert.ok((worker.Used.Memory ?? 0) > Memory && (worker.Used.DiskUsed ?? 0) > 0)
    // A sample appears in the series a moment later. The following tests need it there.
    assert.ok(sum(values(await history('by=route&service=shop_web'), 'Requests')) > 0)
    assert.ok(sum(values(await history('by=task&service=shop_web'), 'Memory')) > 0)
  }))

test('the metrics count each crash of a task once', () =>
  until('three crashes', async () => {
    assert.equal(sum(values(await history('service=crash'), 'Restarts')), 3)
    const { Services } = await get<CurrentUsage>('/metrics/current')
    assert.equal(Services.find(({ Name }) => Name === 'crash')?.Used.Restarts, 3)
  }))

test("the guide's commands for metrics show used beside reserved resources", async () => {
  const commands = commandsOf(join(ROOT, 'docs/guides/monitoring.md')).get('See metrics') ?? assert.fail()
  const output = await users.run('local', commands.join('\n').replace('/var/run/docker.sock', m1.socket))
  assert.match(output, /^w1 +1 +[\d.]+ +0\.25 +[\d.]+ +[\d.]+[MG]iB +50MiB /m)
  assert.match(output, /^shop_web +1 +0\.\d\d +0\.25 +[\d.]+MiB +50MiB +100MiB +0 /m)
  assert.match(output, /^shop_web\.1 +w1 /m)
  assert.match(output, /"Name":"shop_web","Values":\{"Memory":\[/)
  assert.match(await users.run('local', 'essaim top shop_web.1'), /httpd/)
})

test('essaim top redraws itself within the size of a terminal until Ctrl+C', async () => {
  const args = ['-H', `unix://${m1.socket}`, 'top']
  using terminal = Terminal.run(join(ROOT, 'bin/essaim'), args, { env: process.env, rows: 7, columns: 40 })
  await terminal.until(/NODE[^]*shop_web[^]*NODE/)
  assert.doesNotMatch(terminal.shown, /crash|LIMIT/)
  terminal.signal('SIGINT')
  await terminal.ended
})

test('a viewer gets the metrics of the nodes and of its own stack only', async () => {
  const viewer = users.client('ann')
  const read = async (path: string) => (await viewer.ok(`GET ${path}`)).text
  assert.deepEqual(names((await history('by=service')).Series), ['crash', 'shop_web'])
  for (const path of ['', '/current?tasks=true', '/series', '/series?by=task', '/series?by=route']) {
    const text = await read(`/metrics${path}`)
    assert.ok(text.includes('shop_web') && !text.includes('crash'), `${path}: ${text}`)
  }
  assert.match(await read('/metrics/series?by=node'), /"m1".*"w1"/)
  assert.match(await read('/metrics/series?stack='), /"Series":\[\]/)
  assert.equal((await viewer.call('GET /metrics/series?service=crash')).status, 404)
})

test('a query of metrics with a bad parameter is refused with its name', async () => {
  for (const query of [
    'by=pod',
    'metrics=Cpu,Heat',
    'since=soon',
    'points=0',
    'since=1h&until=2h',
    'by=node&stack=a',
  ]) {
    const { status, body } = await m1.api('GET', `/metrics/series?${query}`)
    assert.equal(status, 400, query)
    assert.match(JSON.stringify(body), new RegExp(`parameter ..${/^\w+/.exec(query)?.[0] ?? ''}`))
  }
  for (const query of ['service=none', 'node=none'])
    assert.equal((await m1.api('GET', `/metrics/series?${query}`)).status, 404)
  assert.equal((await w1.api('GET', '/metrics/current')).status, 503)
})

test("promtool accepts the cluster's metrics and the alert rules, and all series in use are documented", async () => {
  const text = await cluster.curl(`http://${m1.address}:9323/metrics/cluster`)
  execFileSync('promtool', ['check', 'metrics'], { input: `${text}\n` })
  execFileSync('promtool', ['check', 'rules', join(ROOT, 'deploy/prometheus/alerts.yaml')])
  assert.match(text, /^essaim_task_restarts_total\{node="m1",.*task="crash\.1"\} 3$/m)
  const toNames = (all: string) =>
    new Set(all.match(/\bessaim_\w+/g)?.map((name) => name.replace(/_(bucket|sum|count)$/, '')))
  const read = (file: string) => toNames(readFileSync(join(ROOT, file), 'utf8'))
  const documented = read('docs/reference/metrics.md')
  const ofDaemon = await cluster.curl(`http://${m1.address}:9323/metrics`)
  // This cluster has no certificates.
  const served = toNames(`${text} ${ofDaemon} essaim_certificate_expiry_timestamp_seconds`)
  assert.deepEqual([...served].sort(), [...documented].sort())
  for (const file of ['alerts.yaml', 'grafana.json'])
    assert.deepEqual(read(`deploy/prometheus/${file}`).difference(served), new Set())
  const { panels } = JSON.parse(readFileSync(join(ROOT, 'deploy/prometheus/grafana.json'), 'utf8')) as Grafana
  const queries = panels.flatMap(({ targets }) => targets.map(({ expr }) => expr.replaceAll('$__rate_interval', '1m')))
  const rules = queries.map((expr, index) => ({ record: `panel${index}`, expr }))
  users.write('panels.json', JSON.stringify({ groups: [{ name: 'grafana', rules }] }))
  execFileSync('promtool', ['check', 'rules', join(users.directory, 'panels.json')])
  assert.match(await cluster.curl(`http://${w1.address}:9323/metrics/cluster`), /not a swarm manager/)
})

test('metrics survive the removal of their service and a restart of the daemon', async () => {
  await m1.docker('service', 'rm', 'crash')
  await m1.killDaemon('SIGTERM')
  await m1.startDaemon()
  await until('the earlier crashes', async () =>
    assert.equal(sum(values(await history('service=crash'), 'Restarts')), 3),
  )
})

test("the last minutes of a dead node come from the manager's copy", async () => {
  const hasCopy = async (): Promise<void> => {
    const file = join(m1.dataRoot, 'metrics/copy-1m.sqlite')
    assert.ok(existsSync(file) && !existsSync(`${file}-journal`) && readFileSync(file).includes('shop_web.1'))
  }
  await until('a copy', hasCopy, COPY_MS)
  await w1.killDaemon('SIGKILL')
  await until('a response from the copy', async () => {
    const response = await history('by=task&service=shop_web&since=10m')
    assert.match(response.Warnings.join(), /node w1 did not respond/)
    assert.ok(Math.max(...values(response, 'Memory')) > 0)
  })
  const { Nodes } = await get<CurrentUsage>('/metrics/current')
  assert.deepEqual(Nodes.find(({ Name }) => Name === 'w1')?.Used, {})
})
