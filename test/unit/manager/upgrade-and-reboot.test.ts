/**
 * Runs the leader's handlers for upgrades and reboots on a real store, against simulated machines. Any step may be
 * followed by the death of the leader, a lost or late order, a power cut, or a command of the user.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { MachineReport } from '../../../proto/gen/maintenance.ts'
import { Cluster, Maintenance, Node, NodeAvailability, NodeState, TaskState } from '../../../proto/gen/objects.ts'
import { isOpen, type Order } from '../../../src/shared/api-types/maintenance.ts'
import { FEATURE_LEVEL } from '../../../src/shared/base/feature-level.ts'
import { systemRandom } from '../../../src/shared/base/ids.ts'
import { TRANSITIONS, type UpgradeState } from '../../../src/machines/states.ts'
import { forecastNodes } from '../../../src/manager/forecast/index.ts'
import { readFacts } from '../../../src/manager/machines/facts.ts'
import { createMaintenanceHandlers } from '../../../src/manager/machines/index.ts'
import { holdsLevel } from '../../../src/manager/membership/role-plan.ts'
import type { RaftNode } from '../../../src/manager/raft/contract.ts'
import { jumpClock, YEAR_MS } from '../../kit/wrong-date.ts'
import { ManualClock, memoryStore } from './control/cluster.ts'
import { node, service, storeWith, task, volume, type World } from './volumes/world.ts'

const RUNS = {
  numRuns: Number(process.env['ESSAIM_TEST_RUNS'] ?? 150),
  seed: Number(process.env['ESSAIM_TEST_SEED'] ?? 1),
}
const TICK_MS = 5_000
const TIMEOUT_MS = 60_000
const MAX_TICKS = 600

class Machine {
  state: UpgradeState = 'none'
  version = 'old'
  boots = 0
  reboots = 0
  /** Ticks until essaimd runs again. */
  awayFor = 0
  uptimeMs = 1e9
  #triedMs = 0
  readonly id: string
  readonly isManager: boolean
  /** The new daemon does not run here. */
  isBroken: boolean

  constructor(id: string, isManager: boolean, isBroken: boolean) {
    this.id = id
    this.isManager = isManager
    this.isBroken = isBroken
  }

  get isUp(): boolean {
    return this.awayFor === 0 && !(this.isBroken && this.version === 'new')
  }

  obey(order: Order): void {
    if (order === 'prepare' && this.state === 'none') this.state = 'preparing'
    if (order === 'reboot' && this.boots === 0) {
      this.reboots += 1
      this.cutPower()
    }
    this.state = order === 'clean' ? 'none' : (TRANSITIONS[order]?.[this.state] ?? this.state)
  }

  cutPower(): void {
    this.boots = this.boots + 1
    this.awayFor = 3
    this.uptimeMs = 0
    if (this.state === 'preparing') this.state = 'none'
    if (this.state === 'installing' || this.state === 'waiting') this.state = 'undoing'
  }

  /** The new daemon has passed its check, and does not run from now on. */
  relapse(): void {
    if (this.state === 'kept') {
      this.isBroken = true
      this.#triedMs = 0
    }
  }

  /** Does what the script `SWITCH` does. */
  tick(): void {
    this.uptimeMs += TICK_MS
    this.#triedMs += TICK_MS
    if (this.awayFor > 0) this.awayFor -= 1
    else if (this.state === 'preparing') this.state = 'prepared'
    else if (this.state === 'ordered') {
      this.state = 'installing'
      this.#triedMs = 0
    } else if (this.state === 'installing') {
      this.state = 'waiting'
      this.version = 'new'
      this.awayFor = 1
      this.uptimeMs = 0
    } else if ((this.state === 'waiting' || (this.state === 'kept' && this.isBroken)) && this.#triedMs > TIMEOUT_MS)
      this.state = 'undoing'
    else if (this.state === 'undoing') {
      this.state = 'undone'
      this.version = 'old'
      this.awayFor = 1
    }
  }
}

