/** The routes `/stacks/{name}/git` (Essaim only): see `api-types/routes/git.ts`. */
import type { ControlClient } from '../../control-client.ts'
import type { ApiRoute } from '../../route.ts'
import { ownRoute } from '../../own-route.ts'
import { checkStackName, readReply } from './releases.ts'

export function stackGitRoutes({ control }: { readonly control: ControlClient }): readonly ApiRoute[] {
  return [
    ownRoute('GET /stacks/{name}/git', ({ params, signal }) =>
      readReply(control.getStackGit({ stack: params.name, json: '' }, signal)),
    ),
    ownRoute('POST /stacks/{name}/git', ({ params, body, signal }) => {
      checkStackName(params.name)
      return readReply(control.updateStackGit({ stack: params.name, json: JSON.stringify(body) }, signal))
    }),
    ownRoute('POST /stacks/{name}/git/plan', ({ params, body, signal }) => {
      checkStackName(params.name)
      return readReply(control.planStackGit({ stack: params.name, json: JSON.stringify(body) }, signal))
    }),
    ownRoute('GET /stack-settings', ({ signal }) => readReply(control.listStackSettings({}, signal))),
    ownRoute('DELETE /stacks/{name}/git', async ({ params, signal }) => {
      await control.removeStackGit({ stack: params.name, json: '' }, signal)
    }),
  ]
}
