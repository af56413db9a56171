/** The section of the settings for the permissions that admins grant to stacks. */
import { useState } from 'preact/hooks'
import { GRANTS, STACK_ACCOUNT, STACK_GRANT_NAMES, type UserJson } from '../../../../src/shared/api-types/users.ts'
import { formatBytes } from '../../../../src/shared/base/units.ts'
import { api } from '../../api.ts'
import { useParam } from '../../app/router.ts'
import { useLive } from '../../data/live.ts'
import { useMay } from '../../data/user.ts'
import { ActionButton, ActionDialog, Empty, Field, Section, Table, type Column } from '../../ui/index.ts'
import { parseWords, toFlags, useForm } from './form.ts'

const stackOf = ({ ID }: UserJson): string => ID.slice(STACK_ACCOUNT.length)

function formatGrants({ Spec: { Grants, Limits } }: UserJson): string {
  const { Tasks, MemoryBytes, NanoCPUs, WorkersOnly } = Limits
  const grants = STACK_GRANT_NAMES.flatMap(
    (name) => Grants[name]?.map((value) => `${GRANTS[name].flag} ${value}`) ?? [],
  )
  const limits = [
    Tasks && `${Tasks} tasks`,
    MemoryBytes && formatBytes(MemoryBytes),
    NanoCPUs && `${NanoCPUs / 1e9} CPUs`,
  ]
  return [...grants, ...limits, WorkersOnly && 'only workers'].filter(Boolean).join(', ')
}

const COLUMNS: readonly Column<UserJson>[] = [
  { title: 'Stack', cell: stackOf, sortBy: stackOf },
  { title: 'State', cell: ({ Delegated }) => (Delegated ? 'Delegated' : '') },
  { title: 'May use', cell: formatGrants },
  {
    title: '',
    cell: (account) => (
      <ActionButton action="grant" target={stackOf(account)} role="admin" class="small">
        Edit
      </ActionButton>
    ),
  },
]

export function StackGrants() {
  const isAdmin = useMay('admin')
  const all = useLive(isAdmin ? 'GET /users' : undefined, { query: { stacks: true } }).data
  const own = useLive('GET /whoami', { everyMs: 60_000 }).data?.StackGrants
  const rows = (isAdmin ? all : own) ?? []
  const [action] = useParam('action')
  const [target] = useParam('target')
  if (!isAdmin && rows.length === 0) return null
  const add = (
    <ActionButton action="grant" role="admin">
      Grant to a stack
    </ActionButton>
  )
  const empty = <Empty title="No stack has grants">A stack needs them once it is delegated.</Empty>
  return (
    <Section
      title="Grants of stacks"
      summary="Everything in a delegated stack must fit these, also for admins."
      actions={add}
    >
      <Table label="Grants of stacks" columns={COLUMNS} rows={rows} rowKey={({ ID }) => ID} empty={empty} />
      {action === 'grant' && all && <EditGrants account={all.find((each) => stackOf(each) === target)} />}
    </Section>
  )
}

/** Changes domains and ports. It applies only the differences, so it undoes no colleague's change. */
function EditGrants({ account }: { readonly account: UserJson | undefined }) {
  const { Domains = [], Ports = [] } = account?.Spec.Grants ?? {}
  const [before] = useState({ Domains, Ports })
  const [form, bind] = useForm({
    stack: account ? stackOf(account) : '',
    Domains: Domains.join(', '),
    Ports: Ports.join(', '),
  })
  const changes = (['Domains', 'Ports'] as const).map((name) => {
    const old = before[name]
    const requested = parseWords(form[name])
    return {
      name,
      added: requested.filter((each) => !old.includes(each)),
      removed: old.filter((each) => !requested.includes(each)),
    }
  })
  const [stop, setStop] = useState(false)
  const revokes = changes.some(({ removed }) => removed.length > 0)
  const save = async (): Promise<void> => {
    const params = { id: STACK_ACCOUNT + form.stack }
    const { Spec, Version } = await api.call('GET /users/{id}', { params })
    const lists = changes.map(
      ({ name, added, removed }) =>
        [
          name,
          [...new Set([...(Spec.Grants[name] ?? []), ...added])].filter((each) => !removed.includes(each)),
        ] as const,
    )
    const body = { ...Spec, Grants: { ...Spec.Grants, ...Object.fromEntries(lists) } }
    await api.call('POST /users/{id}/update', { params, body, query: { version: Version.Index, stop } })
  }
  const commands = (
    [
      ['grant', 'added'],
      ['revoke', 'removed'],
    ] as const
  ).flatMap(([verb, list]) => {
    const flags = changes.flatMap((change) =>
      toFlags(`--${GRANTS[change.name].flag}`, ...change[list].map((each) => `'${each}'`)),
    )
    const consent = verb === 'revoke' && stop ? '--yes ' : ''
    return flags.length > 0 ? `essaim stack ${verb} ${consent}${flags.join(' ')} ${form.stack || 'STACK'}` : []
  })
  return (
    <ActionDialog
      title="Grant to a stack"
      confirm="Save"
      command={commands.join(' && ') || 'essaim stack grant STACK'}
      run={save}
    >
      <Field label="Stack">
        <input required pattern="[\w\-]+" disabled={account !== undefined} {...bind('stack')} />
      </Field>
      <Field label="Domains" hint="Such as shop.example.org or *.example.org, with commas between.">
        <input {...bind('Domains')} />
      </Field>
      <Field
        label="Ports"
        hint="Such as 8080, 9000-9010 or 127.0.0.1:5432. The command also grants networks, directories and limits."
      >
        <input {...bind('Ports')} />
      </Field>
      {revokes && (
        <label class="row">
          <input type="checkbox" checked={stop} onChange={({ currentTarget }) => setStop(currentTarget.checked)} />
          Stop the services that exceed the new grants. Without this, saving names them, and changes nothing.
        </label>
      )}
    </ActionDialog>
  )
}
