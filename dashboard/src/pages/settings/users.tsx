import { useState } from 'preact/hooks'
import { ALL_STACKS, ROLES, type UserJson, type UserRole } from '../../../../src/shared/api-types/users.ts'
import { api } from '../../api.ts'
import { useParam } from '../../app/router.ts'
import { useLive } from '../../data/live.ts'
import { useMay, useUser } from '../../data/user.ts'
import { DashboardSessions } from '../../login/sessions.tsx'
import { ActionButton, ActionDialog, Empty, Facts, Field, Loaded, Notice } from '../../ui/index.ts'
import { compareNames, Section, Table, type Column } from '../../ui/index.ts'
import { parseWords, toFlags, useForm } from './form.ts'
import { Keys, useMadeWith } from './keys.tsx'
import { StackGrants } from './stack-grants.tsx'

const PERMISSIONS: Readonly<Record<UserRole, string>> = {
  viewer: 'Sees state and logs, but no environment values.',
  deployer: 'Deploys and changes its own stacks.',
  admin: 'May do everything, and is root on all nodes.',
}

function formatStacks({ Role, Grants }: UserJson['Spec']): string {
  return Role === 'admin' || Grants.Stacks?.includes(ALL_STACKS) ? 'All' : (Grants.Stacks?.join(', ') ?? '')
}

const COLUMNS: readonly Column<UserJson>[] = [
  { title: 'Name', cell: ({ Spec }) => Spec.Name, sortBy: ({ Spec }) => Spec.Name },
  { title: 'Role', cell: ({ Spec }) => Spec.Role, sortBy: ({ Spec }) => Spec.Role },
  { title: 'Stacks', cell: ({ Spec }) => formatStacks(Spec), wideOnly: true },
  { title: 'May only view', cell: ({ Spec }) => Spec.Grants.ViewedStacks?.join(', '), wideOnly: true },
  {
    title: '',
    cell: ({ Spec }) => (
      <div class="row">
        <ActionButton action="change" target={Spec.Name} role="admin" class="small">
          Change
        </ActionButton>
        <ActionButton action="remove" target={Spec.Name} role="admin" class="quiet small">
          Remove
        </ActionButton>
      </div>
    ),
  },
]

export function Users() {
  return (
    <>
      {useMay('admin') ? <AllUsers /> : <OwnUser />}
      <StackGrants />
      <Keys />
      <DashboardSessions />
    </>
  )
}

function OwnUser() {
  const { Name = '', Role = 'viewer', Grants = {}, Limits = {} } = useUser() ?? {}
  return (
    <Section title="Your user" summary={PERMISSIONS[Role as UserRole]}>
      <Facts
        facts={{
          Name,
          Role,
          Stacks: formatStacks({ Name, Role, Grants, Limits }),
          'May only view': Grants.ViewedStacks?.join(', '),
        }}
      />
    </Section>
  )
}

function AllUsers() {
  const hasApi = useLive('GET /api').data?.Enabled
  const dashboard = useLive('GET /dashboard').data
  const isOn = dashboard && (hasApi || dashboard.URL !== '')
  const users = useLive('GET /users')
  const [action] = useParam('action')
  const [name] = useParam('target')
  const [saved, setSaved] = useState<UserJson>()
  const chosen = users.data?.find(({ Spec }) => Spec.Name === name)
  const add = isOn && (
    <ActionButton action="add" role="admin" class="primary">
      Add a user
    </ActionButton>
  )
  const off = (
    <Empty title="Only root on a manager can use this cluster" command="essaim api enable">
      Open the API for users, to give colleagues and CI jobs a role.
    </Empty>
  )
  const empty = <Empty title="No users yet">Add one for each colleague and CI job.</Empty>
  return (
    <Section title="Users" summary="Who may see and change what." actions={add}>
      {saved?.Handover && (
        <Notice tone="warning">
          {saved.Handover.map((line) => (
            <div>{line}</div>
          ))}
        </Notice>
      )}
      {isOn === false ? (
        off
      ) : (
        <Loaded live={users}>
          {(rows) => (
            <Table
              label="Users"
              columns={COLUMNS}
              rows={rows.toSorted((a, b) => compareNames(a.Spec.Name, b.Spec.Name))}
              rowKey={({ ID }) => ID}
              empty={empty}
            />
          )}
        </Loaded>
      )}
      {action === 'add' && <EditUser user={undefined} onSaved={setSaved} />}
      {action === 'change' && chosen && <EditUser user={chosen} onSaved={setSaved} />}
      {action === 'remove' && chosen && <RemoveUser user={chosen} />}
    </Section>
  )
}

