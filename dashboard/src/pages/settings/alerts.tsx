import { useState } from 'preact/hooks'
import { describeSubscription, toTargetUpdate } from '../../../../src/shared/api-types/alert-subscriptions.ts'
import type {
  AlertFormat,
  AlertSeverity,
  AlertSubscription,
  AlertTarget,
} from '../../../../src/shared/api-types/status.ts'
import { api } from '../../api.ts'
import { useParam } from '../../app/router.ts'
import { useLive } from '../../data/live.ts'
import { ActionButton, ActionDialog, Empty, Field, Loaded, Notice, Section } from '../../ui/index.ts'
import { State, Table, type Column } from '../../ui/index.ts'
import { parseWords, toFlags, useForm } from './form.ts'

const TYPES: Readonly<Record<AlertFormat, readonly [title: string, example: string]>> = {
  email: ['E-mail', 'smtp://user:password@mail.example.org:587'],
  slack: ['Slack', 'https://hooks.slack.com/services/…'],
  discord: ['Discord', 'https://discord.com/api/webhooks/…'],
  ntfy: ['ntfy', 'https://ntfy.sh/YOUR-TOPIC'],
  json: ['Webhook with JSON', 'https://example.org/hook'],
  heartbeat: ['Heartbeat', 'https://hc-ping.com/…'],
}

const SEVERITIES: Readonly<Record<AlertSeverity, string>> = {
  warning: 'Warnings and critical ones',
  critical: 'Only critical ones',
  none: 'None',
}

const COLUMNS: readonly Column<AlertTarget>[] = [
  { title: 'Name', cell: ({ Name }) => Name },
  { title: 'Type', cell: ({ Format }) => TYPES[Format][0], wideOnly: true },
  { title: 'Goes to', cell: ({ URL, To }) => To.join(', ') || URL, wideOnly: true },
  { title: 'Gets', cell: describeSubscription },
  { title: 'Delivery', cell: ({ Error }) => (Error ? <State tone="danger">{Error}</State> : 'No failure') },
  {
    title: '',
    cell: ({ Name, Format }) => (
      <div class="row">
        {Format !== 'heartbeat' && (
          <ActionButton action="change" target={Name} role="admin" class="small">
            Change
          </ActionButton>
        )}
        <ActionButton action="test" target={Name} role="admin" class="small">
          Test
        </ActionButton>
        <ActionButton action="remove" target={Name} role="admin" class="quiet small">
          Remove
        </ActionButton>
      </div>
    ),
  },
]

const EMPTY = (
  <Empty title="Nobody is told when something breaks">
    Add an e-mail address or a chat. It gets a message when a problem begins, and one when it ends.
  </Empty>
)

export function Alerts() {
  const targets = useLive('GET /alerts')
  const [action] = useParam('action')
  const [name] = useParam('target')
  const chosen = targets.data?.find(({ Name }) => Name === name)
  const add = (
    <ActionButton action="add" role="admin" class="primary">
      Add a target
    </ActionButton>
  )
  return (
    <Section title="Alerts" summary="Where the cluster reports problems that last." actions={add}>
      <Loaded live={targets}>
        {(rows) => (
          <>
            <Table label="Targets of alerts" columns={COLUMNS} rows={rows} rowKey={({ Name }) => Name} empty={EMPTY} />
            {rows.length > 0 && !rows.some(({ Format }) => Format === 'heartbeat') && (
              <Notice tone="idle">
                A dead cluster sends no alerts. Add a heartbeat, so that a service outside notices the silence.
              </Notice>
            )}
          </>
        )}
      </Loaded>
      {action === 'add' && <AddTarget />}
      {action === 'change' && chosen && <ChangeTarget key={name} target={chosen} />}
      {action === 'test' && <TestTarget name={name} />}
      {action === 'remove' && <RemoveTarget name={name} />}
    </Section>
  )
}

