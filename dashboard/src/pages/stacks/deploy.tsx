/** The form that takes a Compose file. */
import { useEffect, useState } from 'preact/hooks'
import { messageOf } from '../../../../src/shared/base/errors.ts'
import { useParam, type PageProps } from '../../app/router.ts'
import { useLive, type Live } from '../../data/live.ts'
import { ActionButton, ActionDialog, showToast, Field, formatList, Loaded, Notice } from '../../ui/index.ts'
import { hasTakenEffect, loadBasis, NEW_STACK, type Basis } from './basis.ts'
import { useReleases } from './data.ts'
import { findMistake, listOverrides, propose, type Draft, type Mistake } from './draft.ts'
import { Editor } from './editor.tsx'
import { useEditing, type Editing } from './edits.ts'
import { ReviewDialog } from './review.tsx'
import { SetDialog } from './variables.tsx'

/** The file is checked when the user has not typed for so long. */
const CHECK_AFTER_MS = 400
/** A config, the largest thing that a file can become, is smaller than this. */
const MAX_FILE_BYTES = 2 ** 20

/** Takes the first YAML file as the Compose file if the draft has none, or if it is named like one. */
async function readFiles(draft: Draft, chosen: readonly File[]): Promise<Partial<Draft>> {
  const large = chosen.find(({ size }) => size > MAX_FILE_BYTES)
  if (large) throw new Error(`${large.name} is larger than 1 MiB.`)
  const yamls = chosen.filter(({ name }) => /\.ya?ml$/.test(name))
  const compose =
    yamls.find(({ name }) => /compose|stack/.test(name)) ?? (draft.text.trim() === '' ? yamls[0] : undefined)
  const files = new Map(draft.files)
  for (const file of chosen) if (file !== compose) files.set(file.name, new Uint8Array(await file.arrayBuffer()))
  return {
    files,
    ...(compose && { text: await compose.text() }),
  }
}

function useMistake(draft: Draft, basis: Basis): Mistake | undefined {
  const [mistake, setMistake] = useState<Mistake>()
  useEffect(() => {
    const timer = setTimeout(() => setMistake(findMistake(draft, basis)), CHECK_AFTER_MS)
    return () => clearTimeout(timer)
  }, [draft.name, draft.text, draft.files, basis.release, JSON.stringify(basis.variables)])
  return mistake
}

export function Deploy({ name }: PageProps) {
  return name === '' ? <DeployForm name="" basis={NEW_STACK} /> : <DeployAgain name={name} />
}

function DeployAgain({ name }: PageProps) {
  const [live, setLive] = useState<Live<Basis>>({})
  const newest = useReleases(name).data?.[0]
  useEffect(() => {
    let isCurrent = true
    loadBasis(name).then(
      (data) => isCurrent && setLive({ data }),
      (error: unknown) => isCurrent && setLive((before) => ({ ...before, error: error as Error })),
    )
    return () => void (isCurrent = false)
  }, [newest?.Number, newest?.State])
  return <Loaded live={live}>{(basis) => <DeployForm name={name} basis={basis} />}</Loaded>
}

function DeployForm({ name, basis }: PageProps & { readonly basis: Basis }) {
  const editing = useEditing(name, basis)
  const { draft, change } = editing
  const [action, setAction] = useParam('action')
  const stored = useLive(draft.name === '' ? undefined : 'GET /stacks/{name}/variables', {
    params: { name: draft.name },
  })
  const variables = stored.data?.Variables ?? basis.variables
  const mistake = useMistake(draft, { ...basis, variables })
  const add = (files: FileList | null): void =>
    void readFiles(draft, [...(files ?? [])]).then(change, (error: unknown) => showToast(messageOf(error)))
  const isComplete = draft.text.trim() !== ''
  const onDrop = (event: DragEvent): void => {
    if (!event.dataTransfer?.files.length) return
    event.preventDefault()
    add(event.dataTransfer.files)
  }
  const onSubmit = (event: Event): void => {
    event.preventDefault()
    setAction('review')
  }
  return (
    <>
      <form class="deploy" onDragOver={(event) => event.preventDefault()} onDrop={onDrop} onSubmit={onSubmit}>
        <Editor text={draft.text} mistake={mistake} onChange={(text) => change({ text })} />
        <div class="column">
          {name !== '' && <p class="muted">{describeBasis(basis)}</p>}
          <EditNotices editing={editing} basis={basis} />
          <Settings draft={draft} isNew={name === ''} names={Object.keys(variables)} change={change} add={add} />
          <div role="status">
            {mistake && (
              <Notice tone="danger">{`${mistake.line ? `Line ${mistake.line}: ` : ''}${mistake.message}`}</Notice>
            )}
          </div>
          <button class="button primary" disabled={!isComplete || mistake !== undefined}>
            Show what would change
          </button>
          {editing.basedOn !== undefined && (
            <button type="button" class="button" onClick={() => setAction('discard')}>
              Discard the edit
            </button>
          )}
        </div>
      </form>
      {action === 'set' && draft.name !== '' && <SetDialog stack={draft.name} variables={variables} />}
      {action === 'discard' && (
        <ActionDialog
          title="Discard the edit"
          confirm="Discard"
          loses="Your changes and the added files are lost."
          run={async () => editing.discard()}
        />
      )}
      {action === 'review' && isComplete && (
        <ReviewDialog
          stack={draft.name}
          title={`Deploy ${draft.name}`}
          confirm="Deploy"
          command={[
            'essaim',
            'stack',
            'deploy',
            ...(draft.prunes ? ['--prune'] : []),
            ...(draft.pulls ? ['--pull'] : []),
            draft.name,
          ]}
          propose={() => propose(draft)}
          onStarted={({ Number }) => editing.noteRelease(Number)}
        />
      )}
    </>
  )
}

