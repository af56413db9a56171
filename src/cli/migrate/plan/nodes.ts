/** Gives each of Docker's nodes a node of the new cluster, and rewrites the constraints for it. Pure. */
import type { ServiceSpec } from '../../../shared/api-types/swarm.ts'
import { invalidArgument } from '../../../shared/base/errors.ts'
import { mountsOf, type NamedMachine, type NewService, type MigrationPlan } from '../model.ts'
import type { Planning } from './input.ts'

type Nodes = MigrationPlan['nodes']

/** The user decides first. Then a machine maps to itself, and the others to the least used nodes. */
export function mapNodes({ survey, destination, leaving, nodePairs }: Planning): Nodes {
  const candidates = destination.nodes
    .filter(({ isActive }) => isActive)
    .sort((a, b) => (a.hostname < b.hostname ? -1 : 1))
  const find = <T extends NamedMachine>(nodes: readonly T[], name: string | undefined, what: string): T => {
    const found = nodes.find(({ id, hostname }) => hostname === name || id === name)
    if (found !== undefined) return found
    const known = nodes.map(({ hostname }) => hostname).join(', ')
    throw invalidArgument('migrate-node', `--node takes OLD=NEW, and ${what} are ${known}`)
  }
  const pairs = nodePairs.map((pair) => pair.split('='))
  const nodes = new Map(
    pairs.map(([old, next]) => [
      find(survey.nodes, old, "Docker's nodes").id,
      find(candidates, next, 'the active new nodes'),
    ]),
  )
  for (const old of survey.nodes) {
    const same = candidates.find(({ address, hostname }) => address === old.address || hostname === old.hostname)
    if (same !== undefined && !nodes.has(old.id)) nodes.set(old.id, same)
  }
  const hasData = ({ id }: NamedMachine): boolean =>
    leaving.some(({ spec, tasks }) => mountsOf(spec).length > 0 && tasks.some(({ node }) => node === id))
  const rank = (node: NamedMachine): string => `${hasData(node) ? 0 : 1} ${node.role} ${node.hostname}`
  for (const old of survey.nodes.toSorted((a, b) => (rank(a) < rank(b) ? -1 : 1))) {
    const cost = (node: NamedMachine): number =>
      (node.architecture === old.architecture ? 0 : 1_000) +
      2 * [...nodes.values()].filter((each) => each === node).length +
      (node.role === old.role ? 0 : 1)
    const [best] = candidates.toSorted((a, b) => cost(a) - cost(b))
    if (best !== undefined && !nodes.has(old.id)) nodes.set(old.id, best)
  }
  return nodes
}

const CONSTRAINT = /^\s*([^\s=!]+)\s*(==|!=)\s*(.*?)\s*$/
const LABEL = /^(node|engine)\.labels\.(.+)$/i

export function planPlacement(
  planning: Planning,
  services: readonly NewService[],
  nodes: Nodes,
): Pick<MigrationPlan, 'services' | 'nodeLabels'> {
  const nodeLabels = planLabels(planning, services, nodes)
  const candidates = planning.destination.nodes
    .filter(({ isActive }) => isActive)
    .map((node) => ({ ...node, labels: { ...node.labels, ...nodeLabels.get(node.id) } }))
  const placed = services.map((service) => {
    const { Name, TaskTemplate: task } = service.spec
    const Constraints = (task?.Placement?.Constraints ?? []).map((each) => toConstraint(planning, each, nodes))
    for (const [at, written] of (task?.Placement?.Constraints ?? []).entries())
      if (written !== Constraints[at])
        planning.note(`${Name}: "${written}" becomes "${Constraints[at]}"; write that in your Compose file`)
    const Preferences = (task?.Placement?.Preferences ?? []).map(({ Spread }) => ({
      Spread: { SpreadDescriptor: toNodeLabel(Spread?.SpreadDescriptor ?? '') },
    }))
    const fitting = candidates.filter((node) => Constraints.every((each) => meets(node, each)))
    const misfit = candidates.find((node) => service.nodes.includes(node.id) && !fitting.includes(node))
    const conditions = `the constraints of ${Name} (${Constraints.join(', ')})`
    if (misfit !== undefined)
      planning.refuse(
        `${misfit.hostname} would get the data, but does not meet ${conditions}; choose with --node OLD=NEW`,
      )
    else if (fitting.length === 0 && service.running > 0) planning.refuse(`no new node meets ${conditions}`)
    const perNode = service.spec.Mode?.Global ? 1 : task?.Placement?.MaxReplicas || Infinity
    const spec = {
      ...service.spec,
      TaskTemplate: { ...task, Placement: { ...task?.Placement, Constraints, Preferences } },
    }
    return { ...service, spec, running: Math.min(service.running, Math.max(fitting.length, 1) * perNode) }
  })
  return { services: placed, nodeLabels }
}

