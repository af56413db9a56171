/** The routes `/stacks/{name}/variables` (Essaim only). */
import type { ControlClient } from '../control-client.ts'
import type { ApiRoute } from '../route.ts'
import { ownRoute } from '../own-route.ts'

export function stackVariableRoutes({ control }: { readonly control: ControlClient }): readonly ApiRoute[] {
  return [
    ownRoute('GET /stacks/{name}/variables', async ({ params, signal }) => {
      const { values, changedByDeployers, meta } = await control.getStackVariables(
        { stack: params.name, set: {}, remove: [] },
        signal,
      )
      if (changedByDeployers.length === 0) return { Variables: values }
      return { Variables: values, Unconfirmed: changedByDeployers, Version: meta?.version ?? 0 }
    }),
    ownRoute('POST /stacks/{name}/variables', async ({ params, body, signal }) => {
      await control.updateStackVariables({ stack: params.name, set: body.Set ?? {}, remove: body.Remove ?? [] }, signal)
    }),
  ]
}