function EditNotices({ editing, basis }: { readonly editing: Editing; readonly basis: Basis }) {
  const { basedOn = Infinity, startedAs, lostFiles } = editing
  const later = basis.releases.filter(({ Number }) => Number > basedOn && Number !== startedAs).filter(hasTakenEffect)
  const deployed = later.find(({ Origin }) => Origin === 'deploy' || Origin === 'rollback')
  return (
    <>
      {deployed && (
        <Notice tone="warning">
          Release {deployed.Number} was deployed{deployed.User && ` by ${deployed.User}`} after you began this edit.
          Deploying yours may undo its changes.
        </Notice>
      )}
      {lostFiles.length > 0 && (
        <Notice tone="warning">The browser does not store added files. Add again: {formatList(lostFiles)}.</Notice>
      )}
    </>
  )
}

function describeBasis({ release, releases }: Basis): string {
  if (!release?.Sources.length)
    return 'The stack was deployed without its file. Paste the whole file, with your changes.'
  const hasDrifted = releases.some(({ Origin, Number }) => Origin === 'services' && Number > release.Number)
  const partial = release.Selected ? ' That release had only some services, and this one has all.' : ''
  const drift = hasDrifted ? ' Services were changed since, and a deployment undoes that.' : ''
  const overrides = listOverrides(release)
  const merged = overrides.length > 0 ? `, which is merged with ${formatList(overrides)}` : ''
  return `This is the file of release ${release.Number}${merged}. Variables, profiles, builds and secrets stay as in that release.${partial}${drift}`
}

interface SettingsProps {
  readonly draft: Draft
  readonly isNew: boolean
  /** Those of the stack's variables. */
  readonly names: readonly string[]
  readonly change: Editing['change']
  readonly add: (files: FileList | null) => void
}

function Settings({ draft, isNew, names, change, add }: SettingsProps) {
  const added = draft.files.size > 0 && `Added: ${formatList([...draft.files.keys()])}.`
  return (
    <>
      {isNew && (
        <Field label="Name of the stack">
          <input
            required
            pattern="[a-zA-Z0-9][\w\-]*"
            placeholder="shop"
            value={draft.name}
            onInput={(event) => change({ name: event.currentTarget.value })}
          />
        </Field>
      )}
      <Field label="Files" hint={added || 'The Compose file, env files, and the files of secrets and configs.'}>
        <input type="file" multiple onChange={(event) => add(event.currentTarget.files)} />
      </Field>
      <div class="field">
        <span>Variables</span>
        {draft.name !== '' && (
          <ActionButton action="set" role="deployer" stack={draft.name}>
            Set a variable
          </ActionButton>
        )}
        <span class="muted small">
          For {'${NAME}'} in the file. The stack stores them immediately.{' '}
          {draft.name === '' ? 'Enter its name first.' : names.length > 0 && `It has ${formatList(names.toSorted())}.`}
        </span>
      </div>
      <label class="row deploy-prune">
        <input
          type="checkbox"
          checked={draft.prunes}
          onChange={(event) => change({ prunes: event.currentTarget.checked })}
        />
        Remove what is not in the file
      </label>
      <label class="row deploy-prune">
        <input type="checkbox" checked={draft.pulls} onChange={() => change({ pulls: !draft.pulls })} />
        Update all images, as --pull does
      </label>
    </>
  )
}