/** The labels of an engine can only be set in its configuration, so they become labels of the node. */
const toNodeLabel = (key: string): string => key.replace(/^engine\.labels\./i, 'node.labels.')

/** Returns the labels that the services ask for, and that the new nodes lack. */
function planLabels(
  { survey, refuse }: Planning,
  services: readonly NewService[],
  nodes: Nodes,
): MigrationPlan['nodeLabels'] {
  const keysOf = ({ TaskTemplate: task }: ServiceSpec): readonly string[] => [
    ...(task?.Placement?.Constraints ?? []).map((each) => CONSTRAINT.exec(each)?.[1] ?? ''),
    ...(task?.Placement?.Preferences ?? []).map(({ Spread }) => Spread?.SpreadDescriptor ?? ''),
  ]
  const added = new Map<string, Readonly<Record<string, string>>>()
  for (const key of new Set(services.flatMap(({ spec }) => keysOf(spec)))) {
    const [, kind = '', name = ''] = LABEL.exec(key) ?? []
    for (const old of survey.nodes) {
      const value = (kind.toLowerCase() === 'node' ? old.labels : old.engineLabels)[name]
      const node = nodes.get(old.id)
      if (value === undefined || node === undefined) continue
      const present = added.get(node.id)?.[name] ?? node.labels[name]
      if (present === undefined) added.set(node.id, { ...added.get(node.id), [name]: value })
      else if (present !== value)
        refuse(
          `${node.hostname} cannot get the label ${name}=${value} of ${old.hostname}, because it needs the value ${present}; choose with --node OLD=NEW`,
        )
    }
  }
  return added
}

function toConstraint({ survey }: Planning, constraint: string, nodes: Nodes): string {
  const [, key = '', operator, value = ''] = CONSTRAINT.exec(constraint) ?? []
  const field = FIELDS[key.toLowerCase()]
  if (field !== 'id' && field !== 'hostname' && field !== 'address') return toNodeLabel(constraint)
  const old = survey.nodes.find((node) => node[field].toLowerCase() === value.toLowerCase())
  const next = old && nodes.get(old.id)
  return next === undefined || next[field] === value ? constraint : `${key} ${operator} ${next[field]}`
}

const FIELDS: Readonly<Record<string, 'id' | 'hostname' | 'address' | 'role' | 'architecture'>> = {
  'node.id': 'id',
  'node.hostname': 'hostname',
  'node.ip': 'address',
  'node.role': 'role',
  'node.platform.arch': 'architecture',
}

/** A constraint that only the scheduler can judge, such as a subnet, counts as met. */
function meets(node: NamedMachine, constraint: string): boolean {
  const [, key = '', operator, value = ''] = CONSTRAINT.exec(constraint) ?? []
  const label = LABEL.exec(key)?.[2]
  const field = FIELDS[key.toLowerCase()]
  const actual = label === undefined ? field && node[field] : (node.labels[label] ?? '')
  if (actual === undefined || (field === 'address' && value.includes('/'))) return true
  return (actual.toLowerCase() === value.toLowerCase()) === (operator === '==')
}
