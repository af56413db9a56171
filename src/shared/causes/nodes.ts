/** The causes of node problems. */
import type { NodeDescription } from '../../../proto/gen/objects.ts'
import { translateNetworkProblem } from './foreign-texts.ts'

/** The message of a node that is down because it is silent. Scripts for Swarm compare it. */
export const HEARTBEAT_FAILURE = 'heartbeat failure'

export interface NetworkProblem {
  readonly text: string
  /** The hostname of the node that cannot be reached. */
  readonly hostname: string | undefined
}

export function listNetworkProblems(description: NodeDescription | undefined): readonly NetworkProblem[] {
  const { networkProblems = [], unreachableHostnames } = description ?? {}
  const hostnames = unreachableHostnames?.split(',') ?? networkProblems.map(translateNetworkProblem)
  return networkProblems.map((text, index) => ({ text, hostname: hostnames[index] }))
}
