/** Describes a service that would not survive the loss of one node or zone, although it has several replicas. */
import { toPlainText } from '../base/safe-text.ts'
import type { CrowdedService, StatusFacts } from './facts.ts'
import { createFinding, toServiceSubject, type ProblemFinding } from './finding.ts'
import { formatHostname } from './nodes.ts'

export function toSpreadProblem(facts: StatusFacts, crowded: CrowdedService): ProblemFinding {
  const { service, nodeId, branch, replicas } = crowded
  const subject = toServiceSubject(service)
  const place = branch
    ? `on nodes with ${branch.key}=${toPlainText(branch.value)}, although it asks to be spread over that label`
    : `on node ${formatHostname(facts, nodeId)}, because other nodes were down`
  return createFinding('not-spread', `spread/${service.id}`, {
    subject,
    message: `Service ${subject.name} runs all ${replicas} replicas ${place}`,
    advice: `Spread them with a rolling update: "essaim service update --force ${subject.name}"`,
  })
}
