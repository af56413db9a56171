/**
 * Measures how fast the scheduler places tasks and writes them to the store. As in swarmkit's own benchmark, there is
 * no Raft: an entry is applied as soon as it is proposed.
 *
 *     npm run bench -- scheduler [--json] [--large] [--only TEXT] [--runs 3]
 *
 * Each figure is the median of the runs. The peer is the benchmark of moby/swarmkit v2.0 with the same size, on an idle
 * machine of this kind. `--large` adds 1,000,000 tasks on 10,000 nodes.
 */
import { parseArgs } from 'node:util'
import { silentLogger } from '../../src/shared/base/logger.ts'
import { systemClock } from '../../src/shared/base/clock.ts'
import { seededRandom } from '../../src/shared/base/random.ts'
import { newTask } from '../../src/manager/orchestrator/task-factory.ts'
import { createScheduler } from '../../src/manager/scheduler/index.ts'
import { updateEach, createStore, type ReadView, type Store } from '../../src/manager/store/index.ts'
import { Cluster, Node, NodeState, Service, TaskState, type Task, type TaskStatus } from '../../proto/gen/objects.ts'

interface Shape {
  readonly tasks: number
  readonly nodes: number
  readonly services: number
  readonly strategy: 'spread' | 'binpack' | 'pack'
  readonly reserve?: boolean
  readonly constraints?: boolean
  readonly preferences?: boolean
  /** Seconds that swarmkit takes. */
  readonly peerSeconds?: number
}

interface Row {
  readonly name: string
  readonly value: number
  readonly unit: string
  readonly peer?: number
  readonly ratio?: number
}

const { values: options } = parseArgs({
  allowPositionals: true,
  options: {
    json: { type: 'boolean' },
    large: { type: 'boolean' },
    only: { type: 'string', default: '' },
    runs: { type: 'string', default: '3' },
  },
})

const SHAPES: readonly Shape[] = [
  { tasks: 1_000, nodes: 1_000, services: 1, strategy: 'spread', peerSeconds: 0.16 },
  { tasks: 10_000, nodes: 1_000, services: 1, strategy: 'spread', peerSeconds: 1.6 },
  { tasks: 100_000, nodes: 1_000, services: 1, strategy: 'spread', peerSeconds: 21 },
  { tasks: 100_000, nodes: 1_000, services: 1_000, strategy: 'binpack', reserve: true, peerSeconds: 21 },
  { tasks: 100_000, nodes: 1_000, services: 100, strategy: 'binpack', reserve: true, peerSeconds: 21 },
  {
    tasks: 100_000,
    nodes: 1_000,
    services: 100,
    strategy: 'binpack',
    reserve: true,
    constraints: true,
    preferences: true,
    peerSeconds: 21,
  },
  { tasks: 100_000, nodes: 1_000, services: 33_334, strategy: 'binpack', reserve: true, peerSeconds: 21 },
  { tasks: 1_000, nodes: 100_000, services: 1, strategy: 'spread', peerSeconds: 33.6 },
  { tasks: 1_000, nodes: 100_000, services: 10, strategy: 'binpack', reserve: true, peerSeconds: 33.6 },
  { tasks: 1_000, nodes: 100_000, services: 334, strategy: 'binpack', reserve: true, peerSeconds: 33.6 },
  ...(options.large === true
    ? [{ tasks: 1_000_000, nodes: 10_000, services: 1_000, strategy: 'binpack', reserve: true } as const]
    : []),
]

const RANDOM = seededRandom(1)

function memoryStore(): Store {
  let index = 0
  const store: Store = createStore({
    clock: systemClock(),
    proposer: {
      propose(data) {
        index += 1
        // Copy the data, because entries from the Raft thread are copies too.
        store.apply(index, new Uint8Array(data))
        return Promise.resolve({ index })
      },
    },
  })
  return store
}

function makeNode(number: number): Node {
  return Node.fromPartial({
    id: `n${String(number).padStart(8, '0')}`,
    spec: { annotations: { labels: { zone: `z${number % 10}`, disk: number % 2 === 0 ? 'ssd' : 'hdd' } } },
    description: {
      hostname: `host${number}`,
      platform: { architecture: 'x86_64', os: 'linux' },
      resources: { nanoCpus: 64e9, memoryBytes: 256 * 2 ** 30 },
    },
    status: { state: NodeState.READY },
  })
}

const replicasOf = (shape: Shape): number => Math.ceil(shape.tasks / shape.services)

/** Tasks of a service share its spec, as everywhere in the cluster. */
function makeService(number: number, shape: Shape): Service {
  return Service.fromPartial({
    id: `s${number}`,
    specVersion: 1,
    spec: {
      annotations: { name: `s${number}` },
      mode: { mode: { $case: 'replicated', value: { replicas: replicasOf(shape) } } },
      task: {
        runtime: { $case: 'container', value: { image: 'busybox' } },
        resources:
          shape.reserve === true
            ? { reservations: { nanoCpus: 2e8, memoryBytes: (64 + (number % 8) * 64) * 2 ** 20 } }
            : undefined,
        placement: {
          constraints: shape.constraints === true ? ['node.labels.disk==ssd'] : [],
          preferences: shape.preferences === true ? [{ spreadDescriptor: 'node.labels.zone' }] : [],
        },
      },
    },
  })
}

