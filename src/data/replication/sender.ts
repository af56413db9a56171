/** Decides when the volumes that this node owns are sent to their replicas. */
import { EssaimError, failedPrecondition, messageOf, permissionDenied, unavailable } from '../../shared/base/errors.ts'
import { isBug } from '../../shared/base/faults.ts'
import type { RequestOf } from '../../shared/peer/index.ts'
import type { ReplicationComponents } from './contract.ts'
import { createLimits, GroupSender, type Moment, type SenderParts } from './group-sender.ts'
import { toFaultObject, type HeldVolume } from './holdings.ts'

/** The interval between calls of `tick`. A group runs at the nearest tick, so up to half an interval early. */
export const TICK_MS = 1_000

interface Schedule {
  readonly group: GroupSender
  dueAtMs: number
  isCapturing: boolean
}

export class Sender {
  readonly #components: ReplicationComponents
  readonly #parts: SenderParts
  /** The schedule of each group, keyed by the ids and epochs of its volumes. */
  readonly #schedules = new Map<string, Schedule>()
  /** Resolves when the groups that were replaced take no more snapshots. */
  #stopped: Promise<unknown> = Promise.resolve()

  constructor(components: ReplicationComponents, parts: Omit<SenderParts, 'limits'>) {
    this.#components = components
    this.#parts = { ...parts, limits: createLimits() }
  }

  /** Rebuilds the groups from the current replication records. A new group is sent at the next tick. */
  regroup(): void {
    const groups = Map.groupBy(this.#parts.holdings.owned(), ({ id, member }) => member.record.terms?.group ?? id)
    const toKey = (volumes: readonly HeldVolume[]): string =>
      volumes.map(({ id, member }) => `${id}@${member.record.epoch}`).join()
    const desired = new Map([...groups.values()].map((volumes) => [toKey(volumes), volumes]))
    for (const [key, { group }] of this.#schedules) {
      if (desired.get(key)?.every((holding, index) => holding === group.volumes[index]) === true) continue
      this.#stopped = Promise.all([this.#stopped, group.stop()])
      this.#schedules.delete(key)
    }
    for (const [key, volumes] of desired)
      if (!this.#schedules.has(key))
        this.#schedules.set(key, {
          group: new GroupSender(this.#components, this.#parts, volumes),
          dueAtMs: 0,
          isCapturing: false,
        })
  }

  async stop(): Promise<void> {
    await Promise.all([this.#stopped, ...[...this.#schedules.values()].map(({ group }) => group.stop())])
    this.#schedules.clear()
  }

  /** Starts the work that is due. One sync of the pool serves all groups. */
  tick(): void {
    const nowMs = this.#components.clock.monotonicMs()
    const due = [...this.#schedules.values()].filter(
      ({ group, dueAtMs, isCapturing }) =>
        !isCapturing &&
        (nowMs >= dueAtMs - TICK_MS / 2 || this.#hasNewReplica(group, nowMs, dueAtMs)) &&
        group.replicas.some((nodeId) => !group.isBusyWith(nodeId)),
    )
    if (due.length === 0) return
    const synced = this.#sync()
    for (const schedule of due) {
      const everyMs = schedule.group.volumes[0]?.member.record.terms?.everyMs ?? TICK_MS
      // Align to multiples of the period, so that groups with the same period share one sync.
      schedule.dueAtMs = (Math.floor((nowMs + TICK_MS / 2) / everyMs) + 1) * everyMs
      schedule.isCapturing = true
      void this.#replicate(schedule.group, synced).finally(() => (schedule.isCapturing = false))
    }
  }

  /**
   * Returns true at every fifth tick if a replica has no snapshot yet, so that a new replica does not wait for a long
   * period.
   */
  #hasNewReplica(group: GroupSender, nowMs: number, dueAtMs: number): boolean {
    const isNew = (nodeId: string): boolean => group.volumes[0]?.member.snapshotOn(nodeId) === undefined
    return Math.round((dueAtMs - nowMs) / TICK_MS) % 5 === 0 && group.replicas.some(isNew)
  }

  /** Syncs the pool, and returns the time at which the sync started. */
  async #sync(): Promise<number> {
    await this.#stopped
    const beganAtMs = this.#components.clock.monotonicMs()
    await this.#parts.pool.sync()
    return beganAtMs
  }

  async #replicate(group: GroupSender, synced: Promise<number>): Promise<void> {
    let moment: Moment
    try {
      moment = await group.capture(await synced)
      this.#note(group, undefined)
    } catch (error) {
      this.#note(group, error)
      return
    }
    const behind = group.replicas.filter((nodeId) => !group.isBusyWith(nodeId) && !group.hasSent(nodeId, moment))
    for (const nodeId of behind) void this.#send(group, nodeId)
  }

  async #send(group: GroupSender, nodeId: string): Promise<void> {
    const { logger } = this.#components
    const volume = group.volumes[0]?.name
    await group.send(nodeId).catch((error: unknown) => {
      logger[isPassing(error) ? 'debug' : 'warn'](
        { volume, node: nodeId, error: messageOf(error) },
        'cannot send a snapshot',
      )
    })
    await group.prune().catch((error: unknown) => logger.warn({ volume, error }, 'cannot delete snapshots'))
  }

