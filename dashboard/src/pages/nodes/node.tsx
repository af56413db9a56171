/** One node. */
import type { Node } from '../../../../src/shared/api-types/cluster.ts'
import type { NodeUsage } from '../../../../src/shared/api-types/metrics.ts'
import { formatBytes } from '../../../../src/shared/base/units.ts'
import { href, useRoute } from '../../app/router.ts'
import { useStatus, useUsage } from '../../data/cluster.ts'
import { useMay } from '../../data/user.ts'
import { UsagePlots } from '../../plots/usage-plots.tsx'
import {
  ActionButton,
  Ago,
  Copyable,
  describeNode,
  Facts,
  formatCores,
  Meter,
  nodeNameOf,
  Page,
  Problems,
  Section,
  State,
  Tabs,
} from '../../ui/index.ts'
import { ActivateDialog, DrainDialog } from './actions.tsx'
import { DrainProgress, NodeTasks } from './contents.tsx'
import { WhatIf } from './forecast.tsx'

export const formatRole = ({ ManagerStatus }: Node): string =>
  ManagerStatus === undefined ? 'Worker' : ManagerStatus.Leader === true ? 'Manager, leader' : 'Manager'

interface UsageProps {
  readonly node: Node
  readonly usage: NodeUsage | undefined
}

export function CpuMeter({ node, usage }: UsageProps) {
  const total = (node.Description.Resources.NanoCPUs ?? 0) / 1e9
  return (
    <Meter label="CPU" used={usage?.Used.Cpu} reserved={usage?.Reserved.Cpu ?? 0} total={total} format={formatCores} />
  )
}

export function MemoryMeter({ node, usage }: UsageProps) {
  const total = node.Description.Resources.MemoryBytes ?? 0
  return (
    <Meter
      label="Memory"
      used={usage?.Used.Memory}
      reserved={usage?.Reserved.Memory ?? 0}
      total={total}
      format={formatBytes}
    />
  )
}

const TABS = { '': 'Now', drain: 'If you drain it', failure: 'If it fails' }

export function NodePage({ node }: { readonly node: Node }) {
  const { tab, action } = useRoute().params
  const isAdmin = useMay('admin')
  const problems = useStatus().data?.Problems.filter(({ Subject }) => Subject.Type === 'node' && Subject.ID === node.ID)
  const { tone, text } = describeNode(node)
  const actions = (
    <>
      {node.Spec.Availability !== 'active' && (
        <ActionButton action="activate" role="admin">
          Make active
        </ActionButton>
      )}
      {node.Spec.Availability !== 'drain' && (
        <ActionButton action="drain" role="admin">
          Drain
        </ActionButton>
      )}
    </>
  )
  return (
    <Page
      title={nodeNameOf(node)}
      parents={[['Nodes', href('nodes')]]}
      summary={
        <State tone={tone}>
          {text} · {formatRole(node)}
        </State>
      }
      actions={actions}
    >
      <Problems problems={problems ?? []} />
      {isAdmin && node.Spec.Availability === 'drain' && node.Status.State === 'ready' && <DrainProgress node={node} />}
      {isAdmin && <Tabs tabs={TABS} />}
      {isAdmin && (tab === 'drain' || tab === 'failure') ? <WhatIf node={node} event={tab} /> : <Present node={node} />}
      {isAdmin && action === 'drain' && <DrainDialog node={node} />}
      {isAdmin && action === 'activate' && <ActivateDialog node={node} />}
    </Page>
  )
}

export function formatHeadroom(usage: NodeUsage | undefined): string {
  if (usage?.Headroom === undefined) return '–'
  return usage.Headroom > 0 ? formatBytes(usage.Headroom) : 'none'
}

function Present({ node }: { readonly node: Node }) {
  const usage = useUsage().data?.Nodes.find(({ ID }) => ID === node.ID)
  const { DiskUsed, DiskSize } = usage?.Used ?? {}
  return (
    <>
      <Section
        title="How full it is"
        summary={`Headroom: ${formatHeadroom(usage)}. That is the memory that remains when all tasks reach their estimates.`}
      >
        <div class="node-meters">
          <CpuMeter node={node} usage={usage} />
          <MemoryMeter node={node} usage={usage} />
          {DiskSize !== undefined && <Meter label="Disk" used={DiskUsed} total={DiskSize} format={formatBytes} />}
        </div>
      </Section>
      <UsagePlots
        by="node"
        name={node.ID}
        historyName={nodeNameOf(node)}
        levels={{ reserved: usage?.Reserved, capacity: usage?.Capacity }}
      />
      <NodeTasks node={node} />
      <Details node={node} />
    </>
  )
}

function Details({ node: { ID, CreatedAt, Spec, Status, Description } }: { readonly node: Node }) {
  const labels = Object.entries(Spec.Labels ?? {}).map(([key, value]) => `${key}=${value}`)
  const facts = {
    Address: Status.Addr && <Copyable text={Status.Addr} />,
    Platform: [Description.Platform.OS, Description.Platform.Architecture].filter(Boolean).join(', '),
    Version: Description.Engine.EngineVersion,
    Labels: labels.length > 0 && <code>{labels.join(' ')}</code>,
    Joined: <Ago at={CreatedAt} />,
    Id: <Copyable text={ID} />,
  }
  return (
    <Section title="Details">
      <Facts facts={facts} />
    </Section>
  )
}
