/**
 * `npm run soak`: lets the cluster of the chaos test grow old. See docs/reference/tested.md.
 *
 * It adds a real application with releases, backups and drains, lowers the limits of what Essaim keeps, and checks that
 * memory, files and disk level off. A restart would hide a leak, so no fault ends a process of the first machine, which
 * is called the *elder*.
 */
import { soon } from '../checks.ts'
import type { Machine } from '../machine.ts'
import type { Operation } from '../operations.ts'
import { pick, type World } from '../world.ts'
import { Gallery } from './gallery.ts'
import { Growth } from './growth.ts'
import { assertLimitsReached, RAFT_FLAGS } from './limits.ts'

export { LOWER_LIMITS } from './limits.ts'

/** The base images, their restore points and the copies for backups need this much. */
export const SOAK_DISK_SIZE = '8G'

/** The faults that end neither essaimd nor the manager process. Only these strike the elder. */
const SURVIVABLE_FAULT =
  /^(pause-|unplug|drop-|packet-loss|long-round-trip|small-mtu|kill-(conmon|containers|dns)|memory-)/

export const SOAK_OPERATIONS: Readonly<Record<string, Operation>> = {
  release: async ({ world, manager }) => world.soak?.gallery.release(manager),
  backup: ({ world, manager }) => world.essaim(manager, ['backup', 'now']),
  'drain-and-wait': ({ world, random, manager }) =>
    world.essaim(manager, ['node', 'drain', pick(random, world.machines).name]),
}

export class Soak {
  readonly gallery: Gallery
  readonly elder: Machine
  readonly #world: World
  readonly #growth: Growth

  constructor(world: World, elder: Machine) {
    this.#world = world
    this.elder = elder
    this.gallery = new Gallery(world)
    this.#growth = new Growth(world.machines, elder)
  }

  /** Call this once, after the cluster has formed. */
  async begin(): Promise<void> {
    await this.elder.docker('swarm', 'update', ...RAFT_FLAGS)
    await this.gallery.install(this.elder)
  }

  mayStrike(machine: Machine, fault: string): boolean {
    return machine !== this.elder || SURVIVABLE_FAULT.test(fault)
  }

  /** Call this after each round. */
  async measure(): Promise<void> {
    this.#world.say(await this.#growth.measure())
  }

  /**
   * Prints the figures. Call this after the last round.
   * @throws if a photo is lost, or a backup cannot be restored
   */
  async end(): Promise<void> {
    const { gallery } = this
    for (const line of this.#growth.report()) this.#world.say(line)
    await gallery.stopUploading()
    await soon(this.#world, () => gallery.checkAllPhotos())
    const { uploads, releases, goodReleases } = gallery.counts
    this.#world.say(`${gallery.acknowledgedCount} of ${uploads} uploads were acknowledged, and none was lost`)
    this.#world.say(`${goodReleases} of ${releases} releases during faults have succeeded`)
    await gallery.backUpAndRestore(this.elder)
    await soon(this.#world, () => gallery.checkAllPhotos())
    this.#world.say('the restored backups have every upload')
  }

  /**
   * Call this after all other checks, so that a run which is merely too short still has their results.
   * @throws if a limit was not reached, or the elder still grows
   */
  assertMature(): void {
    assertLimitsReached(this.elder.log())
    this.#growth.assertLevel()
  }
}
