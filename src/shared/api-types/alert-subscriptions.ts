/** Shows and changes what a target of alerts gets, for the command line and the dashboard. */
import type { AlertCreateRequest, AlertSubscription, AlertTarget } from './status.ts'

const PROBLEMS = { warning: ['all problems'], critical: ['critical problems'], none: [] } as const

/** Returns a text such as "critical problems and releases of blog, shop". */
export function describeSubscription({ Format, Stacks = [], Severity = 'warning', Releases }: AlertTarget): string {
  if (Format === 'heartbeat') return 'heartbeats'
  const kinds = [...PROBLEMS[Severity], ...(Releases ? ['releases'] : [])].join(' and ')
  return Stacks.length === 0 ? kinds : `${kinds} of ${Stacks.join(', ')}`
}

/** Returns the update that changes only the subscription. It lacks the URL, which the cluster then keeps. */
export function toTargetUpdate({ Format, To, From, CA }: AlertTarget, wanted: AlertSubscription): AlertCreateRequest {
  return { Format, To, From, CA, ...wanted }
}
