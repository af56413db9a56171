/** The section of the settings for the team's dashboard: its address, links and sessions. */
import { useState } from 'preact/hooks'
import { encode } from 'uqr'
import type { DashboardLink, DashboardSession } from '../../../src/shared/api-types/dashboard.ts'
import { api } from '../api.ts'
import { setParams, useParam } from '../app/router.ts'
import { useLive } from '../data/live.ts'
import { useMay, useUser } from '../data/user.ts'
import { ActionButton, ActionDialog, Ago, Command, Dialog, Empty, Field, Loaded } from '../ui/index.ts'
import { CopyButton, Notice, Section, Table, formatSentence, type Column } from '../ui/index.ts'
import './login.css'

const COLUMNS: readonly Column<DashboardSession>[] = [
  { title: 'User', cell: ({ User }) => User, sortBy: ({ User }) => User },
  {
    title: 'Browser',
    cell: ({ Started, Browser, Current }) => (Current ? `${Browser} (this one)` : Started ? Browser : 'Unused link'),
  },
  { title: 'Address', cell: ({ Address }) => <code>{Address}</code>, wideOnly: true },
  { title: 'Created', cell: ({ Created }) => <Ago at={Created} />, wideOnly: true },
  {
    title: '',
    cell: ({ ID }) => (
      <ActionButton action="end-session" target={ID} role="viewer" class="small">
        End
      </ActionButton>
    ),
  },
]

export function DashboardSessions() {
  const { URL, Warnings = [] } = useLive('GET /dashboard').data ?? {}
  const sessions = useLive('GET /dashboard/sessions')
  const [action] = useParam('action')
  const [target] = useParam('target')
  const ending = action === 'end-session' ? sessions.data?.find(({ ID }) => ID === target) : undefined
  if (URL === '')
    return (
      <Section
        title="Sessions"
        summary="The managers do not serve the dashboard yet. To open it to a team, an admin runs:"
      >
        <Command command="essaim dashboard enable --domain cluster.example.org" />
      </Section>
    )
  const create = (
    <ActionButton action="create-link" role="viewer">
      Create a link
    </ActionButton>
  )
  const empty = <Empty title="Nobody is logged in">Create a link for a colleague, or for your phone.</Empty>
  return (
    <Section title="Sessions" summary={URL && `People log in at ${URL} with a link that works once.`} actions={create}>
      {Warnings.map((warning) => (
        <Notice tone="warning">{formatSentence(warning)}</Notice>
      ))}
      <Loaded live={sessions}>
        {(rows) => <Table label="Sessions" columns={COLUMNS} rows={rows} rowKey={({ ID }) => ID} empty={empty} />}
      </Loaded>
      <LinkDialog isOpen={action === 'create-link'} />
      {ending && (
        <ActionDialog
          title={`End the ${ending.Started ? 'session' : 'link'} of ${ending.User}`}
          command={['essaim', 'dashboard', 'logout', ending.ID]}
          loses={`${ending.Current ? 'You' : ending.User} will need a passkey or a new link. Open shells of this session end.`}
          confirm="End"
          run={() => api.call('DELETE /dashboard/sessions/{id}', { params: { id: ending.ID } })}
        />
      )}
    </Section>
  )
}

function LinkDialog({ isOpen }: { readonly isOpen: boolean }) {
  const [link, setLink] = useState<DashboardLink>()
  const [chosen, choose] = useState<string>()
  const own = useUser()?.Name ?? ''
  const isAdmin = useMay('admin')
  const users = useLive(isOpen && isAdmin ? 'GET /users' : undefined).data
  const names = users?.map(({ Spec }) => Spec.Name).sort() ?? [own]
  const User = chosen ?? (names.includes(own) ? own : (names[0] ?? ''))
  const close = (): void => {
    setLink(undefined)
    setParams({ action: '' })
  }
  if (link !== undefined) return <CreatedLink link={link} onClose={close} />
  if (!isOpen) return null
  return (
    <ActionDialog
      title="Create a link"
      command={['essaim', 'dashboard', 'link', User || 'USER']}
      confirm="Create"
      disabled={User === ''}
      run={() => api.call('POST /dashboard/links', { body: { User } }).then(setLink)}
    >
      <Field
        label="User"
        hint={User === '' ? 'Add a user first.' : 'Whoever opens the link first is logged in as this user.'}
      >
        <select value={User} onChange={({ currentTarget }) => choose(currentTarget.value)}>
          {names.map((name) => (
            <option>{name}</option>
          ))}
        </select>
      </Field>
    </ActionDialog>
  )
}

function CreatedLink({ link, onClose }: { readonly link: DashboardLink; readonly onClose: () => void }) {
  const { size, data } = encode(link.URL, { border: 4 })
  const squares = data.flatMap((row, y) => row.flatMap((isDark, x) => (isDark ? `M${x} ${y}h1v1h-1z` : [])))
  return (
    <Dialog title={`A link for ${link.User}`} onClose={onClose}>
      <svg class="login-qr" viewBox={`0 0 ${size} ${size}`} role="img" aria-label="The link as a QR code">
        <path d={squares.join('')} />
      </svg>
      <p>Scan it with a phone, or send it as you would send a password. It works once, within an hour.</p>
      <div class="login-link">
        <code>{link.URL}</code>
        <CopyButton text={link.URL} label="Copy the link" />
      </div>
      <div class="row dialog-buttons">
        <button type="button" class="button" onClick={onClose}>
          Done
        </button>
      </div>
    </Dialog>
  )
}
