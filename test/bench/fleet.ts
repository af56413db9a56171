/**
 * Measures the control plane, from the creation of a service until all its tasks are RUNNING. Three manager processes
 * run with Raft, mutual TLS and synced logs. Simulated agents run in other processes (kit/fleet.ts), without
 * containers.
 *
 *     npm run bench -- fleet [--json] [--agents 1000] [--tasks 30000]
 *
 * It reports tasks per second, the CPU time of managers and agents, and the time until the managers are idle again. A
 * second service with a tenth of the tasks shows how many statuses each task writes to the log.
 */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { setTimeout as sleep } from 'node:timers/promises'
import { parseArgs } from 'node:util'
import { ControlService } from '../../proto/gen/control.ts'
import { NodeState, ServiceSpec, TaskState } from '../../proto/gen/objects.ts'
import { callUnary, serverStream } from '../../src/manager/rpc/index.ts'
import { AgentProcesses } from './kit/agent-processes.ts'
import { ManagerProcesses } from './kit/managers.ts'
import { print, row, type Row } from './kit/rows.ts'

const { values: options } = parseArgs({
  allowPositionals: true,
  options: {
    json: { type: 'boolean' },
    agents: { type: 'string', default: '1000' },
    tasks: { type: 'string', default: '30000' },
  },
})
const agents = Number(options.agents)
const tasks = Number(options.tasks)

const REST_MS = 5_000
const STEP_MS = 500
/** If the managers are not idle after this time, the result is NaN. */
const IDLE_LIMIT_MS = 30_000
/** The managers count as idle up to this multiple of their earlier load. This allows for garbage collection. */
const IDLE_MARGIN = 1.25

async function createService(managers: ManagerProcesses, name: string, replicas: number): Promise<void> {
  const spec = ServiceSpec.fromPartial({
    annotations: { name },
    task: {
      runtime: { $case: 'container', value: { image: 'busybox' } },
      resources: { reservations: { nanoCpus: 1e8, memoryBytes: 64 * 2 ** 20 } },
      placement: { strategy: 'spread' },
    },
    mode: { mode: { $case: 'replicated', value: { replicas } } },
  })
  await callUnary(managers.first.local, ControlService.createService, { spec }, { timeoutMs: 30_000 })
}

/** Waits until the leader's store has `count` RUNNING tasks. */
async function stored(managers: ManagerProcesses, count: number): Promise<void> {
  while (((await managers.first.metrics()).tasksByState['running'] ?? 0) < count) await sleep(200)
}

/** Returns the managers' CPU use during the next `overMs`, in cores. */
async function load(managers: ManagerProcesses, overMs: number): Promise<number> {
  const before = managers.cpuSeconds()
  const startMs = performance.now()
  await sleep(overMs)
  return (managers.cpuSeconds() - before) / ((performance.now() - startMs) / 1_000)
}

async function untilIdle(managers: ManagerProcesses, restLoad: number): Promise<number> {
  const startMs = performance.now()
  while (performance.now() - startMs < IDLE_LIMIT_MS) {
    const at = performance.now()
    if ((await load(managers, STEP_MS)) <= restLoad * IDLE_MARGIN + 0.02) return at - startMs
  }
  return Number.NaN
}

/** Creates a service. Returns the log entries per task: those that agents reported, and all. */
async function loggedStatuses(
  managers: ManagerProcesses,
  replicas: number,
): Promise<{ readonly reported: number; readonly all: number }> {
  const stop = new AbortController()
  let reported = 0
  let all = 0
  let running = 0
  const established = Promise.withResolvers<undefined>()
  const watching = (async () => {
    const request = { kinds: ['task'], afterStoreIndex: 0 }
    for await (const event of serverStream(managers.first.local, ControlService.watch, request, stop.signal)) {
      if (event.established) established.resolve(undefined)
      const target = event.action?.target
      if (target?.$case !== 'task') continue
      all += 1
      const state = target.value.status?.state ?? TaskState.NEW
      if (state > TaskState.ASSIGNED) reported += 1
      if (state === TaskState.RUNNING) running += 1
      if (running >= replicas) return
    }
  })()
  await established.promise
  await createService(managers, 'watched', replicas)
  await watching
  stop.abort()
  return { reported: reported / replicas, all: all / replicas }
}

/** Counts how often a node is wrongly declared down, until `stop` is called. The count is NaN if the watch fails. */
function nodesDown(managers: ManagerProcesses): { count(): number; stop(): void } {
  const stop = new AbortController()
  let down = 0
  const watch = async (): Promise<void> => {
    for await (const { action } of serverStream(
      managers.first.local,
      ControlService.watch,
      { kinds: ['node'], afterStoreIndex: 0 },
      stop.signal,
    )) {
      if (action?.target?.$case === 'node' && action.target.value.status?.state === NodeState.DOWN) down += 1
    }
  }
  watch().catch(() => {
    if (!stop.signal.aborted) down = Number.NaN
  })
  return { count: () => down, stop: () => stop.abort() }
}

async function measure(managers: ManagerProcesses, fleet: AgentProcesses): Promise<readonly Row[]> {
  await fleet.joined()
  const down = nodesDown(managers)
  const connectMs = performance.now()
  await fleet.connect()
  const connectedMs = performance.now() - connectMs
  await sleep(REST_MS)
  const rest = await load(managers, REST_MS)
  const startMs = performance.now()
  const cpu = managers.cpuSeconds()
  const agentsCpu = fleet.cpuSeconds()
  await createService(managers, 'web', tasks)
  await fleet.running(tasks)
  await stored(managers, tasks)
  const seconds = (performance.now() - startMs) / 1_000
  const used = managers.cpuSeconds() - cpu
  const usedByAgents = fleet.cpuSeconds() - agentsCpu
  const idleMs = await untilIdle(managers, rest)
  const few = Math.ceil(tasks / 10)
  const logged = await loggedStatuses(managers, few)
  down.stop()
  const name = `${agents} agents, ${tasks} tasks`
  return [
    row(`${agents} agents: all have their first assignments`, connectedMs, 'ms'),
    row(`${name}: RUNNING in the store, tasks per second`, tasks / seconds, '1/s'),
    row(`${name}: CPU of the three managers per task`, (1_000 * used) / tasks, 'ms'),
    row(`${name}: cores that the managers used`, used / seconds, 'cores'),
    row(`${name}: CPU of the agents per task`, (1_000 * usedByAgents) / tasks, 'ms'),
    row(`${agents} agents: CPU of the three managers at rest`, 100 * rest, '% of a core'),
    row(`${name}: managers idle again after`, idleMs / 1_000, 's'),
    row(`${few} tasks: statuses of the agent in the log per task`, logged.reported, ''),
    row(`${few} tasks: changes of a task in the log, from its creation`, logged.all, ''),
    row(`${agents} agents: nodes declared down`, down.count(), ''),
    row(`${agents} agents: sessions that broke`, fleet.lostSessions, ''),
  ]
}

const directory = await mkdtemp(join(tmpdir(), 'essaim-bench-fleet-'))
try {
  await using managers = await ManagerProcesses.start(directory, 3)
  const token = (await managers.cluster()).rootCa?.joinTokens?.worker ?? ''
  const fleet = new AgentProcesses(token, agents, managers.addresses)
  try {
    print(await measure(managers, fleet))
  } finally {
    fleet.kill()
  }
} finally {
  await rm(directory, { recursive: true, force: true })
}
process.exit()
