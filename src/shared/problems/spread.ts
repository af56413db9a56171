/** Describes a service that would not survive the loss of one node, although it has several replicas. */
import type { CrowdedService, StatusFacts } from './facts.ts'
import { createFinding, toServiceSubject, type ProblemFinding } from './finding.ts'
import { formatHostname } from './nodes.ts'

export function toSpreadProblem(facts: StatusFacts, { service, nodeId, replicas }: CrowdedService): ProblemFinding {
  const subject = toServiceSubject(service)
  const node = formatHostname(facts, nodeId)
  return createFinding('not-spread', `spread/${service.id}`, {
    subject,
    message: `Service ${subject.name} runs all ${replicas} replicas on node ${node}, because other nodes were down`,
    advice: `Spread them with a rolling update: "essaim service update --force ${subject.name}"`,
  })
}
