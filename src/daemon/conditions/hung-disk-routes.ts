/** Refuses requests that would write to a hung disk. A single such request could block the whole API. */
import type { ApiRoute } from '../../api/route.ts'
import { endsWithin, type Clock } from '../../shared/base/clock.ts'
import { untilDiskResponds } from '../../shared/base/disk-gate.ts'
import { unavailable } from '../../shared/base/errors.ts'
import { CONDITIONS } from '../../shared/causes/conditions.ts'
import type { NodeProbes } from './node-probes.ts'

const POLL_MS = 1_000
/** The objects that a node stores itself. The manager's process writes the others. */
const LOCAL_OBJECTS = /^\/(containers|images|commit|build|volumes|networks|plugins)\b|\{tree\}/
const NEEDS_NO_DISK = /\/(kill|stop|pause|unpause|wait|attach|resize|exec)$/

interface Components {
  readonly clock: Clock
  readonly dataRoot: string
  readonly probes: Pick<NodeProbes, 'isDiskHung'>
}

/** Makes a route that writes to the data root wait for a slow disk, and fail with `disk-hung` for a hung one. */
export function guardAgainstHungDisk({ clock, dataRoot, probes }: Components, route: ApiRoute): ApiRoute {
  const { method, path } = route
  if (['GET', 'HEAD'].includes(method) || !LOCAL_OBJECTS.test(path) || NEEDS_NO_DISK.test(path)) return route
  return {
    ...route,
    async handle(context) {
      const response = untilDiskResponds(dataRoot)
      while (!(await endsWithin(clock, POLL_MS, response)))
        if (probes.isDiskHung) throw unavailable('disk-hung', `this node ${CONDITIONS['disk-hung'].text}: ${dataRoot}`)
      await route.handle(context)
    },
  }
}
