/** The first page. It shows whether the cluster is healthy. */
import './overview.css'
import type { Node } from '../../../../src/shared/api-types/cluster.ts'
import type { Problem } from '../../../../src/shared/api-types/status.ts'
import type { Service } from '../../../../src/shared/api-types/swarm.ts'
import { useNodes, useServices, useStatus, useTasks } from '../../data/cluster.ts'
import { connection } from '../../data/connection.ts'
import { useStore } from '../../data/store.ts'
import {
  describeNode,
  describeService,
  Drains,
  formatCount,
  formatList,
  Loaded,
  Maintenance,
  NewerImages,
  Page,
  Problems,
  Section,
  serviceNameOf,
} from '../../ui/index.ts'
import { Applications } from './applications.tsx'
import { listStacks, SHADES } from './cells.ts'
import { ClusterMap } from './map.tsx'
import { ServiceList } from './service-list.tsx'

const NONE: readonly never[] = []

/** Gives no all-clear from old data. */
function useHeadline(): string {
  const { data: status, error } = useStatus()
  const hasDeadNode = useNodes().data?.some((node) => describeNode(node).tone === 'danger')
  const isLost = useStore(connection).state === 'lost'
  if (status === undefined || error !== undefined || isLost) return 'Overview'
  const { length } = status.Problems
  // The map learns of a dead node some seconds before the status does.
  if (length === 0 && status.Maintenance) return 'The nodes are in maintenance'
  if (length === 0) return hasDeadNode ? 'A node is down' : 'Everything is all right'
  if (status.Problems.every(({ Severity }) => Severity === 'warning'))
    return `${formatCount(length, 'warning needs', 'warnings need')} your attention`
  return `${formatCount(length, 'problem needs', 'problems need')} your attention`
}

function formatSummary(nodes: readonly Node[], services: readonly Service[], problems: readonly Problem[]): string {
  const tasks = services.reduce((sum, { ServiceStatus }) => sum + (ServiceStatus?.RunningTasks ?? 0), 0)
  const ready = nodes.filter(({ Status }) => Status.State === 'ready').length
  const where = `${ready < nodes.length ? `${ready} of ` : ''}${formatCount(nodes.length, 'node')}`
  if (services.length === 0) return `The cluster has ${where} and no services yet.`
  const busy = services.filter((service) => describeService(service, problems).tone === 'busy').map(serviceNameOf)
  const changes = busy.length === 0 ? '' : ` ${formatList(busy, 3)} ${busy.length === 1 ? 'is' : 'are'} changing.`
  return `${formatCount(services.length, 'service runs', 'services run')} ${formatCount(tasks, 'task')} on ${where}.${changes}`
}

export function Overview() {
  const status = useStatus()
  const nodes = useNodes()
  const services = useServices().data
  const tasks = useTasks()
  const problems = status.data?.Problems ?? NONE
  return (
    <Page title={useHeadline()} summary={nodes.data && services && formatSummary(nodes.data, services, problems)}>
      {status.error && <Loaded live={status}>{() => null}</Loaded>}
      <Maintenance status={status.data} />
      <Drains status={status.data} />
      <Problems problems={problems} />
      <NewerImages status={status.data} />
      {services && <Applications services={services} problems={problems} />}
      <Section title="Nodes" actions={<Legend services={services ?? NONE} />}>
        <Loaded live={nodes}>
          {(all) => (
            <Loaded live={tasks}>
              {(shown) => <ClusterMap nodes={all} services={services ?? NONE} tasks={shown} problems={problems} />}
            </Loaded>
          )}
        </Loaded>
      </Section>
      <Section title="Services">
        <ServiceList />
      </Section>
    </Page>
  )
}

/** Names the stacks as long as each has a shade of its own. */
function Legend({ services }: { readonly services: readonly Service[] }) {
  const stacks = listStacks(services)
  const names = stacks.length > 1 && stacks.length <= SHADES ? stacks.map((name) => name || 'no stack') : ['one task']
  return (
    <p class="map-legend muted">
      {names.map((name, shade) => (
        <span class={`task shade-${shade}`}>{name}</span>
      ))}
      <span class="used">used</span>
      <span class="reserved">reserved</span>
    </p>
  )
}
