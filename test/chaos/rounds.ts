/** Forms the cluster and disturbs it in rounds. From time to time, removes all services to look for leaks. */
import assert from 'node:assert/strict'
import { setTimeout as delay } from 'node:timers/promises'
import { seededRandom, type Random } from '../../src/shared/base/random.ts'
import type { DistributionInspect } from '../../src/shared/api-types/images.ts'
import { recovered, soon } from './checks.ts'
import { DATA, toDataFlags } from './data.ts'
import { OWNER_FAULTS, PASSING_FAULTS, SINGLE_FAULTS } from './faults.ts'
import { checkFootprints, footprintOf, type Footprint } from './leaks.ts'
import { ABSENT } from './ledger.ts'
import { MANAGER, signal, type Machine } from './machine.ts'
import { createService, importImage, remove, type Operation } from './operations.ts'
import { join } from './operator.ts'
import { containersOf, inventoryOf, namesIn, viewFrom } from './view.ts'
import { deck, IMAGE, pick, WEB, type World } from './world.ts'

/** Longer than the managers wait before they declare a node down, and longer than the periods of the node's loops. */
const LONGEST_FAULT_MS = 10_000
const OPERATIONS_A_ROUND = 5
const ROUNDS_BETWEEN_LEAK_CHECKS = 15
const MOST_ELECTIONS = 4

const FAULTS = { ...PASSING_FAULTS, ...SINGLE_FAULTS, ...OWNER_FAULTS }
/** This fault takes a whole round. */
export const LOST_QUORUM = 'force-new-cluster'
export const FAULT_NAMES = [...Object.keys(FAULTS), LOST_QUORUM]

export interface Plan {
  readonly seed: number
  readonly minutes: number
  readonly faults: readonly string[]
  readonly operations: readonly Operation[]
}

export async function formCluster(world: World): Promise<void> {
  const [first, ...others] = world.machines
  assert(first)
  await first.docker('swarm', 'init', '--advertise-addr=eth0')
  for (const machine of others) await join(machine, first, 'worker')
  await first.docker('network', 'create', '--driver=overlay', WEB.network)
  // The other machines fetch the image from this one.
  assert(await importImage(world, first, IMAGE))
  const { Descriptor } = await first.get<DistributionInspect>(`/distribution/${IMAGE}/json`)
  world.pinnedImage = `${IMAGE}@${Descriptor.digest}`
  world.ledger.settle((await viewFrom(first)).facts)
  world.inventory.settle(await inventoryOf(first, world.machines))
  for (const machine of others.slice(0, world.setting.managerCount - 1)) world.needRepair.add(machine)
  await recovered(world)
}

/** Resolves with the number of rounds. @throws the first finding */
export async function runRounds(world: World, plan: Plan): Promise<number> {
  const random = seededRandom(plan.seed)
  const faults = deck(random, plan.faults)
  const operations = deck(random, plan.operations)
  const before = await firstFootprint(world)
  const endMs = performance.now() + plan.minutes * 60_000
  let round = 0
  while (performance.now() < endMs) {
    await createServices(world)
    do {
      round += 1
      world.say(`round ${round}, led by ${world.settled.leader}`)
      const drawn = Array.from({ length: 1 + random.below(2) }, () => faults.next().value)
      const changes = new Set(Array.from({ length: OPERATIONS_A_ROUND }, () => operations.next().value))
      const isTogether = !drawn.includes(LOST_QUORUM) && drawn.some((name) => name in PASSING_FAULTS)
      for (const names of isTogether ? [drawn] : drawn.map((name) => [name]))
        await (names.includes(LOST_QUORUM) ? forceNewCluster(world) : disturb(world, fork(random), names, changes))
      await world.soak?.measure()
    } while (performance.now() < endMs && !isLeakCheckDue(world, round))
    await world.soak?.end()
    await removeServices(world)
    await soon(world, () => checkFootprints(world, before))
    world.say('nothing has leaked')
  }
  assert(world.data.size > 0, 'nothing was written to the volume')
  assert(world.stack.checks > 0, 'no stop was checked')
  world.say(
    `${world.data.size} files were acknowledged, and none was lost beyond what ${world.data.failovers.length} failovers reported`,
  )
  return round
}

/** The check removes all services. So a soak test, whose application must grow old, has it only at its end. */
const isLeakCheckDue = (world: World, round: number): boolean =>
  world.soak === undefined && round % ROUNDS_BETWEEN_LEAK_CHECKS === 0

/** Gives a concurrent activity its own numbers, so that its timing does not change those of the others. */
const fork = (random: Random): Random => seededRandom(random.below(2 ** 32))