class Simulation {
  readonly clock = new ManualClock()
  readonly store = memoryStore(this.clock)
  readonly machines: readonly Machine[]
  readonly late: (() => unknown)[] = []
  reports: readonly MachineReport[] = []
  leader: Machine | undefined
  readonly handlers = createMaintenanceHandlers({
    store: this.store,
    random: systemRandom,
    raft: {
      status: () => ({
        members: this.managers.map((each) => ({
          nodeId: each.id,
          voter: true,
          reachable: each.isUp,
          leader: each === this.leader,
        })),
      }),
    } as unknown as RaftNode,
  })

  constructor(managers: number, workers: number, broken?: number) {
    this.machines = Array.from(
      { length: managers + workers },
      (_, at) => new Machine(`n${at}`, at < managers, at === broken),
    )
  }

  get managers(): readonly Machine[] {
    return this.machines.filter(({ isManager }) => isManager)
  }

  get cluster(): Cluster {
    return this.store.view((view) => view.cluster()!)
  }

  get hasMajority(): boolean {
    return this.managers.filter(({ isUp }) => isUp).length * 2 > this.managers.length
  }

  async start(upgrade?: { trial: boolean }): Promise<void> {
    await this.store.update((view) => {
      view.create('cluster', Cluster.fromPartial({ id: 'cluster', featureLevel: FEATURE_LEVEL }))
      for (const { id } of this.machines) view.create('node', node(id))
    })
    const members = this.machines.map(({ id }) => ({ nodeId: id, hostname: id, state: 'pending', bootId: '0' }))
    await this.handlers.startMaintenance(Maintenance.fromPartial({ members, upgrade, timeoutMs: TIMEOUT_MS }))
  }

  async tick(fault: Fault = 'none', at = 0): Promise<void> {
    this.clock.advance(TICK_MS)
    for (const machine of this.machines) machine.tick()
    if (fault === 'power cut') this.machines[at % this.machines.length]!.cutPower()
    if (fault === 'crash loop') this.machines[at % this.machines.length]!.relapse()
    if (fault === 'late order arrives') this.late.splice(at % this.late.length, 1)[0]?.()
    if (fault === 'election' || !this.leader?.isUp) {
      const up = this.managers.filter(({ isUp }) => isUp)
      this.leader = up[at % up.length]
      this.reports = []
    }
    if (!this.hasMajority) return
    await this.#noteStates()
    if (['undo', 'finish', 'cancel'].includes(fault))
      await this.handlers.changeMaintenance({ action: fault }).catch(() => undefined)
    const { id, orders } = await this.handlers.advanceMaintenance({ reports: this.reports })
    this.reports = Object.entries(orders).map(([nodeId, order]) => {
      const machine = this.machines.find((each) => each.id === nodeId)!
      const silent = MachineReport.fromPartial({ nodeId, id, state: 'silent' })
      const deliver = () => machine.isUp && machine.obey(order as Order)
      if (fault === 'order is late') this.late.push(deliver)
      if (!machine.isUp || fault === 'order is late' || fault === 'order is lost') return silent
      deliver()
      const { state, boots, uptimeMs } = machine
      return fault === 'response is lost'
        ? silent
        : { ...silent, state, uptimeMs, version: 'new', bootId: String(boots), error: 'why' }
    })
  }

  async #noteStates(): Promise<void> {
    await this.store.update((view) => {
      for (const { id, isUp } of this.machines) {
        const stored = view.get('node', id)!
        const state = isUp ? NodeState.READY : NodeState.DOWN
        if (stored.status?.state !== state) view.update('node', { ...stored, status: { ...stored.status!, state } })
      }
    })
  }

  /** Goes through the faults, and then runs without any to the end. */
  async run(faults: readonly (readonly [Fault, number])[], check: () => void): Promise<Maintenance> {
    for (let tick = 0; isOpen(this.cluster.maintenance?.state); tick += 1) {
      assert.ok(tick < MAX_TICKS, `it does not end: ${JSON.stringify([this.cluster.maintenance, this.machines])}`)
      const [fault, at] = faults[tick] ?? [this.cluster.maintenance?.state === 'trial' ? 'finish' : 'none', 0]
      await this.tick(fault, at)
      check()
    }
    return this.cluster.maintenance!
  }
}

