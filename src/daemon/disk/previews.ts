/**
 * Takes the disk space of previews back when it is short. All of them stop, because nobody can tell in time which one
 * is writing, and an open, deleted file cannot be found at all.
 */
import type { Task } from '../../../proto/gen/objects.ts'
import { placeOf } from '../../data/points/space.ts'
import type { ContainerEngine } from '../../engine/index.ts'
import { measureFreed, type Volumes } from '../../runtime/volume/index.ts'
import { DISK_LIMITS, findLack, type Space } from '../../shared/base/disk-limits.ts'
import { attemptEach } from '../../shared/base/each.ts'
import { ignoreClass, resourceExhausted } from '../../shared/base/errors.ts'
import { ownerOf } from '../../shared/base/stack-labels.ts'
import type { DiskCleanup } from '../../shared/disk/contract.ts'
import { findScarceUnit, listSignificant, PLACES, type Place } from '../../shared/disk/plan.ts'
import type { FeatureContext } from '../../worker/features/contract.ts'
import type { Basics, NodePart } from '../node-part.ts'

/** Previews stay stopped for at least this long, because one of them may fill the disk again as soon as it starts. */
const PAUSE_MS = 60_000

interface Needs {
  readonly engine: Pick<ContainerEngine, 'list' | 'remove'>
  readonly volumes: Pick<Volumes, 'cluster'>
  readonly collection: DiskCleanup
  /** Resolves when the space of deleted replicated volumes is free. */
  readonly settlePool: () => Promise<void>
}

export function createPreviewGuard({ clock }: Pick<Basics, 'clock'>, needs: Needs): NodePart {
  let worker: FeatureContext | undefined
  const guard = new PreviewGuard({ ...needs, clock, assigned: () => worker?.assigned() })
  const { collection } = needs
  for (const place of PLACES) collection.register('previews', { deleteOne: () => guard.stopAll(place) }, place)
  for (const place of ['disk', 'pool'] as const)
    collection.register(
      'previews',
      { deleteOne: ({ space }) => guard.deleteVolumes(place, space), raisesAlert: true },
      place,
    )
  return {
    workerFeature(context) {
      worker = context
      return {
        received(frame) {
          if (frame.$case === 'mayKill') guard.isEnabled = frame.value
        },
      }
    },
    volumeExtension: { beforeStart: async (task) => guard.beforeStart(task) },
  }
}

type Components = Needs & Pick<Basics, 'clock'> & Pick<FeatureContext, 'assigned'>

class PreviewGuard {
  /** The setting `--pressure-relief`. It is off during an upgrade. */
  isEnabled = false
  readonly #components: Components
  /** When previews were last stopped for each place, on the monotonic clock. */
  readonly #stoppedMs = new Map<Place, number>()

  constructor(components: Components) {
    this.#components = components
  }

  /** Removes the containers of previews with their writable layers. A grace period would be enough to fill the disk. */
  async stopAll(place: Place): Promise<string | false> {
    const { engine, clock, assigned } = this.#components
    const tasks = [...(assigned()?.tasks.values() ?? [])].filter((task) => this.#writesTo(task, place))
    if (tasks.length === 0) return false
    this.#stoppedMs.set(place, clock.monotonicMs())
    const serviceIds = new Set(tasks.map(({ serviceId }) => serviceId))
    const containers = (await engine.list({ all: true, size: false, filters: new Map() })).filter(({ Labels }) =>
      serviceIds.has(Labels['com.docker.swarm.service.id'] ?? ''),
    )
    const removals = containers.map(({ Id }) =>
      engine.remove(Id, { force: true, volumes: true }).then(() => true, ignoreClass('not-found', 'conflict')),
    )
    const stacks = new Set(tasks.map(({ serviceAnnotations }) => ownerOf(serviceAnnotations?.labels)))
    return (await Promise.all(removals)).includes(true) && `the containers of ${[...stacks].join(', ')}`
  }

  /** Deletes the volumes of the preview that takes most. They go together, because a part of them is of no use. */
  async deleteVolumes(place: Place, space: Space): Promise<string | false> {
    const { volumes, assigned, settlePool } = this.#components
    const ofPreviews = [...(assigned()?.volumes.values() ?? [])]
      .filter(({ origin, operation }) => this.isEnabled && origin?.disposable === true && operation === undefined)
      .flatMap(({ dataId }) => volumes.cluster.live().find((live) => live.dataId === dataId) ?? [])
    const previews = []
    for (const [stack, own] of Map.groupBy(ofPreviews, ({ labels }) => ownerOf(labels))) {
      if (own.some(({ isMounted }) => isMounted)) continue
      const paths = own.filter(({ driver }) => placeOf(driver.name) === place).map(({ path }) => path)
      // A directory that cannot be measured may hold the whole disk.
      const amounts = await measureFreed(paths, space.totalBytes)
      const sum = (unit: 'bytes' | 'files'): number => amounts.reduce((total, amount) => total + amount[unit], 0)
      previews.push({ stack, own, bytes: sum('bytes'), files: sum('files') })
    }
    const unit = findScarceUnit(space)
    const [largest] = listSignificant(previews, space).toSorted((a, b) => b[unit] - a[unit])
    if (largest === undefined) return false
    await attemptEach(largest.own, ({ name }) => volumes.cluster.remove(name))
    if (place === 'pool') await settlePool()
    return `the volumes of the preview ${largest.stack}`
  }

  /** @throws resource-exhausted `no-space` for the task of a preview, while space is short or was short just now */
  beforeStart(task: Task): void {
    const { clock, collection } = this.#components
    const isShort = (place: Place): boolean =>
      clock.monotonicMs() - (this.#stoppedMs.get(place) ?? -Infinity) < PAUSE_MS ||
      findLack(collection.measure(place), DISK_LIMITS.short) !== undefined
    if (!PLACES.some((place) => this.#writesTo(task, place) && isShort(place))) return
    throw resourceExhausted(
      'no-space',
      'preview stopped: its node has run short of disk space; it starts again when there is room',
    )
  }

  /** Returns true if the task belongs to a preview that may be stopped for this place. */
  #writesTo({ isPreview, volumeIds }: Task, place: Place): boolean {
    if (!this.isEnabled || isPreview !== true) return false
    const volumes = volumeIds.flatMap((id) => this.#components.assigned()?.volumes.get(id) ?? [])
    return place === 'root' || volumes.some(({ driver }) => placeOf(driver?.name) === place)
  }
}
