/** The first tab of a stack: is the application well, and which version runs? */
import type { AccessLogEntry } from '../../../../src/shared/api-types/http.ts'
import type { Problem } from '../../../../src/shared/api-types/status.ts'
import type { Service } from '../../../../src/shared/api-types/swarm.ts'
import type { SwarmVolume } from '../../../../src/shared/api-types/volumes.ts'
import { STACK_LABEL } from '../../../../src/shared/base/stack-labels.ts'
import { formatBytes } from '../../../../src/shared/base/units.ts'
import { href, navigate, useParam } from '../../app/router.ts'
import { useVolumes } from '../../data/cluster.ts'
import { useLive } from '../../data/live.ts'
import { useMay } from '../../data/user.ts'
import { UsagePlots } from '../../plots/usage-plots.tsx'
import * as ui from '../../ui/index.ts'
import { useLogFeed } from '../logs/lines.ts'
import { RestartDialog } from '../services/actions.tsx'
import { Crash } from '../services/crash.tsx'
import { formatRisk } from '../volumes/safety.ts'
import { useReleases } from './data.ts'
import { Diagram } from './diagram.tsx'
import { createGraph } from './graph.ts'
import { Commit, linkTo } from './releases.tsx'
import { Runs } from './runs.tsx'

const RECENT_REQUESTS = 100
const MAX_PAGES = 8
const RECENT_LINES = 12

interface StackProps {
  readonly stack: string
}

interface HomeProps extends StackProps {
  readonly services: readonly Service[]
  readonly problems: readonly Problem[]
}

const linkToLogs = (stack: string, at?: number): string => href('logs', '', { stack, at })