const OF_LEADER = ['election', 'order is lost', 'response is lost', 'order is late', 'late order arrives'] as const
type Fault = (typeof OF_LEADER)[number] | 'none' | 'power cut' | 'crash loop' | 'undo' | 'finish' | 'cancel'

/** @param rare happen about once in a run */
const faultsWith = (...rare: readonly Fault[]) =>
  fc.array(
    fc.tuple(
      fc.oneof(
        { weight: 40, arbitrary: fc.constant<Fault>('none') },
        { weight: 12, arbitrary: fc.constantFrom<Fault>(...OF_LEADER) },
        { weight: 1, arbitrary: fc.constantFrom<Fault>('none', ...rare) },
      ),
      fc.nat(9),
    ),
    { maxLength: 120, size: 'max' },
  )
const SIZES = fc.tuple(fc.constantFrom(1, 2, 3, 5), fc.nat(2))

test('after any faults, an upgrade ends with one version on all nodes, and holds the feature level until then', async () => {
  const ends = new Set<string>()
  const cases = [SIZES, fc.nat(14), fc.boolean(), faultsWith('power cut', 'crash loop', 'undo', 'finish')] as const
  const property = fc.property(...cases, async ([managers, workers], broken, trial, faults) => {
    const sim = new Simulation(managers, workers, broken)
    await sim.start({ trial })
    const { state } = await sim.run(faults, () => {
      const isSettled = sim.machines.every((each) => each.version === sim.machines[0]?.version)
      assert.ok(isSettled || holdsLevel(sim.cluster), 'the level is free while the versions differ')
      assert.ok(
        holdsLevel(sim.cluster) || sim.machines.every((each) => each.state !== 'kept'),
        'a node can still roll back',
      )
    })
    for (const deliver of sim.late) deliver()
    for (let tick = 0; tick < 30; tick += 1) await sim.tick()
    assert.deepEqual(new Set(sim.machines.map(({ version }) => version)), new Set([state === 'done' ? 'new' : 'old']))
    assert.ok(!holdsLevel(sim.cluster) && sim.machines.every(({ isUp }) => isUp))
    ends.add(state)
  })
  await fc.assert(property, RUNS)
  assert.deepEqual(ends, new Set(['done', 'stopped']))
})

test('whenever the leader dies, an upgrade and its undoing restart one node at a time', async () => {
  const property = fc.property(SIZES, fc.nat(14), faultsWith('undo'), async ([managers, workers], broken, faults) => {
    const sim = new Simulation(managers, workers, broken)
    await sim.start({ trial: false })
    await sim.run(faults, () => {
      assert.ok(managers < 3 || sim.hasMajority, 'the majority is lost')
      if (sim.cluster.maintenance?.state === 'running') assert.ok(sim.machines.filter(({ isUp }) => !isUp).length <= 1)
    })
  })
  await fc.assert(property, RUNS)
})

test('if a daemon keeps failing after its check, all nodes roll back without the user, also in a trial', async () => {
  const property = fc.property(SIZES, fc.nat(9), fc.nat(80), fc.boolean(), async (sizes, at, delay, trial) => {
    const sim = new Simulation(...sizes)
    const victim = sim.machines[at % sim.machines.length]!
    await sim.start({ trial })
    for (let tick = 0, left = delay; tick < MAX_TICKS / 2; tick += 1) {
      await sim.tick(victim.state === 'kept' && left-- === 0 ? 'crash loop' : 'none', at)
    }
    fc.pre(victim.isBroken)
    assert.deepEqual(
      [sim.cluster.maintenance?.state, sim.cluster.maintenance?.error],
      ['stopped', `on ${victim.id}, why`],
    )
    assert.ok(sim.machines.every(({ version }) => version === 'old'))
  })
  // In the examples, one manager fails just before or after the next one restarts.
  await fc.assert(property, {
    ...RUNS,
    numRuns: RUNS.numRuns / 5,
    examples: [
      [[3, 1], 4, 3, false],
      [[2, 1], 9, 5, false],
    ],
  })
})

