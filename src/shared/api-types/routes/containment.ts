/** Contained stacks. See docs/guides/containment.md. */
import * as z from 'zod/mini'
import { FLAG, TEXT, type Infer, type RouteTable } from './declaration.ts'

export const ServiceContainment = z.object({
  Name: TEXT,
  /** Why it keeps the host's user ids even in a contained stack, such as `is privileged`. */
  HostUse: z.optional(TEXT),
  ReachesMetadata: FLAG,
  /** Whether it reaches the ports of nodes that are not published. */
  ReachesNodePorts: FLAG,
  /** Some of its tasks were made with other settings, and must be replaced. */
  Outdated: FLAG,
})
export type ServiceContainment = Infer<typeof ServiceContainment>

export const StackContainment = z.object({ Contained: FLAG, Services: z.array(ServiceContainment) })
export type StackContainment = Infer<typeof StackContainment>

export const CONTAINMENT_ROUTES = {
  /** Shows what separates the services of a stack from their nodes. */
  'GET /stacks/{name}/containment': { role: 'viewer', reply: StackContainment },
  /** Turns containment on or off, also before the first deployment. Starts an update of the outdated services. */
  'POST /stacks/{name}/containment': { role: 'admin', body: z.object({ Contained: FLAG }), reply: StackContainment },
} as const satisfies RouteTable