/** Returns a task as the allocator leaves it. Consecutive numbers belong to the same service. */
function makeTask(view: ReadView, number: number, shape: Shape): Task {
  const replicas = replicasOf(shape)
  const service = view.get('service', `s${Math.floor(number / replicas) % shape.services}`) as Service
  const slot = (number % replicas) + 1
  const task = newTask({
    containment: undefined,
    service,
    cluster: undefined,
    slot,
    nodeId: '',
    desiredState: TaskState.RUNNING,
    startAfterMs: 0,
    nowMs: 1,
    random: RANDOM,
  })
  return {
    ...task,
    status: { ...(task.status as TaskStatus), state: TaskState.PENDING, message: 'pending task scheduling' },
  }
}

/** Resolves once `count` tasks have been assigned. */
function assigned(store: Store, count: number): Promise<void> {
  return new Promise((resolve) => {
    let left = count
    const unsubscribe = store.onCommit(({ changes }) => {
      for (const { kind, object } of changes) {
        if (kind === 'task' && (object as Task).status?.state === TaskState.ASSIGNED) left -= 1
      }
      if (left > 0) return
      unsubscribe()
      resolve()
    })
  })
}

interface Measured {
  readonly allMs: number
  /** CPU time of all threads, including garbage collection. */
  readonly cpuMs: number
  readonly oneMs: number
}

async function measure(shape: Shape): Promise<Measured> {
  const store = memoryStore()
  const scheduler = createScheduler({ store, clock: systemClock(), logger: silentLogger })
  await store.update((view) =>
    view.create('cluster', Cluster.fromPartial({ id: 'c', spec: { schedulerStrategy: shape.strategy } })),
  )
  const numbers = (count: number): number[] => Array.from({ length: count }, (_, number) => number)
  await updateEach(store, numbers(shape.nodes), (view, number) => view.create('node', makeNode(number)))
  await updateEach(store, numbers(shape.services), (view, number) => view.create('service', makeService(number, shape)))
  await updateEach(store, numbers(shape.tasks), (view, number) => view.create('task', makeTask(view, number, shape)))
  const all = assigned(store, shape.tasks)
  const start = performance.now()
  const cpuStart = process.cpuUsage()
  await scheduler.start()
  await all
  const allMs = performance.now() - start
  const cpu = process.cpuUsage(cpuStart)
  const cpuMs = (cpu.user + cpu.system) / 1_000
  const oneMs = await measureOneMore(store, shape)
  await scheduler.stop()
  return { allMs, cpuMs, oneMs }
}

/** Returns the median time from the commit of one more task to the commit of its assignment. */
async function measureOneMore(store: Store, shape: Shape): Promise<number> {
  const times: number[] = []
  for (let extra = 0; extra < 101; extra += 1) {
    const done = assigned(store, 1)
    let start = 0
    const unsubscribe = store.onCommit(() => {
      start = performance.now()
      unsubscribe()
    })
    await store.update((view) => view.create('task', makeTask(view, shape.tasks + extra, shape)))
    await done
    times.push(performance.now() - start)
  }
  return median(times)
}

function median(values: readonly number[]): number {
  const sorted = [...values].sort((left, right) => left - right)
  return sorted[sorted.length >> 1] ?? Number.NaN
}

function nameOf(shape: Shape): string {
  const extras = [
    shape.reserve === true && 'reservations',
    shape.constraints === true && 'constraints',
    shape.preferences === true && 'preferences',
  ]
  const words = [
    `${shape.tasks.toLocaleString('en')} tasks`,
    `${shape.nodes.toLocaleString('en')} nodes`,
    `${shape.services} services`,
    shape.strategy,
    ...extras,
  ]
  return words.filter((word) => word !== false).join(', ')
}

function print(row: Row): void {
  const peer = row.peer === undefined ? '' : `  swarmkit ${row.peer} s  ratio ${row.ratio?.toString() ?? ''}`
  process.stdout.write(
    options.json === true
      ? `${JSON.stringify(row)}\n`
      : `${row.name.padEnd(105)} ${row.value.toFixed(3)} ${row.unit}${peer}\n`,
  )
}

for (const shape of SHAPES) {
  const name = nameOf(shape)
  if (!name.includes(options.only)) continue
  const results: Measured[] = []
  for (let run = 0; run < Number(options.runs); run += 1) results.push(await measure(shape))
  const seconds = median(results.map(({ allMs }) => allMs)) / 1_000
  const peer = shape.peerSeconds
  print({
    name,
    value: seconds,
    unit: 's',
    ...(peer === undefined ? {} : { peer, ratio: Number((peer / seconds).toFixed(1)) }),
  })
  print({ name: `${name}: CPU`, value: median(results.map(({ cpuMs }) => cpuMs)) / 1_000, unit: 's' })
  print({ name: `${name}: one more task`, value: median(results.map(({ oneMs }) => oneMs)), unit: 'ms' })
}
