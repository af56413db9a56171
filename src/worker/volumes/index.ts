/**
 * Makes the volumes on this node's disk match those that the cluster has assigned to it, and reports the differences
 * that only the leader can settle. docs/design/volumes.md explains the design.
 *
 * Promises: data is deleted only when a user has asked for it, or a day after a complete copy has taken its place. The
 * disk changes only for assignments that a manager has sent to this process.
 */
import type { Task, Volume } from '../../../proto/gen/objects.ts'
import type { VolumeReport } from '../../../proto/gen/volumes.ts'
import { Bulkhead, type Pass } from '../../shared/base/bulkhead.ts'
import type { Clock, Timer } from '../../shared/base/clock.ts'
import { hasCode, messageOf } from '../../shared/base/errors.ts'
import { isBug, type FaultObject, type Faults } from '../../shared/base/faults.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { ReconcileLoop } from '../../shared/base/reconcile-loop.ts'
import { MAX_REPORT_ITEMS } from '../../shared/volumes/volume-limits.ts'
import type { LiveVolume } from '../../runtime/volume/index.ts'
import type { VolumeComponents } from './contract.ts'
import type { VolumeAccess } from './gate.ts'
import { VolumeJobs } from './jobs.ts'
import { isUsable, listAbsent, listFound, listLocked, planDisk, type DiskStep, type VolumeView } from './plan.ts'
import { VolumeSizes } from './sizes.ts'

export type * from './contract.ts'
export { withGate } from './gate.ts'

/** A report that has failed is repeated after this time. A task may be waiting for it. */
const REPORT_RETRY_MS = 1_000

export interface NodeVolumesComponents extends VolumeComponents {
  readonly nodeId: string
  readonly clock: Clock
  readonly logger: Logger
  readonly faults: Faults
  /** `confirmed` is false while the volumes are those that an earlier process has stored. */
  assigned(): {
    readonly volumes: ReadonlyMap<string, Volume>
    readonly storeIndex: number
    readonly confirmed: boolean
  }
}

export class NodeVolumes implements VolumeAccess {
  readonly #components: NodeVolumesComponents
  readonly #jobs: VolumeJobs
  readonly #sizes: VolumeSizes
  readonly #disk: ReconcileLoop
  readonly #reports: ReconcileLoop
  readonly #measures: ReconcileLoop
  readonly #diskFaults: Bulkhead
  readonly #reportFaults: Bulkhead
  /** The volumes of tasks that are starting. */
  readonly #holds = new Set<readonly Volume[]>()
  /** The last failure to lock a volume, by its name. */
  readonly #unlocked = new Map<string, { readonly operationId: string; readonly reason: string }>()
  /** For volumes that this node was to create, by id: the error, or `foreign`. */
  readonly #uncreated = new Map<string, Error | 'foreign'>()
  /** Whether a container belongs to a task, by its id. */
  #isTask = new Map<string, boolean>()
  #change = Promise.withResolvers<undefined>()
  #retry: Timer | undefined
  #unsubscribe: (() => void) | undefined

