/** Makes a restore point of each volume that has snapshots and has changed. */
import { PointKind, type Volume } from '../../../proto/gen/objects.ts'
import { hasCode } from '../../shared/base/errors.ts'
import { newLocalId } from '../../shared/base/ids.ts'
import { REPLICATED } from '../../shared/replication/index.ts'
import { requireVolume, toWanted } from '../backup/capture.ts'
import { PointCapture } from './capture.ts'
import type { PointComponents } from './contract.ts'
import type { PointSpace } from './space.ts'
import type { PointStore } from './store.ts'

/** Only a task with several volumes pauses. If its disk is this busy, the point is left out. */
const MAX_PAUSE_MS = 5_000
/** These pass by themselves, or `essaim status` reports them. */
const EXPECTED_ERRORS = ['no-space', 'volume-changed', 'pause-too-long']

export async function takePeriodicPoints(
  components: PointComponents,
  { store, space }: { readonly store: PointStore; readonly space: PointSpace },
  signal: AbortSignal,
): Promise<void> {
  const { assigned, nodeId, snapshots, disk, logger } = components
  const volumes = assigned()
    .filter((volume) => volume.nodeId === nodeId() && volume.driver?.name === REPLICATED)
    .filter(({ origin, needed }) => origin?.periodic === true && needed)
  if (volumes.length === 0) return
  await snapshots.sync()
  const earlier = store.list().filter(({ kind }) => kind === PointKind.PERIODIC)
  for (const group of groupBySlot(volumes)) {
    try {
      const marks = group.map((volume) => snapshots.readChangeMark(requireVolume(disk, toWanted(volume))))
      const changeMark = marks.sort().join()
      const hasPoint = ({ id }: Volume): boolean =>
        earlier.some(({ volume, data }) => volume.id === id && data.point?.changeMark === changeMark)
      if (group.every(hasPoint)) continue
      await using capture = new PointCapture(components, space)
      for (const volume of group) await capture.prepare(volume, Infinity, signal)
      await capture.take(group, { id: newLocalId().slice(0, 12), changeMark }, { maxPauseMs: MAX_PAUSE_MS, signal })
    } catch (error) {
      signal.throwIfAborted()
      const level = EXPECTED_ERRORS.some((code) => hasCode(error, code)) ? 'debug' : 'warn'
      logger[level]({ volumes: group.map(({ name }) => name), error }, 'cannot make a restore point')
    }
  }
}

/** A database may have its tables and its log in two volumes. So those that one slot claims are captured together. */
export function groupBySlot(volumes: readonly Volume[]): readonly (readonly Volume[])[] {
  const listSlots = ({ claims }: Volume): readonly string[] =>
    claims.flatMap(({ serviceName, slots }) => slots.map((slot) => `${serviceName}.${slot}`))
  let groups: (readonly Volume[])[] = []
  for (const volume of volumes) {
    const own = new Set(listSlots(volume))
    const joined = groups.filter((group) => group.flatMap(listSlots).some((slot) => own.has(slot)))
    groups = [...groups.filter((group) => !joined.includes(group)), [...joined.flat(), volume]]
  }
  return groups
}
