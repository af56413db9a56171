/** The cluster under test, and what its users know about it. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import type { HostNetwork } from '../../deploy/hosts/index.ts'
import type { Random } from '../../src/shared/base/random.ts'
import { runCommand, type CommandResult } from '../kit/cluster.ts'
import { DataLedger, type DriverName } from './data.ts'
import { StoppedStack } from './stops.ts'
import { Ledger, type Facts } from './ledger.ts'
import type { Machine } from './machine.ts'
import type { Soak } from './soak/index.ts'
import { namesIn, swarmInfo } from './view.ts'

export const IMAGE = 'chaos:1'
/** The service that clients call all the time. */
export const WEB = { name: 'web', port: 8080, network: 'front' } as const

export interface Setting {
  readonly network: HostNetwork
  readonly machines: readonly Machine[]
  /** A machine that is switched off until it gets a copy of a disk. */
  readonly spare: Machine
  /** The cluster has this many managers, or one more. */
  readonly managerCount: number
  /** The driver of the volume. */
  readonly driver: DriverName
  /** Tar file with the files of an image. */
  readonly imageArchive: string
  /** Timeout for the cluster to recover after the last fault has ended. */
  readonly recoveryMs: number
}

export class World {
  readonly setting: Setting
  readonly machines: readonly Machine[]
  /** Acknowledged changes to the facts of a `View`. */
  readonly ledger = new Ledger()
  /** Acknowledged changes to the facts of `inventoryOf`. */
  readonly inventory = new Ledger()
  readonly data: DataLedger
  readonly stack = new StoppedStack(this, WEB.network)
  /** Set in a soak test. */
  soak: Soak | undefined
  /** `IMAGE` with its digest. Its tag is not enough while the only machine that has the tag is down or a worker. */
  pinnedImage = ''
  /** Unlock keys that managers have shown, the newest first. */
  unlockKeys: readonly string[] = []
  /** Machines that a fault or a user has put into a state that needs the operator. */
  readonly needRepair = new Set<Machine>()
  /** The state after the last round. */
  settled: { readonly facts: Facts; readonly leader: string } = { facts: new Map(), leader: '' }
  readonly #startedMs = performance.now()
  #serial = 0

  constructor(setting: Setting) {
    this.setting = setting
    this.machines = setting.machines
    this.data = new DataLedger(setting.machines)
  }

  say(text: string): void {
    const seconds = ((performance.now() - this.#startedMs) / 1000).toFixed(1)
    process.stdout.write(`${new Date().toISOString().slice(11, 19)} ${seconds.padStart(7)} s  ${text}\n`)
  }

  /** Returns a name that was not used before. */
  newName(prefix: string): string {
    this.#serial += 1
    return `${prefix}${this.#serial}`
  }

  machine(name: string): Machine {
    const found = this.machines.find((machine) => machine.name === name)
    assert(found, `no machine ${name}`)
    return found
  }

  /** Only the soak test enables the HTTP proxy. */
  get hasProxy(): boolean {
    return this.soak !== undefined
  }

  /** The managers after the last round. */
  get managers(): readonly Machine[] {
    return namesIn(this.settled.facts, 'manager').map((name) => this.machine(name))
  }

  get workers(): readonly Machine[] {
    return this.machines.filter((machine) => !this.managers.includes(machine))
  }

  /** Acts on all machines at the same time. @throws the first error, after all actions have ended */
  async onEach(action: (machine: Machine) => Promise<void>): Promise<void> {
    const results = await Promise.allSettled(this.machines.map(action))
    for (const result of results) if (result.status === 'rejected') throw result.reason
  }

  /** Runs and prints a command. Resolves with true if it succeeded. */
  async command(machine: Machine, ...args: readonly string[]): Promise<boolean> {
    const result = await machine.tryDocker(...args)
    this.#sayResult(machine, ['docker', ...args], result)
    return result.status === 0
  }

  /** Runs and prints a command of `essaim`. Does not reject for a non-zero status. */
  async essaim(
    machine: Machine,
    args: readonly string[],
    options: { readonly input?: string; readonly timeoutMs?: number } = {},
  ): Promise<CommandResult> {
    const env = { DOCKER_HOST: `unix://${machine.socket}` }
    const result = await runCommand(join(machine.product, 'bin/essaim'), args, { ...options, env })
    this.#sayResult(machine, ['essaim', ...args], result)
    return result
  }

  #sayResult(machine: Machine, command: readonly string[], { status, stderr }: CommandResult): void {
    // The reason of a failure comes last.
    const outcome = status === 0 ? '' : ` (failed: ${stderr.trim().replaceAll('\n', ' ').slice(-240)})`
    this.say(`  ${machine.name}$ ${command.join(' ').slice(0, 100)}${outcome}`)
  }

  /** Returns a manager that has a leader. @throws if there is none, with the state of each machine */
  async responding(): Promise<Machine> {
    try {
      return await Promise.any(this.machines.map((machine) => machine.get('/swarm').then(() => machine)))
    } catch {
      const states = (await Promise.all(this.machines.map(swarmInfo))).map((each) => each.Error || each.LocalNodeState)
      throw new Error(`no manager responds: ${states.join('; ')}`)
    }
  }
}

export function pick<T>(random: Random, all: readonly T[]): T {
  const picked = all[random.below(all.length)]
  assert(picked !== undefined, 'nothing to pick from')
  return picked
}

/** Yields all items in random order, repeatedly. So even a short run sees many different ones. */
export function* deck<T>(random: Random, all: readonly T[]): Generator<T, never> {
  assert(all.length > 0, 'an empty deck')
  for (;;) for (const left = [...all]; left.length > 0;) yield* left.splice(random.below(left.length), 1)
}
