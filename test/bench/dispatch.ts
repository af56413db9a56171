/**
 * Measures the dispatcher: N agents have real sessions (gRPC, mutual TLS) with three managers in one process. No
 * containers run.
 *
 * It reports the time until every agent has its first assignments, and the CPU use of idle sessions. It then assigns
 * one task to each agent, and reports the time until the store shows all as RUNNING.
 */
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { performance } from 'node:perf_hooks'
import type { DispatcherFrame } from '../../proto/gen/dispatcher.ts'
import { NodeState, TaskState, TaskStatus } from '../../proto/gen/objects.ts'
import { FEATURE_LEVEL } from '../../src/shared/base/feature-level.ts'
import { dispatcherClient, type AgentCredentials } from '../../src/worker/agent/connection.ts'
import { ManagerGroup, until } from '../kit/manager-group.ts'
import { TestAgent } from '../kit/test-agent.ts'

interface Row {
  readonly name: string
  readonly value: number
  readonly unit: string
}

interface SimulatedAgent {
  readonly ready: Promise<void>
  close(): void
}

/** Starts an agent without a database or a data plane. It reports every assigned task as RUNNING. */
function simulate(address: string, credentials: AgentCredentials): SimulatedAgent {
  const client = dispatcherClient(address, credentials)
  const stream = client.session()
  const beats = client.heartbeat()
  beats.on('error', () => undefined)
  beats.on('data', () => undefined)
  let timer: NodeJS.Timeout | undefined
  let sequence = 0
  const ready = new Promise<void>((resolve) => {
    stream.on('data', ({ frame }: DispatcherFrame) => {
      if (frame?.$case === 'welcome') {
        const { sessionId, heartbeatPeriodMs } = frame.value
        timer = setInterval(() => beats.write({ sessionId, programmedSequence: 0 }), heartbeatPeriodMs)
      } else if (frame?.$case === 'assignments') {
        resolve()
        const updates = frame.value.changes.flatMap(({ removed, item }) =>
          removed || item?.$case !== 'task' || item.value.status?.state !== TaskState.ASSIGNED
            ? []
            : [
                {
                  taskId: item.value.id,
                  status: TaskStatus.fromPartial({ state: TaskState.RUNNING, message: 'started' }),
                },
              ],
        )
        sequence += 1
        if (updates.length > 0) stream.write({ frame: { $case: 'statuses', value: { sequence, updates } } })
      }
    })
  })
  stream.on('error', () => undefined)
  stream.write({
    frame: {
      $case: 'hello',
      value: { description: undefined, seenStoreIndex: 0, featureLevel: FEATURE_LEVEL },
    },
  })
  return {
    ready,
    close() {
      clearInterval(timer)
      client.close()
    },
  }
}

async function fleet(count: number): Promise<readonly Row[]> {
  await using group = await ManagerGroup.start(3)
  const ids = Array.from({ length: count }, (_, at) => `w${at}`)
  for (let at = 0; at < count; at += 100) {
    await Promise.all(ids.slice(at, at + 100).map((id) => group.addNode(id)))
  }
  const credentials = await Promise.all(ids.map((id) => group.credentials(id, 'worker')))
  const startedMs = performance.now()
  const agents = credentials.map((each, at) => simulate(group.manager((at % 3) + 1).address, each))
  await Promise.all(agents.map((agent) => agent.ready))
  const connectedMs = performance.now()
  const restBefore = process.cpuUsage()
  await new Promise((resolve) => setTimeout(resolve, 3_000))
  const rest = process.cpuUsage(restBefore)
  const assignedMs = performance.now()
  await Promise.all(ids.map((nodeId, at) => group.addTask({ id: `t${at}`, nodeId, slot: at + 1 })))
  const isRunning = (id: string): Promise<unknown> =>
    until(
      group.leader.store,
      (view) => view.get('task', id)?.status?.state,
      (state) => state === TaskState.RUNNING,
    )
  await isRunning(`t${count - 1}`)
  for (const [at] of ids.entries()) await isRunning(`t${at}`)
  const runningMs = performance.now()
  for (const agent of agents) agent.close()
  return [
    { name: `dispatch ${count} agents: all have their assignments`, value: connectedMs - startedMs, unit: 'ms' },
    {
      name: `dispatch ${count} agents: CPU of managers and agents together at rest`,
      value: (rest.user + rest.system) / 30_000,
      unit: '% of a core',
    },
    { name: `dispatch ${count} agents: a task each, until all RUNNING`, value: runningMs - assignedMs, unit: 'ms' },
  ]
}

/** Measures one real worker with a fake executor. No container can start faster than this. */
async function oneWorker(tasks: number): Promise<readonly Row[]> {
  await using group = await ManagerGroup.start(1)
  await group.addNode('w1')
  const dataRoot = await mkdtemp(join(tmpdir(), 'essaim-bench-'))
  await using agent = await TestAgent.start(group, 'w1', { dataRoot })
  await group.node('w1', (node) => node?.status?.state === NodeState.READY)
  const startedMs = performance.now()
  await Promise.all(
    Array.from({ length: tasks }, (_, at) => group.addTask({ id: `t${at}`, nodeId: agent.nodeId, slot: at + 1 })),
  )
  for (let at = 0; at < tasks; at += 1) await group.task(`t${at}`, (task) => task?.status?.state === TaskState.RUNNING)
  const elapsedMs = performance.now() - startedMs
  await rm(dataRoot, { recursive: true, force: true })
  return [{ name: `one worker: ${tasks} tasks without containers, until all RUNNING`, value: elapsedMs, unit: 'ms' }]
}

const count = Number(process.argv.find((argument) => /^\d+$/.test(argument)) ?? 200)
const rows = [...(await oneWorker(1)), ...(await oneWorker(50)), ...(await fleet(count))]
for (const row of rows) {
  const value = Math.round(row.value * 10) / 10
  process.stdout.write(
    process.argv.includes('--json')
      ? `${JSON.stringify({ ...row, value })}\n`
      : `${row.name.padEnd(76)} ${value} ${row.unit}\n`,
  )
}
