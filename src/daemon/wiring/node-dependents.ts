/** Serves the list of what depends on a machine, which a drain shows. */
import { ownRoute } from '../../api/own-route.ts'
import type { DependentsDeps } from '../status/node-dependents.ts'
import type { NodePart } from '../node-part.ts'

export function createDependentsPart(deps: DependentsDeps): NodePart {
  const route = ownRoute('GET /nodes/{id}/dependents', async (ctx) => {
    const { listDependents } = await import('../status/node-dependents.ts')
    return await listDependents(ctx, deps)
  })
  return { routes: [route] }
}
