/**
 * Measures how long containers take to start: `service create --replicas N` on one node, and `docker run --rm`.
 *
 * Peer: dockerd 26.1, driven by the same client in the same run. The engines take turns, and both have the image. The
 * time runs from the start of the client until the task list shows N running tasks. The list is polled only after the
 * N-th start event, because polling slows the engine down. The next round waits until the containers are removed and
 * both engines are idle.
 *
 *     npm run bench -- start [--json] [--rounds 5] [--replicas 1,10,50] [--runs 15]
 *                            [--peer dockerd|podman|shell|uncontained|none]
 *
 * podman (kit/podman.ts) and the shell (kit/floor.ts) run after Essaim's rounds. podman must be on the PATH.
 * With `--peer uncontained`, the services belong to a contained stack, and the peer is an essaimd whose stack is not.
 */
import assert from 'node:assert/strict'
import { setTimeout as delay } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { startPair, type BenchEngine, type BenchPair } from './kit/engines.ts'
import { measureFloor } from './kit/floor.ts'
import { measurePodman } from './kit/podman.ts'
import { alternate, rowsOf, timed, type Measured } from './kit/rounds.ts'
import { print, type Row } from './kit/rows.ts'

interface ListedTask {
  readonly Status: { readonly State: string }
}

const { values: options } = parseArgs({
  options: {
    json: { type: 'boolean' },
    peer: { type: 'string', default: 'dockerd' },
    rounds: { type: 'string', default: '5' },
    runs: { type: 'string', default: '15' },
    replicas: { type: 'string', default: '1,10,50' },
  },
})

const POLL_MS = 5
const STACK = 'bench'
const comparesContainment = options.peer === 'uncontained'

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
    ...(comparesContainment ? ['--label', `com.docker.stack.namespace=${STACK}`] : []),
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
      const name = `${STACK}_${replicas}-${round}`
      const result = await createService(engine, pair.image, replicas, name)
      await removeService(engine, name)
      return result
    })
    const peer = (await OTHER_PEERS[options.peer]?.(pair, replicas, Number(options.rounds))) ?? measured.peer
    rows.push(...rowsOf(`service create --replicas ${replicas} to all running`, { ...measured, peer }))
  }
  return rows
}

/** The lower bound: a shell starts the same bundles concurrently, with mounts and networks prepared. */
async function measureShell(pair: BenchPair, count: number, rounds: number): Promise<readonly Measured[]> {
  await createService(pair.ours, pair.image, 1, 'pattern')
  const floor = await measureFloor(pair.ours, count, rounds)
  await removeService(pair.ours, 'pattern')
  return floor
}

/** A node without user namespaces would run the tasks too, and the comparison would mean nothing. */
async function containStack({ ours, image }: BenchPair): Promise<void> {
  const name = `${STACK}_check`
  await ours.essaim('stack', 'contain', STACK)
  await createService(ours, image, 1, name)
  assert.doesNotMatch(await ours.docker('exec', name, 'cat', '/proc/1/uid_map'), /^0 +0 /)
  await removeService(ours, name)
}

const OTHER_PEERS: Readonly<Record<string, typeof measureShell>> = { podman: measurePodman, shell: measureShell }
if (!['dockerd', 'uncontained', 'none', ...Object.keys(OTHER_PEERS)].includes(options.peer))
  throw new Error('--peer is one of: dockerd, podman, shell, uncontained, none')
const isDockerd = options.peer === 'dockerd'
await using pair = await startPair({ peer: isDockerd })
const engines = isDockerd ? [pair.ours, pair.peer] : [pair.ours]
if (comparesContainment) engines.push(await pair.addEssaimd())
for (const engine of engines) await runOnce(engine, pair.image)
const runs = comparesContainment ? 0 : Number(options.runs)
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
if (comparesContainment) await containStack(pair)
rows.push(...(await benchServices(pair)))
print(rows)
