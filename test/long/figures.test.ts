/**
 * A task reads, writes, receives and sends known amounts. Each place that shows such figures must agree with them, and
 * with the kernel's counters. ESSAIM_TEST_SEED chooses the amounts.
 */
import assert from 'node:assert/strict'
import { spawn } from 'node:child_process'
import { after, before, test } from 'node:test'
import * as fc from 'fast-check'
import type { CurrentUsage, MetricName, MetricsHistory } from '../../src/shared/api-types/metrics.ts'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { COUNT_DISKS } from '../kit/disk-counters.ts'
import { Shell } from '../kit/shell.ts'

const SEED = Number(process.env['ESSAIM_TEST_SEED'] ?? 1)
const MIB = 2 ** 20
/** In MiB. They differ, so that two figures cannot change places. */
const [WRITTEN = 0, READ = 0, RECEIVED = 0, SENT = 0] = (await fc.sample(fc.nat(7), { seed: SEED, numRuns: 4 })).map(
  (more, index) => 80 - 16 * index + more,
)
/** Headers of packets, and the file system's own blocks. */
const OVERHEAD = 0.08
const UNITS: Readonly<Record<string, number>> = { B: 1, kB: 1e3, MB: 1e6, KiB: 1_024, MiB: MIB, GiB: 2 ** 30 }

let cluster: TestCluster
let m1: TestHost
let shell: Shell

const get = async <T>(path: string): Promise<T> => (await m1.api('GET', path)).body as T
const parseSizes = (text: string): number[] =>
  [...text.matchAll(/([\d.]+)([a-zA-Z]*B)/g)].map(([, number, unit = '']) => Number(number) * (UNITS[unit] ?? NaN))

function assertNear(shown: readonly number[], expected: readonly number[], share = OVERHEAD): true {
  const isNear = expected.every((each, index) => Math.abs((shown[index] ?? NaN) - each) <= each * share)
  assert.ok(isNear, `${shown.join()} is not near ${expected.join()}`)
  return true
}
const AMOUNTS = [RECEIVED, SENT, READ, WRITTEN].map((mib) => mib * MIB)

before(async () => {
  cluster = await TestCluster.start({ name: 'figures', hosts: ['m1'], flags: ['--metrics-addr', '0.0.0.0:9323'] })
  m1 = cluster.host('m1')
  shell = new Shell(m1)
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('demo:1')])
  const script = `for port in 81 83; do sleep 999 | nc -l -p $port >/dev/null & done
    busybox head -c ${SENT}m /dev/zero | nc -l -p 82 &
    busybox dd if=/dev/zero of=/data/file bs=1M count=${WRITTEN} oflag=direct
    busybox dd if=/data/file of=/dev/null bs=1M count=${READ} iflag=direct
    echo ready; sleep 999`
  await shell.run(COUNT_DISKS)
  // The first reading of a node is only the base of the next ones.
  await eventually(
    'a sample',
    async () => (await get<CurrentUsage>('/metrics/current')).Nodes[0]?.Used.Cpu !== undefined,
  )
  await m1.docker(
    ...['service', 'create', '--detach', '--name', 'load', '--no-healthcheck', '--mount', 'src=data,dst=/data'],
    ...['--publish', '8081-8083:81-83', 'demo:1', 'sh', '-c', script],
  )
  await eventually('the task', async () => (await m1.docker('service', 'logs', 'load')).includes('ready'))
  const options = 'retry=100,interval=0.2'
  const traffic = `head -c ${RECEIVED}M /dev/zero | socat -u - TCP:${m1.address}:8081,${options}
    socat -u TCP:${m1.address}:8082,${options},readbytes=${SENT * MIB} /dev/null`
  await cluster.network.runOutside(['sh', '-ec', traffic])
})
after(async () => {
  shell[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

test(`stats shows the bytes that a task has moved, as the kernel counts them (seed ${SEED})`, async () => {
  for (const client of ['docker', 'essaim']) {
    const stats = await shell.run(`${client} stats --no-stream --format '{{.NetIO}} {{.BlockIO}}'`)
    assertNear(parseSizes(stats), AMOUNTS)
    const counted = await shell.run(`docker exec load sh -c 'cd /sys/class/net; cat eth*/statistics/[rt]x_bytes'`)
    const sum = (column: number) =>
      counted.split('\n').reduce((all, each, at) => all + (at % 2 === column ? Number(each) : 0), 0)
    assertNear(parseSizes(stats), [sum(0), sum(1)], 0.01)
  }
})

test("Prometheus gets the same bytes for the task, and the node's traffic of its interface", async () => {
  await eventually('the next sample', async () => {
    const text = await cluster.curl(`http://${m1.address}:9323/metrics/cluster`)
    const read = (series: string): number =>
      Number(new RegExp(`^essaim_${series}_bytes_total{.*} (.*)`, 'm').exec(text)?.[1])
    const names = ['network_receive', 'network_transmit', 'disk_read', 'disk_written']
    const [task = [], node = []] = ['task', 'node'].map((kind) => names.map((name) => read(`${kind}_${name}`)))
    const [{ stats64 }] = JSON.parse(await m1.host.run(['ip', '-s', '-j', 'link', 'show', 'eth0'])) as [
      { stats64: Record<'rx' | 'tx', { bytes: number }> },
    ]
    // The node's disks also serve other programs.
    assert.ok(
      AMOUNTS.every((amount, index) => (node[index] ?? 0) >= amount),
      node.join(),
    )
    return assertNear(task, AMOUNTS) && assertNear(node, [stats64.rx.bytes, stats64.tx.bytes], 0.02)
  })
})

test("the areas below the dashboard's curves are the same bytes", async () => {
  await eventually('the stored samples', async () => {
    const { StepMs, Series } = await get<MetricsHistory>('/metrics/series?service=load&since=20m')
    const area = (metric: MetricName): number =>
      (Series[0]?.Values[metric] ?? []).reduce((sum: number, rate) => sum + ((rate ?? 0) * StepMs) / 1_000, 0)
    // On a busy machine, a sample is not exactly as long as its step.
    return assertNear((['NetworkIn', 'NetworkOut', 'DiskRead', 'DiskWrite'] as const).map(area), AMOUNTS, 0.2)
  })
})

test('top shows the rate of a steady stream, and the share of the disk that df shows', async (t) => {
  const [program, ...args] = cluster.network.enterOutside(['socat', '-u', '-', `TCP:${m1.address}:8083`])
  const sender = spawn(program, args, { stdio: ['pipe', 'ignore', 'inherit'] })
  let sentMs = performance.now()
  const timer = setInterval(() => {
    for (; sentMs < performance.now(); sentMs += 100) sender.stdin.write(Buffer.alloc(Math.round(MIB / 10)))
  }, 100)
  t.after(() => {
    clearInterval(timer)
    sender.stdin.end()
  })
  await eventually('a whole sample of the stream', async () => {
    const top = await shell.run('sleep 2; essaim top --tasks')
    for (const row of [/^m1 .*/m, /^load\.1 .*/m]) assertNear(parseSizes(row.exec(top)?.[0] ?? '').slice(-2), [MIB])
    const share = await shell.run(`df --output=pcent ${m1.dataRoot} | tail -1`)
    assert.match(top, new RegExp(`^m1 .* ${share} `, 'm'))
    return true
  })
})
