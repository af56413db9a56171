/** Checks on the machines themselves that an address never leads to two containers. */
import assert from 'node:assert/strict'
import type { Machine } from './machine.ts'
import { containersOf } from './view.ts'
import { WEB, type World } from './world.ts'

interface Holder {
  readonly machine: Machine
  readonly containerId: string
  readonly address: string
}

/** Returns the running containers on the services' network. A machine that does not respond has none. */
async function listHolders(machine: Machine): Promise<readonly Holder[]> {
  const containers = await containersOf(machine).catch(() => [])
  return containers.flatMap(({ Id: containerId, State, NetworkSettings }) => {
    const address = NetworkSettings.Networks[WEB.network]?.IPAddress
    return State === 'running' && address ? { machine, containerId, address } : []
  })
}

async function stillRuns({ machine, containerId }: Holder): Promise<boolean> {
  return (await listHolders(machine)).some((holder) => holder.containerId === containerId)
}

export class AddressWatch {
  readonly #world: World
  /** The container that was last seen at each address. */
  readonly #holders = new Map<string, Holder>()

  constructor(world: World) {
    this.#world = world
  }

  async check(machine: Machine): Promise<void> {
    for (const holder of await listHolders(machine)) {
      const earlier = this.#holders.get(holder.address)
      this.#holders.set(holder.address, holder)
      if (earlier === undefined || earlier.containerId === holder.containerId) continue
      this.#world.say(`${holder.address} has passed from ${earlier.machine.name} to ${machine.name}`)
      // The lists are from different moments. Both containers ran together only if both still run afterwards.
      if (!(await stillRuns(earlier)) || !(await stillRuns(holder))) continue
      const isOneFenced = await this.#world.data.hasFenced([earlier.containerId, holder.containerId])
      assert(isOneFenced, `${holder.address} leads to containers on ${earlier.machine.name} and on ${machine.name}`)
    }
  }
}
