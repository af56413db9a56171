/** Validates the mounts of a service that name the driver `replicated`. */
import { MountType, type Driver, type ServiceSpec } from '../../../proto/gen/objects.ts'
import { messageOf } from '../base/errors.ts'
import { parseOptions } from '../replication/options.ts'
import { REPLICATED } from '../volumes/drivers.ts'
import { badField } from './bad-field.ts'

const FIELD = 'TaskTemplate.ContainerSpec.Mounts'

/** @throws invalid-argument `bad-spec` */
export function validateReplicatedMounts({ task, mode }: ServiceSpec): void {
  if (task?.runtime?.$case !== 'container') return
  for (const { type, source, volume } of task.runtime.value.mounts) {
    if (type !== MountType.VOLUME || volume?.driverName !== REPLICATED) continue
    if (source === '') throw badField(FIELD, 'a replicated volume needs a name')
    if (mode?.mode?.$case === 'global' || mode?.mode?.$case === 'globalJob')
      throw badField(
        FIELD,
        `a global service cannot use the replicated volume ${source}, which is on one node at a time`,
      )
    validateReplicatedOptions(source, volume.driverOptions)
  }
}

/** @throws invalid-argument `bad-spec` */
export function validateReplicatedOptions(volumeName: string, options: Driver['options']): void {
  try {
    parseOptions(options)
  } catch (error) {
    throw badField(FIELD, `volume ${volumeName}: ${messageOf(error)}`)
  }
}
