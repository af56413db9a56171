/** The stacks on the overview: where each is reached, whether it is well, and how its last release went. */
import type { Release } from '../../../../src/shared/api-types/releases.ts'
import type { Problem } from '../../../../src/shared/api-types/status.ts'
import type { Service } from '../../../../src/shared/api-types/swarm.ts'
import { api } from '../../api.ts'
import { href } from '../../app/router.ts'
import { useLoader } from '../../data/live.ts'
import { Ago, Section, State, Table, type Column } from '../../ui/index.ts'
import { linkTo, RELEASE_STATES } from '../stacks/releases.tsx'
import { describeRow, StackState, toStackRows, useNewestReleases, type StackRow } from '../stacks/rows.tsx'

/** More rows would push the nodes out of the window. Each costs a request. */
const MAX_ROWS = 8
/** Without a release, an address changes only with the settings of the ingress. */
const RELOAD_MS = 60_000

/** Returns the stack's releases, newest first. They are loaded again when the newest one changes. */
function useReleasesOf({ name, newest }: StackRow): readonly Release[] {
  const key = newest && `releases ${name} ${newest.Number} ${newest.State}`
  const load = (signal: AbortSignal) => api.call('GET /stacks/{name}/releases', { params: { name }, signal })
  return useLoader(key, load, { everyMs: RELOAD_MS }).data ?? []
}

function Address({ row }: { readonly row: StackRow }) {
  const { URLs = [], Ports = [] } = useReleasesOf(row).find(({ State }) => State === 'complete') ?? {}
  const [url, ...others] = URLs
  // A port gets no link, because its protocol is unknown.
  if (url === undefined) return <span class="overview-address">{Ports[0]?.Address}</span>
  return (
    <span class="overview-address">
      <a href={url} target="_blank" rel="noreferrer">
        {url.replace(/^https:\/\//, '')}
      </a>
      {others.length > 0 && <span class="muted"> and {others.length} more</span>}
    </span>
  )
}

function LastRelease({ row }: { readonly row: StackRow }) {
  const [release] = useReleasesOf(row)
  if (release === undefined) return null
  const { tone, text } = RELEASE_STATES[release.State]
  return (
    <span class="row">
      <a href={linkTo(release)}>Release {release.Number}</a>
      {release.State !== 'complete' && <State tone={tone}>{text}</State>}
      <span class="muted">
        <Ago at={release.CreatedAt} />
      </span>
    </span>
  )
}

interface ApplicationsProps {
  readonly services: readonly Service[]
  readonly problems: readonly Problem[]
}

export function Applications({ services, problems }: ApplicationsProps) {
  const all = toStackRows(services, useNewestReleases())
  if (all.length === 0) return null
  const isTroubled = (row: StackRow): boolean => ['danger', 'warning'].includes(describeRow(row, problems).tone)
  const rows = all.toSorted((a, b) => Number(isTroubled(b)) - Number(isTroubled(a))).slice(0, MAX_ROWS)
  const columns: readonly Column<StackRow>[] = [
    { title: 'Stack', cell: ({ name }) => <a href={href('stacks', name)}>{name}</a> },
    { title: 'State', cell: (row) => <StackState row={row} problems={problems} /> },
    { title: 'Address', cell: (row) => <Address row={row} /> },
    { title: 'Last release', wideOnly: true, cell: (row) => <LastRelease row={row} /> },
  ]
  const more = all.length > rows.length && <a href={href('stacks')}>All {all.length} stacks</a>
  return (
    <Section title="Applications" actions={more}>
      <Table label="Applications" columns={columns} rows={rows} rowKey={({ name }) => name} />
    </Section>
  )
}
