/** Describes a service to a node that runs a temporary container of it, for a restore or a test. Pure. */
import type { DumpReader } from '../../../proto/gen/backup.ts'
import { Task, type Volume } from '../../../proto/gen/objects.ts'
import { findTaskContainment } from '../../shared/access/index.ts'
import { withReplicaHostname } from '../identity/index.ts'
import { containerOf } from '../facts/service-state.ts'
import type { ReadView } from '../store/index.ts'
import type { MountingService } from './coverage.ts'

/**
 * @param ids replace a task's ids in templates
 * @param volume identifies the replica whose hostname the reader gets
 */
export function toReader(
  view: ReadView,
  { service, slots, policy }: MountingService,
  ids: Pick<Task, 'id' | 'nodeId'>,
  volume: Volume | undefined,
): DumpReader {
  const { secrets = [], configs = [] } = containerOf(service.spec) ?? {}
  const spec = withReplicaHostname(view, service, volume)
  const serviceAnnotations = service.spec?.annotations
  const containment = findTaskContainment(view, service.spec)
  return {
    task: {
      ...Task.create(),
      ...ids,
      spec,
      serviceAnnotations,
      containment,
      serviceId: service.id,
      slot: slots[0] ?? 0,
    },
    secrets: secrets.flatMap(({ objectId }) => view.get('secret', objectId) ?? []),
    configs: configs.flatMap(({ objectId }) => view.get('config', objectId) ?? []),
    command: policy.dump?.restore ?? '',
    mountTarget: policy.dump?.mount.target ?? '',
  }
}
