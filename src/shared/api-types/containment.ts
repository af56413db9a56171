/** Contained stacks: the definitions that clients may import. The schemas are in `routes/`. */
import type { ServiceContainment } from './routes/containment.ts'

export type * from './routes/containment.ts'

export function describeUserIds({ HostUse }: ServiceContainment, isContained: boolean): string {
  if (HostUse !== undefined) return `the host's, because it ${HostUse}`
  return isContained ? "the stack's own" : "the host's"
}

/** Names the open destinations as `stack grant --reach` does. */
export function describeReach({ ReachesMetadata, ReachesNodePorts }: ServiceContainment): string {
  return [ReachesMetadata && 'metadata', ReachesNodePorts && 'node-ports'].filter(Boolean).join(', ') || '-'
}
