/**
 * Measures how long containers take to start: `service create --replicas N` on one node, and `docker run --rm`.
 *
 * Peer: dockerd 26.1, driven by the same client in the same run. The engines take turns, and both have the image. The
 * time runs from the start of the client until the task list shows N running tasks. The list is polled only after the
 * N-th start event, because polling slows the engine down. The next round waits until the containers are removed and
 * both engines are idle.
 *
 *     npm run bench -- start [--json] [--rounds 5] [--replicas 1,10,50] [--runs 15] [--alone]
 */
import { setTimeout as delay } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { startPair, type BenchEngine, type BenchPair } from './kit/engines.ts'
import { measureFloor } from './kit/floor.ts'
import { alternate, rowsOf, timed, type Measured } from './kit/rounds.ts'
import { median, print, row, type Row } from './kit/rows.ts'

interface ListedTask {
  readonly Status: { readonly State: string }
}

const { values: options } = parseArgs({
  options: {
    json: { type: 'boolean' },
    /** Measures only essaimd. */
    alone: { type: 'boolean' },
    rounds: { type: 'string', default: '5' },
    runs: { type: 'string', default: '15' },
    replicas: { type: 'string', default: '1,10,50' },
  },
})

const POLL_MS = 5

async function createService(engine: BenchEngine, image: string, replicas: number, name: string): Promise<Measured> {
  const starts = await engine.containersStarted(replicas)
  const cpu = engine.cpuSeconds()
  const started = performance.now()
  await engine.docker(
    'service',
    'create',
    '--detach',
    '--quiet',
    '--name',
    name,
    '--replicas',
    String(replicas),
    '--restart-condition',
    'none',
    '--stop-signal',
    'SIGKILL',
    image,
    'sleep',
    '100000',
  )
  const filter = encodeURIComponent(JSON.stringify({ service: [name], 'desired-state': ['running'] }))
  await starts.all
  for (;;) {
    const { body } = await engine.api('GET', `/tasks?filters=${filter}`)
    if ((body as readonly ListedTask[]).filter(({ Status }) => Status.State === 'running').length === replicas) break
    await delay(POLL_MS)
  }
  starts.close()
  const seconds = (performance.now() - started) / 1000
  const cpuSeconds = engine.cpuSeconds() - cpu
  return { seconds, cpuSeconds }
}

async function removeService(engine: BenchEngine, name: string): Promise<void> {
  await engine.docker('service', 'rm', name)
  while (((await engine.api('GET', '/containers/json?all=1')).body as readonly unknown[]).length > 0) await delay(100)
}

const runOnce = (engine: BenchEngine, image: string): Promise<Measured> =>
  timed(engine, () => engine.docker('run', '--rm', image, 'true'))

async function benchServices(pair: BenchPair): Promise<readonly Row[]> {
  const rows: Row[] = []
  for (const replicas of options.replicas.split(',').map(Number)) {
    if (replicas === 0) continue
    const measured = await alternate(engines, Number(options.rounds), async (engine, round) => {
      const name = `s${replicas}-${round}`
      const result = await createService(engine, pair.image, replicas, name)
      await removeService(engine, name)
      return result
    })
    rows.push(...rowsOf(`service create --replicas ${replicas} to all running`, measured))
    if (replicas >= 10) rows.push(...(await floorRows(pair, replicas, measured.ours)))
  }
  return rows
}

/** Compares with the lower bound: a shell starts the same bundles at once, with mounts and networks prepared. */
async function floorRows(pair: BenchPair, count: number, ours: readonly Measured[]): Promise<readonly Row[]> {
  await createService(pair.ours, pair.image, 1, 'pattern')
  const floor = await measureFloor(pair.ours, count, Number(options.rounds))
  await removeService(pair.ours, 'pattern')
  return [
    row(
      `  floor: ${count} conmon + crun create + start from a shell`,
      median(ours.map((each) => each.seconds)),
      's',
      median(floor.map((each) => each.seconds)),
    ),
    row(`  floor: CPU`, median(ours.map((each) => each.cpuSeconds)), 's', median(floor.map((each) => each.cpuSeconds))),
  ]
}

await using pair = await startPair({ peer: !options.alone })
const engines = options.alone ? [pair.ours] : [pair.ours, pair.peer]
for (const engine of engines) await runOnce(engine, pair.image)
const runs = Number(options.runs)
const rows: Row[] =
  runs === 0
    ? []
    : [
        ...rowsOf(
          'docker run --rm busybox true',
          await alternate(engines, runs, (engine) => runOnce(engine, pair.image)),
        ),
      ]
for (const engine of engines) await engine.docker('swarm', 'init', '--advertise-addr', engine.host.address)
rows.push(...(await benchServices(pair)))
print(rows)
