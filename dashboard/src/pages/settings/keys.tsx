/** The section of the settings for keys and passkeys. */
import { useState } from 'preact/hooks'
import type { KeyLink, UserKey } from '../../../../src/shared/api-types/keys.ts'
import { api } from '../../api.ts'
import { useParam } from '../../app/router.ts'
import { useLive } from '../../data/live.ts'
import { useMay, useUser } from '../../data/user.ts'
import { explainPasskeyError, hasPasskeys } from '../../login/session.ts'
import { ActionButton, ActionDialog, Ago, Command, Dialog, Empty, Field, Loaded } from '../../ui/index.ts'
import { formatList, Section, Table, type Column } from '../../ui/index.ts'
import { useForm } from './form.ts'

const describe = ({ Kind, Name, ID, User }: UserKey): string => `the ${Kind} ${Name || ID} of ${User}`

const COLUMNS: readonly Column<UserKey>[] = [
  { title: 'User', cell: ({ User }) => User, sortBy: ({ User }) => User },
  { title: 'Key', cell: ({ Kind, Name, ID }) => (Kind === 'link' ? 'Unused link' : `${Name || ID} (${Kind})`) },
  { title: 'Last used', cell: ({ LastUsed }) => (LastUsed ? <Ago at={LastUsed} /> : 'Never'), wideOnly: true },
  { title: 'Expires', cell: ({ Expires }) => <Ago at={Expires} />, sortBy: ({ Expires }) => Expires, wideOnly: true },
  {
    title: '',
    cell: ({ ID }) => (
      <ActionButton action="revoke" target={ID} role="viewer" class="quiet small">
        Revoke
      </ActionButton>
    ),
  },
]

export function Keys() {
  const keys = useLive('GET /keys')
  const [action] = useParam('action')
  const [target] = useParam('target')
  const [link, setLink] = useState<KeyLink>()
  const chosen = action === 'revoke' ? keys.data?.find(({ ID }) => ID === target) : undefined
  const actions = (
    <>
      {hasPasskeys && (
        <ActionButton action="add-passkey" role="viewer">
          Add a passkey
        </ActionButton>
      )}
      <ActionButton action="add-key" role="viewer">
        Connect a terminal
      </ActionButton>
    </>
  )
  const empty = <Empty title="No keys yet">A key is for a terminal, and a passkey for a browser.</Empty>
  return (
    <Section
      title="Keys and passkeys"
      summary="They are made on their user's device, and never leave it."
      actions={actions}
    >
      <Loaded live={keys}>
        {(rows) => <Table label="Keys" columns={COLUMNS} rows={rows} rowKey={({ ID }) => ID} empty={empty} />}
      </Loaded>
      {action === 'add-passkey' && <AddPasskey />}
      {action === 'add-key' && <CreateKeyLink onCreated={setLink} />}
      {chosen && <Revoke chosen={chosen} />}
      {link && <CreatedLink link={link} onClose={() => setLink(undefined)} />}
    </Section>
  )
}

function AddPasskey() {
  const [{ Name }, bind] = useForm({ Name: '' })
  const add = async (): Promise<string> => {
    const options: unknown = await api.call('POST /keys/passkeys/options')
    const publicKey = PublicKeyCredential.parseCreationOptionsFromJSON(
      options as PublicKeyCredentialCreationOptionsJSON,
    )
    const Response = JSON.stringify(await navigator.credentials.create({ publicKey }).catch(explainPasskeyError))
    await api.call('POST /keys/passkeys/create', { body: { Name: Name.trim(), Response } })
    return 'The passkey logs you in from now on.'
  }
  // The browser checks the name first, or the device would keep a passkey that the cluster has refused.
  return (
    <ActionDialog title="Add a passkey" confirm="Add" run={add}>
      <Field label="Name" hint="Where it is kept, such as “iCloud” or “phone”. Letters, digits and spaces.">
        <input required pattern="[\p{L}\p{N}][\p{L}\p{N} .,'\(\)@_\-]{0,63}" {...bind('Name')} />
      </Field>
    </ActionDialog>
  )
}

function CreateKeyLink({ onCreated }: { readonly onCreated: (link: KeyLink) => void }) {
  const own = useUser()?.Name ?? ''
  const users = useLive(useMay('admin') ? 'GET /users' : undefined).data
  const names = users?.map(({ Spec }) => Spec.Name).sort() ?? [own]
  const [{ chosen }, bind] = useForm({ chosen: '' })
  const User = chosen || (names.includes(own) ? own : (names[0] ?? ''))
  return (
    <ActionDialog
      title="Connect a terminal"
      command={['essaim', 'user', 'link', User || 'USER']}
      confirm="Create"
      disabled={User === ''}
      run={() => api.call('POST /users/links', { body: { User } }).then(onCreated)}
    >
      <Field
        label="User"
        hint={User === '' ? 'Add a user first.' : 'Whoever uses the link first gets a key of this user.'}
      >
        <select {...bind('chosen')} value={User}>
          {names.map((name) => (
            <option>{name}</option>
          ))}
        </select>
      </Field>
    </ActionDialog>
  )
}

function CreatedLink({ link, onClose }: { readonly link: KeyLink; readonly onClose: () => void }) {
  return (
    <Dialog title={`A link for ${link.User}`} onClose={onClose}>
      <p>Run this on the user's machine, or send it as you would send a password. It works once, within a day.</p>
      <Command command={['essaim', 'login', link.Link]} />
      <div class="row dialog-buttons">
        <button type="button" class="button" onClick={onClose}>
          Done
        </button>
      </div>
    </Dialog>
  )
}

/** Shows which keys were made with a key or by a user, and lets an admin keep them. */
export function useMadeWith(id: string) {
  const made = (useLive('GET /keys').data ?? []).filter(
    ({ Kind, MadeWith }) => Kind !== 'link' && MadeWith.includes(id),
  )
  const [keeps, setKeeps] = useState(false)
  const list = formatList(made.map(describe))
  const field = useMay('admin') && made.length > 0 && (
    <label class="row">
      <input type="checkbox" checked={keeps} onChange={({ currentTarget }) => setKeeps(currentTarget.checked)} />
      It was not stolen: keep {list}
    </label>
  )
  const removes = !keeps && made.length > 0
  return {
    field,
    loses: removes ? ` What was made with it goes too: ${list}.` : '',
    flags: keeps ? ['--keep-made'] : removes ? ['--force'] : [],
    query: { force: removes, 'keep-made': keeps },
  }
}

function Revoke({ chosen }: { readonly chosen: UserKey }) {
  const { field, loses, flags, query } = useMadeWith(chosen.ID)
  return (
    <ActionDialog
      title={`Revoke ${describe(chosen)}`}
      confirm="Revoke"
      command={['essaim', 'key', 'rm', ...flags, chosen.ID]}
      loses={`It stops working immediately, and so do its sessions.${loses}`}
      run={() => api.call('DELETE /keys/{id}', { params: { id: chosen.ID }, query })}
    >
      {field}
    </ActionDialog>
  )
}
