import type { Service } from '../../../../src/shared/api-types/swarm.ts'
import { formatBuiltImage } from '../../../../src/shared/releases/built-images.ts'
import { href } from '../../app/router.ts'
import { useServices, useStatus, useUsage } from '../../data/cluster.ts'
import { useMay, useVisibleOnly } from '../../data/user.ts'
import { createUsageColumns, useShapes } from '../../plots/sparkline.tsx'
import {
  compareNames,
  describeService,
  Empty,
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
      cell: ({ Spec }) => (
        <code class="muted overview-image">
          {formatImage(formatBuiltImage(Spec.TaskTemplate?.ContainerSpec?.Image ?? ''))}
        </code>
      ),
    },
    {
      title: 'Tasks',
      number: true,
      cell: ({ ServiceStatus: status }) => status && `${status.RunningTasks} of ${status.DesiredTasks}`,
    },
    ...createUsageColumns<Service>(
      ({ ID }) => usage.get(ID),
      ({ ID }) => shapes.get(ID),
    ),
  ]
}

/** Shows the table of all services, or of one stack's services. */
export function ServiceList({ stack }: { readonly stack?: string }) {
  const columns = useColumns()
  const deploy = useMay('deployer') && (
    <a class="button primary" href={href('stacks', '', { tab: 'deploy' })}>
      Deploy a stack
    </a>
  )
  const empty = (
    <Empty
      title={`No services${useVisibleOnly() || ' yet'}`}
      action={deploy}
      command="essaim stack deploy -c compose.yml shop"
    >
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
