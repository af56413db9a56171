/** The variables of a stack: change them, and give them to the running services. */
import { useState } from 'preact/hooks'
import {
  findKey,
  listUnused,
  parseKey,
  type StackVariablesBody,
} from '../../../../src/shared/api-types/stack-variables.ts'
import { api } from '../../api.ts'
import { useParam } from '../../app/router.ts'
import { useLive } from '../../data/live.ts'
import * as ui from '../../ui/index.ts'
import { useContent, useReleases } from './data.ts'
import { ReviewDialog, type Proposal } from './review.tsx'

interface StackProps {
  readonly stack: string
}

function createColumns(unused: readonly string[]): readonly ui.Column<string>[] {
  const showActions = (key: string) => (
    <span class="row">
      <ui.ActionButton action="set" target={key} role="deployer" class="small">
        Change
      </ui.ActionButton>
      <ui.ActionButton action="unset" target={key} role="deployer" class="small">
        Remove
      </ui.ActionButton>
    </span>
  )
  return [
    { title: 'Name', cell: (key) => <code>{parseKey(key).name}</code> },
    {
      title: 'For',
      cell: (key) =>
        unused.includes(key) ? (
          <ui.State tone="warning">No service uses it</ui.State>
        ) : (
          parseKey(key).file || 'The stack'
        ),
    },
    { title: '', cell: showActions },
  ]
}

export function Variables({ stack }: StackProps) {
  const live = useLive('GET /stacks/{name}/variables', { params: { name: stack }, everyMs: 3_000 })
  const usage = useContent(useReleases(stack).data?.find(({ State }) => State === 'complete')).data?.VariableUsage
  const keys = Object.keys(live.data?.Variables ?? {}).sort()
  const columns = createColumns(usage ? listUnused(usage, keys) : [])
  const actions = (
    <>
      <ui.ActionButton action="set" role="deployer">
        Add a variable
      </ui.ActionButton>
      <ui.ActionButton action="apply" role="deployer" class="primary">
        Apply to the services
      </ui.ActionButton>
    </>
  )
  const empty = (
    <ui.Empty title="This stack has no variables" command={['essaim', 'stack', 'env', 'set', stack, 'NAME=value']}>
      They replace the values of everybody's env files.
    </ui.Empty>
  )
  return (
    <ui.Section
      title="Variables"
      summary="A change takes effect when you apply it, or with the next deployment."
      actions={actions}
    >
      <ui.Loaded live={live}>
        {() => <ui.Table label="Variables" columns={columns} rows={keys} rowKey={(key) => key} empty={empty} />}
      </ui.Loaded>
      {live.data && <Dialogs stack={stack} variables={live.data.Variables} />}
    </ui.Section>
  )
}

type DialogProps = StackProps & { readonly variables: StackVariablesBody['Variables'] }

function Dialogs({ stack, variables }: DialogProps) {
  const [action] = useParam('action')
  const [target] = useParam('target')
  if (action === 'set') return <SetDialog stack={stack} variables={variables} />
  if (action === 'unset')
    return (
      <ui.ActionDialog
        title={`Remove ${target}`}
        confirm="Remove"
        loses="The cluster forgets its value."
        command={['essaim', 'stack', 'env', 'rm', stack, target]}
        run={() => api.call('POST /stacks/{name}/variables', { params: { name: stack }, body: { Remove: [target] } })}
      >
        <p>The services keep it until you apply the change.</p>
      </ui.ActionDialog>
    )
  if (action !== 'apply') return null
  return (
    <ReviewDialog
      stack={stack}
      title={`Apply the variables of ${stack}`}
      confirm="Apply"
      command={['essaim', 'stack', 'env', 'apply', stack]}
      propose={() => proposeApplication(stack)}
    />
  )
}

async function proposeApplication(stack: string): Promise<Proposal> {
  const { Settings } = await api.call('GET /stacks/{name}/pending/variables', { params: { name: stack } })
  if (Settings === undefined) return { request: { ApplyVariables: true }, warnings: [] }
  // The parser of Compose files is large, and most variables do not need it.
  return (await import('./draft.ts')).proposeSettings(stack, Settings)
}

/** Otherwise a password would get an invisible line break. */
function submitOnEnter(event: KeyboardEvent): void {
  if (event.key !== 'Enter' || event.shiftKey || event.isComposing) return
  event.preventDefault()
  ;(event.currentTarget as HTMLTextAreaElement).form?.requestSubmit()
}

/** A variable keeps its value until the user types another one. */
export function SetDialog({ stack, variables }: DialogProps) {
  const [target] = useParam('target')
  const [name, setName] = useState(target)
  const [typed, setTyped] = useState<string>()
  const stored = new Map(Object.entries(variables))
  const value = typed ?? stored.get(name) ?? stored.get(target) ?? ''
  const save = async (): Promise<void> => {
    const key = findKey(name, [...stored.keys()])
    if (typed === undefined && stored.has(key)) return
    await api.call('POST /stacks/{name}/variables', { params: { name: stack }, body: { Set: { [key]: value } } })
  }
  return (
    <ui.ActionDialog
      title="Set a variable"
      confirm="Save"
      command={['essaim', 'stack', 'env', 'set', stack, `${name || 'NAME'}=VALUE`]}
      run={save}
    >
      <ui.Field label="Name" hint="Write db.env:NAME if only the services with that env file should get it.">
        <input required spellcheck={false} value={name} onInput={(event) => setName(event.currentTarget.value)} />
      </ui.Field>
      <ui.Field label="Value" hint="Shift+Enter starts a new line.">
        <textarea
          class="mono"
          rows={2}
          spellcheck={false}
          value={value}
          onInput={(event) => setTyped(event.currentTarget.value)}
          onKeyDown={submitOnEnter}
        />
      </ui.Field>
    </ui.ActionDialog>
  )
}
