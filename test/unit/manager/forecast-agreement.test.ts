/** Compares forecasts with what the leader's real loops then do, for generated services and sets of nodes. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { NodeAvailability, NodeState, TaskState, type Task } from '../../../proto/gen/objects.ts'
import { ProblemsRequest } from '../../../proto/gen/status.ts'
import { Faults } from '../../../src/shared/base/faults.ts'
import { silentLogger } from '../../../src/shared/base/logger.ts'
import { createStatusHandlers } from '../../../src/manager/control/status/status.ts'
import { forecastNodes } from '../../../src/manager/forecast/index.ts'
import type { ReadView } from '../../../src/manager/store/index.ts'
import { isLost, mayRun, shouldRun, stateOf } from '../../../src/manager/task-rules/task-life.ts'
import { seededRandom, type Random } from '../../../src/shared/base/random.ts'
import { MovesRun, NODES } from '../../sim/moves-run.ts'

const RUNS = Number(process.env['ESSAIM_TEST_RUNS'] ?? 40)
/** Enough for four replicas to stop and start, one after the other. */
const SETTLE_SECONDS = 80
const CHANGES = {
  drain: { spec: { availability: NodeAvailability.DRAIN } },
  failure: { status: { state: NodeState.DOWN } },
}

/** Starts the services on some of the nodes, so that replicas share nodes. Some others lack the label. */
async function startCluster(seed: number, random: Random): Promise<MovesRun> {
  const run = new MovesRun(seed)
  await run.start(1)
  const spare = NODES.slice(1 + random.below(3))
  for (const id of spare) await run.changeNode(id, CHANGES.drain)
  await run.clock.run(20_000)
  for (const id of spare) {
    const labels = random.below(2) === 0 ? { disk: 'ssd' } : {}
    await run.changeNode(id, { spec: { availability: NodeAvailability.ACTIVE, annotations: { labels } } })
  }
  await run.clock.run(20_000)
  return run
}

function listReady(view: ReadView): readonly Task[] {
  const running = [...view.list('task')].filter((task) => shouldRun(task) && stateOf(task) === TaskState.RUNNING)
  return running.filter(({ nodeId }) => !isLost(view.get('node', nodeId)))
}

const toNames = (tasks: readonly Task[]) => new Set(tasks.map(({ serviceAnnotations }) => serviceAnnotations?.name))

function readStatus({ store, clock }: MovesRun, random: Random) {
  const leader = { nodeId: 'n5', raftId: 0, voter: true, reachable: true }
  const raft = { status: () => ({ members: [leader], raftId: 0, leader }) }
  const faults = new Faults({ clock, logger: silentLogger })
  return createStatusHandlers({ store, clock, random, faults, raft: raft as never }).getProblems(
    ProblemsRequest.create(),
  )
}

/** Checks every second that status names exactly the nodes that are not empty. Returns the problems that it showed. */
async function followDrain(run: MovesRun, nodeIds: readonly string[], random: Random): Promise<readonly string[]> {
  const messages = new Set<string>()
  for (let second = 0; second < SETTLE_SECONDS; second += 1) {
    await run.clock.run(1_000)
    const occupied = run.store.view((view) => nodeIds.filter((nodeId) => [...view.tasks({ nodeId })].some(mayRun)))
    const { drains, problems } = await readStatus(run, random)
    assert.deepEqual(drains.map(({ nodeId }) => nodeId).sort(), occupied)
    for (const wait of drains.flatMap(({ waits }) => waits))
      assert.match(wait, /\.\d to (stop|become ready|get a node)|^the replicas of \w+ to leave, \d+ at a time/)
    for (const { message } of problems) messages.add(message)
  }
  return [...messages]
}

/** Returns the predicted effects. */
async function compare(seed: number, event: keyof typeof CHANGES): Promise<readonly string[]> {
  const random = seededRandom(seed + 1_000_000)
  const run = await startCluster(seed, random)
  const { store } = run
  const nodeIds = NODES.filter((id) => id === 'n1' || random.below(2) === 0)
  const { pauses, tasks } = store.draft((draft) => {
    const nodes = nodeIds.map((id) => draft.get('node', id)!)
    return forecastNodes(draft, nodes, { event }, { samples: new Map(), nowMs: store.clock.wallMs(), random })
  })
  const waiting = tasks.filter(({ hostname }) => hostname === '').length
  const wasHealthy = (await readStatus(run, random)).problems.length === 0
  const before = store.view(listReady)
  let alwaysReady = toNames(before)
  store.onCommit(() => {
    alwaysReady = alwaysReady.intersection(toNames(store.view(listReady)))
  })

  await Promise.all(nodeIds.map((id) => run.changeNode(id, CHANGES[event])))
  if (event === 'drain') {
    const problems = await followDrain(run, nodeIds, random)
    if (wasHealthy && waiting === 0) assert.deepEqual(problems, [], `seed ${seed}: ${problems.join()}`)
  } else await run.clock.run(SETTLE_SECONDS * 1_000)

  const paused = [...toNames(before).difference(alwaysReady)].sort()
  const observed = { seed, paused, waiting: before.length - store.view(listReady).length }
  assert.deepEqual({ seed, paused: pauses.map(({ name }) => name), waiting }, observed)
  return pauses.map(({ effect }) => effect)
}

for (const [event, reasons] of [
  ['drain', [/one ready replica/, /parallelism of 2/, /no other node can run it/]],
  ['failure', [/no other node has a ready replica/, /no other node can run it/]],
] as const)
  test(`exactly the services that the forecast names pause in a ${event}`, async () => {
    const effects: string[] = []
    for (let seed = 1; seed <= RUNS; seed += 1) effects.push(...(await compare(seed, event)))
    for (const reason of reasons) assert.match(effects.join(), reason)
  })
