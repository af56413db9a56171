/**
 * Compares replicated writes of three managers with those of three members of Debian's etcd 3.4. All run on one machine
 * and one disk, with mutual TLS. Each write is synced on a majority before it is acknowledged.
 *
 *     npm run bench -- replicated [--json] [--rounds 5] [--seconds 3]
 *
 * One client calls `CreateConfig` or `KV/Put` with 1 KiB and a new name, over one gRPC connection to the leader. The
 * two systems take turns. A ratio above 1 means that Essaim is better. The client does not limit the result while its
 * CPU use is well below one core.
 *
 * The latency of a single proposer is also compared with its lower bound: one synced write plus one call that writes
 * nothing.
 */
import { mkdtemp, open, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { ControlService } from '../../proto/gen/control.ts'
import { ConfigSpec } from '../../proto/gen/objects.ts'
import { callUnary } from '../../src/manager/rpc/index.ts'
import { Etcd, put, putNothing } from './kit/etcd.ts'
import { ManagerProcesses } from './kit/managers.ts'
import { median, print, ratioOf, row, type Row } from './kit/rows.ts'

const { values: options } = parseArgs({
  allowPositionals: true,
  options: {
    json: { type: 'boolean' },
    rounds: { type: 'string', default: '5' },
    seconds: { type: 'string', default: '3' },
  },
})
const seconds = Number(options.seconds)
const VALUE = Buffer.alloc(1024, 0x78)

interface Side {
  readonly write: (name: string) => Promise<unknown>
  readonly cpuSeconds: () => number
}

interface Load {
  readonly perSecond: number
  readonly medianMs: number
  readonly p99Ms: number
  /** CPU use of the client and of the servers, in cores. */
  readonly client: number
  readonly servers: number
}

let names = 0

async function load(side: Side, proposers: number): Promise<Load> {
  const latencies: number[] = []
  const startMs = performance.now()
  const cpu = process.cpuUsage()
  const servers = side.cpuSeconds()
  const endMs = startMs + seconds * 1_000
  await Promise.all(
    Array.from({ length: proposers }, async () => {
      while (performance.now() < endMs) {
        names += 1
        const before = performance.now()
        await side.write(`write-${names}`)
        latencies.push(performance.now() - before)
      }
    }),
  )
  const elapsed = (performance.now() - startMs) / 1_000
  const { user, system } = process.cpuUsage(cpu)
  latencies.sort((left, right) => left - right)
  const at = (part: number): number => latencies[Math.floor(part * (latencies.length - 1))] ?? Number.NaN
  return {
    perSecond: latencies.length / elapsed,
    medianMs: at(0.5),
    p99Ms: at(0.99),
    client: (user + system) / 1e6 / elapsed,
    servers: (side.cpuSeconds() - servers) / elapsed,
  }
}

function compared(name: string, ours: readonly Load[], theirs: readonly Load[]): readonly Row[] {
  const of = (loads: readonly Load[], value: (load: Load) => number): readonly number[] => loads.map(value)
  const line = (what: string, unit: string, value: (load: Load) => number, more = false): Row => {
    const own = of(ours, value)
    const peer = of(theirs, value)
    return row(`${name}: ${what}`, median(own), unit, median(peer), more ? ratioOf(own, peer) : ratioOf(peer, own))
  }
  return [
    line('commits', '1/s', ({ perSecond }) => perSecond, true),
    line('latency, median', 'ms', ({ medianMs }) => medianMs),
    line('latency, p99', 'ms', ({ p99Ms }) => p99Ms),
    line('CPU of the three servers', 'cores', ({ servers }) => servers),
    line('CPU of the client', 'cores', ({ client }) => client),
  ]
}

/** Returns the median time of a synced write, in milliseconds. */
async function syncMs(directory: string): Promise<number> {
  const file = await open(join(directory, 'floor'), 'w')
  await file.write(Buffer.alloc(4 << 20))
  await file.sync()
  const times: number[] = []
  for (let at = 0; at < 300; at += 1) {
    const before = performance.now()
    await file.write(VALUE, 0, VALUE.length, at * VALUE.length)
    await file.datasync()
    times.push(performance.now() - before)
  }
  await file.close()
  return median(times)
}

async function roundTripMs(ask: () => Promise<unknown>): Promise<number> {
  const times: number[] = []
  for (let at = 0; at < 300; at += 1) {
    const before = performance.now()
    await ask().catch(() => undefined)
    times.push(performance.now() - before)
  }
  return median(times)
}

const directory = await mkdtemp(join(tmpdir(), 'essaim-bench-replicated-'))
try {
  await using managers = await ManagerProcesses.start(join(directory, 'essaim'), 3)
  await using etcd = await Etcd.start(join(directory, 'etcd'))
  const own = await managers.first.channel()
  const peer = await etcd.leader()
  const ours: Side = {
    write: (name) =>
      callUnary(
        own,
        ControlService.createConfig,
        { spec: ConfigSpec.fromPartial({ annotations: { name }, data: VALUE }) },
        { timeoutMs: 10_000 },
      ),
    cpuSeconds: () => managers.cpuSeconds(),
  }
  const theirs: Side = { write: (name) => put(peer, name, VALUE), cpuSeconds: () => etcd.cpuSeconds() }
  const rows: Row[] = []
  // Warm up: V8 compiles the code, and both systems create their first files.
  for (const side of [ours, theirs]) await load(side, 64)
  for (const proposers of [64, 1]) {
    const own64: Load[] = []
    const peer64: Load[] = []
    for (let round = 0; round < Number(options.rounds); round += 1) {
      own64.push(await load(ours, proposers))
      peer64.push(await load(theirs, proposers))
    }
    rows.push(...compared(proposers === 1 ? 'one proposer' : `${proposers} proposers`, own64, peer64))
    if (proposers !== 1) continue
    // A config or key without a name is refused before anything is written.
    const sync = await syncMs(directory)
    const trips = [
      await roundTripMs(() =>
        callUnary(own, ControlService.createConfig, { spec: ConfigSpec.fromPartial({}) }, { timeoutMs: 10_000 }),
      ),
      await roundTripMs(() => putNothing(peer)),
    ]
    const overFloor = (loads: readonly Load[], trip = 0): number =>
      median(loads.map(({ medianMs }) => medianMs)) / (sync + trip)
    rows.push(
      row('floor: one synced write', sync, 'ms'),
      row('floor: one call that writes nothing', trips[0] ?? 0, 'ms', trips[1]),
    )
    rows.push(
      row(
        'one proposer: latency ÷ (synced write + round trip)',
        overFloor(own64, trips[0]),
        '',
        overFloor(peer64, trips[1]),
      ),
    )
  }
  own.close()
  peer.close()
  print(rows)
} finally {
  await rm(directory, { recursive: true, force: true })
}
process.exit()
