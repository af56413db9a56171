/** What must be true at every moment, and what must be true again soon after the faults have ended. */
import assert from 'node:assert/strict'
import { setTimeout as delay } from 'node:timers/promises'
import { messageOf } from '../../src/shared/base/errors.ts'
import { addressOn } from '../kit/service-tasks.ts'
import { AddressWatch } from './addresses.ts'
import { checkOwners } from './leaks.ts'
import type { Machine } from './machine.ts'
import { operate, unlockManagers } from './operator.ts'
import { containersOf, inventoryOf, nameOf, swarmInfo, TASK_LABEL, viewFrom, type Task, type View } from './view.ts'
import { WEB, type World } from './world.ts'

const WATCH_PERIOD_MS = 2_000
const RETRY_MS = 1_000
const SAY_PERIOD_MS = 10_000

function assertDistinct(values: readonly string[], what: string): void {
  const twice = values.filter((value, index) => values.indexOf(value) !== index)
  assert(twice.length === 0, `${what}: ${twice.join(', ')}`)
}

function assertSame(found: readonly string[], expected: readonly string[], what: string): void {
  const left = found.toSorted().join(' ')
  const right = expected.toSorted().join(' ')
  assert(left === right, `${what}: [${left}] instead of [${right}]`)
}

/** Returns the task of each container that runs on the machine. */
async function tasksOn(machine: Machine): Promise<readonly string[]> {
  const running = (await containersOf(machine)).filter(({ State }) => State === 'running')
  return running.flatMap(({ Labels }) => Labels[TASK_LABEL] ?? [])
}

// ------------------------------------------------------------------------------------------ at every moment

/** Checks each machine until the signal aborts. A machine may refuse to respond, but no response may be wrong. */
export async function watch(world: World, signal: AbortSignal): Promise<void> {
  const tasks = new Map<Machine, readonly string[]>()
  const addresses = new AddressWatch(world)
  const watchMachine = async (machine: Machine): Promise<void> => {
    for (let turn = world.machines.indexOf(machine); !signal.aborted; turn += 1) {
      await delay(WATCH_PERIOD_MS)
      if (machine.hasCrashed) assert.fail(`essaimd on ${machine.name} has ended: ${machine.log().slice(-1_500)}`)
      tasks.set(machine, await tasksOn(machine).catch(() => []))
      assertDistinct([...tasks.values()].flat(), 'a task has two containers')
      await world.data.probe(machine)
      await addresses.check(machine)
      await world.stack.check(machine)
      // The managers take turns, because reading the whole cluster is most of the work that a run causes at rest.
      if (turn % world.setting.managerCount !== 0) continue
      const checkFacts = world.ledger.expect()
      const view = await viewFrom(machine).catch(() => undefined)
      if (view === undefined) continue
      checkFacts(view.facts)
      await world.data.observe(machine).catch(() => undefined)
      const attachments = view.running.flatMap((task) => task.NetworksAttachments ?? [])
      assertDistinct(
        attachments.flatMap(({ Addresses }) => Addresses),
        'two tasks have the same address',
      )
    }
  }
  await Promise.all(world.machines.map(watchMachine))
}

// ------------------------------------------------------------------------------------------ after the faults

/** Every machine is a ready node, with its current address and with the role that the cluster wants. */
async function checkNodes(world: World, { nodes, isRotating }: View): Promise<void> {
  await world.onEach(async (machine) => {
    const { name, address } = machine
    const info = await swarmInfo(machine)
    assert(info.LocalNodeState === 'active' && info.Error === '', `${name} is ${info.LocalNodeState}: ${info.Error}`)
    const node = nodes.find(({ ID }) => ID === info.NodeID)
    assert(node?.Status.State === 'ready', `${name} is ${node?.Status.State ?? 'not in the cluster'}`)
    assert(node.Status.Conditions === undefined, `${name} is unhealthy: ${JSON.stringify(node.Status)}`)
    assert(node.Status.Addr === address, `${name} is listed with its old address`)
    const { Spec, ManagerStatus } = node
    const serves = ManagerStatus?.Reachability === 'reachable' && ManagerStatus.Addr === `${address}:2377`
    const hasRole = Spec.Role === 'manager' ? info.ControlAvailable && serves : !info.ControlAvailable && !ManagerStatus
    assert(hasRole, `${name} is not a ${Spec.Role}: ${JSON.stringify(ManagerStatus)}`)
    assert(Spec.Availability === 'active', `${name} is drained`)
  })
  assert(nodes.filter((node) => node.ManagerStatus).length >= world.setting.managerCount, 'a manager is missing')
  assert(!isRotating, 'the rotation of the CA has not ended')
}

