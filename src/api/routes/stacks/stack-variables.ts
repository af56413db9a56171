/** The routes `/stacks/{name}/variables` (Essaim only). */
import { stackOfVariables } from '../../../shared/api-types/git.ts'
import type { ControlClient } from '../../control-client.ts'
import type { ApiRoute } from '../../route.ts'
import { ownRoute } from '../../own-route.ts'

export function stackVariableRoutes({ control }: { readonly control: ControlClient }): readonly ApiRoute[] {
  return [
    ownRoute('GET /stacks/{name}/variables', async ({ params, signal }) => {
      const { values } = await control.getStackVariables({ stack: params.name, set: {}, remove: [] }, signal)
      // Read this last: a stack that is admin-only now has no values of deployers that an admin has not accepted.
      const account = await control.getStackAccount({ reference: stackOfVariables(params.name) }, signal)
      return { Variables: values, ...(account.delegated === true && { Delegated: true }) }
    }),
    ownRoute('POST /stacks/{name}/variables', async ({ params, body, signal }) => {
      await control.updateStackVariables({ stack: params.name, set: body.Set ?? {}, remove: body.Remove ?? [] }, signal)
    }),
  ]
}
