/**
 * The goals for restore points, with PostgreSQL on one node.
 *
 *     npm run bench -- undo [--json] [--scale=N] [--seconds=N] [--rounds=N]
 *
 * pgbench's scale of 65 gives tables of 1 GB. Each release runs a migration that does nothing, while a client makes 20
 * transactions a second; the benchmark fails if one of them does. The peer has the label `essaim.restore-points=off`. A
 * restore lasts from the start of the command until the server answers again. pgbench runs for `--seconds` with points,
 * and for half of that time without them, both before and afterwards. Use whole minutes.
 */
import assert from 'node:assert/strict'
import { parseArgs } from 'node:util'
import { loadImages } from '../apps/images.ts'
import { eventually, TestCluster } from '../kit/cluster.ts'
import { Shell } from '../kit/shell.ts'
import { essaim, runningTask } from '../kit/volumes.ts'
import { median, print, row, type Row } from './kit/rows.ts'

const { values } = parseArgs({
  options: {
    json: { type: 'boolean' },
    scale: { type: 'string', default: '65' },
    seconds: { type: 'string', default: '60' },
    rounds: { type: 'string', default: '3' },
  },
})
const LONG_MS = 900_000
const VOLUMES = { local: {}, replicated: { driver: 'replicated', driver_opts: { copies: 1 } } }
/** Also the name of the stack. */
type Driver = keyof typeof VOLUMES
type Points = 'required' | 'off'

await using cluster = await TestCluster.start({ name: 'bundo', hosts: ['m1'] })
const host = cluster.host('m1')
await Promise.all([cluster.formSwarm(['m1']), loadImages([host], 'postgres')])
using shell = new Shell(host)
let version = 0

async function deploy(driver: Driver, points: Points): Promise<string> {
  version += 1
  const image = 'postgres:15'
  const services = {
    db: {
      image,
      environment: { POSTGRES_PASSWORD: 'secret' },
      volumes: ['db:/var/lib/postgresql/data'],
      deploy: { labels: { 'essaim.restore-points': points } },
    },
    migrate: { image, command: `true ${version}`, restart: 'no' },
    web: {
      image,
      command: `sleep ${version}d`,
      stop_signal: 'SIGKILL',
      deploy: { update_config: { monitor: '1ms' } },
      depends_on: { migrate: { condition: 'service_completed_successfully' } },
    },
  }
  shell.write('compose.yaml', JSON.stringify({ services, volumes: { db: VOLUMES[driver] } }))
  return await essaim(host, 'stack', 'deploy', '--compose-file', `${shell.folder}/compose.yaml`, driver)
}

/** Runs a script beside the server, and returns its output. */
async function inServer(driver: Driver, script: string): Promise<string> {
  const { container } = await runningTask(cluster, host, `${driver}_db`)
  return await essaim(host, 'exec', '--env=PGHOST=127.0.0.1', '--env=PGUSER=postgres', container, 'sh', '-ec', script)
}

const untilAnswering = (driver: Driver) =>
  eventually('the server', () => inServer(driver, 'psql -c "select 1"'), LONG_MS)

async function measureSeconds(work: () => Promise<unknown>): Promise<number> {
  const startMs = performance.now()
  await work()
  return (performance.now() - startMs) / 1_000
}

/** The client ends with the server, at the restore. */
async function measureRelease(driver: Driver): Promise<Row> {
  await inServer(driver, 'pgbench --rate=20 --time=99999 > /tmp/client.log 2>&1 &')
  const off: number[] = []
  const required: number[] = []
  for (let round = 0; round < Number(values.rounds); round += 1) {
    off.push(await measureSeconds(() => deploy(driver, 'off')))
    required.push(await measureSeconds(async () => assert.match(await deploy(driver, 'required'), /\+ restore point/)))
  }
  assert.doesNotMatch(await inServer(driver, 'cat /tmp/client.log'), /error|abort/)
  return row(`a release with a restore point, against one without (${driver})`, median(required), 's', median(off))
}

async function measureRestore(driver: Driver): Promise<Row> {
  const seconds = await measureSeconds(async () => {
    await essaim(host, 'volume', 'restore', `${driver}_db`)
    await untilAnswering(driver)
  })
  return row(`a restore from a point (${driver})`, seconds, 's')
}

async function measureThroughput(points: Points, seconds: number): Promise<number> {
  await deploy('replicated', points)
  const output = await inServer('replicated', `pgbench --client=4 --time=${Math.ceil(seconds)}`)
  return Number(/^tps = ([\d.]+)/m.exec(output)?.[1])
}

async function measurePgbench(): Promise<Row> {
  const seconds = Number(values.seconds)
  // The restore has left the caches empty.
  await measureThroughput('off', seconds / 4)
  const before = await measureThroughput('off', seconds / 2)
  const withPoints = await measureThroughput('required', seconds)
  const afterwards = await measureThroughput('off', seconds / 2)
  const without = (before + afterwards) / 2
  return row('pgbench with a point every minute, against none', withPoints, 'tps', without, withPoints / without)
}

const rows: Row[] = []
for (const driver of ['local', 'replicated'] as const) {
  await deploy(driver, 'off')
  await untilAnswering(driver)
  await inServer(driver, `pgbench --initialize --quiet --scale=${values.scale}; psql -c checkpoint`)
  rows.push(await measureRelease(driver), await measureRestore(driver))
}
rows.push(await measurePgbench())
print(rows)
