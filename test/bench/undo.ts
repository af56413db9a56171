/**
 * The goals for restore points, with PostgreSQL on one node.
 *
 *     npm run bench -- undo [--json] [--scale=N] [--seconds=N] [--rounds=N]
 *
 * pgbench's scale of 65 gives tables of 1 GB. Each release runs a migration that does nothing, while a client makes 20
 * transactions a second; the benchmark fails if one of them does. The peer has the label `essaim.restore-points=off`. A
 * restore lasts from the start of the command until the server answers again.
 */
import assert from 'node:assert/strict'
import { parseArgs } from 'node:util'
import { loadImages } from '../apps/images.ts'
import { eventually, TestCluster } from '../kit/cluster.ts'
import { Shell } from '../kit/shell.ts'
import { essaim, runningTask } from '../kit/volumes.ts'
import { median, print, ratioOf, row, type Row } from './kit/rows.ts'

const { values } = parseArgs({
  options: {
    json: { type: 'boolean' },
    scale: { type: 'string', default: '65' },
    seconds: { type: 'string', default: '120' },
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

async function deploy(driver: Driver, points: Points): Promise<void> {
  version += 1
  const image = 'postgres:15'
  const services = {
    db: {
      image,
      environment: { POSTGRES_PASSWORD: 'secret' },
      volumes: ['db:/var/lib/postgresql/data'],
      deploy: { labels: { 'essaim.restore-points': points } },
    },
    migrate: { image, command: 'true', restart: 'no' },
    web: {
      image,
      command: `sleep ${version}d`,
      stop_signal: 'SIGKILL',
      depends_on: { migrate: { condition: 'service_completed_successfully' } },
    },
  }
  shell.write('compose.yaml', JSON.stringify({ services, volumes: { db: VOLUMES[driver] } }))
  await essaim(host, 'stack', 'deploy', '--compose-file', `${shell.folder}/compose.yaml`, driver)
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

/** Measures with and without points in turn. A deployment sets the label first. */
async function alternate(
  driver: Driver,
  measure: (points: Points) => Promise<number>,
): Promise<Record<Points, number[]>> {
  const results: Record<Points, number[]> = { required: [], off: [] }
  for (let round = 0; round < Number(values.rounds); round += 1)
    for (const points of ['off', 'required'] as const) {
      await deploy(driver, points)
      results[points].push(await measure(points))
    }
  return results
}

/** The client ends with the server, at the restore. */
async function measureRelease(driver: Driver): Promise<Row> {
  await inServer(driver, 'pgbench --rate=20 --time=99999 > /tmp/client.log 2>&1 &')
  const { required, off } = await alternate(driver, (points) => measureSeconds(() => deploy(driver, points)))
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

async function measurePgbench(): Promise<Row> {
  const { required, off } = await alternate('replicated', async () => {
    const output = await inServer('replicated', `pgbench --client=4 --time=${values.seconds}`)
    return Number(/^tps = ([\d.]+)/m.exec(output)?.[1])
  })
  return row(
    'pgbench with a point every minute, against none',
    median(required),
    'tps',
    median(off),
    ratioOf(required, off),
  )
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
