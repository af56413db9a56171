/** Lists what users have stopped. A stop is intended, so it is no problem and sends no alert. */
import type { Service, Task } from '../../../proto/gen/objects.ts'
import type { ProblemList } from '../../../proto/gen/status.ts'
import { findStopOrder, toSlotKey } from '../service-spec/stops.ts'
import type { CheckedService, StatusFacts } from './facts.ts'
import { toServiceSubject } from './finding.ts'

const isInStoppedSlot = (service: Service, task: Task): boolean => findStopOrder(service, toSlotKey(task)) !== undefined

export function withoutStoppedSlots(checked: CheckedService): CheckedService {
  const { service, slots } = checked
  if (service.stop === undefined) return checked
  return { ...checked, slots: slots.filter((tasks) => !tasks.some((task) => isInStoppedSlot(service, task))) }
}

export function listStoppedServices({ services }: Pick<StatusFacts, 'services'>): ProblemList['stopped'] {
  return services
    .filter(({ service }) => service.stop !== undefined)
    .map(({ service, slots }) => {
      const { name, stack } = toServiceSubject(service)
      const stopped = slots.flatMap(([task]) => (task && isInStoppedSlot(service, task) ? toSlotKey(task) : []))
      const replicas = stopped.length < slots.length ? stopped.map((key) => `${name}.${key}`) : []
      return { name, stack, replicas }
    })
}
