/** The variables for a stack's Compose files. */
import * as z from 'zod/mini'
import { TEXT_MAP, TEXTS, type Infer, type RouteTable } from './declaration.ts'

export const StackVariablesBody = z.object({
  Variables: TEXT_MAP,
  /** The names that a deployer has set or removed, and no admin since. Missing if there are none. */
  Unconfirmed: z.optional(TEXTS),
  /** Comes with `Unconfirmed`. A release that is made from these values sends it back as `VariablesVersion`. */
  Version: z.optional(z.int()),
})
export type StackVariablesBody = Infer<typeof StackVariablesBody>

/** Other variables stay as they are. */
export const StackVariablesUpdate = z.strictObject({
  Set: z.optional(TEXT_MAP),
  Remove: z.optional(TEXTS),
})
export type StackVariablesUpdate = Infer<typeof StackVariablesUpdate>

export const STACK_VARIABLE_ROUTES = {
  /** Returns the variables of a stack, with their values. */
  'GET /stacks/{name}/variables': { role: 'deployer', reply: StackVariablesBody },
  /** Sets and removes variables of a stack. */
  'POST /stacks/{name}/variables': { role: 'deployer', body: StackVariablesUpdate, status: 204 },
} satisfies RouteTable
