import type { ComponentChildren } from 'preact'
import type { AuditEntry } from '../../../../src/shared/api-types/users.ts'
import { api } from '../../api.ts'
import { useParam } from '../../app/router.ts'
import { useLive, useLoader } from '../../data/live.ts'
import { Command, Empty, Field, formatCount, formatTime, Loaded, State, Table, type Column } from '../../ui/index.ts'

const MAX_ENTRIES = 1_000

const RESULTS = {
  ok: ['ok', 'Done'],
  refused: ['warning', 'Refused'],
  failed: ['warning', 'Failed'],
  unknown: ['idle', 'Unknown'],
} as const

/** Keeps 12 characters of digests and of the ids in the names of tasks. */
const shorten = (text: string): string => text.replace(/(sha256:\w{12})\w{52}\b|(\.\w{12})\w{13}\b/g, '$1$2')

const COLUMNS: readonly Column<AuditEntry>[] = [
  {
    title: 'Time',
    cell: ({ Time }) => (
      <time class="history-time" dateTime={Time}>
        {formatTime(Time)}
      </time>
    ),
  },
  { title: 'User', sortBy: ({ User }) => User, cell: ({ User }) => User },
  {
    title: 'Action',
    cell: (entry) => <span class="history-detail">{shorten(`${entry.Action} ${entry.Object}`)}</span>,
  },
  {
    title: 'Result',
    sortBy: ({ Result }) => Result,
    cell: ({ Result }) => <State tone={RESULTS[Result][0]}>{RESULTS[Result][1]}</State>,
  },
  {
    title: 'From',
    wideOnly: true,
    cell: ({ Address, Node, Credential }) => (
      <span class="number" title={Credential}>
        {Address || `socket of ${Node}`}
      </span>
    ),
  },
  {
    title: 'Detail',
    wideOnly: true,
    cell: ({ Detail }) => (
      <span class="muted history-detail" title={Detail}>
        {shorten(Detail)}
      </span>
    ),
  },
]

/** Shows every change, shell, login and refusal. `children` are further filters. */
export function AuditLog({ since, children }: { readonly since: string; readonly children: ComponentChildren }) {
  const [user, setUser] = useParam('user')
  const names = useLive('GET /users', { everyMs: 60_000 }).data?.map(({ Spec }) => Spec.Name) ?? []
  const query = { since, user: user === '' ? [] : [user], tail: MAX_ENTRIES }
  const live = useLoader(`audit ${since} ${user}`, (signal) => api.call('GET /audit', { query, signal }))
  const empty = (
    <Empty title="No entries in this time" command="essaim api enable">
      The audit log is written once the cluster accepts users.
    </Empty>
  )
  return (
    <>
      <div class="history-filters">
        <Field label="User">
          <select value={user} onChange={({ currentTarget }) => setUser(currentTarget.value)}>
            {[...new Set(['', 'local', ...names, user])].map((name) => (
              <option value={name}>{name || 'Everybody'}</option>
            ))}
          </select>
        </Field>
        {children}
      </div>
      <Loaded live={live}>
        {(entries) => (
          <>
            <Table
              label="Audit log"
              columns={COLUMNS}
              rows={entries.toReversed()}
              rowKey={(entry) => JSON.stringify(entry)}
              empty={empty}
            />
            {entries.length === MAX_ENTRIES && (
              <p class="muted">These are the last {formatCount(MAX_ENTRIES, 'entry', 'entries')}.</p>
            )}
            {entries.length > 0 && (
              <Command command={['essaim', 'audit', '--since', since, ...(user === '' ? [] : ['--user', user])]} />
            )}
          </>
        )}
      </Loaded>
    </>
  )
}
