/** Finds overlays that hide a network of the nodes from their containers. */
import type { Network, Node } from '../../../proto/gen/objects.ts'
import { ownerOf } from '../base/stack-labels.ts'
import { cidrTextsOverlap } from '../ipam/index.ts'
import type { StatusFacts } from './facts.ts'
import { createFinding, formatCount, toNodeSubject, type ProblemFinding } from './finding.ts'

/** The ingress network hides nothing, because tasks have no route to its subnet. */
export function findOverlaps({ networks, nodes }: StatusFacts): readonly ProblemFinding[] {
  return networks
    .filter(({ vni, spec }) => vni !== 0 && spec?.ingress !== true)
    .flatMap((network) => findOverlap(network, [...nodes.values()]) ?? [])
}

function findOverlap({ id, spec, ipam }: Network, nodes: readonly Node[]): ProblemFinding | undefined {
  const [first, ...others] = (ipam?.configs ?? []).flatMap(({ subnet: own }) =>
    nodes.flatMap((node) => {
      const other = node.description?.localSubnets.find((subnet) => cidrTextsOverlap(subnet, own))
      return other === undefined ? [] : { node, own, other }
    }),
  )
  if (first === undefined) return undefined
  const name = spec?.annotations?.name ?? id
  const more = new Set(others.map(({ node }) => node).filter((node) => node !== first.node)).size
  const where = `node ${toNodeSubject(first.node).name}${more > 0 ? ` and ${formatCount(more, 'other node')}` : ''}`
  return createFinding('subnet-overlap', `network/${id}`, {
    subject: { type: 'network', id, name, stack: ownerOf(spec?.annotations?.labels) },
    message: `Network ${name} (${first.own}) overlaps with the network ${first.other} of ${where}, so the containers on ${name} cannot reach machines in ${first.own}`,
    advice: `Remove the network and create it again, with another subnet or with none`,
  })
}