test('an upgrade takes the workers, then the managers, and the leader last', async () => {
  const sim = new Simulation(3, 2)
  const order = new Set<string>()
  await sim.start({ trial: false })
  await sim.run([], () => sim.machines.filter(({ version }) => version === 'new').forEach(({ id }) => order.add(id)))
  assert.deepEqual([...order], ['n3', 'n4', 'n1', 'n2', 'n0'])
})

test('whenever the leader dies, each node reboots once and alone, and none stays without tasks', async () => {
  const property = fc.property(SIZES, faultsWith('cancel'), async ([managers, workers], faults) => {
    const sim = new Simulation(managers, workers)
    await sim.start()
    const listRebooting = () =>
      sim.store.view((view) => [...view.list('node')].filter(({ plannedReboot }) => plannedReboot))
    const { state } = await sim.run(faults, () => {
      assert.ok(sim.machines.filter(({ isUp }) => !isUp).length <= 1 && listRebooting().length <= 1)
    })
    for (const deliver of sim.late) deliver()
    assert.ok(sim.machines.every(({ reboots }) => (state === 'done' ? reboots === 1 : reboots <= 1)))
    assert.ok(state === 'done' || faults.some(([fault]) => fault === 'cancel'))
    assert.deepEqual(listRebooting(), [])
  })
  await fc.assert(property, RUNS)
})

test('a manager does not reboot while another one is down, and no node reboots while the last one is away', async () => {
  for (const [workers, waiting] of [
    [0, 'the managers have no majority without n1'],
    [1, 'n3 does not respond'],
  ] as const) {
    const sim = new Simulation(3, workers)
    await sim.start()
    if (workers === 0) sim.machines[2]!.awayFor = Infinity
    for (let tick = 0; tick < 100; tick += 1) {
      await sim.tick()
      for (const machine of sim.machines) if (machine.reboots > 0) machine.awayFor = Infinity
    }
    assert.equal(sim.cluster.maintenance?.waiting, waiting)
    assert.deepEqual(
      sim.managers.map(({ reboots }) => reboots),
      [0, 0, 0],
    )
  }
})

const web = service('web', { sources: [], replicas: 2 })
const db = service('db')
const factsOf = async (world: World, nowMs = 0) => {
  const store = await storeWith(world)
  return <T>(ask: (facts: ReturnType<typeof readFacts>) => T): T =>
    store.view((view) => ask(readFacts(view, [], [], nowMs)))
}

test('a reboot waits until the tasks of its node have stopped', async () => {
  const findRemaining = async (tasks: NonNullable<World['tasks']>) => {
    const store = await storeWith({ services: [web], tasks })
    await store.update((view) => view.update('node', { ...view.get('node', 'a')!, plannedReboot: {} }))
    return store.view((view) => readFacts(view, [], [], 0).findRemainingTask('a'))
  }
  const moved = task(web, 1, { nodeId: 'b' })
  assert.equal(await findRemaining([moved, task(web, 2, { nodeId: 'a' })]), 'a task of service web has not stopped yet')
  assert.equal(await findRemaining([moved]), '')
})

test("a task that exits with 0 during a node's turn is no regression, but one that fails is", async () => {
  const sinceMs = Number.MAX_SAFE_INTEGER
  const turn = { nodeId: 'a', sinceMs, running: { web: 2 }, faults: [] }
  const isRegression = async (state: TaskState, appliedAtMs: number): Promise<boolean> => {
    const tasks = [task(web, 1, { nodeId: 'a' }), task(web, 2, { nodeId: 'a', status: { state, appliedAtMs } })]
    const ask = await factsOf({ services: [web], tasks })
    return ask((facts) => facts.findRegression(turn, MachineReport.create({ nodeId: 'a' }))) !== ''
  }
  assert.equal(await isRegression(TaskState.COMPLETE, sinceMs), false)
  assert.equal(await isRegression(TaskState.COMPLETE, sinceMs - 1), true)
  assert.equal(await isRegression(TaskState.FAILED, sinceMs), true)
})

