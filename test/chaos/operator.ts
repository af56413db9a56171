/**
 * The only manual work that the cluster may need. The operator unlocks managers, undoes what users did to nodes, and
 * follows the advice of `docker info` for a corrupt Raft log or container. The operator never restarts a daemon or
 * touches a file.
 */
import { DOCKER, runCommand } from '../kit/cluster.ts'
import { ABSENT, PRESENT } from './ledger.ts'
import type { Machine } from './machine.ts'
import { containersOf, nameOf, swarmInfo, TASK_LABEL, type ListedNode } from './view.ts'
import type { World } from './world.ts'

/** A manager can only have missed the changes of one round. */
const KEPT_KEYS = 3

export function setRole(world: World, manager: Machine, node: Machine, verb: 'promote' | 'demote'): Promise<void> {
  return world.ledger.change(`manager ${node.name}`, verb === 'promote' ? PRESENT : ABSENT, () =>
    world.command(manager, 'node', verb, node.name),
  )
}

/** Joins with the name of the interface, so that the node follows its address. */
export async function join(machine: Machine, manager: Machine, role: 'worker' | 'manager'): Promise<void> {
  const token = await manager.docker('swarm', 'join-token', '--quiet', role)
  await machine.docker('swarm', 'join', '--advertise-addr=eth0', `--token=${token}`, manager.address)
}

export async function noteUnlockKeys(world: World): Promise<void> {
  await Promise.allSettled(
    world.machines.map(async (machine) => {
      const { UnlockKey } = await machine.get<{ readonly UnlockKey: string }>('/swarm/unlockkey')
      if (UnlockKey !== '') world.unlockKeys = [...new Set([UnlockKey, ...world.unlockKeys])].slice(0, KEPT_KEYS)
    }),
  )
}

export async function unlockManagers(world: World): Promise<void> {
  await world.onEach(async (machine) => {
    if ((await swarmInfo(machine)).LocalNodeState !== 'locked') return
    await noteUnlockKeys(world)
    world.say(`  ${machine.name}$ docker swarm unlock`)
    for (const key of world.unlockKeys) {
      const unlock = ['-H', `unix://${machine.socket}`, 'swarm', 'unlock']
      if ((await runCommand(DOCKER, unlock, { input: `${key}\n` })).status === 0) return
    }
  })
}

/** Takes the next steps. Call this repeatedly until the cluster has recovered. */
export async function operate(world: World, manager: Machine): Promise<void> {
  const nodes = await manager.get<readonly ListedNode[]>('/nodes')
  for (const { ID, Spec } of nodes)
    if (Spec.Availability === 'drain') await world.command(manager, 'node', 'update', '--availability=active', ID)
  for (const machine of world.needRepair) await repair(world, manager, machine)
  await world.onEach(async (machine) => {
    for (const { Id, Labels } of await containersOf(machine))
      if (!(TASK_LABEL in Labels)) await machine.docker('rm', '--force', Id)
    const { Warnings } = await machine.get<{ readonly Warnings: readonly string[] | null }>('/info')
    for (const id of Warnings?.join().match(/(?<=run "docker rm -f )\w+/g) ?? [])
      await world.command(machine, 'rm', '--force', id)
  })
}

async function repair(world: World, manager: Machine, machine: Machine): Promise<void> {
  const nodes = await manager.get<readonly ListedNode[]>('/nodes')
  const managers = nodes.filter(({ Spec }) => Spec.Role === 'manager').map(nameOf)
  const { NodeID, LocalNodeState: state, Error: error, ControlAvailable: isManager } = await swarmInfo(machine)
  // A rotation of the root does not wait for a removed node. That node then trusts no manager that could tell it.
  const hasMissedRemoval = error.includes("not issued by this swarm's CA") && !nodes.some(({ ID }) => ID === NodeID)
  if (error.includes('was removed from') || hasMissedRemoval) await world.command(machine, 'swarm', 'leave', '--force')
  else if (state === 'inactive') await join(machine, manager, 'worker')
  else if (managers.includes(machine.name)) {
    if (error.includes('essaim node demote')) await setRole(world, manager, machine, 'demote')
  } else if (state === 'active' && !isManager && managers.length < world.setting.managerCount)
    await setRole(world, manager, machine, 'promote')
}