  #note(group: GroupSender, error: unknown): void {
    if (isPassing(error)) return
    const problem = error === undefined ? '' : `changes are not copied: ${messageOf(error)}`
    for (const holding of group.volumes) {
      if (isBug(error)) this.#components.faults.note({ part: 'replication', object: toFaultObject(holding) }, error)
      if (problem !== '' && problem !== holding.problem)
        this.#components.logger.error({ volume: holding.name, error: messageOf(error) }, 'cannot take a snapshot')
      holding.problem = problem
    }
  }

  /**
   * Handles `replication.flush`: sends the volume's newest data to the calling replica, and returns the snapshot's
   * name.
   *
   * @throws permission-denied `not-a-copy`; failed-precondition `volume-not-locked`; unavailable `group-changed`; the
   *   errors of `GroupSender.send`
   */
  async flush({ volumeId, lockedFor }: RequestOf<'replication.flush'>, callerId: string): Promise<string> {
    const { holdings } = this.#parts
    // Save the record first. A cluster that is recovered from a backup relies on the owner's record to list every node
    // that may have taken over the volume.
    await holdings.save()
    const holding = holdings.get(volumeId)
    const group = [...this.#schedules.values()].find((each) => holding && each.group.volumes.includes(holding))?.group
    if (holding?.member.isSaved !== true || group?.replicas.includes(callerId) !== true)
      throw permissionDenied('not-a-copy', 'the owner does not know the caller as a replica of that volume', {
        retryable: true,
      })
    const live = holdings.findData(holding)
    if (lockedFor !== '' && (live?.lock?.operationId !== lockedFor || live.isMounted))
      throw failedPrecondition('volume-not-locked', `volume ${holding.name} may still be written`)
    await group.capture(await this.#sync())
    const name = (await group.send(callerId)).names[group.volumes.indexOf(holding)]
    if (name === undefined) throw unavailable('group-changed', 'the volume has other users now')
    return name
  }

  /** Sends the last changes before the machine shuts down, and tells the replicas that their data is complete. */
  async close(): Promise<void> {
    const { holdings, leases } = this.#parts
    const groups = [...this.#schedules.values()].map(({ group }) => group).filter(({ replicas }) => replicas.length > 0)
    if (groups.length === 0) return
    for (const { member } of holdings.owned()) member.close()
    await holdings.save()
    const synced = this.#sync()
    const closeReplica = async (group: GroupSender, nodeId: string): Promise<void> => {
      const isUnused = group.volumes.every((holding) => holdings.findData(holding)?.isMounted === false)
      await group.capture(await synced)
      const { names } = await group.send(nodeId)
      const finalSnapshots = new Map(group.volumes.map(({ id }, index) => [id, names[index] ?? '']))
      if (isUnused) await leases.askReplica(nodeId, group.volumes, { finalSnapshots })
    }
    await Promise.all(
      groups.flatMap((group) =>
        group.replicas.map((node) =>
          closeReplica(group, node).catch((error: unknown) => {
            const volume = group.volumes[0]?.name
            this.#components.logger.error({ volume, node, error: messageOf(error) }, 'cannot send the last changes')
          }),
        ),
      ),
    )
  }
}

/** Returns true for transient errors that need no report: a node is unreachable, or has not learned of a change yet. */
function isPassing(error: unknown): boolean {
  return error instanceof EssaimError && error.retryable
}
