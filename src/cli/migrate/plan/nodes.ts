/** Gives each of Docker's nodes a node of the new cluster. Pure. */
import { invalidArgument } from '../../../shared/base/errors.ts'
import { mountsOf, type MigrationPlan, type NamedMachine } from '../model.ts'
import type { Planning } from './input.ts'

/** The penalties for ranking new nodes. Images may not run on another architecture at all. */
const COST = { otherArchitecture: 1_000, eachOldNode: 2, otherRole: 1 }

/**
 * The user decides first. Then a machine maps to itself, and the others to the least used nodes.
 *
 * @throws invalid-argument `migrate-node` if `--node` names an unknown node
 */
export function mapNodes(planning: Planning): MigrationPlan['nodes'] {
  const { survey, destination, nodePairs } = planning
  const candidates = destination.nodes
    .filter(({ isActive }) => isActive)
    .sort((a, b) => a.hostname.localeCompare(b.hostname))
  const nodes = new Map<string, NamedMachine>()
  for (const pair of nodePairs) {
    const [oldName, newName] = pair.split('=')
    const old = getNode(survey.nodes, oldName, "Docker's nodes")
    nodes.set(old.id, getNode(candidates, newName, 'the active new nodes'))
  }
  for (const old of survey.nodes) {
    const same = candidates.find(({ address, hostname }) => address === old.address || hostname === old.hostname)
    if (same !== undefined && !nodes.has(old.id)) nodes.set(old.id, same)
  }
  for (const old of sortByPriority(planning)) {
    const taken = [...nodes.values()]
    const [best] = candidates.toSorted((a, b) => computeCost(old, a, taken) - computeCost(old, b, taken))
    if (best !== undefined && !nodes.has(old.id)) nodes.set(old.id, best)
  }
  return nodes
}

function getNode(nodes: readonly NamedMachine[], name: string | undefined, what: string): NamedMachine {
  const found = nodes.find(({ id, hostname }) => hostname === name || id === name)
  if (found !== undefined) return found
  const known = nodes.map(({ hostname }) => hostname).join(', ')
  throw invalidArgument('migrate-node', `--node takes OLD=NEW, and ${what} are ${known}`)
}

/** Nodes with data choose first, so that each gets a new node of its own. */
function sortByPriority({ survey, leaving }: Planning): readonly NamedMachine[] {
  const tasks = leaving.filter(({ spec }) => mountsOf(spec).length > 0).flatMap((service) => service.tasks)
  const rank = ({ id }: NamedMachine): number => (tasks.some(({ node }) => node === id) ? 0 : 1)
  return survey.nodes.toSorted(
    (a, b) => rank(a) - rank(b) || a.role.localeCompare(b.role) || a.hostname.localeCompare(b.hostname),
  )
}

function computeCost(old: NamedMachine, candidate: NamedMachine, taken: readonly NamedMachine[]): number {
  let cost = COST.eachOldNode * taken.filter((each) => each === candidate).length
  if (candidate.architecture !== old.architecture) cost += COST.otherArchitecture
  if (candidate.role !== old.role) cost += COST.otherRole
  return cost
}
