/** The form that takes a Compose file. */
import { useEffect, useState } from 'preact/hooks'
import { messageOf } from '../../../../src/shared/base/errors.ts'
import { useParam, type PageProps } from '../../app/router.ts'
import type { Live } from '../../data/live.ts'
import { showToast, Field, formatList, Loaded, Notice } from '../../ui/index.ts'
import { createDraft, findMistake, listOverrides, loadBasis, NEW_STACK, propose } from './draft.ts'
import type { Basis, Draft, Mistake } from './draft.ts'
import { Editor } from './editor.tsx'
import { ReviewDialog } from './review.tsx'

/** The file is checked when the user has not typed for so long. */
const CHECK_AFTER_MS = 400
/** A config, the largest thing that a file can become, is smaller than this. */
const MAX_FILE_BYTES = 2 ** 20

/** Drafts outlive a visit to another page, but are never stored: they may contain passwords. */
const drafts = new Map<string, Draft>()

type Change = (fields: Partial<Draft>) => void

/** Takes the first YAML file as the Compose file if the draft has none, or if it is named like one. */
async function readFiles(draft: Draft, chosen: readonly File[]): Promise<Partial<Draft>> {
  const large = chosen.find(({ size }) => size > MAX_FILE_BYTES)
  if (large) throw new Error(`${large.name} is larger than 1 MiB.`)
  const yamls = chosen.filter(({ name }) => /\.ya?ml$/.test(name))
  const compose =
    yamls.find(({ name }) => /compose|stack/.test(name)) ?? (draft.text.trim() === '' ? yamls[0] : undefined)
  const variables = chosen.find(({ name }) => name === '.env')
  const files = new Map(draft.files)
  for (const file of chosen)
    if (file !== compose && file !== variables) files.set(file.name, new Uint8Array(await file.arrayBuffer()))
  return {
    files,
    ...(compose && { text: await compose.text() }),
    ...(variables && { variables: await variables.text() }),
  }
}

function useMistake(draft: Draft, basis: Basis): Mistake | undefined {
  const [mistake, setMistake] = useState<Mistake>()
  useEffect(() => {
    const timer = setTimeout(() => setMistake(findMistake(draft, basis)), CHECK_AFTER_MS)
    return () => clearTimeout(timer)
  }, [draft])
  return mistake
}

export function Deploy({ name }: PageProps) {
  const [live, setLive] = useState<Live<Basis>>(name === '' ? { data: NEW_STACK } : {})
  useEffect(() => {
    if (name !== '')
      loadBasis(name).then(
        (data) => setLive({ data }),
        (error: unknown) => setLive({ error: error as Error }),
      )
  }, [])
  return <Loaded live={live}>{(basis) => <DeployForm name={name} basis={basis} />}</Loaded>
}

function DeployForm({ name, basis }: PageProps & { readonly basis: Basis }) {
  // A draft of an older release would undo what a colleague has deployed since.
  const key = `${name} ${basis.release?.Number ?? 0}`
  const [draft, setDraft] = useState(drafts.get(key) ?? createDraft(name, basis))
  const [action, setAction] = useParam('action')
  const mistake = useMistake(draft, basis)
  drafts.set(key, draft)
  const change: Change = (fields) => setDraft((before) => ({ ...before, ...fields }))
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
          <Settings draft={draft} isNew={name === ''} change={change} add={add} />
          <div role="status">
            {mistake && (
              <Notice tone="danger">{`${mistake.line ? `Line ${mistake.line}: ` : ''}${mistake.message}`}</Notice>
            )}
          </div>
          <button class="button primary" disabled={!isComplete || mistake !== undefined}>
            Show what would change
          </button>
        </div>
      </form>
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
          onStarted={() => name === '' && drafts.delete(key)}
        />
      )}
    </>
  )
}

function describeBasis({ release, hasDrifted }: Basis): string {
  if (!release?.Sources.length)
    return 'The stack was deployed without its file. Paste the whole file, with your changes.'
  const drift = hasDrifted ? ' Services were changed since, and a deployment undoes that.' : ''
  const overrides = listOverrides(release)
  const merged = overrides.length > 0 ? `, which is merged with ${formatList(overrides)}` : ''
  return `This is the file of release ${release.Number}${merged}. Builds and secrets keep the files of that release.${drift}`
}

interface SettingsProps {
  readonly draft: Draft
  readonly isNew: boolean
  readonly change: Change
  readonly add: (files: FileList | null) => void
}

function Settings({ draft, isNew, change, add }: SettingsProps) {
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
      <Field label="Files" hint={added || 'The Compose file, and the files of its secrets and configs.'}>
        <input type="file" multiple onChange={(event) => add(event.currentTarget.files)} />
      </Field>
      <Field
        label="Variables"
        hint="For ${NAME} in the file. One NAME=value on each line. They replace the .env of the last deployment, which stays if you enter none."
      >
        <textarea
          class="mono"
          rows={3}
          spellcheck={false}
          value={draft.variables}
          onInput={(event) => change({ variables: event.currentTarget.value })}
        />
      </Field>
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
