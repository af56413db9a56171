/** Why does this URL fail? */
import type { DomainCertificate, HttpRoute, HttpStatus } from '../../../../src/shared/api-types/http.ts'
import type { Series } from '../../../../src/shared/api-types/metrics.ts'
import { href } from '../../app/router.ts'
import { useServices } from '../../data/cluster.ts'
import { useLive } from '../../data/live.ts'
import { hasRole, useMay, useUser } from '../../data/user.ts'
import { Advice, Ago, Empty, formatCount, formatPercent, formatSentence, Loaded, Notice, Page } from '../../ui/index.ts'
import { compareNames, Section, serviceNameOf, State, Table, type Column, type Description } from '../../ui/index.ts'
import { Trace } from './trace.tsx'
import './routes.css'

/** A route counts as failing from this share of errors on. */
const MANY_ERRORS = 0.05
const ADD_ROUTE = 'essaim service update --route-add shop.example.org=80 SERVICE'

interface RouteRow extends HttpRoute {
  /** Undefined for the routes of containers and imported ones. */
  readonly desiredTasks: number | undefined
}

export function RoutesPage() {
  const user = useUser()
  if (user === undefined) return <Page title="Routes" />
  return hasRole(user, 'admin') ? <AllRoutes /> : <OwnRoutes />
}

function AllRoutes() {
  const live = useLive('GET /http', { query: { probe: true }, on: ['service'], everyMs: 5_000 })
  const desired = new Map(useServices().data?.map((each) => [serviceNameOf(each), each.ServiceStatus?.DesiredTasks]))
  const routes = (live.data?.Routes ?? [])
    .map((route) => ({ ...route, desiredTasks: desired.get(route.Service) }))
    .sort((a, b) => compareNames(a.Rule, b.Rule))
  return (
    <Page title="Routes" summary={live.data?.Enabled && formatSummary(routes)}>
      <Loaded live={live}>
        {(status) =>
          status.Enabled ? (
            <Ingress status={status} routes={routes} />
          ) : (
            <Empty title="The HTTP ingress is off" command="essaim http enable --email you@example.org">
              With it, every node sends the requests for your domains to their services, and gets certificates for them.
            </Empty>
          )
        }
      </Loaded>
    </Page>
  )
}

function Ingress({ status, routes }: { readonly status: HttpStatus; readonly routes: readonly RouteRow[] }) {
  const { Warnings, Certificates } = status
  const empty = (
    <Empty title="No routes yet" command={ADD_ROUTE}>
      A route sends the requests for a domain to a port of a service.
    </Empty>
  )
  return (
    <>
      {Warnings.map((text) => (
        <Notice tone="warning">{formatSentence(text)}</Notice>
      ))}
      <Trace />
      <Section title="Traffic" summary="During the last minute, on all nodes.">
        <Table label="Routes" columns={ROUTE_COLUMNS} rows={routes} rowKey={({ ID }) => ID} empty={empty} />
      </Section>
      {Certificates.length > 0 && (
        <Section title="Certificates">
          <Table
            label="Certificates"
            columns={CERTIFICATE_COLUMNS}
            rows={Certificates}
            rowKey={({ Domain }) => Domain}
          />
        </Section>
      )}
    </>
  )
}

function describeRoute(route: RouteRow): Description {
  const { Problem, Tasks, HealthyTasks, RequestsPerSecond, ErrorsPerSecond, desiredTasks } = route
  if (Problem !== '') return { tone: 'danger', text: formatSentence(Problem) }
  if (ErrorsPerSecond > MANY_ERRORS * RequestsPerSecond) return { tone: 'danger', text: 'Responds with errors' }
  if (Tasks === 0)
    return desiredTasks ? { tone: 'danger', text: 'No task is ready' } : { tone: 'idle', text: 'No tasks' }
  if (HealthyTasks === Tasks) return { tone: 'ok', text: formatCount(Tasks, 'task') }
  return {
    tone: HealthyTasks === 0 ? 'danger' : 'warning',
    text: `${HealthyTasks} of ${formatCount(Tasks, 'task')} healthy`,
  }
}

function formatSummary(routes: readonly RouteRow[]): string {
  if (routes.length === 0) return ''
  const failing = routes.filter((route) => describeRoute(route).tone === 'danger').length
  if (failing > 0) return `${failing} of ${formatCount(routes.length, 'route')} ${failing === 1 ? 'fails' : 'fail'}.`
  const rate = formatRate(routes.reduce((sum, route) => sum + route.RequestsPerSecond, 0))
  return `${formatCount(routes.length, 'route serves', 'routes serve')} ${rate} requests per second.`
}

const formatRate = (perSecond: number): string => perSecond.toFixed(perSecond < 10 ? 1 : 0)
const formatErrors = (errors: number, requests: number): string =>
  requests > 0 ? formatPercent(errors / requests) : '–'
const formatLatency = (ms: number | null | undefined): string => (typeof ms === 'number' ? `${Math.round(ms)} ms` : '–')

