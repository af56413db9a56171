/** The routes that stop, start and restart the services of a stack (Essaim only). */
import { nameOf } from '../../../shared/service-spec/lookups.ts'
import { STACK_ACTIONS } from '../../../shared/api-types/stops.ts'
import { invalidArgument } from '../../../shared/base/errors.ts'
import type { ControlClient } from '../../control-client.ts'
import { ownRoute } from '../../own-route.ts'
import type { ApiRoute } from '../../route.ts'
import { checkStackName, readReply } from './releases.ts'

export function stopRoutes({ control }: { readonly control: ControlClient }): readonly ApiRoute[] {
  return [
    ownRoute('GET /stacks/{name}/state', ({ params, signal }) => {
      checkStackName(params.name)
      return readReply(control.getStackState({ reference: params.name }, signal))
    }),
    ...STACK_ACTIONS.map((action) =>
      ownRoute(`POST /stacks/{name}/${action}`, async ({ params, body, user, signal }) => {
        checkStackName(params.name)
        if (body.Down === true && action !== 'stop')
          throw invalidArgument('bad-action', 'Down applies only to a stop', { facts: { field: 'Down' } })
        const request = {
          stack: params.name,
          services: body.Services ?? [],
          excluded: body.Exclude ?? [],
          timeoutSeconds: body.Timeout,
          skipsDependencies: body.NoDeps === true,
          isDown: body.Down === true,
          user: user ? nameOf(user) : '',
        }
        const { services, unrepeated } = await control[`${action}Stack`](request, signal)
        return { Services: services, ...(unrepeated.length > 0 && { Unrepeated: unrepeated }) }
      }),
    ),
  ]
}
