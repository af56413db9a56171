/** The dialogs that create secrets, configs and networks. */
import { useState } from 'preact/hooks'
import { api } from '../../api.ts'
import { useUser } from '../../data/user.ts'
import { ActionDialog, Field, formatList } from '../../ui/index.ts'
import { toFlags, useForm } from './form.ts'

export type PayloadKind = 'secret' | 'config'

/** Returns the hint for the name of a new object. It decides to which of a deployer's stacks the object belongs. */
function useNameHint(): string {
  const user = useUser()
  const prefixes = user?.Role === 'deployer' ? (user.Grants?.Stacks ?? []).map((stack) => `${stack}_`) : []
  return prefixes.length === 0 ? '' : `Begin it with the name of a stack. Yours have ${formatList(prefixes)}`
}

const toBase64 = (bytes: Uint8Array): string => btoa(Array.from(bytes, (byte) => String.fromCharCode(byte)).join(''))

export function CreatePayload({ kind }: { readonly kind: PayloadKind }) {
  const [{ name, text }, bind] = useForm({ name: '', text: '' })
  const [file, setFile] = useState<File>()
  const run = async (): Promise<string> => {
    const bytes = new Uint8Array(await (file ?? new Blob([text])).arrayBuffer())
    await api.call(`POST /${kind}s/create`, { body: { Name: name, Data: toBase64(bytes) } })
    return `The ${kind} ${name} is created.`
  }
  return (
    <ActionDialog
      title={`Create a ${kind}`}
      confirm="Create"
      command={['essaim', kind, 'create', name || 'NAME', file?.name ?? '-']}
      run={run}
    >
      <Field label="Name" hint={useNameHint()}>
        <input required {...bind('name')} />
      </Field>
      {file === undefined && (
        <Field label="Content" hint={`It cannot be ${kind === 'secret' ? 'shown again or ' : ''}changed later.`}>
          <textarea class="mono" rows={5} required {...bind('text')} />
        </Field>
      )}
      <Field label="Or a file">
        <input type="file" onChange={({ currentTarget }) => setFile(currentTarget.files?.[0])} />
      </Field>
    </ActionDialog>
  )
}

const NETWORK_OPTIONS = {
  encrypted: { flags: ['--opt', 'encrypted'], text: 'Encrypt the traffic between nodes' },
  internal: { flags: ['--internal'], text: 'Internal: it leads nowhere outside the cluster' },
  attachable: { flags: ['--attachable'], text: 'Attachable: containers without a service may join it' },
} as const

export function CreateNetwork() {
  const [{ name, subnet }, bind] = useForm({ name: '', subnet: '' })
  const [chosen, setChosen] = useState<Readonly<Record<string, boolean>>>({})
  const run = async (): Promise<string> => {
    const body = {
      Name: name,
      Driver: 'overlay',
      Internal: chosen['internal'] === true,
      Attachable: chosen['attachable'] === true,
      Options: chosen['encrypted'] ? { encrypted: '' } : {},
      ...(subnet !== '' && { IPAM: { Config: [{ Subnet: subnet }] } }),
    }
    const { Warning = '' } = await api.call('POST /networks/create', { body })
    return `The network ${name} is created. ${Warning}`
  }
  const options = Object.entries(NETWORK_OPTIONS)
  const flags = [
    ...toFlags('--subnet', subnet),
    ...options.flatMap(([key, option]) => (chosen[key] ? option.flags : [])),
  ]
  return (
    <ActionDialog
      title="Create a network"
      confirm="Create"
      command={['essaim', 'network', 'create', '--driver', 'overlay', ...flags, name || 'NAME']}
      run={run}
    >
      <Field label="Name" hint={useNameHint()}>
        <input required {...bind('name')} />
      </Field>
      <Field label="Subnet (optional)" hint="Such as 10.20.0.0/24. Without it, the cluster chooses one.">
        <input {...bind('subnet')} />
      </Field>
      {options.map(([key, { text }]) => (
        <label key={key} class="row">
          <input
            type="checkbox"
            checked={chosen[key] === true}
            onChange={({ currentTarget }) => setChosen({ ...chosen, [key]: currentTarget.checked })}
          />
          {text}
        </label>
      ))}
    </ActionDialog>
  )
}
