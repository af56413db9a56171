/** Applies a delegated stack's setting `workersOnly` to the services that it already has. */
import { NodeRole, type Service, type StoredUser } from '../../../../proto/gen/objects.ts'
import { findAdminsAccess, withConstraintOf } from '../../../shared/access/index.ts'
import { nextSpecVersion } from '../../facts/service-state.ts'
import { writeService } from '../../task-rules/service-versions.ts'
import { listOwned } from '../../facts/stack-index.ts'
import { updateEach, type WriteView } from '../../store/index.ts'
import type { ControlParts } from '../parts.ts'

/** Does nothing in a cluster without workers, where the tasks would only stop. A second call finishes a failed one. */
export async function moveOffManagers({ store, clock }: ControlParts, stack: string): Promise<void> {
  const account = store.view((view) => findAdminsAccess(view, stack)?.user)
  if (account?.spec?.workersOnly !== true) return
  const ids = store.view((view) => {
    if ([...view.list('node')].every(({ role }) => role === NodeRole.MANAGER)) return []
    return listOwned(view, 'service', stack).map(({ id }) => id)
  })
  const write = (view: WriteView, id: string): void => {
    const service = view.get('service', id)
    if (service !== undefined) constrain(view, account, service, clock.wallMs())
  }
  await updateEach(store, ids, write)
}

/** Unlike an update, this runs no job again. It also changes the previous spec, to which a failed update returns. */
function constrain(view: WriteView, account: StoredUser, service: Service, atMs: number): void {
  const [spec, previousSpec] = [service.spec, service.previousSpec].map(
    (each) => each && withConstraintOf(account, each),
  )
  if (spec === service.spec) return
  const specVersion = nextSpecVersion(service, view.index)
  const cause = 'kept off the managers, with the other services of its stack'
  writeService(view, { ...service, spec, previousSpec, specVersion }, { cause, atMs })
}
