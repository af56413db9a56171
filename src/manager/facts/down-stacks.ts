/** Recognises a stack after `down`. It keeps its ports and domains, so that nobody takes them before the next `up`. */
import { TaskState, type Service } from '../../../proto/gen/objects.ts'
import { stackOf } from '../../shared/base/stack-labels.ts'
import { staysStopped } from '../../shared/service-spec/stops.ts'
import { listServices } from './stack-index.ts'
import type { ReadView } from '../store/contract.ts'

/** Returns the name of the service's stack if the service is down, and nothing else runs in that stack. */
export function findDownStack(view: ReadView, service: Service | undefined): string | undefined {
  if (service?.stop?.isDown !== true || !staysStopped(service)) return undefined
  const stack = stackOf(service.spec?.annotations?.labels)
  const runs = (each: Service): boolean =>
    !staysStopped(each) &&
    [...view.tasks({ serviceId: each.id })].some(({ status }) => status?.state === TaskState.RUNNING)
  return listServices(view, stack).some(runs) ? undefined : stack
}
