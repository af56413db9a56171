/** The scheduler against a model that looks at every node for every task. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { TaskState, type Node, type Task } from '../../../../proto/gen/objects.ts'
import { SchedulerCore } from '../../../../src/manager/scheduler/index.ts'
import { nodeAttribute } from '../../../../src/shared/constraint/index.ts'
import { meetsConstraints } from '../../../kit/constraints.ts'
import { strategyNamed } from '../../../../src/manager/scheduler/strategies.ts'
import { makeNode, makeService, makeTask, type NodeOptions, type TaskOptions } from './builders.ts'
import { NodeSample } from '../../../../proto/gen/usage.ts'
import {
  computeCrowdingLimit,
  takesTasks,
  toDeclaredResources,
  toFootprint,
  type Footprint,
} from '../../../../src/manager/placement/index.ts'

class Model {
  readonly nodes: Node[] = []
  readonly placed = new Map<string, Task>()
  readonly replicas = new Map<string, number>()
  readonly estimates = new Map<string, { readonly memoryBytes: number; readonly nanoCpus: number }>()
  readonly measured = new Map<string, number>()
  strategy = 'spread'

  /** The node for the task, or undefined. */
  place(task: Task): string | undefined {
    const preferences = task.spec?.placement?.preferences ?? []
    const open = this.nodes.filter((node) => this.#fits(node, task))
    let branch = open
    let all: readonly Node[] = this.nodes
    for (const { spreadDescriptor: key } of preferences) {
      const values = [...new Set(branch.map((node) => nodeAttribute(key, node) ?? ''))]
      const within = (value: string): readonly Node[] =>
        all.filter((node) => (nodeAttribute(key, node) ?? '') === value)
      const tasksIn = (value: string): number =>
        within(value).reduce((sum, node) => sum + this.#tasksOf(task.serviceId, node), 0)
      values.sort((left, right) => tasksIn(left) - tasksIn(right) || (left < right ? -1 : 1))
      const [value] = values
      if (value === undefined) return undefined
      branch = branch.filter((node) => (nodeAttribute(key, node) ?? '') === value)
      all = within(value)
    }
    const ranked = branch
      .map((node) => ({ node, score: this.#score(node, task) }))
      .sort((left, right) => left.score - right.score || this.nodes.indexOf(left.node) - this.nodes.indexOf(right.node))
    return ranked[0]?.node.id
  }

  #tasksOf(serviceId: string, node: Node): number {
    return [...this.placed.values()].filter((task) => task.serviceId === serviceId && task.nodeId === node.id).length
  }

  #sumOn(node: Node, amount: (task: Task) => number): number {
    const here = [...this.placed.values()].filter((task) => task.nodeId === node.id)
    return here.reduce((total, task) => total + amount(task), 0)
  }

  #footprint(task: Task): Footprint {
    return toFootprint(toDeclaredResources(task.spec), this.estimates.get(task.serviceId), this.measured.get(task.id))
  }

  #facts(node: Node) {
    const sum = (amount: (task: Task) => number): number => this.#sumOn(node, amount)
    const { nanoCpus: totalCpu = 0, memoryBytes: totalMemory = 0 } = node.description?.resources ?? {}
    const ready = this.nodes.filter(takesTasks)
    const tasksOnReady = ready.reduce((total, each) => total + this.#sumOn(each, () => 1), 0)
    const activeTasks = sum(() => 1)
    return {
      totalCpu,
      totalMemory,
      freeCpu: totalCpu - sum((task) => task.spec?.resources?.reservations?.nanoCpus ?? 0),
      freeMemory: totalMemory - sum((task) => task.spec?.resources?.reservations?.memoryBytes ?? 0),
      cpuHeadroom: totalCpu - sum((task) => this.#footprint(task).cpu),
      memoryHeadroom: totalMemory - sum((task) => this.#footprint(task).peakMemory),
      availableMemory: totalMemory - sum((task) => this.#footprint(task).currentMemory),
      activeTasks,
      isCrowded: activeTasks >= computeCrowdingLimit(tasksOnReady, ready.length),
      isDiskFilling: false,
    }
  }

  #fits(node: Node, task: Task): boolean {
    const facts = this.#facts(node)
    const wants = task.spec?.resources?.reservations
    const placement = task.spec?.placement
    const max = placement?.maxReplicasPerNode ?? 0
    const ports = new Set((task.endpoint?.ports ?? []).map((port) => port.publishedPort))
    const clash = [...this.placed.values()].some(
      (other) =>
        other.nodeId === node.id && (other.endpoint?.ports ?? []).some((port) => ports.has(port.publishedPort)),
    )
    return (
      node.status?.state === 2 &&
      hasRoom(facts.freeCpu, wants?.nanoCpus) &&
      hasRoom(facts.freeMemory, wants?.memoryBytes) &&
      meetsConstraints(placement?.constraints ?? [], node) &&
      (max === 0 || this.#tasksOf(task.serviceId, node) < max) &&
      !clash
    )
  }

  #score(node: Node, task: Task): number {
    const { cpu, memory } = toDeclaredResources(task.spec)
    const isUnknown = memory === 0 && !this.estimates.has(task.serviceId)
    return strategyNamed(this.strategy)(this.#facts(node), this.#tasksOf(task.serviceId, node), {
      footprint: { ...this.#footprint(task), ...(isUnknown && { peakMemory: 2 ** 29 }) },
      hasReservation: cpu > 0 || memory > 0,
      hasVolumes: false,
      maxTasks: Infinity,
      replicas: this.replicas.get(task.serviceId) ?? 0,
      nodesInUse: this.nodes.filter((other) => this.#tasksOf(task.serviceId, other) > 0).length,
    })
  }
}

/** A task without reservations also fits on a node that has less capacity than is reserved. */
const hasRoom = (free: number, needed = 0): boolean => needed === 0 || free >= needed

const nodeOptions = fc.record({
  cpus: fc.integer({ min: 1, max: 8 }),
  memory: fc.integer({ min: 1, max: 8 }).map((gib) => gib * 2 ** 30),
  labels: fc.record({ dc: fc.constantFrom('a', 'b', 'c'), rack: fc.constantFrom('1', '2') }, { requiredKeys: [] }),
})
const optional = <T>(value: fc.Arbitrary<T>): fc.Arbitrary<T | undefined> => fc.option(value, { nil: undefined })
const taskOptions = fc.record({
  cpus: fc.constantFrom(0, 0, 0, 0.5, 1, 2),
  memory: fc.constantFrom(0, 0, 0, 1, 3, 4).map((half) => half * 2 ** 29),
  constraints: fc.constantFrom([], [], ['node.labels.dc==a'], ['node.labels.rack!=1']),
  preferences: fc.constantFrom([], [], ['node.labels.dc'], ['node.labels.dc', 'node.labels.rack']),
  maxReplicas: fc.constantFrom(0, 0, 0, 2),
  hostPort: optional(fc.constantFrom(8080, 8081)),
})
const steps = fc.array(
  fc.oneof(
    {
      weight: 6,
      arbitrary: fc.record({
        kind: fc.constant('add' as const),
        service: fc.integer({ min: 0, max: 3 }),
        count: fc.integer({ min: 1, max: 4 }),
      }),
    },
    { weight: 3, arbitrary: fc.record({ kind: fc.constant('end' as const), pick: fc.nat(1_000) }) },
    {
      weight: 3,
      arbitrary: fc.record({
        kind: fc.constantFrom('estimate' as const, 'sample' as const),
        pick: fc.nat(1_000),
        bytes: fc.integer({ min: 1, max: 8 }).map((eighths) => eighths * 2 ** 27),
      }),
    },
    { weight: 1, arbitrary: fc.record({ kind: fc.constant('churn' as const), pick: fc.nat(9) }) },
    {
      weight: 2,
      arbitrary: fc.record({
        kind: fc.constant('node' as const),
        pick: fc.nat(9),
        options: nodeOptions,
        down: fc.boolean(),
      }),
    },
  ),
  { minLength: 1, maxLength: 40 },
)

for (const [strategy, lists, sharingLimit] of ['spread', 'pack', 'binpack'].flatMap(
  (name) =>
    [
      [name, 'shared', 32],
      [name, 'own', 0],
    ] as const,
)) {
  test(`${strategy}, ${lists} lists: every decision is the model's, through joins, label changes, estimates, samples, ends and refusals`, async () => {
    await fc.assert(
      fc.property(
        fc.array(taskOptions, { minLength: 4, maxLength: 4 }),
        fc.array(nodeOptions, { maxLength: 8 }),
        steps,
        (services, nodes, actions) => {
          run(new SchedulerCore(sharingLimit), strategy, services as readonly TaskOptions[], nodes, actions)
        },
      ),
      { numRuns: 200 },
    )
  })
}

type Step = typeof steps extends fc.Arbitrary<infer T> ? (T extends readonly (infer S)[] ? S : never) : never

function run(
  core: SchedulerCore,
  strategy: string,
  services: readonly TaskOptions[],
  nodes: readonly NodeOptions[],
  actions: readonly Step[],
): void {
  const model = new Model()
  core.setStrategy(strategy)
  model.strategy = strategy
  services.forEach((_, index) => {
    core.setService(makeService(`s${index}`, index * 3))
    model.replicas.set(`s${index}`, index * 3)
  })
  nodes.forEach((options, index) => changeNode(core, model, `n${index}`, options, false))
  let created = 0
  for (const action of actions) {
    if (action.kind === 'node') changeNode(core, model, `n${action.pick}`, action.options, action.down)
    else if (action.kind === 'churn') churn(core, model, action.pick)
    else if (action.kind === 'end') endTask(core, model, action.pick)
    else if (action.kind !== 'add') MEASURES[action.kind](core, model, action.pick, action.bytes)
    else {
      const service = `s${action.service}`
      for (let index = 0; index < action.count; index += 1) {
        created += 1
        const task = makeTask(`t${created}`, { ...(services[action.service] as TaskOptions), service })
        core.setTask(task, 0)
        expectSame(core, model, task)
      }
    }
  }
}

const MEASURES = {
  estimate(core: SchedulerCore, model: Model, pick: number, bytes: number): void {
    const estimate = { memoryBytes: 3 * bytes, nanoCpus: pick * 1e6 }
    model.estimates.set(`s${pick % 4}`, estimate)
    core.setEstimate(`s${pick % 4}`, estimate)
  },
  /** The node reports on all tasks of the cluster, but only its own may count. */
  sample(core: SchedulerCore, model: Model, pick: number, memoryBytes: number): void {
    const nodeId = `n${pick % 10}`
    for (const task of model.placed.values()) if (task.nodeId === nodeId) model.measured.set(task.id, memoryBytes)
    const tasks = [...model.placed.keys()].map((taskId) => ({ taskId, memoryBytes }))
    core.setSample(nodeId, NodeSample.fromPartial({ tasks }))
  },
}

function expectSame(core: SchedulerCore, model: Model, task: Task): void {
  const expected = model.place(task)
  const { assignments, refusals } = core.decide(0, 10)
  assert.equal(assignments[0]?.nodeId, expected)
  if (expected !== undefined) model.placed.set(task.id, { ...task, nodeId: expected })
  else {
    assert.equal(refusals.length, 1)
    core.removeTask(task.id)
  }
}

function changeNode(core: SchedulerCore, model: Model, id: string, options: NodeOptions, down: boolean): void {
  const node = makeNode(id, { ...options, down })
  const at = model.nodes.findIndex((known) => known.id === id)
  if (at < 0) model.nodes.push(node)
  else model.nodes[at] = node
  core.setNode(node)
}

/** Makes so many changes that an index is rebuilt, or a pass runs without it. */
function churn(core: SchedulerCore, model: Model, pick: number): void {
  const node = model.nodes[pick % Math.max(1, model.nodes.length)]
  for (let time = 0; node !== undefined && time < 40; time += 1) core.setNode(node)
}

function endTask(core: SchedulerCore, model: Model, pick: number): void {
  const placed = [...model.placed.values()]
  const task = placed[pick % Math.max(1, placed.length)]
  if (task === undefined) return
  model.placed.delete(task.id)
  core.setTask({ ...task, status: { ...(task.status as NonNullable<Task['status']>), state: TaskState.SHUTDOWN } }, 0)
}