async function disturb(
  world: World,
  random: Random,
  faults: readonly string[],
  operations: ReadonlySet<Operation>,
): Promise<void> {
  const struck = new Set<Machine>()
  const strikes = faults.map((name) => strike(world, fork(random), name, claimVictim(world, random, name, struck)))
  const changes = [...operations].map(async (operation) => {
    const user = { world, random: fork(random), manager: pick(random, world.managers) }
    await delay(random.below(LONGEST_FAULT_MS / 2))
    await operation(user)
  })
  await Promise.all([...strikes, ...changes])
  const endedMs = performance.now()
  await recovered(world)
  world.say(`recovered in ${((performance.now() - endedMs) / 1000).toFixed(1)} s`)
}

/** Returns a machine without a fault in this round. The leader and the other managers are chosen most often. */
function claimVictim(world: World, random: Random, fault: string, struck: Set<Machine>): Machine {
  const owner = world.machines.find(({ name }) => name === world.data.owner)
  if (fault in OWNER_FAULTS && owner && !struck.has(owner)) {
    struck.add(owner)
    return owner
  }
  const anyone = fault.endsWith('-manager') ? world.managers : world.machines
  const group = pick(random, [[world.machine(world.settled.leader)], world.managers, anyone, anyone])
  const isFree = (machine: Machine): boolean => !struck.has(machine) && world.soak?.mayStrike(machine, fault) !== false
  const victim = pick(random, (group.some(isFree) ? group : anyone).filter(isFree))
  struck.add(victim)
  return victim
}

async function strike(world: World, random: Random, name: string, machine: Machine): Promise<void> {
  const lastsMs = 1_000 + random.below(LONGEST_FAULT_MS - 1_000)
  // Some faults begin in the middle of an operation.
  await delay(random.below(LONGEST_FAULT_MS / 4))
  world.say(`${machine.name}: ${name}, ${(lastsMs / 1000).toFixed(1)} s`)
  await FAULTS[name]?.({ world, machine, random, lastsMs })
}

/** All managers but the leader fail. The operator recovers the cluster, and promotes them when they are back. */
async function forceNewCluster(world: World): Promise<void> {
  const survivor = world.machine(world.settled.leader)
  const lost = world.managers.filter((machine) => machine !== survivor)
  world.say(`${survivor.name}: ${LOST_QUORUM}`)
  await Promise.all(lost.map((machine) => machine.powerOff()))
  for (const { name } of lost) await world.ledger.change(`manager ${name}`, ABSENT, () => Promise.resolve(false))
  await survivor.docker('swarm', 'init', '--force-new-cluster')
  for (const machine of lost) {
    await machine.powerOn()
    await machine.startDaemon()
    world.needRepair.add(machine)
  }
  await recovered(world)
  // The recovered manager must behave like any other when it is elected again.
  for (let count = 0; count < MOST_ELECTIONS && (count === 0 || world.settled.leader !== survivor.name); count += 1) {
    const pids = world.machine(world.settled.leader).processes(MANAGER)
    signal(pids, 'SIGSTOP')
    await delay(LONGEST_FAULT_MS / 3)
    signal(pids, 'SIGCONT')
    await recovered(world)
    world.say(`${world.settled.leader} is elected`)
  }
}

/** Runs the services once first, because the first task creates what a node then keeps. */
async function firstFootprint(world: World): Promise<Footprint> {
  await createServices(world)
  await removeServices(world)
  return footprintOf(world.machine(world.settled.leader), world)
}

async function createServices(world: World): Promise<void> {
  await soon(world, async () => {
    const manager = await world.responding()
    await createService({ world, manager }, WEB.name, world.machines.length, [`--publish=${WEB.port}:80`])
    await manager.get(`/services/${WEB.name}`)
  })
  await soon(world, async () => {
    const manager = await world.responding()
    await createService({ world, manager }, DATA.name, 1, toDataFlags(world.setting.driver))
    await manager.get(`/services/${DATA.name}`)
  })
  await soon(world, async () => world.stack.create(await world.responding()))
  await world.soak?.gallery.up(await world.responding())
  await recovered(world)
}

async function removeServices(world: World): Promise<void> {
  await world.soak?.gallery.remove(await world.responding())
  await soon(world, async () => {
    const manager = await world.responding()
    for (const name of namesIn((await viewFrom(manager)).facts, 'service'))
      await remove({ world, manager }, 'service', name)
    for (const machine of world.machines)
      assert((await containersOf(machine)).length === 0, `${machine.name} still has containers`)
  })
  await recovered(world)
}