/** Returns a URL that the route's rule matches, unless the rule needs more than a host and a path. */
function toExampleUrl({ Rule, Schemes }: HttpRoute): string | undefined {
  const host = /(?<!!)\bHost\(`([\w.-]+)`/.exec(Rule)?.[1]
  const path = /(?<!!)\bPath(?:Prefix)?\(`(\/[^`]*)`/.exec(Rule)?.[1] ?? ''
  return host && `${Schemes.includes('https') ? 'https' : 'http'}://${host}${path}`
}

const ROUTE_COLUMNS: readonly Column<RouteRow>[] = [
  {
    title: 'Route',
    sortBy: ({ Rule }) => Rule,
    cell(route) {
      const url = toExampleUrl(route)
      if (url === undefined) return <code class="routes-text">{route.Rule}</code>
      return (
        <a class="routes-text" href={href('routes', '', { url })} title={route.Rule}>
          {url.replace(/^https:\/\//, '')}
        </a>
      )
    },
  },
  {
    title: 'Service',
    wideOnly: true,
    sortBy: ({ Service }) => Service,
    cell: ({ Service, desiredTasks }) =>
      desiredTasks === undefined ? Service : <a href={href('services', Service)}>{Service}</a>,
  },
  {
    title: 'State',
    cell(route) {
      const { tone, text } = describeRoute(route)
      return <State tone={tone}>{text}</State>
    },
  },
  {
    title: 'Requests/s',
    number: true,
    wideOnly: true,
    sortBy: (route) => route.RequestsPerSecond,
    cell: (route) => formatRate(route.RequestsPerSecond),
  },
  {
    title: 'Errors',
    number: true,
    wideOnly: true,
    sortBy: (route) => route.ErrorsPerSecond,
    cell: (route) => formatErrors(route.ErrorsPerSecond, route.RequestsPerSecond),
  },
  { title: 'Median', number: true, wideOnly: true, cell: ({ P50Ms }) => formatLatency(P50Ms) },
  {
    title: 'Slowest 1%',
    number: true,
    wideOnly: true,
    sortBy: ({ P99Ms }) => P99Ms ?? 0,
    cell: ({ P99Ms }) => formatLatency(P99Ms),
  },
]

function describeCertificate({ State, Reason }: DomainCertificate): Description {
  if (State === 'valid') return Reason === '' ? { tone: 'ok', text: 'Valid' } : { tone: 'warning', text: 'Not renewed' }
  return State === 'expired' ? { tone: 'danger', text: 'Expired' } : { tone: 'idle', text: 'Self-signed' }
}

const CERTIFICATE_COLUMNS: readonly Column<DomainCertificate>[] = [
  { title: 'Domain', sortBy: ({ Domain }) => Domain, cell: ({ Domain }) => <span class="routes-text">{Domain}</span> },
  {
    title: 'State',
    cell(certificate) {
      const { Reason, NextAttempt } = certificate
      const { tone, text } = describeCertificate(certificate)
      return (
        <>
          <State tone={tone}>{text}</State>
          <p class="muted small routes-text">
            <Advice text={formatSentence(Reason)} />{' '}
            {NextAttempt && (
              <>
                Next attempt <Ago at={NextAttempt} />.
              </>
            )}
          </p>
        </>
      )
    },
  },
  { title: 'Issued by', wideOnly: true, cell: ({ Source }) => Source || '–' },
  {
    title: 'Expires',
    wideOnly: true,
    sortBy: ({ Expires }) => Expires ?? '',
    cell: ({ Expires }) => (Expires ? <Ago at={Expires} /> : '–'),
  },
]

const average = (values: readonly (number | null)[] = []): number | undefined => {
  const known = values.filter((value) => value !== null)
  return known.length === 0 ? undefined : known.reduce((sum, value) => sum + value, 0) / known.length
}

const OWN_COLUMNS: readonly Column<Series>[] = [
  { title: 'Route', cell: ({ ID }) => <a href={href('services', ID.replace(/\/.*/, ''))}>{ID}</a> },
  { title: 'Requests/s', number: true, cell: ({ Values }) => formatRate(average(Values.Requests) ?? 0) },
  {
    title: 'Errors',
    number: true,
    cell: ({ Values }) => formatErrors(average(Values.Errors) ?? 0, average(Values.Requests) ?? 0),
  },
  { title: 'Median', number: true, wideOnly: true, cell: ({ Values }) => formatLatency(average(Values.LatencyP50)) },
]

/** Rules, certificates and traces name the objects of all stacks, so only admins get them. */
function OwnRoutes() {
  const live = useLive('GET /metrics/series', {
    query: { by: 'route', since: '5m', metrics: 'Requests,Errors,LatencyP50' },
  })
  const empty = <Empty title="No traffic on your routes">A route appears here when it gets requests.</Empty>
  return (
    <Page title="Routes" summary="The traffic of your routes during the last five minutes.">
      {useMay('deployer') && <Trace />}
      <Loaded live={live}>
        {(history) => (
          <Table label="Routes" columns={OWN_COLUMNS} rows={history.Series} rowKey={({ ID }) => ID} empty={empty} />
        )}
      </Loaded>
    </Page>
  )
}
