/** The History page, which shows past events and who caused them. */
import { HISTORY_LEVELS } from '../../../../src/shared/api-types/history.ts'
import { api } from '../../api.ts'
import { setParams, useParam } from '../../app/router.ts'
import { useNodes, useServices } from '../../data/cluster.ts'
import { useLoader } from '../../data/live.ts'
import { useMay } from '../../data/user.ts'
import { Command, compareNames, Empty, Field, formatCount, Loaded, Page, Tabs } from '../../ui/index.ts'
import { nodeNameOf, serviceNameOf, serviceStackOf } from '../../ui/index.ts'
import { AuditLog } from './audit.tsx'
import { HistoryList } from './list.tsx'

const RANGES: Readonly<Record<string, string>> = { '1h': 'hour', '24h': '24 hours', '7d': '7 days', '30d': '30 days' }
const PAGE_ENTRIES = 200
/** The API's limit. */
const MAX_ENTRIES = 10_000

export function HistoryPage() {
  const [tab] = useParam('tab')
  const [chosen] = useParam('since')
  const since = Object.hasOwn(RANGES, chosen) ? chosen : '24h'
  const isAdmin = useMay('admin')
  return (
    <Page title="History" summary="What happened in the cluster, and who did it. The newest comes first.">
      {isAdmin && <Tabs tabs={{ '': 'What happened', audit: 'Audit log' }} />}
      {isAdmin && tab === 'audit' ? (
        <AuditLog since={since}>
          <RangeField since={since} />
        </AuditLog>
      ) : (
        <HistoryEvents since={since} />
      )}
    </Page>
  )
}

function RangeField({ since }: { readonly since: string }) {
  return (
    <Field label="Time">
      <select value={since} onChange={({ currentTarget }) => setParams({ since: currentTarget.value })}>
        {Object.entries(RANGES).map(([value, text]) => (
          <option value={value}>Last {text}</option>
        ))}
      </select>
    </Field>
  )
}

function HistoryEvents({ since }: { readonly since: string }) {
  const [name] = useParam('about')
  const [level] = useParam('level')
  const tail = Number(useParam('tail')[0]) || PAGE_ENTRIES
  const query = { name, level: HISTORY_LEVELS.find((known) => known === level), since, tail }
  const live = useLoader(`history ${JSON.stringify(query)}`, (signal) => api.call('GET /history', { query, signal }), {
    on: ['service', 'node'],
    everyMs: 5_000,
  })
  const more = (): void => setParams({ tail: Math.min(tail + PAGE_ENTRIES, MAX_ENTRIES) })
  const flags = ['--since', since, ...(level === '' ? [] : ['--level', level])]
  return (
    <>
      <div class="history-filters">
        <AboutField name={name} />
        <RangeField since={since} />
        <Field label="Show">
          <select value={level} onChange={({ currentTarget }) => setParams({ level: currentTarget.value })}>
            <option value="">Everything</option>
            <option value="warning">Warnings and errors</option>
            <option value="error">Errors</option>
          </select>
        </Field>
      </div>
      <Loaded live={live}>
        {({ Entries, Truncated }) => (
          <>
            {Entries.length === 0 && (
              <Empty title={`Nothing ${level ? 'went wrong' : 'happened'} in the last ${RANGES[since] ?? since}`}>
                Choose a longer time to look further back. The cluster remembers 30 days.
              </Empty>
            )}
            <HistoryList entries={Entries} />
            {Truncated && Entries.length >= tail && tail < MAX_ENTRIES && (
              <div class="row">
                <button type="button" class="button" onClick={more}>
                  Show {formatCount(PAGE_ENTRIES, 'earlier entry', 'earlier entries')}
                </button>
              </div>
            )}
          </>
        )}
      </Loaded>
      <Command command={['essaim', 'history', ...flags, ...(name === '' ? [] : [name])]} />
    </>
  )
}

function AboutField({ name }: { readonly name: string }) {
  const services = useServices().data ?? []
  const nodes = useNodes().data ?? []
  const groups = {
    Stacks: [...new Set(services.map(serviceStackOf))].filter((stack) => stack !== ''),
    Services: services.map(serviceNameOf),
    Nodes: nodes.map(nodeNameOf),
  }
  return (
    <Field label="About">
      <select value={name} onChange={({ currentTarget }) => setParams({ about: currentTarget.value })}>
        <option value="">The whole cluster</option>
        {name !== '' && !Object.values(groups).flat().includes(name) && <option value={name}>{name}</option>}
        {Object.entries(groups).map(([label, names]) => (
          <optgroup label={label}>
            {names.toSorted(compareNames).map((each) => (
              <option value={each}>{each}</option>
            ))}
          </optgroup>
        ))}
      </select>
    </Field>
  )
}
