/** The routes `/stacks/{name}/containment` (Essaim only). */
import type { ControlClient } from '../../control-client.ts'
import { ownRoute } from '../../own-route.ts'
import type { ApiRoute } from '../../route.ts'
import { checkStackName, readReply } from '../stacks/releases.ts'

export function containmentRoutes({ control }: { readonly control: ControlClient }): readonly ApiRoute[] {
  return [
    ownRoute('GET /stacks/{name}/containment', ({ params, signal }) =>
      readReply(control.getStackContainment({ stack: params.name, contained: false }, signal)),
    ),
    ownRoute('POST /stacks/{name}/containment', ({ params, body, signal }) => {
      checkStackName(params.name)
      return readReply(control.setStackContainment({ stack: params.name, contained: body.Contained }, signal))
    }),
  ]
}
