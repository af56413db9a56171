/** The list of services, and the page that shows one service's state and changes. */
import type { Service } from '../../../../src/shared/api-types/swarm.ts'
import { href, navigate, useParam, type PageProps } from '../../app/router.ts'
import { useServices, useStatus, useTasks, useUsage } from '../../data/cluster.ts'
import { useLive } from '../../data/live.ts'
import { UsagePlots } from '../../plots/usage-plots.tsx'
import {
  affectsService,
  describeService,
  Empty,
  formatCount,
  formatImage,
  formatList,
  Loaded,
  Page,
  Problems,
  Section,
  serviceNameOf,
  serviceStackOf,
  State,
  Tabs,
  formatCores,
} from '../../ui/index.ts'
import { HistoryList } from '../history/list.tsx'
import { LogViewer } from '../logs/viewer.tsx'
import { ServiceList } from '../overview/service-list.tsx'
import { ServiceButtons, ServiceDialogs } from './actions.tsx'
import { Crash } from './crash.tsx'
import { Settings } from './settings.tsx'
import { Tasks, UpdateProgress } from './tasks.tsx'
import { Versions } from './versions.tsx'
import './services.css'
import { formatBytes } from '../../../../src/shared/base/units.ts'

const TABS = { '': 'Overview', logs: 'Logs', history: 'History', versions: 'Versions', settings: 'Settings' }
const PARENTS = [['Services', href('services')]] as const
/** The overview shows only the newest entries of the history. */
const RECENT_ENTRIES = 5

export function ServicesPage({ name }: PageProps) {
  const services = useServices()
  if (name === '') return <AllServices services={services.data ?? []} />
  const service = services.data?.find((each) => serviceNameOf(each) === name || each.ID === name)
  if (service !== undefined) return <ServicePage key={service.ID} service={service} />
  const history = (
    <a class="button" href={href('history', '', { about: name })}>
      See its history
    </a>
  )
  return (
    <Page title={name} parents={PARENTS}>
      <Loaded live={services}>
        {() => (
          <Empty title="There is no such service" action={history}>
            It may have been removed, or belong to a stack that you may not see.
          </Empty>
        )}
      </Loaded>
    </Page>
  )
}

function AllServices({ services }: { readonly services: readonly Service[] }) {
  const status = useStatus().data
  const problems = status?.Problems ?? []
  const troubled = services.map(serviceNameOf).filter((name) => problems.some((each) => affectsService(each, name)))
  const summary =
    troubled.length > 0
      ? `${formatList(troubled)} ${troubled.length === 1 ? 'has' : 'have'} a problem.`
      : `${formatCount(services.length, 'service')}, and no known problem.`
  return (
    <Page title="Services" summary={status && services.length > 0 && summary}>
      <Problems
        problems={problems.filter(({ Subject, Services }) => Subject.Type === 'service' || Services.length > 0)}
      />
      <ServiceList />
    </Page>
  )
}

function ServicePage({ service }: { readonly service: Service }) {
  const [tab] = useParam('tab')
  const name = serviceNameOf(service)
  const stack = serviceStackOf(service)
  const problems = useStatus().data?.Problems.filter((problem) => affectsService(problem, name)) ?? []
  const { tone, text } = describeService(service, problems)
  const { RunningTasks: running = 0, DesiredTasks: desired = 0 } = service.ServiceStatus ?? {}
  const summary = (
    <span class="service-summary">
      <State tone={tone}>{text}</State>
      <span>
        {running} of {formatCount(desired, 'task')}
      </span>
      <code>{formatImage(service.Spec.TaskTemplate?.ContainerSpec?.Image ?? '')}</code>
    </span>
  )
  const parents = stack === '' ? PARENTS : [...PARENTS, [stack, href('stacks', stack)] as const]
  return (
    <Page title={name} stack={stack} parents={parents} summary={summary} actions={<ServiceButtons service={service} />}>
      <Problems problems={problems} />
      <Tabs tabs={TABS} />
      {tab === '' && <Overview service={service} />}
      {tab === 'logs' && <LogViewer services={[name]} />}
      {tab === 'history' && <HistoryEvents name={name} title="The last 30 days" tail={200} />}
      {tab === 'versions' && <Versions service={service} />}
      {tab === 'settings' && <Settings service={service} />}
      <ServiceDialogs service={service} />
    </Page>
  )
}

function Overview({ service }: { readonly service: Service }) {
  const name = serviceNameOf(service)
  const usage = useUsage().data?.Services.find(({ ID }) => ID === service.ID)
  const tasks = useTasks().data?.filter(({ ServiceID }) => ServiceID === service.ID)
  return (
    <>
      {tasks && <UpdateProgress service={service} tasks={tasks} />}
      <Crash service={service} />
      <Tasks service={service} />
      {usage?.Estimate && (
        <p class="muted">
          Estimate for each task: {formatBytes(usage.Estimate.Memory)} of memory and {formatCores(usage.Estimate.Cpu)}.
          The scheduler uses it to choose nodes.
        </p>
      )}
      <UsagePlots
        by="service"
        name={name}
        levels={{ reserved: usage?.Reserved, limit: usage?.Limit }}
        onPick={(atMs) => navigate(href('services', name, { tab: 'logs', at: atMs }))}
      />
      <HistoryEvents name={name} title="What changed last" tail={RECENT_ENTRIES} />
    </>
  )
}

function HistoryEvents({
  name,
  title,
  tail,
}: {
  readonly name: string
  readonly title: string
  readonly tail: number
}) {
  const history = useLive('GET /history', { query: { service: name, since: '30d', tail }, on: ['service'] })
  return (
    <Section title={title}>
      <Loaded live={history}>
        {({ Entries }) =>
          Entries.length === 0 ? (
            <p class="muted">Nothing has happened for 30 days.</p>
          ) : (
            <HistoryList entries={Entries} />
          )
        }
      </Loaded>
    </Section>
  )
}