test("a task that has started during a node's turn counts once it has run for five seconds", async () => {
  const sinceMs = 2 ** 50
  const turn = { nodeId: 'a', sinceMs, running: { db: 1 }, faults: [] }
  const tasks = [task(db, 1, { nodeId: 'a', status: { state: TaskState.RUNNING, appliedAtMs: sinceMs + 1 } })]
  const findRegression = async (afterMs: number): Promise<string> => {
    const ask = await factsOf({ services: [db], tasks }, sinceMs + afterMs)
    return ask((facts) => facts.findRegression(turn, MachineReport.create({ nodeId: 'a' })))
  }
  assert.match(await findRegression(2_000), /db lacks a task/)
  assert.equal(await findRegression(6_000), '')
})

test('a reboot waits while a replica of a volume on the node is behind', async () => {
  for (const current of [true, false]) {
    const volumes = [
      volume('data@a', {}, { driver: { name: 'replicated' }, replication: { copies: [{ nodeId: 'b', current }] } }),
    ]
    const obstacles = (await factsOf({ volumes }))((facts) =>
      ['a', 'b', 'c'].map((id) => facts.findVolumeObstacle(id) !== ''),
    )
    assert.deepEqual(obstacles, [!current, !current, false])
  }
})

test('the forecast of a reboot names the services that have no other replica, and says for how long', async () => {
  const alone = service('alone', { sources: [] })
  const pinned = service('pinned', { sources: [], constraints: ['node.hostname==a'] })
  const store = await storeWith({
    services: [web, alone, pinned, db],
    tasks: [
      ...[task(web, 1, { nodeId: 'a' }), task(web, 2, { nodeId: 'a' }), task(alone, 1, { nodeId: 'a' })],
      ...[task(pinned, 1, { nodeId: 'a' }), task(db, 1, { nodeId: 'a', volumeIds: ['data@a'] })],
    ],
    volumes: [volume('data@a', { db: [1] })],
  })
  const found = store.draft(
    (draft) =>
      forecastNodes(
        draft,
        [draft.get('node', 'a')!],
        { event: 'reboot' },
        { samples: new Map(), nowMs: 1e6, random: systemRandom },
      ).pauses,
  )
  assert.deepEqual(
    found.map(({ name, effect }) => `${name} ${effect.replace(/ on [bc]/, '')}`),
    [
      'alone is down while it restarts: it has one ready replica, and its order is stop-first',
      'db is down until the node is back: its data is there',
      'pinned is down until the node is back: no other node can run it',
    ],
  )
})

test('the forecast says that a task does not return to a paused node', async () => {
  const store = await storeWith({
    nodes: [Node.fromPartial({ ...node('a'), spec: { availability: NodeAvailability.PAUSE } })],
    services: [db],
    tasks: [task(db, 1, { nodeId: 'a', volumeIds: ['data@a'] })],
    volumes: [volume('data@a', { db: [1] })],
  })
  const [found] = store.draft(
    (draft) =>
      forecastNodes(
        draft,
        [draft.get('node', 'a')!],
        { event: 'reboot' },
        { samples: new Map(), nowMs: 1e6, random: systemRandom },
      ).pauses,
  )
  assert.match(found?.effect ?? '', /until you activate the node/)
})

test('a clock that jumps forward at every step times out neither an upgrade nor a reboot', async () => {
  for (const upgrade of [{ trial: false }, undefined]) {
    const sim = new Simulation(3, 1)
    await sim.start(upgrade)
    const { state, error } = await sim.run([], () => void jumpClock(sim.clock, YEAR_MS))
    assert.deepEqual([state, error], ['done', ''])
  }
})
