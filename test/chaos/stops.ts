/** A stack that users stop and start. After a stop, none of its containers may run until the next start. */
import assert from 'node:assert/strict'
import type { CommandResult } from '../kit/cluster.ts'
import type { Machine } from './machine.ts'
import { containersOf } from './view.ts'
import type { World } from './world.ts'

const STACK = 'shop'
const SERVICE = `${STACK}_app`
const REPLICAS = 2
const COMMAND_TIMEOUT_MS = 30_000

export class StoppedStack {
  /** How often a machine was found without a container while the stack was stopped. */
  checks = 0
  readonly #world: World
  readonly #network: string
  /**
   * A new object for each stop that has succeeded, with the machines on which it has left a task that was given up.
   * Undefined while the stack may run.
   */
  #stop: { readonly warnedOf: readonly string[] } | undefined

  constructor(world: World, network: string) {
    this.#network = network
    this.#world = world
  }

  /** Deploys the stack, and stops it. Call this while there are no faults. */
  async create(manager: Machine): Promise<void> {
    this.#stop = undefined
    const deploy = { replicas: REPLICAS, update_config: { monitor: '1ms' } }
    const app = { image: this.#world.pinnedImage, networks: [this.#network], dns_opt: ['timeout:3'], deploy }
    const file = JSON.stringify({ services: { app }, networks: { [this.#network]: { external: true } } })
    await this.#world.ledger.change(`service ${SERVICE}`, String(REPLICAS), async () => {
      const { status } = await this.#run(manager, ['deploy', '--confirm=start-stopped', '--compose-file=-'], file)
      return status === 0
    })
    await this.toggle(manager)
    assert(this.#stop, `${STACK} was not stopped`)
  }

  /** Starts the stack if it is known to be stopped, and otherwise stops it. */
  async toggle(manager: Machine): Promise<void> {
    if (this.#stop === undefined) {
      const { status, stderr } = await this.#run(manager, ['stop'])
      const warnedOf = /may still run on the nodes? (.*), which/.exec(stderr)?.[1]?.split(', ') ?? []
      if (status === 0) this.#stop = { warnedOf }
      return
    }
    this.#stop = undefined
    await this.#run(manager, ['start', '--detach'])
  }

  /** @throws if a container of the stopped stack runs on the machine */
  async check(machine: Machine): Promise<void> {
    const stop = this.#stop
    if (stop?.warnedOf.includes(machine.name) === true) return
    const containers = stop && (await containersOf(machine).catch(() => undefined))
    if (containers === undefined || stop !== this.#stop) return
    const running = containers.find(
      ({ State, Labels }) => State === 'running' && Labels['com.docker.swarm.service.name'] === SERVICE,
    )
    assert(running === undefined, `${machine.name} runs a container of ${SERVICE}, which was stopped`)
    this.checks += 1
  }

  #run(manager: Machine, args: readonly string[], input = ''): Promise<CommandResult> {
    return this.#world.essaim(manager, ['stack', ...args, STACK], { input, timeoutMs: COMMAND_TIMEOUT_MS })
  }
}
