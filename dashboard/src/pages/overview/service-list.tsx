import type { Service } from '../../../../src/api-types/swarm.ts'
import { href } from '../../app/router.ts'
import { useServices, useStatus, useUsage } from '../../data/cluster.ts'
import { useMay } from '../../data/user.ts'
import { Sparkline, useShapes } from '../../plots/sparkline.tsx'
import {
  compareNames,
  describeService,
  Empty,
  formatBytes,
  formatCores,
  formatImage,
  Loaded,
  serviceNameOf,
  serviceStackOf,
  State,
  Table,
  type Column,
} from '../../ui/index.ts'

function useColumns(): readonly Column<Service>[] {
  const problems = useStatus().data?.Problems
  const usage = new Map(useUsage().data?.Services.map(({ ID, Used }) => [ID, Used]))
  const shapes = new Map(useShapes({ by: 'service' }).map(({ ID, Values }) => [ID, Values]))
  const measure = (title: string, metric: 'Cpu' | 'Memory', format: (value: number) => string): Column<Service> => ({
    title,
    number: true,
    wideOnly: true,
    sortBy: ({ ID }) => usage.get(ID)?.[metric] ?? -1,
    cell({ ID }) {
      const value = usage.get(ID)?.[metric]
      return value !== undefined && <Sparkline values={shapes.get(ID)?.[metric]}>{format(value)}</Sparkline>
    },
  })
  const state = (service: Service) => {
    const { tone, text } = describeService(service, problems)
    return <State tone={tone}>{text}</State>
  }
  return [
    {
      title: 'Service',
      sortBy: serviceNameOf,
      cell: (service) => <a href={href('services', serviceNameOf(service))}>{serviceNameOf(service)}</a>,
    },
    { title: 'State', cell: state },
    {
      title: 'Image',
      wideOnly: true,
      cell: ({ Spec }) => <code class="muted">{formatImage(Spec.TaskTemplate?.ContainerSpec?.Image ?? '')}</code>,
    },
    {
      title: 'Tasks',
      number: true,
      cell: ({ ServiceStatus: status }) => status && `${status.RunningTasks} of ${status.DesiredTasks}`,
    },
    measure('CPU', 'Cpu', formatCores),
    measure('Memory', 'Memory', formatBytes),
  ]
}

/** Shows the table of all services, or of those of one stack. */
export function ServiceList({ stack }: { readonly stack?: string }) {
  const columns = useColumns()
  const deploy = useMay('deployer') && (
    <a class="button primary" href={href('stacks', '', { tab: 'deploy' })}>
      Deploy a stack
    </a>
  )
  const empty = (
    <Empty title="No services yet" action={deploy} command="essaim stack deploy -c compose.yml shop">
      Services come from a Compose file, which is deployed as a stack.
    </Empty>
  )
  return (
    <Loaded live={useServices()}>
      {(services) => {
        const rows = services
          .filter((service) => stack === undefined || serviceStackOf(service) === stack)
          .sort((a, b) => compareNames(serviceNameOf(a), serviceNameOf(b)))
        return <Table label="Services" columns={columns} rows={rows} rowKey={({ ID }) => ID} empty={empty} />
      }}
    </Loaded>
  )
}
