/** The routes `/stacks/{name}/variables` (Essaim only). */
import type { ControlClient } from '../control-client.ts'
import type { ApiRoute } from '../route.ts'
import { ownRoute } from '../own-route.ts'

export function stackVariableRoutes({ control }: { readonly control: ControlClient }): readonly ApiRoute[] {
  return [
    ownRoute('GET /stacks/{name}/variables', async ({ params, signal }) => {
      const { values, changedByDeployers } = await control.getStackVariables(
        { stack: params.name, set: {}, remove: [] },
        signal,
      )
      return { Variables: values, ...(changedByDeployers.length > 0 && { Unconfirmed: changedByDeployers }) }
    }),
    ownRoute('POST /stacks/{name}/variables', async ({ params, body, signal }) => {
      await control.updateStackVariables({ stack: params.name, set: body.Set ?? {}, remove: body.Remove ?? [] }, signal)
    }),
  ]
}
