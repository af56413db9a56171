/** The Nodes page: how full is each node, and can it be taken out? */
import type { Node } from '../../../../src/shared/api-types/cluster.ts'
import { formatNodeLoss, type NodeUsage } from '../../../../src/shared/api-types/metrics.ts'
import { href, type PageProps } from '../../app/router.ts'
import { useNodes, useStatus, useUsage } from '../../data/cluster.ts'
import { useMay } from '../../data/user.ts'
import {
  compareNames,
  describeNode,
  Drains,
  Empty,
  formatCount,
  formatList,
  Loaded,
  Maintenance,
  nodeNameOf,
  Page,
  Problems,
  State,
  Table,
  type Column,
} from '../../ui/index.ts'
import { CpuMeter, formatHeadroom, formatRole, MemoryMeter, NodePage } from './node.tsx'
import './nodes.css'
import { formatBytes } from '../../../../src/shared/base/units.ts'

export function NodesPage({ name }: PageProps) {
  const nodes = useNodes()
  const node = nodes.data?.find(({ ID }) => ID === name) ?? nodes.data?.find((each) => nodeNameOf(each) === name)
  if (name === '') return <NodeList />
  if (node) return <NodePage node={node} />
  return (
    <Page title={name} parents={[['Nodes', href('nodes')]]}>
      <Loaded live={nodes}>
        {() => <Empty title="The cluster has no such node">It may have been removed.</Empty>}
      </Loaded>
    </Page>
  )
}

function summarize(nodes: readonly Node[]): string {
  const others = nodes.filter((node) => describeNode(node).tone !== 'ok').map(nodeNameOf)
  if (others.length === 0) return `${formatCount(nodes.length, 'node is', 'nodes are')} ready for tasks.`
  return `${nodes.length - others.length} of ${nodes.length} nodes are ready for tasks. Not ready: ${formatList(others)}.`
}

function createColumns(usage: ReadonlyMap<string, NodeUsage>): readonly Column<Node>[] {
  const countTasks = ({ ID }: Node): number => usage.get(ID)?.Tasks ?? 0
  return [
    { title: 'Node', sortBy: nodeNameOf, cell: (node) => <a href={href('nodes', node.ID)}>{nodeNameOf(node)}</a> },
    { title: 'State', cell: (node) => <State tone={describeNode(node).tone}>{describeNode(node).text}</State> },
    { title: 'Role', wideOnly: true, cell: formatRole, sortBy: formatRole },
    { title: 'Version', wideOnly: true, cell: ({ Description }) => Description.Engine.EngineVersion ?? '–' },
    { title: 'Tasks', number: true, wideOnly: true, cell: ({ ID }) => usage.get(ID)?.Tasks ?? '–', sortBy: countTasks },
    { title: 'CPU', wideOnly: true, cell: (node) => <CpuMeter node={node} usage={usage.get(node.ID)} /> },
    { title: 'Memory', cell: (node) => <MemoryMeter node={node} usage={usage.get(node.ID)} /> },
    { title: 'Headroom', number: true, wideOnly: true, cell: ({ ID }) => formatHeadroom(usage.get(ID)) },
  ]
}

function NodeList() {
  const nodes = useNodes()
  const status = useStatus().data
  const { Nodes, LargestNode } = useUsage().data ?? {}
  const columns = createColumns(new Map(Nodes?.map((usage) => [usage.ID, usage])))
  const add = useMay('admin') && (
    <a class="button" href={href('settings', '', { tab: 'nodes' })}>
      Add a node
    </a>
  )
  return (
    <Page title="Nodes" summary={nodes.data && summarize(nodes.data)} actions={add}>
      <Maintenance status={status} />
      <Drains status={status} />
      <Problems problems={status?.Problems.filter(({ Subject }) => Subject.Type === 'node') ?? []} />
      {LargestNode && <p>{formatNodeLoss(LargestNode, formatBytes)}</p>}
      <Loaded live={nodes}>
        {(all) => (
          <div class="node-list">
            <Table
              label="Nodes"
              columns={columns}
              rowKey={({ ID }) => ID}
              rows={all.toSorted((a, b) => compareNames(nodeNameOf(a), nodeNameOf(b)))}
            />
          </div>
        )}
      </Loaded>
    </Page>
  )
}
