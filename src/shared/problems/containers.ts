/** Finds plain containers that crash in a loop, and kills for lack of memory. Only their nodes know of both. */
import type { Node } from '../../../proto/gen/objects.ts'
import type { ContainerTrouble } from '../../../proto/gen/status.ts'
import type { StatusFacts } from './facts.ts'
import {
  createFinding,
  describeLimitChange,
  formatCount,
  toNodeSubject,
  toServiceSubject,
  type ProblemFinding,
} from './finding.ts'
import { describeNodeKill } from './strains.ts'

export function findContainerProblems(facts: StatusFacts): readonly ProblemFinding[] {
  return facts.reports.flatMap(({ nodeId, containers }) => {
    const node = facts.nodes.get(nodeId)
    if (node === undefined || containers.length === 0) return []
    const plain = containers.filter(({ taskId }) => taskId === '')
    const killedTasks = new Set(containers.filter(({ outOfMemory }) => outOfMemory).map(({ taskId }) => taskId))
    return [...findPlainLoops(node, plain), ...findPlainKills(node, plain), ...findTaskKills(facts, node, killedTasks)]
  })
}

// Every user sees the problems of a node, and only admins may know its plain containers. So their names are details.

function findPlainLoops(node: Node, containers: readonly ContainerTrouble[]): readonly ProblemFinding[] {
  const looping = containers.filter((container) => container.looping)
  if (looping.length === 0) return []
  const subject = toNodeSubject(node)
  const explain = ({ name, outOfMemory, exitCode }: ContainerTrouble): string =>
    `${name} ${outOfMemory ? 'runs out of memory' : `exits with code ${exitCode}`}`
  return [
    createFinding('crash-loop', `containers/${node.id}`, {
      critical: true,
      subject,
      message: `On node ${subject.name}, ${formatCount(looping.length, 'container')} outside services ${looping.length === 1 ? 'crashes' : 'crash'} repeatedly`,
      detail: looping.map(explain).join(', '),
      advice: `Read "essaim logs CONTAINER" on ${subject.name}`,
    }),
  ]
}

function findPlainKills(node: Node, containers: readonly ContainerTrouble[]): readonly ProblemFinding[] {
  const killed = containers.filter(({ outOfMemory, looping }) => outOfMemory && !looping)
  if (killed.length === 0) return []
  const subject = toNodeSubject(node)
  return [
    createFinding('out-of-memory', `memory/${node.id}`, {
      subject,
      message: `On node ${subject.name}, ${formatCount(killed.length, 'container')} outside services ran out of memory`,
      detail: killed.map(({ name }) => name).join(', '),
      advice: `Give it more memory with "docker update --memory SIZE CONTAINER" on ${subject.name}, or make it use less`,
    }),
  ]
}

/** Finds kills at a task's own limit, until its service has a new version. A node can report only its own tasks. */
function findTaskKills(facts: StatusFacts, node: Node, taskIds: ReadonlySet<string>): readonly ProblemFinding[] {
  return facts.services.flatMap(({ service, slots }) => {
    const task = slots
      .flat()
      .find(
        ({ id, nodeId, specVersion }) => taskIds.has(id) && nodeId === node.id && specVersion === service.specVersion,
      )
    if (task === undefined || describeNodeKill(facts, task) !== undefined) return []
    const subject = toServiceSubject(service)
    return createFinding('out-of-memory', `memory/${service.id}`, {
      subject,
      message: `A process of service ${subject.name} was killed, because it ran out of memory (on ${toNodeSubject(node).name})`,
      advice: `Make it use less memory, or give it more with ${describeLimitChange(subject.name)}`,
      causes: [`service/${service.id}`],
    })
  })
}