  constructor(components: NodeVolumesComponents) {
    this.#components = components
    this.#jobs = new VolumeJobs({ ...components, changed: () => this.kick() })
    this.#sizes = new VolumeSizes(components.disk, components.clock)
    this.#diskFaults = new Bulkhead(components, { part: 'update of volumes', retry: () => this.#disk.kick() })
    this.#reportFaults = new Bulkhead(components, { part: 'report of volumes', retry: () => this.#reports.kick() })
    const loop = (part: string, failed: string, round: (signal: AbortSignal) => Promise<void>): ReconcileLoop =>
      new ReconcileLoop(components, { part, failed, round })
    this.#disk = loop('update of volumes', "cannot update the node's volumes; retrying", () => this.#reconcile())
    this.#reports = loop('report of volumes', "cannot report the node's volumes; retrying", (signal) =>
      this.#report(signal),
    )
    this.#measures = loop('measuring of volumes', "cannot measure the node's volumes", async (signal) => {
      if (await this.#sizes.measure(signal)) this.#disk.kick()
    })
  }

  start(): void {
    const { disk } = this.#components
    this.#unsubscribe ??= disk.onChange((name) => {
      this.#sizes.noteMounts([disk.find(name) ?? []].flat())
      this.kick()
    })
    this.#disk.kick()
    this.#measures.kick()
  }

  async stop(): Promise<void> {
    this.#unsubscribe?.()
    await Promise.all([this.#disk.stop(), this.#reports.stop(), this.#measures.stop()])
    this.#retry?.clear()
    this.#diskFaults.clear()
    this.#reportFaults.clear()
    await this.#jobs.stop()
  }

  /** Gives locked volumes back to the node's own containers. Call this when the node has left the cluster. */
  async leave(): Promise<void> {
    await this.stop()
    const { disk } = this.#components
    disk.protect([])
    for (const { name, lock } of disk.live()) if (lock !== undefined) await disk.lock(name, undefined)
  }

  /** Call this when the assigned volumes, or the volumes of a task, have changed. */
  kick(): void {
    this.#disk.kick()
    this.#announceChange()
  }

  usable({ volumeIds }: Task): readonly Volume[] | undefined {
    const { nodeId, disk } = this.#components
    const { volumes: assigned, confirmed } = this.#components.assigned()
    // If the disk was set back, so were the stored assignments.
    if (!confirmed && volumeIds.length > 0) return undefined
    for (const id of volumeIds) {
      const failure = this.#uncreated.get(id)
      if (failure instanceof Error) throw failure
    }
    const volumes = volumeIds.flatMap((id) => assigned.get(id) ?? [])
    const areUsable = volumes.every((volume) => isUsable(nodeId, volume, disk.find(volume.name)))
    return volumes.length === volumeIds.length && areUsable ? volumes : undefined
  }

  isArriving({ volumeIds }: Task): boolean {
    const { volumes } = this.#components.assigned()
    return volumeIds.some((id) => volumes.get(id)?.operation?.nodeId === this.#components.nodeId)
  }

  changed(): Promise<void> {
    return this.#change.promise
  }

  hold(volumes: readonly Volume[]): Disposable {
    this.#holds.add(volumes)
    return {
      [Symbol.dispose]: () => {
        this.#holds.delete(volumes)
        if (volumes.length > 0) this.#disk.kick()
      },
    }
  }

  async beforeStart(task: Task, volumes: readonly Volume[], signal: AbortSignal): Promise<void> {
    for (const extension of this.#components.extensions()) await extension.beforeStart?.(task, volumes, signal)
  }

  #announceChange(): void {
    this.#change.resolve(undefined)
    this.#change = Promise.withResolvers()
  }

  /** Returns undefined until a manager has sent the assignments. */
  #view(pass: Pass): VolumeView | undefined {
    const { nodeId, disk } = this.#components
    const { volumes, storeIndex, confirmed } = this.#components.assigned()
    if (!confirmed) return undefined
    return {
      nodeId,
      storeIndex,
      assigned: [...volumes.values()],
      live: new Map(disk.live().map((volume) => [volume.name, volume])),
      staged: disk.staged(),
      removed: disk.removed(),
      isUnknown: ({ name, dataId }) => disk.isQuarantined(name) || disk.isQuarantined(dataId),
      fingerprint: (volume) => this.#sizes.fingerprint(volume),
      attempt: (volume, work) => pass.attempt(this.#toFaultObject(volume), work),
      isInUse: ({ name, isMounted }) =>
        isMounted || this.#holds.values().some((held) => held.some((volume) => volume.name === name)),
    }
  }

  /** Data that the cluster does not know appears under its name or its data id. */
  #toFaultObject(subject: Volume | LiveVolume | DiskStep): FaultObject {
    if ('id' in subject) return { type: 'volume', id: subject.id }
    if ('volume' in subject) return { type: 'volume', id: subject.volume.id }
    const key = 'name' in subject ? subject.name : subject.dataId
    const { volumes } = this.#components.assigned()
    return {
      type: 'volume',
      id: volumes.values().find(({ name, dataId }) => name === key || dataId === key)?.id ?? key,
    }
  }

  /**
   * Takes one step at a time, because the assignments may change during each. A step that fails does not stop others.
   */
  async #reconcile(): Promise<void> {
    const { disk } = this.#components
    const errors: unknown[] = []
    const assigned = [...this.#components.assigned().volumes.values()]
    const inUse = assigned.filter(({ needed, operation }) => needed || operation !== undefined)
    disk.protect(inUse.map(({ name, dataId }) => ({ name, dataId })))
    await disk.identify().catch((error: unknown) => errors.push(error))
    const tried = new Set<string>()
    const pass = this.#diskFaults.beginPass()
    for (let view = this.#view(pass); view !== undefined; view = this.#view(pass)) {
      this.#jobs.follow(view.assigned)
      const { staged } = view
      const isBusy = (step: DiskStep): boolean =>
        step.type === 'discard' && staged.some((each) => each.dataId === step.dataId && this.#jobs.isWriting(each))
      const step = planDisk(view).find((each) => !tried.has(JSON.stringify(each)) && !isBusy(each))
      if (step === undefined) break
      tried.add(JSON.stringify(step))
      await this.#apply(step).catch((error: unknown) => {
        if (isBug(error)) pass.fail(this.#toFaultObject(step), error)
        else errors.push(error)
      })
      this.#announceChange()
      // A task starts when its volume is reported. It must not wait for a hundred other volumes.
      this.#reports.kick()
    }
    pass.end()
    const { volumes } = this.#components.assigned()
    for (const id of this.#uncreated.keys()) if (volumes.get(id)?.dataId !== '') this.#uncreated.delete(id)
    this.#reports.kick()
    if (errors.length > 0) throw errors[0]
  }

  async #apply(step: DiskStep): Promise<void> {
    const { disk } = this.#components
    switch (step.type) {
      case 'create':
        return this.#create(step.volume)
      case 'remove':
        return disk.remove(step.name)
      case 'lock':
        return this.#lock(step)
      case 'advance':
        return disk.advance(step.name, step.fingerprint)
      case 'retire':
        return disk.retire(step.name, step.keepAs)
      case 'install':
        return disk.install(step.dataId)
      case 'discard':
        return disk.discard(step.dataId)
      case 'forget':
        return disk.forgetRemoved(step.dataId)
    }
  }

  async #lock({ name, lock }: Extract<DiskStep, { type: 'lock' }>): Promise<void> {
    try {
      await this.#components.disk.lock(name, lock)
      this.#unlocked.delete(name)
    } catch (error) {
      // A container that has mounted the volume just now is stopped too.
      if (lock !== undefined && !hasCode(error, 'volume-in-use'))
        this.#unlocked.set(name, {
          operationId: lock.operationId,
          reason: `cannot lock volume ${name}: ${messageOf(error)}`,
        })
      throw error
    }
  }

  async #create(volume: Volume): Promise<void> {
    const { id, name, labels, driver = { name: 'local', options: {} } } = volume
    const { disk } = this.#components
    try {
      await this.#maybeAdopt(volume)
      await disk.create({ name, labels, driver })
      if (disk.find(name) === undefined) this.#uncreated.set(id, 'foreign')
      else this.#uncreated.delete(id)
    } catch (error) {
      this.#uncreated.set(id, new Error(`cannot create volume ${name}: ${messageOf(error)}`, { cause: error }))
      throw error
    }
  }

  async #maybeAdopt({ name, labels, adoption }: Volume): Promise<void> {
    if (adoption === undefined) return
    const { containerId, path } = adoption
    if (await this.#components.nameVolume(containerId, { path, name, labels })) return
    this.#components.logger.warn({ volume: name, container: containerId }, 'no anonymous volume is left to adopt')
  }

  async #report(signal: AbortSignal): Promise<void> {
    const foreignIds = await this.#findForeignContainers()
    const pass = this.#reportFaults.beginPass()
    const view = this.#view(pass)
    if (view === undefined) return
    const facts = {
      sizeOf: (volume: LiveVolume) => this.#sizes.of(volume),
      hasContainers: ({ referrers }: LiveVolume) => referrers.some((id) => foreignIds.has(id)),
      isForeign: ({ id }: Volume) => this.#uncreated.get(id) === 'foreign',
      lockFailure: ({ name }: LiveVolume, operationId: string) => {
        const failure = this.#unlocked.get(name)
        return failure?.operationId === operationId ? failure.reason : ''
      },
    }
    const operations = [...listLocked(view, facts), ...this.#jobs.reports(view.assigned)]
    const all = {
      operations,
      absent: listAbsent(view, facts),
      found: listFound(view, facts),
      storeIndex: view.storeIndex,
    }
    pass.end()
    const { clock, logger } = this.#components
    try {
      for (const report of split(all)) await this.#components.report(report, signal)
    } catch (error) {
      // This is normal without a leader.
      logger.debug({ error: messageOf(error) }, "cannot report the node's volumes")
      this.#retry?.clear()
      if (view.assigned.length > 0 && !signal.aborted)
        this.#retry = clock.after(REPORT_RETRY_MS, () => this.#reports.kick())
    }
  }

  /**
   * Returns the containers that have a volume, and belong to no task. A quarantined one may be such a container, so
   * its volumes stay on this node until its record can be read.
   */
  async #findForeignContainers(): Promise<ReadonlySet<string>> {
    const known = new Map<string, boolean>()
    const foreignIds = new Set<string>()
    for (const id of new Set(this.#components.disk.live().flatMap(({ referrers }) => referrers))) {
      try {
        const isTask = this.#isTask.get(id) ?? (await this.#components.isTaskContainer(id))
        if (isTask !== undefined) known.set(id, isTask)
        if (isTask === false) foreignIds.add(id)
      } catch (error) {
        if (!hasCode(error, 'record-quarantined')) throw error
        foreignIds.add(id)
      }
    }
    this.#isTask = known
    return foreignIds
  }
}

/** Returns reports within the leader's limit; none if there is nothing to say. */
function split({ operations, absent, found, storeIndex }: Omit<VolumeReport, 'points'>): readonly VolumeReport[] {
  const size = Math.floor(MAX_REPORT_ITEMS / 3)
  const count = Math.ceil(Math.max(operations.length, absent.length, found.length) / size)
  return Array.from({ length: count }, (_, index) => {
    const part = <T>(items: readonly T[]): readonly T[] => items.slice(index * size, (index + 1) * size)
    return { operations: part(operations), absent: part(absent), found: part(found), points: [], storeIndex }
  })
}