/** Returns the fields that choose what a target gets, with their values for the API and as flags. */
function useSubscription({ Stacks = [], Severity = 'warning', Releases = false }: AlertSubscription) {
  const [{ stacks, severity }, bind] = useForm({ stacks: Stacks.join(', '), severity: Severity })
  const [releases, setReleases] = useState(Releases)
  const body = { Stacks: parseWords(stacks), Severity: severity as AlertSeverity, Releases: releases }
  const flags = [
    ...toFlags('--stack', ...body.Stacks),
    ...(severity === Severity ? [] : ['--severity', severity]),
    ...(releases === Releases ? [] : [releases ? '--releases' : '--releases=false']),
  ]
  const fields = (
    <>
      <Field label="Stacks (optional)" hint="It also hears of the nodes and backups that affect them.">
        <input placeholder="all stacks" {...bind('stacks')} />
      </Field>
      <Field label="Problems">
        <select {...bind('severity')}>
          {Object.entries(SEVERITIES).map(([value, title]) => (
            <option value={value}>{title}</option>
          ))}
        </select>
      </Field>
      <label class="row">
        <input type="checkbox" checked={releases} onChange={() => setReleases(!releases)} />
        Send each completed release and rollback
      </label>
    </>
  )
  return { body, flags, fields }
}

function AddTarget() {
  const [{ type, url, to, name, ca }, bind] = useForm({ type: 'email', url: '', to: '', name: '', ca: '' })
  const To = type === 'email' ? parseWords(to) : []
  const chosen = useSubscription({})
  const subscription = type === 'heartbeat' ? undefined : chosen
  const run = async (): Promise<string> => {
    const body = { URL: url.trim(), Format: type, Name: name, To, CA: ca.trim(), ...subscription?.body }
    return `Added ${(await api.call('POST /alerts/create', { body })).Name}. Test it now.`
  }
  // The URL is a password, so the command does not show it.
  const command = [
    'essaim',
    'alert',
    'add',
    '--type',
    type,
    ...toFlags('--name', name),
    ...toFlags('--to', ...To),
    ...toFlags('--ca-cert', ca.trim() && 'FILE'),
    ...(subscription?.flags ?? []),
    'URL',
  ]
  return (
    <ActionDialog title="Add a target for alerts" confirm="Add" command={command} run={run}>
      <Field label="Type">
        <select {...bind('type')}>
          {Object.entries(TYPES).map(([value, [title]]) => (
            <option value={value}>{title}</option>
          ))}
        </select>
      </Field>
      <Field label={type === 'email' ? 'Mail server' : 'URL'} hint="Only its host is shown again.">
        <input required placeholder={TYPES[type as AlertFormat][1]} {...bind('url')} />
      </Field>
      {type === 'email' && (
        <Field label="Recipients">
          <input required placeholder="you@example.org" {...bind('to')} />
        </Field>
      )}
      {subscription?.fields}
      <Field label="Name (optional)">
        <input placeholder={type} {...bind('name')} />
      </Field>
      <Field label="Private certificate authority (optional)">
        <textarea rows={2} placeholder="-----BEGIN CERTIFICATE-----" {...bind('ca')} />
      </Field>
    </ActionDialog>
  )
}

function ChangeTarget({ target }: { readonly target: AlertTarget }) {
  const { body, flags, fields } = useSubscription(target)
  const name = target.Name
  const command = ['essaim', 'alert', 'update', ...(body.Stacks.length === 0 ? ['--all-stacks'] : []), ...flags, name]
  const run = async (): Promise<void> => {
    await api.call('POST /alerts/{name}/update', { params: { name }, body: toTargetUpdate(target, body) })
  }
  return (
    <ActionDialog title={`Change what ${name} gets`} confirm="Save" command={command} run={run}>
      {fields}
    </ActionDialog>
  )
}

function TestTarget({ name }: { readonly name: string }) {
  const run = async (): Promise<string> => {
    const reply = await api.call('POST /alerts/{name}/test', { params: { name } })
    if (reply.Error !== '') throw new Error(`The message did not arrive: ${reply.Error}`)
    return `${name} has accepted the message.`
  }
  return (
    <ActionDialog
      title={`Send a test to ${name}`}
      confirm="Send"
      command={['essaim', 'alert', 'test', name]}
      run={run}
    />
  )
}

function RemoveTarget({ name }: { readonly name: string }) {
  return (
    <ActionDialog
      title={`Remove ${name}`}
      confirm="Remove"
      command={['essaim', 'alert', 'rm', name]}
      loses="It gets no more messages, and its URL is deleted."
      run={() => api.call('DELETE /alerts/{name}', { params: { name } })}
    />
  )
}
