/**
 * Finds tasks of contained stacks that have less protection than they should, or that containment keeps from a node.
 */
import type { Node, Service, Task } from '../../../proto/gen/objects.ts'
import type { StatusFacts } from './facts.ts'
import { createFinding, toNodeSubject, toServiceSubject, type ProblemFinding } from './finding.ts'

export function findContainmentProblems(facts: StatusFacts): readonly ProblemFinding[] {
  return [
    ...findNodeProblems(facts),
    ...(facts.exposedServices ?? []).map(toServiceProblem),
    ...findBlockedServices(facts),
  ]
}

/** A node can report only its own tasks. */
function findBlockedServices({ reports, services }: StatusFacts): readonly ProblemFinding[] {
  const blocked = new Set(
    reports.flatMap(({ nodeId, blockedTaskIds }) => blockedTaskIds.map((id) => `${nodeId} ${id}`)),
  )
  if (blocked.size === 0) return []
  return services
    .filter(({ slots }) => slots.flat().some(({ nodeId, id }) => blocked.has(`${nodeId} ${id}`)))
    .map(({ service }) => {
      const subject = toServiceSubject(service)
      return createFinding('port-blocked', `blocked/${service.id}`, {
        subject,
        message: `Service ${subject.name} tries to reach an unpublished port of a node, which the containment of ${subject.stack} refuses`,
        advice: `If it needs a server there, an admin must run "essaim stack grant ${subject.stack} --reach node-ports", which restarts the stack's tasks`,
      })
    })
}

function toServiceProblem(service: Service): ProblemFinding {
  const subject = toServiceSubject(service)
  return createFinding('not-contained', `containment/${service.id}`, {
    subject,
    message: `Service ${subject.name} still has tasks with access to the nodes that its stack has lost`,
    advice: `Unless an update is replacing them, an admin must run "essaim stack contain ${subject.stack}"`,
  })
}

function findNodeProblems({ nodes, services }: StatusFacts): readonly ProblemFinding[] {
  const newest = services.flatMap(({ slots }) => slots.flatMap(([task]) => (task?.containment ? [task] : [])))
  return [...Map.groupBy(newest, ({ nodeId }) => nodeId)].flatMap(([nodeId, tasks]) => {
    const node = nodes.get(nodeId)
    return (node && findProblem(node, tasks)) ?? []
  })
}

function findProblem(node: Node, tasks: readonly Task[]): ProblemFinding | undefined {
  if (node.description === undefined) return undefined
  const { userNamespaceProblem = '' } = node.description
  const subject = toNodeSubject(node)
  const id = `containment/${node.id}`
  if (userNamespaceProblem === '' || !tasks.some(({ containment }) => containment?.ownIds)) return undefined
  return createFinding('not-contained', id, {
    subject,
    message: `Node ${subject.name} runs contained stacks with the host's user ids`,
    detail: userNamespaceProblem,
    advice: 'The tasks work as in Docker. Run "essaim system check" on the node to see what it lacks',
  })
}
