/** The routes `/stacks/{name}/variables` (Essaim only). */
import * as z from 'zod/mini'
import type { StackVariablesBody } from '../../shared/api-types/stack-variables.ts'
import { invalidArgument } from '../../shared/base/errors.ts'
import type { ControlClient } from '../control-client.ts'
import type { ApiRoute, RouteContext } from '../route.ts'
import { requiredBody } from './cluster-requests.ts'

const PATH = '/stacks/{name}/variables'
const UPDATE = z.strictObject({
  Set: z.optional(z.record(z.string(), z.string())),
  Remove: z.optional(z.array(z.string())),
})

export function stackVariableRoutes({ control }: { readonly control: ControlClient }): readonly ApiRoute[] {
  return [
    { method: 'GET', path: PATH, role: 'deployer', handle: (ctx) => list(ctx, control) },
    { method: 'POST', path: PATH, role: 'deployer', handle: (ctx) => update(ctx, control) },
  ]
}

async function list(ctx: RouteContext, control: ControlClient): Promise<void> {
  const { values } = await control.getStackVariables(
    { stack: ctx.params['name'] ?? '', set: {}, remove: [] },
    ctx.signal,
  )
  const body: StackVariablesBody = { Variables: values }
  ctx.json(200, body)
}

async function update(ctx: RouteContext, control: ControlClient): Promise<void> {
  const { data } = UPDATE.safeParse(await requiredBody(ctx))
  if (data === undefined)
    throw invalidArgument('bad-variable', 'the body may have Set, a map of strings, and Remove, a list of names')
  const { Set: set = {}, Remove: remove = [] } = data
  await control.updateStackVariables({ stack: ctx.params['name'] ?? '', set, remove }, ctx.signal)
  ctx.empty(204)
}
