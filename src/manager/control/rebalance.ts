/** Tells users when `rebalance` cannot move the tasks of their service. */
import type { Service } from '../../../proto/gen/objects.ts'
import { nameOf } from '../../shared/service-spec/lookups.ts'
import { badField } from '../../shared/validation/bad-field.ts'
import type { ReadView } from '../store/index.ts'
import { explainIdleRebalance } from '../task-rules/movable.ts'

function describeIdleRebalance(view: ReadView, service: Service): string | undefined {
  const reason = service.spec?.rebalance === true ? explainIdleRebalance(view, service) : undefined
  return reason && `${nameOf(service)}: --rebalance moves none of its tasks, because ${reason}`
}

/** For a command that asks for `rebalance`. @throws invalid-argument `bad-spec` */
export function refuseIdleRebalance(view: ReadView, service: Service): void {
  const message = describeIdleRebalance(view, service)
  if (message !== undefined) throw badField('Rebalance', message)
}

/** For a release, and for an update that has another purpose, such as adding a volume. */
export function warnOfIdleRebalance(view: ReadView, old: Service, next: Service): readonly string[] {
  const message = describeIdleRebalance(view, next)
  return message === undefined || message === describeIdleRebalance(view, old) ? [] : [message]
}
