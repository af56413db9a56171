/**
 * Measures the store in memory, without Raft. The peer is the store benchmark of moby/swarmkit v2.0 on a machine of
 * this kind.
 *
 * The figures are CPU time, including garbage collection. Unlike swarmkit's, they include encoding each entry, and
 * decoding and checking it as a follower does.
 */
import { Node, Service, Task } from '../../proto/gen/objects.ts'
import { systemClock } from '../../src/shared/base/clock.ts'
import { newClusterObjectId } from '../../src/shared/base/ids.ts'
import { updateEach, createStore, type Store } from '../../src/manager/store/index.ts'
import { MemoryProposer } from '../kit/memory-proposer.ts'

interface Row {
  readonly name: string
  readonly value: number
  readonly unit: string
  readonly peer: number | null
  readonly ratio: number | null
}

const NODES = 100_000
const TASKS = Number(process.env['BENCH_TASKS'] ?? 100_000)
const rows: Row[] = []

function record(name: string, value: number, unit: string, peer: number | null = null): void {
  rows.push({
    name,
    value: Number(value.toFixed(2)),
    unit,
    peer,
    ratio: peer === null ? null : Number((peer / value).toFixed(2)),
  })
}

/** Returns the process's CPU time. Wall time would depend on the other load of the machine. */
function cpuMs(): number {
  const { user, system } = process.cpuUsage()
  return (user + system) / 1000
}

/** Returns the CPU time of this thread. It shows how long a piece of work blocks the event loop. */
function threadCpuMs(): number {
  const { user, system } = process.threadCpuUsage()
  return (user + system) / 1000
}

async function timed(work: () => Promise<void>): Promise<number> {
  const start = cpuMs()
  await work()
  return cpuMs() - start
}

function open(): Store {
  const proposer = new MemoryProposer({ keepLog: false })
  const store = createStore({ proposer, clock: systemClock() })
  proposer.attach(store)
  return store
}

async function benchNodes(store: Store): Promise<void> {
  const nodes = Array.from({ length: NODES }, (_, at) =>
    Node.fromPartial({ id: newClusterObjectId(), spec: { annotations: { name: `n${String(at)}` } } }),
  )
  const createMs = await timed(async () => {
    await updateEach(store, nodes, (view, node) => view.create('node', node))
  })
  record('create a node, 200 per transaction', (createMs / NODES) * 1000, 'µs', 16)
  const updateMs = await timed(async () => {
    await updateEach(store, nodes, (view, { id }) => {
      const node = view.get('node', id)
      if (node !== undefined)
        view.update('node', { ...node, status: { state: 2, message: '', address: '10.0.0.1', restartGraceMs: 0 } })
    })
  })
  record('update a node, 200 per transaction', (updateMs / NODES) * 1000, 'µs', 28)
  const some = nodes.slice(0, 10_000)
  const singleMs = await timed(async () => {
    for (const { id } of some) {
      await store.update((view) => {
        const node = view.get('node', id)
        if (node !== undefined)
          view.update('node', { ...node, status: { state: 1, message: '', address: '10.0.0.1', restartGraceMs: 0 } })
      })
    }
  })
  record('update a node, one per transaction', (singleMs / some.length) * 1000, 'µs', 41)
  const lists = Array.from({ length: 9 }, () => {
    const start = cpuMs()
    let seen = 0
    for (const node of store.view((view) => view.list('node'))) if (node.id !== '') seen += 1
    if (seen !== NODES) throw new Error(`listed ${String(seen)} nodes`)
    return cpuMs() - start
  })
  record(
    `list all ${String(NODES)} nodes in id order, median`,
    lists.sort((left, right) => left - right)[4] ?? 0,
    'ms',
    16,
  )
}

async function benchTasks(store: Store): Promise<void> {
  const heapBefore = heapBytes()
  const service = Service.fromPartial({
    id: newClusterObjectId(),
    spec: {
      annotations: { name: 'web' },
      task: {
        runtime: {
          $case: 'container',
          value: { image: 'demo', env: Array.from({ length: 20 }, (_, at) => `K${String(at)}=value`) },
        },
      },
    },
  })
  await store.update((view) => view.create('service', service))
  const stored = store.view((view) => view.get('service', service.id))
  const slots = Array.from({ length: TASKS }, (_, at) => at + 1)
  const createMs = await timed(async () => {
    await updateEach(store, slots, (view, slot) => {
      const id = newClusterObjectId()
      const task = Task.fromPartial({
        id,
        slot,
        serviceId: service.id,
        annotations: { name: `web.${String(slot)}.${id}` },
        status: {},
      })
      view.create('task', { ...task, spec: stored?.spec?.task, serviceAnnotations: stored?.spec?.annotations })
    })
  })
  record('create a task, 200 per transaction', (createMs / TASKS) * 1000, 'µs')
  record('heap of a task', (heapBytes() - heapBefore) / TASKS, 'B', 2048)
  await benchSnapshot(store)
}

async function benchSnapshot(store: Store): Promise<void> {
  let bytes = 0
  let longestMs = 0
  const chunks: Uint8Array[] = []
  const cutMs = await timed(async () => {
    let last = threadCpuMs()
    for await (const chunk of store.snapshot().chunks) {
      longestMs = Math.max(longestMs, threadCpuMs() - last)
      bytes += chunk.length
      chunks.push(chunk)
      await new Promise((resolve) => setImmediate(resolve))
      last = threadCpuMs()
    }
  })
  record('snapshot of the store', cutMs, 'ms')
  record('snapshot, bytes', bytes / 1024 / 1024, 'MiB')
  record('snapshot, longest slice (CPU of its thread)', longestMs, 'ms')
  const restoreMs = await timed(async () => {
    const index = store.view((view) => view.index)
    await open().restore(
      index,
      (async function* replay() {
        await Promise.resolve()
        yield* chunks
      })(),
    )
  })
  record('restore of the store', restoreMs, 'ms')
}

function heapBytes(): number {
  globalThis.gc?.()
  return process.memoryUsage().heapUsed
}

await benchNodes(open())
await benchTasks(open())

if (process.argv.includes('--json')) for (const row of rows) process.stdout.write(`${JSON.stringify(row)}\n`)
else
  for (const { name, value, unit, peer, ratio } of rows) {
    const beside = peer === null ? '' : `  swarmkit or bound ${String(peer)}, ratio ${String(ratio)}`
    process.stdout.write(`${name.padEnd(44)} ${String(value).padStart(10)} ${unit.padEnd(4)}${beside}\n`)
  }
