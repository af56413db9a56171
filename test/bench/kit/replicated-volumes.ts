/** The goals for the driver `replicated`. Each part has a manager and two workers, which share one disk. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { setTimeout as delay } from 'node:timers/promises'
import { loadImages } from '../../apps/images.ts'
import { eventually, TestCluster, type TestHost } from '../../kit/cluster.ts'
import { Database } from '../../kit/databases.ts'
import { cutPower, DATABASE_MOUNT } from '../../kit/power-cuts.ts'
import { protectedVolume, replicated } from '../../kit/replicated.ts'
import { essaim, runningTask, type RunningTask } from '../../kit/volumes.ts'
import { cpuSecondsOf } from './managers.ts'
import { median, ratioOf, row, type Row } from './rows.ts'

const IMAGE = 'essaim/demo:1'
const PGBENCH_SECONDS = 15
const IDLE_VOLUMES = 100
/** A whole minute, because some work is done once in each. */
const IDLE_SECONDS = 60

async function startCluster(): Promise<TestCluster> {
  const cluster = await TestCluster.start({ name: 'brepl', prefix: '198.18.148', hosts: ['m1', 'w1', 'w2'] })
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage(IMAGE)])
  return cluster
}

function createService(manager: TestHost, name: string, mount: string, ...rest: readonly string[]): Promise<string> {
  const flags = ['--detach', '--no-resolve-image', `--name=${name}`, `--mount=source=${name},${mount}`]
  return manager.docker('service', 'create', ...flags, ...rest)
}

const ON_WORKERS = '--constraint=node.role==worker'

/** From the end of the old container to the start of the new one. The volume has 1 GB, and 10 MB change at the stop. */
export async function measureReplicatedMove(rounds: number): Promise<readonly Row[]> {
  await using cluster = await startCluster()
  const manager = cluster.host('m1')
  const write = (file: string, bytes: number): string => `busybox head -c ${bytes} /dev/urandom >/data/${file}`
  const script = `stop() { ${write('changed', 1e7)}; exit; }; trap stop TERM; sleep 9999 & wait`
  await createService(manager, 'big', `target=/data,${replicated('size=3G')}`, ON_WORKERS, IMAGE, 'sh', '-c', script)
  let task = await runningTask(cluster, manager, 'big')
  await task.host.docker('exec', task.container, 'sh', '-c', write('bulk', 1e9))
  const timeOf = async ({ host, container }: RunningTask, field: string): Promise<number> =>
    Date.parse(await host.docker('inspect', '--format', `{{.State.${field}}}`, container))
  const pauses: number[] = []
  for (let round = 0; round < rounds; round += 1) {
    const old = task
    await essaim(manager, 'volume', 'move', 'big', old.host.name === 'w1' ? 'w2' : 'w1')
    task = await runningTask(cluster, manager, 'big')
    assert.notEqual(task.host, old.host)
    pauses.push(((await timeOf(task, 'StartedAt')) - (await timeOf(old, 'FinishedAt'))) / 1_000)
  }
  return [row('pause when a replicated volume moves (1 GB, 10 MB changed)', median(pauses), 's')]
}

/** PostgreSQL writes about 40 rows a second. The loss is the time from the first lost row to the power cut. */
export async function measurePowerCuts(rounds: number): Promise<readonly Row[]> {
  await using cluster = await startCluster()
  const manager = cluster.host('m1')
  const options = { engine: 'postgres', name: 'pg', mount: DATABASE_MOUNT, flags: [ON_WORKERS] } as const
  const database = await Database.create(cluster, manager, options)
  await database.startWriter()
  const losses = []
  for (let round = 0; round < rounds; round += 1)
    losses.push(...(await cutPower({ cluster, manager, databases: [database] })))
  return [
    row(
      `data lost at a power cut, every=1s, most of ${rounds}`,
      Math.max(...losses.map(({ lostMs }) => lostMs)) / 1_000,
      's',
    ),
    row(
      `loss that Essaim reported, most of ${rounds}`,
      Math.max(...losses.map(({ reportedMs }) => reportedMs)) / 1_000,
      's',
    ),
  ]
}

