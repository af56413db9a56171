/** The section `nodes`: the labels of each node, by its hostname. */
import type { Placement } from '../../../shared/api-types/swarm.ts'
import { splitConstraint } from '../../../shared/syntax/constraint.ts'
import type { Cli } from '../../command.ts'
import type { NodeObject } from '../../swarm-types.ts'
import { listLabelDifferences, mergeEntries, refuse } from '../section.ts'
import type { ClusterPlanContext, FileSection, SettingStep } from '../section.ts'

type NodeLabels = Readonly<Record<string, string>>

const LABEL_PREFIX = 'node.labels.'

/** Returns the nodes by their names in the file. Nodes that share a hostname have their ids. */
async function listNodes(cli: Cli): Promise<ReadonlyMap<string, NodeObject>> {
  const byHostname = Map.groupBy(await cli.client().call('GET /nodes'), ({ Description }) => Description.Hostname)
  const entries = [...byHostname].flatMap(([hostname, nodes]) =>
    nodes.map((node) => [nodes.length === 1 ? hostname : node.ID, node] as const),
  )
  return new Map(entries.sort(([left], [right]) => left.localeCompare(right)))
}

/** Evaluates only constraints on labels. As in the scheduler, a missing label is empty, and case does not matter. */
function meetsConstraints(constraints: readonly string[], labels: NodeLabels): boolean {
  return constraints.map(splitConstraint).every((parts) => {
    if (!parts?.key.toLowerCase().startsWith(LABEL_PREFIX)) return true
    const name = parts.key.slice(LABEL_PREFIX.length)
    const actual = Object.hasOwn(labels, name) ? (labels[name] ?? '') : ''
    return (actual.toLowerCase() === parts.value.toLowerCase()) === (parts.operator === '==')
  })
}

async function listConsequences(cli: Cli, node: NodeObject, labels: NodeLabels): Promise<readonly string[]> {
  const filters = { node: [node.ID], 'desired-state': ['running'] }
  const [services, tasks] = await Promise.all([
    cli.client().call('GET /services'),
    cli.client().call('GET /tasks', { query: { filters } }),
  ])
  const running = new Set(tasks.map(({ ServiceID }) => ServiceID))
  return services.flatMap(({ ID, Spec }) => {
    const constraints = (Spec.TaskTemplate.Placement as Placement | undefined)?.Constraints ?? []
    if (!running.has(ID) || meetsConstraints(constraints, labels)) return []
    return `the tasks of ${Spec.Name} stop on this node, and start again only where its constraints are met`
  })
}

async function planNode(name: string, node: NodeObject, context: ClusterPlanContext): Promise<readonly SettingStep[]> {
  const { cli, file } = context
  const present = node.Spec.Labels ?? {}
  const wanted = new Map(Object.entries(file.nodes ?? {})).get(name)?.labels ?? {}
  const Labels = mergeEntries(present, wanted, `nodes.${name}.labels`, context)
  const Fields = listLabelDifferences(present, Labels)
  if (Fields.length === 0) return []
  const run = async (): Promise<void> => {
    // Each change of the node's state raises its version.
    const params = { id: node.ID }
    const { Version, Spec } = await cli.client().call('GET /nodes/{id}', { params })
    const query = { version: Version.Index }
    await cli.client().call('POST /nodes/{id}/update', { params, query, body: { ...Spec, Labels } })
  }
  const consequences = await listConsequences(cli, node, Labels)
  return [{ change: { Action: 'update', Kind: 'node', Name: name, Fields }, consequences, run }]
}

export const nodes: FileSection<'nodes'> = {
  async read(cli) {
    const labelled = [...(await listNodes(cli))].filter(([, { Spec }]) => Object.keys(Spec.Labels ?? {}).length > 0)
    return Object.fromEntries(labelled.map(([name, { Spec }]) => [name, { labels: Spec.Labels }]))
  },
  async plan(wanted, context) {
    const present = await listNodes(context.cli)
    const unknown = Object.keys(wanted).find((name) => !present.has(name))
    if (unknown !== undefined)
      throw refuse(`nodes.${unknown}: join that node first; the cluster has ${[...present.keys()].join(', ')}`)
    const steps: SettingStep[] = []
    for (const [name, node] of present) steps.push(...(await planNode(name, node, context)))
    // A task that loses its node can then start on the one that gets the label.
    return steps.sort((left, right) => (left.consequences?.length ?? 0) - (right.consequences?.length ?? 0))
  },
}