export function Home({ stack, services, problems }: HomeProps) {
  const volumes = useVolumes().data ?? []
  const mayDeploy = useMay('deployer')
  const used = volumes.filter(({ Labels, InUse }) => InUse && Labels[STACK_LABEL] === stack)
  const isAtRisk = !used.every(({ HasCurrentBackup }) => HasCurrentBackup)
  return (
    <>
      <RunningRelease stack={stack} />
      {services.map((service) => (
        <Crash key={service.ID} service={service} />
      ))}
      {isAtRisk && <Data volumes={used} />}
      <Diagram graph={createGraph(services, volumes, problems)} />
      {!mayDeploy && <p class="muted">Only the stack's deployers see its domains, routes, secrets and configs.</p>}
      <UsagePlots by="stack" name={stack} onPick={(atMs) => navigate(linkToLogs(stack, atMs))} />
      {mayDeploy && <FailedRequests stack={stack} />}
      <Runs stack={stack} />
      <RecentLogs stack={stack} />
      {!isAtRisk && <Data volumes={used} />}
      <Schedules services={services.filter(({ ScheduleStatus }) => ScheduleStatus)} />
    </>
  )
}

function RunningRelease({ stack }: StackProps) {
  const complete = useReleases(stack).data?.filter(({ State }) => State === 'complete') ?? []
  const [release] = complete
  // The change of a single service has no commit, and that of a build or a command is not deployed.
  const deployed = complete.find(({ Origin }) => !['services', 'build', 'run'].includes(Origin))
  if (release === undefined) return null
  const links = release.URLs?.map((url) => (
    <a key={url} href={url} target="_blank" rel="noreferrer">
      {url}
    </a>
  ))
  const facts = {
    Site: links && <span class="row">{links}</span>,
    Version: (
      <span class="row">
        <a href={linkTo(release)}>Release {release.Number}</a>
        <span>
          <ui.Ago at={release.CreatedAt} />
          {release.User && ` by ${release.User}`}
        </span>
      </span>
    ),
    Commit: deployed?.Commit && <Commit release={deployed} />,
  }
  return <ui.Facts facts={facts} />
}

type FailedPage = AccessLogEntry & { readonly count: number }

/** Returns the last request for each page and status, newest first. One broken page must not hide the others. */
function groupByPage(entries: readonly AccessLogEntry[]): readonly FailedPage[] {
  const pages = new Map<string, FailedPage>()
  for (const entry of entries.toReversed()) {
    const key = `${entry.Status} ${entry.Method} ${entry.URL}`
    const page = pages.get(key) ?? { ...entry, count: 0 }
    pages.set(key, { ...page, count: page.count + 1 })
  }
  return [...pages.values()]
}

function FailedRequests({ stack }: StackProps) {
  const { data, error } = useLive('GET /http/errors/{stack}', {
    params: { stack },
    query: { tail: RECENT_REQUESTS },
    everyMs: 30_000,
  })
  const rows = groupByPage(data?.Entries ?? []).slice(0, MAX_PAGES)
  const warnings = error ? [error.message] : (data?.Warnings ?? [])
  if (rows.length + warnings.length === 0) return null
  const columns: readonly ui.Column<FailedPage>[] = [
    {
      title: 'Last seen',
      cell: ({ Time }) => (
        <a href={linkToLogs(stack, Date.parse(Time))}>
          <ui.Ago at={Time} />
        </a>
      ),
    },
    { title: 'Request', cell: ({ Method, URL }) => <code class="failed-page">{`${Method} ${URL}`}</code> },
    { title: 'Status', number: true, cell: ({ Status }) => Status },
    { title: 'Count', number: true, wideOnly: true, cell: ({ count }) => count },
    { title: 'Duration', number: true, wideOnly: true, cell: ({ DurationMs }) => `${DurationMs} ms` },
  ]
  const summary = [
    `from the last ${RECENT_REQUESTS} that were logged`,
    'click a time for the logs of that moment',
    ...warnings,
  ]
    .map(ui.formatSentence)
    .join(' ')
  return (
    <ui.Section title="Failed and slow requests" summary={summary}>
      <ui.Table label="Requests" columns={columns} rows={rows} rowKey={(entry) => JSON.stringify(entry)} />
    </ui.Section>
  )
}

function RecentLogs({ stack }: StackProps) {
  const { page } = useLogFeed({ stack: [stack] }, undefined, false)
  const lines = page.lines
    .slice(-RECENT_LINES)
    .map(({ Time, Service, Text }) => `${new Date(Time).toLocaleTimeString('en-GB')} ${Service} | ${Text}`)
  const search = (
    <a class="button" href={linkToLogs(stack)}>
      Search
    </a>
  )
  return (
    <ui.Section title="Recent logs" summary={page.error && ui.formatSentence(page.error.message)} actions={search}>
      {lines.length > 0 && <ui.LastLines label="The last lines of all services" lines={lines} />}
      {lines.length === 0 && !page.isLoading && <p class="muted">No lines were found.</p>}
    </ui.Section>
  )
}

const VOLUME_COLUMNS: readonly ui.Column<SwarmVolume>[] = [
  { title: 'Volume', cell: ({ ID, Name }) => <ui.Name name={Name} url={href('volumes', ID)} /> },
  {
    title: 'Protection',
    cell: (volume) => <ui.State tone={volume.HasCurrentBackup ? 'ok' : 'warning'}>{formatRisk(volume)}</ui.State>,
  },
  { title: 'Size', number: true, wideOnly: true, cell: ({ Size }) => Size >= 0 && formatBytes(Size) },
]

function Data({ volumes }: { readonly volumes: readonly SwarmVolume[] }) {
  if (volumes.length === 0) return null
  return (
    <ui.Section title="Data">
      <ui.Table label="Volumes" columns={VOLUME_COLUMNS} rows={volumes} rowKey={({ ID }) => ID} />
    </ui.Section>
  )
}

const SCHEDULE_COLUMNS: readonly ui.Column<Service>[] = [
  { title: 'Job', cell: (job) => <a href={href('services', ui.serviceNameOf(job))}>{ui.serviceNameOf(job)}</a> },
  { title: 'Schedule', wideOnly: true, cell: ({ ScheduleStatus }) => <code>{ScheduleStatus?.Schedule}</code> },
  {
    title: 'Last run',
    cell: ({ ScheduleStatus: status }) => (status?.LastRun ? <ui.Ago at={status.LastRun} /> : 'Never'),
  },
  {
    title: 'Next run',
    wideOnly: true,
    cell: ({ ScheduleStatus: status }) => status?.NextRun && ui.formatTime(status.NextRun),
  },
  {
    title: '',
    number: true,
    cell: ({ ID, JobStatus, ServiceStatus }) =>
      JobStatus && ServiceStatus?.RunningTasks ? (
        <ui.State tone="busy">Running</ui.State>
      ) : (
        <ui.ActionButton action="run" target={ID} role="deployer" class="small">
          Run now
        </ui.ActionButton>
      ),
  },
]

function Schedules({ services }: Pick<HomeProps, 'services'>) {
  const [action] = useParam('action')
  const [target] = useParam('target')
  const chosen = services.find(({ ID }) => ID === target)
  if (services.length === 0) return null
  return (
    <ui.Section title="Schedules">
      <ui.Table label="Scheduled jobs" columns={SCHEDULE_COLUMNS} rows={services} rowKey={({ ID }) => ID} />
      {action === 'run' && chosen && <RestartDialog service={chosen} />}
    </ui.Section>
  )
}