/** pgbench with 4 clients and scale 10, on three servers in turn. The replica's node shares the disk and the CPUs. */
export async function measurePgbench(rounds: number): Promise<readonly Row[]> {
  await using cluster = await startCluster()
  const manager = cluster.host('m1')
  await loadImages(cluster.hosts, 'postgres')
  const mounts = { copied: `,${replicated()}`, btrfs: `,${replicated('copies=1')}`, plain: '' }
  const results = { copied: [] as number[], btrfs: [] as number[], plain: [] as number[] }
  const names = Object.keys(mounts) as (keyof typeof mounts)[]
  const pgbench = async (name: string, ...flags: readonly string[]): Promise<string> => {
    const { host, container } = await runningTask(cluster, manager, name)
    return await host.docker('exec', container, 'pgbench', '-h', '127.0.0.1', '-U', 'postgres', ...flags, 'postgres')
  }
  for (const name of names) {
    const mount = `target=/var/lib/postgresql/data${mounts[name]}`
    await createService(manager, name, mount, ON_WORKERS, '--env=POSTGRES_PASSWORD=secret', 'postgres:15')
    await eventually(`the tables of ${name}`, () => pgbench(name, '--initialize', '--scale=10'), 300_000)
  }
  await protectedVolume(manager, 'copied', 300_000)
  for (let round = 0; round < rounds; round += 1)
    for (const name of names) {
      const output = await pgbench(name, '--client=4', `--time=${PGBENCH_SECONDS}`)
      results[name].push(Number(/^tps = ([\d.]+)/m.exec(output)?.[1]))
      // The last changes are sent before the next server is measured.
      if (name === 'copied') await delay(8_000)
    }
  const compare = (name: string, peer: readonly number[]): Row =>
    row(name, median(results.copied), 'tps', median(peer), ratioOf(results.copied, peer))
  return [
    compare('pgbench with a replica, against the same btrfs without', results.btrfs),
    compare('pgbench with a replica, against a plain directory', results.plain),
  ]
}

/**
 * The CPU time of all daemons, with 100 tasks that each have an idle volume. The same tasks are measured before,
 * with local volumes, and that time is subtracted.
 */
export async function measureIdleVolumes(): Promise<readonly Row[]> {
  await using cluster = await startCluster()
  const manager = cluster.host('m1')
  const isDaemon = (pid: number): boolean => readFileSync(`/proc/${pid}/cmdline`, 'utf8').includes('/dist/')
  const measure = async (name: string, driver: string): Promise<readonly number[]> => {
    const mount = `--mount=source=${name}{{.Task.Slot}},target=/data${driver}`
    await manager.docker(
      'service',
      'create',
      '-d',
      '--no-resolve-image',
      `--name=${name}`,
      `--replicas=${IDLE_VOLUMES}`,
      mount,
      ON_WORKERS,
      IMAGE,
    )
    for (let slot = 1; slot <= IDLE_VOLUMES; slot += 1) {
      await runningTask(cluster, manager, name, slot)
      if (driver !== '') await protectedVolume(manager, `${name}${slot}`, 300_000)
    }
    await delay(15_000)
    const daemons = cluster.hosts.map(({ host }) => host.pids().filter(isDaemon))
    const read = (): readonly number[] => daemons.map((pids) => pids.reduce((sum, pid) => sum + cpuSecondsOf(pid), 0))
    const before = read()
    await delay(IDLE_SECONDS * 1_000)
    const percents = read().map((seconds, index) => ((seconds - before[index]!) / IDLE_SECONDS) * 100)
    await manager.docker('service', 'rm', name)
    return percents
  }
  const local = await measure('local', '')
  const copied = await measure('copied', `,${replicated()}`)
  return cluster.hosts.map(({ name }, index) =>
    row(
      `${IDLE_VOLUMES} idle replicated volumes, more than local ones, on ${name}`,
      copied[index]! - local[index]!,
      '% of a core',
    ),
  )
}
