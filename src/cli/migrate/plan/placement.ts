/**
 * Rewrites the constraints of services for the new nodes, and gives these the labels that the services ask for. Pure.
 */
import { splitConstraint, type ConstraintParts } from '../../../shared/syntax/constraint.ts'
import type { MigrationPlan, NamedMachine, NewService } from '../model.ts'
import type { Planning } from './input.ts'

type Nodes = MigrationPlan['nodes']

const CHOOSE_NODE = 'choose with --node OLD=NEW'
const LABEL = /^(node|engine)\.labels\.(.+)$/i
const FIELDS: Readonly<Record<string, 'id' | 'hostname' | 'address' | 'role' | 'architecture'>> = {
  'node.id': 'id',
  'node.hostname': 'hostname',
  'node.ip': 'address',
  'node.role': 'role',
  'node.platform.arch': 'architecture',
}

export function planPlacement(
  planning: Planning,
  services: readonly NewService[],
  nodes: Nodes,
): Pick<MigrationPlan, 'services' | 'nodeLabels'> {
  const nodeLabels = planLabels(planning, services, nodes)
  const candidates = planning.destination.nodes
    .filter(({ isActive }) => isActive)
    .map((node) => ({ ...node, labels: { ...node.labels, ...nodeLabels.get(node.id) } }))
  const placed = services
    .map((service) => withNewPlacement(planning, service, nodes))
    .map((service) => fitToNodes(planning, service, candidates))
  return { services: placed, nodeLabels }
}

const constraintsOf = ({ spec }: NewService): readonly string[] => spec.TaskTemplate?.Placement?.Constraints ?? []

const spreadKeysOf = ({ spec }: NewService): readonly string[] =>
  (spec.TaskTemplate?.Placement?.Preferences ?? []).map(({ Spread }) => Spread?.SpreadDescriptor ?? '')

/** Swarm has accepted these constraints, so each has an operator. */
const partsOf = (text: string): ConstraintParts => splitConstraint(text) ?? { key: '', operator: '==', value: '' }

/** The labels of an engine can only be set in its configuration, so they become labels of the node. */
const toNodeLabel = (key: string): string => key.replace(/^engine\.labels\./i, 'node.labels.')

/** Returns the labels that the services ask for, and that the new nodes lack. */
function planLabels(
  { survey, refuse }: Planning,
  services: readonly NewService[],
  nodes: Nodes,
): MigrationPlan['nodeLabels'] {
  const constraintKeys = services.flatMap(constraintsOf).map((each) => partsOf(each).key)
  const added = new Map<string, Readonly<Record<string, string>>>()
  for (const key of new Set([...constraintKeys, ...services.flatMap(spreadKeysOf)])) {
    const [, kind = '', name = ''] = LABEL.exec(key) ?? []
    for (const old of survey.nodes) {
      const value = kind.toLowerCase() === 'node' ? old.labels[name] : old.engineLabels[name]
      const node = nodes.get(old.id)
      if (value === undefined || node === undefined) continue
      const present = added.get(node.id)?.[name] ?? node.labels[name]
      if (present === undefined) added.set(node.id, { ...added.get(node.id), [name]: value })
      else if (present !== value) {
        const label = `the label ${name}=${value} of ${old.hostname}`
        refuse(`${node.hostname} cannot get ${label}, because it needs the value ${present}; ${CHOOSE_NODE}`)
      }
    }
  }
  return added
}

function withNewPlacement(planning: Planning, service: NewService, nodes: Nodes): NewService {
  const { spec } = service
  const Constraints = constraintsOf(service).map((written) => {
    const rewritten = rewriteConstraint(planning, written, nodes)
    if (rewritten !== written)
      planning.note(`${spec.Name}: "${written}" becomes "${rewritten}"; write that in your Compose file`)
    return rewritten
  })
  const Preferences = spreadKeysOf(service).map((key) => ({ Spread: { SpreadDescriptor: toNodeLabel(key) } }))
  const Placement = { ...spec.TaskTemplate?.Placement, Constraints, Preferences }
  return { ...service, spec: { ...spec, TaskTemplate: { ...spec.TaskTemplate, Placement } } }
}

function rewriteConstraint({ survey }: Planning, constraint: string, nodes: Nodes): string {
  const { key, operator, value } = partsOf(constraint)
  const field = FIELDS[key.toLowerCase()]
  const namesOneNode = field === 'id' || field === 'hostname' || field === 'address'
  if (!namesOneNode) return toNodeLabel(constraint)
  const old = survey.nodes.find((node) => node[field].toLowerCase() === value.toLowerCase())
  const next = old && nodes.get(old.id)
  if (next === undefined || next[field] === value) return constraint
  return `${key} ${operator} ${next[field]}`
}

/** Checks that the service can run where its data goes. Expects no more tasks than the new nodes can take. */
function fitToNodes({ refuse }: Planning, service: NewService, candidates: readonly NamedMachine[]): NewService {
  const { spec, running, nodes } = service
  const constraints = constraintsOf(service)
  const eligible = candidates.filter((node) => constraints.every((each) => meets(node, each)))
  const excluded = candidates.find((node) => nodes.includes(node.id) && !eligible.includes(node))
  const conditions = `the constraints of ${spec.Name} (${constraints.join(', ')})`
  if (excluded) refuse(`${excluded.hostname} would get the data, but does not meet ${conditions}; ${CHOOSE_NODE}`)
  else if (eligible.length === 0 && running > 0) refuse(`no new node meets ${conditions}`)
  const tasksPerNode = spec.Mode?.Global ? 1 : spec.TaskTemplate?.Placement?.MaxReplicas || Infinity
  return { ...service, running: Math.min(running, Math.max(eligible.length, 1) * tasksPerNode) }
}

/** A constraint that only the scheduler can evaluate, such as a subnet, counts as met. */
function meets(node: NamedMachine, constraint: string): boolean {
  const { key, operator, value } = partsOf(constraint)
  const actual = readKey(node, key)
  const isSubnet = key.toLowerCase() === 'node.ip' && value.includes('/')
  if (actual === undefined || isSubnet) return true
  const isEqual = actual.toLowerCase() === value.toLowerCase()
  return operator === '==' ? isEqual : !isEqual
}

function readKey(node: NamedMachine, key: string): string | undefined {
  const label = LABEL.exec(key)?.[2]
  if (label !== undefined) return node.labels[label] ?? ''
  const field = FIELDS[key.toLowerCase()]
  return field && node[field]
}