const toChanges = (flag: string, before: readonly string[], after: readonly string[]): readonly string[] => [
  ...toFlags(`${flag}-add`, ...after.filter((stack) => !before.includes(stack))),
  ...toFlags(`${flag}-rm`, ...before.filter((stack) => !after.includes(stack))),
]

/** Adds a user, or changes its role and stacks. Its limit for images stays. */
function EditUser(props: { readonly user: UserJson | undefined; readonly onSaved: (saved: UserJson) => void }) {
  // The form starts from this version. With a later one, saving would undo a colleague's change.
  const [user] = useState(props.user)
  const { Name = '', Role = 'viewer', Grants = {}, Limits = {} } = user?.Spec ?? {}
  const before = Grants.Stacks ?? []
  const viewedBefore = Grants.ViewedStacks ?? []
  const [{ name, role, stacks, viewed }, bind] = useForm({
    name: Name,
    role: Role,
    stacks: before.join(', '),
    viewed: viewedBefore.join(', '),
  })
  const ViewedStacks = role === 'deployer' ? parseWords(viewed) : []
  const named = role === 'admin' ? [] : parseWords(stacks)
  const Stacks = role === 'viewer' && named.length === 0 ? [ALL_STACKS] : named
  const body = {
    Name: name,
    Role: role,
    Grants: { ...Grants, Stacks, ViewedStacks },
    Limits,
  }
  const flags = user
    ? [...toChanges('--stack', before, Stacks), ...toChanges('--view', viewedBefore, ViewedStacks)]
    : [...toFlags('--stack', ...named), ...toFlags('--view', ...ViewedStacks)]
  const save = () =>
    user
      ? api.call('POST /users/{id}/update', { params: { id: user.ID }, query: { version: user.Version.Index }, body })
      : api.call('POST /users/create', { body })
  return (
    <ActionDialog
      title={user ? `Change ${Name}` : 'Add a user'}
      confirm={user ? 'Save' : 'Add'}
      command={['essaim', 'user', user ? 'update' : 'add', '--role', role, ...flags, name || 'NAME']}
      run={() => save().then(props.onSaved)}
    >
      {!user && (
        <Field label="Name">
          <input required {...bind('name')} />
        </Field>
      )}
      <Field label="Role" hint={PERMISSIONS[role as UserRole]}>
        <select {...bind('role')}>
          {ROLES.map((each) => (
            <option>{each}</option>
          ))}
        </select>
      </Field>
      {role !== 'admin' && (
        <Field
          label="Stacks"
          hint={
            role === 'viewer'
              ? 'Leave it empty for all stacks.'
              : 'Names, with commas between. Each becomes delegated permanently, and is granted what it alone uses.'
          }
        >
          <input required={role === 'deployer'} {...bind('stacks')} />
        </Field>
      )}
      {role === 'deployer' && (
        <Field label="May only view" hint="Further stacks, without their environment values.">
          <input {...bind('viewed')} />
        </Field>
      )}
    </ActionDialog>
  )
}

const ADMIN_KNOWS = ' Its links for others end too. Afterwards, rotate the join tokens, the unlock key and secrets.'

function RemoveUser({ user: { ID, Spec } }: { readonly user: UserJson }) {
  const { field, loses, flags, query } = useMadeWith(ID)
  return (
    <ActionDialog
      title={`Remove ${Spec.Name}`}
      confirm="Remove"
      command={['essaim', 'user', 'rm', ...flags, Spec.Name]}
      loses={`Its keys and sessions stop working immediately. Its stacks keep running.${Spec.Role === 'admin' ? ADMIN_KNOWS : ''}${loses}`}
      run={() => api.call('DELETE /users/{id}', { params: { id: ID }, query })}
    >
      {field}
    </ActionDialog>
  )
}
