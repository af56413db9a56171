/** Refuses a release whose routes would take requests from another stack. */
import { isDeepStrictEqual } from 'node:util'
import { Service } from '../../../../../proto/gen/objects.ts'
import { maySee } from '../../../../shared/access/index.ts'
import { failedPrecondition } from '../../../../shared/base/errors.ts'
import { wantsRoutes } from '../../../../shared/http-routes/index.ts'
import type { RouteConflict } from '../../../../shared/problems/index.ts'
import { findRouteConflicts, SHARED_ROUTE_LABEL } from '../../../route-conflicts.ts'
import { defineSelection, type ReadView } from '../../../store/index.ts'
import { contentOf, findService, isDrivenByLeader } from '../model/records.ts'
import { actorOf, type Writer } from '../model/writes.ts'

const keyOf = ({ services }: RouteConflict): string => services.map(({ name, rule }) => `${name} ${rule}`).join()

/**
 * Records the current route conflicts. They cause only warnings, so that an affected stack can still be deployed.
 * @returns a function to call after the changes. It returns the warnings, or throws failed-precondition
 * `route-conflict` for a new conflict
 */
export function watchRoutes(writer: Writer): () => readonly string[] {
  const { view, stack } = writer
  const find = (): readonly RouteConflict[] => findRouteConflicts(view, listComingRoutes(view), stack)
  const known = new Set(find().map(keyOf))
  return () =>
    find().flatMap((conflict) => {
      const own = conflict.services.find((each) => each.stack === stack)
      const other = conflict.services.find((each) => each !== own)
      if (own === undefined || other === undefined || own.hasLost) return []
      const rival = maySee(actorOf(writer).user, other.stack) ? `the service ${other.name}` : 'another stack'
      const advice = `change its rule, or add the label ${SHARED_ROUTE_LABEL}=true if that is intended`
      const text = `service ${own.name} and ${rival} compete for the requests of ${own.rule}; ${advice}`
      // A deployer's route blocks an admin's release only if its host was granted by exact name.
      const isOverruled = other.hasLost || (other.confined && own.host === '')
      const grant = `; or take the host from that stack, with "essaim stack revoke ${other.stack} --domain ${other.host}"`
      const remedy = other.confined && writer.deployerId === '' ? grant : ''
      if (!isOverruled && !known.has(keyOf(conflict))) throw failedPrecondition('route-conflict', text + remedy)
      return other.hasLost ? `service ${own.name} takes ${other.host} from ${rival}` : text
    })
}

const listDrivenByLeader = defineSelection('release', isDrivenByLeader)

/** Returns the versions of routed services that releases in progress have yet to write, or may roll back to. */
function listComingRoutes(view: ReadView): readonly Service[] {
  return listDrivenByLeader(view).flatMap((release) =>
    contentOf(view, release).services.flatMap(({ name, spec, before }) => {
      const current = findService(view, release.stack, name)?.spec?.annotations
      return [before, spec]
        .filter(
          (each) => wantsRoutes(each?.annotations?.labels ?? {}) && !isDeepStrictEqual(each?.annotations, current),
        )
        .map((each, index) => ({ ...Service.create({ id: `${name} ${index}` }), spec: each }))
    }),
  )
}
