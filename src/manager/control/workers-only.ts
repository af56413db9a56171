/** Applies a user's setting `workersOnly` to the services that it has deployed before. */
import { NodeRole, type Service, type StoredUser } from '../../../proto/gen/objects.ts'
import { isStackAccount, keepOffManagers, mayDeploy, nameOf } from '../../shared/access/index.ts'
import { ownerOf } from '../../shared/base/stack-labels.ts'
import { nextSpecVersion } from '../service-state.ts'
import { writeService } from '../service-versions.ts'
import { batch, type WriteView } from '../store/index.ts'
import type { ControlParts } from './parts.ts'

/** Does nothing in a cluster without workers, where the tasks would only stop. A second call finishes a failed one. */
export async function moveOffManagers({ store, clock }: ControlParts, user: StoredUser): Promise<void> {
  if (user.spec?.workersOnly !== true) return
  const ids = store.view((view) => {
    if ([...view.list('node')].every(({ role }) => role === NodeRole.MANAGER)) return []
    const own = [...view.list('service')].filter(({ spec }) => mayDeploy(user, ownerOf(spec?.annotations?.labels)))
    return own.map(({ id }) => id)
  })
  const write = (view: WriteView, id: string): void => {
    const service = view.get('service', id)
    if (service !== undefined) constrain(view, user, service, clock.wallMs())
  }
  await batch(store, ids, write, { changesPerItem: 2 })
}

/** Unlike an update, this runs no job again. It also changes the previous spec, to which a failed update returns. */
function constrain(view: WriteView, user: StoredUser, service: Service, atMs: number): void {
  const [writer] = view.byName('user', service.changedBy ?? '')
  const isOfColleague = !isStackAccount(user) && writer?.spec?.role === 'deployer' && writer.spec.workersOnly !== true
  const [spec, previousSpec] = [service.spec, service.previousSpec].map((each) => each && keepOffManagers(user, each))
  if (isOfColleague || spec === service.spec) return
  const specVersion = nextSpecVersion(service, view.index)
  const cause = `kept off the managers, with the other services of ${nameOf(user)}`
  writeService(view, { ...service, spec, previousSpec, specVersion }, { cause, atMs })
}
