/**
 * Lets a stack correct the `driver_opts` of its local volumes. Pure.
 *
 * Such a volume has no files of its own, but only says what to mount. So other options delete nothing, and each
 * container gets the device that its own mount names, as with a bind mount. No node then keeps a corrected mistake.
 *
 * A volume without options does have files of its own. The caller may apply its correction only while it is empty.
 */
import { isDeepStrictEqual } from 'node:util'
import { STACK_LABEL } from '../../shared/base/stack-labels.ts'
import type { VolumeDeclaration } from './contract.ts'
import type { VolumeRecord } from './directories.ts'
import { driverOf } from './table.ts'

/** Returns the change of the volume's record that the declaration asks for, or undefined. */
export function findCorrection(
  volume: VolumeRecord,
  { Labels, DriverOpts }: VolumeDeclaration,
): Pick<VolumeRecord, 'options' | 'wasNeverMounted'> | undefined {
  const stack = volume.labels[STACK_LABEL]
  const isOwn = stack !== undefined && stack === Labels?.[STACK_LABEL]
  if (!isOwn || driverOf(volume) !== 'local') return undefined
  const options = { ...DriverOpts }
  if (volume.options === null) return Object.keys(options).length > 0 ? { options, wasNeverMounted: true } : undefined
  if (Object.keys(options).length > 0) return isDeepStrictEqual(options, volume.options) ? undefined : { options }
  // As in Docker, a mount without options accepts any device. An empty directory must not replace one that has data.
  return volume.wasNeverMounted ? { options: null, wasNeverMounted: undefined } : undefined
}