/** Every service has its replicas. Every task has one container, on its node, and every container has a task. */
async function checkTasks(world: World, { services, tasks, running, nodes }: View): Promise<void> {
  const stuck = tasks
    .filter((task) => !task.Stopped)
    .find((task) => ['ready', 'running'].includes(task.DesiredState) && !running.includes(task))
  assert(stuck === undefined, `task ${stuck?.ID ?? ''} does not run: ${JSON.stringify(stuck?.Status)}`)
  for (const { ID, Spec, StopStatus } of services) {
    const expected = StopStatus?.Starting === false ? 0 : Spec.Mode.Replicated?.Replicas
    const count = running.filter(({ ServiceID }) => ServiceID === ID).length
    assert(count === expected, `${Spec.Name} has ${count} running tasks`)
  }
  await world.onEach(async (machine) => {
    const own = nodes.filter((node) => nameOf(node) === machine.name).map(({ ID }) => ID)
    const expected = running.filter(({ NodeID }) => own.includes(NodeID)).map(({ ID }) => ID)
    assertSame(await tasksOn(machine), expected, `the containers on ${machine.name} belong to the tasks`)
  })
}

/** The published port, the virtual IP and DNS lead to the running tasks only, on every machine. */
async function checkEndpoints(world: World, { services, running, nodes }: View): Promise<void> {
  const web = services.find(({ Spec }) => Spec.Name === WEB.name)
  const live = running.filter(({ ServiceID }) => ServiceID === web?.ID)
  if (live.length === 0) return
  const calls = live.length + 2
  const check = async (machine: Machine): Promise<void> => {
    const url = `http://${machine.address}:${WEB.port}/?[1-${calls}]`
    const responses = await world.setting.network.runOutside(['curl', '-sS', '--fail-early', '--max-time', '3', url])
    checkResponses(responses, live, calls, `the published port of ${machine.name}`)
    const node = nodes.find((each) => nameOf(each) === machine.name)
    const client = running.find((task) => task.NodeID === node?.ID && services.some(({ ID }) => ID === task.ServiceID))
    const container = client?.Status.ContainerStatus?.ContainerID
    if (container === undefined) return
    const script = `nslookup -type=a tasks.$0.; for _ in $(busybox seq $1); do busybox timeout 3 wget -qO- $0; done`
    const seen = await machine.docker('exec', container, 'sh', '-ec', script, WEB.name, String(calls))
    const addresses = live.map((task) => addressOn(task, WEB.network))
    assertSame(seen.match(/(?<=^Address: )[\d.]+$/gm) ?? [], addresses, `DNS on ${machine.name} returns`)
    checkResponses(seen, live, calls, `the virtual IP on ${machine.name}`)
  }
  await world.onEach(check)
}

function checkResponses(text: string, live: readonly Task[], calls: number, what: string): void {
  const good = (text.match(/(?<=^task )\w+/gm) ?? []).filter((id) => live.some(({ ID }) => ID === id))
  assert(good.length === calls, `${what} leads to tasks that should not run: ${text}`)
}

async function checkAll(world: World): Promise<void> {
  await unlockManagers(world)
  const manager = await world.responding()
  await operate(world, manager)
  const view = await viewFrom(manager)
  world.ledger.expect()(view.facts)
  await checkNodes(world, view)
  await checkTasks(world, view)
  await world.data.observe(manager)
  await world.onEach(checkOwners)
  await checkEndpoints(world, view)
  await world.soak?.gallery.check(view)
  const inventory = await inventoryOf(manager, world.machines)
  world.inventory.expect()(inventory)
  const leader = view.nodes.find(({ ManagerStatus }) => ManagerStatus?.Leader === true)
  assert(leader, 'no node is the leader')
  world.ledger.settle(view.facts)
  world.inventory.settle(inventory)
  world.settled = { facts: new Map([...view.facts, ...inventory]), leader: nameOf(leader) }
  world.needRepair.clear()
}

/** Waits until the whole cluster is healthy. @throws what is still wrong after the timeout */
export async function recovered(world: World): Promise<void> {
  await soon(world, () => checkAll(world))
  for (const machine of world.machines) {
    const [unhandled] = /^.*an error was not handled.*$/m.exec(machine.log()) ?? []
    assert(unhandled === undefined, `${machine.name} logged ${unhandled ?? ''}`)
  }
}

/** Repeats a check until it passes. The timeout also applies to a check that hangs. */
export async function soon(world: World, check: () => Promise<unknown>): Promise<void> {
  const { recoveryMs } = world.setting
  const late = delay(recoveryMs, 'late' as const, { ref: false })
  let saidMs = performance.now()
  for (let last = 'a call does not return'; ;) {
    const outcome = await Promise.race([late, check().then(() => undefined, messageOf)])
    if (outcome === undefined) return
    assert(outcome !== 'late', `after ${recoveryMs / 1000} s: ${last}`)
    last = outcome
    await delay(RETRY_MS)
    if (performance.now() - saidMs < SAY_PERIOD_MS) continue
    saidMs = performance.now()
    world.say(`waiting: ${last.replaceAll('\n', ' ').slice(0, 250)}`)
  }
}
