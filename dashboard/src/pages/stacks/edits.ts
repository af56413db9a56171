/**
 * Keeps what the user has entered in the editor until it is deployed or discarded. The text outlives a reload, in the
 * tab's `sessionStorage`, which a logout empties. Added files are often secrets, so they stay in memory.
 */
import { useState } from 'preact/hooks'
import { showToast } from '../../ui/index.ts'
import type { Basis } from './basis.ts'
import { createDraft, type Draft } from './draft.ts'

interface Edit extends Omit<Draft, 'files'> {
  /** The number of the release from which the user has started, or 0. */
  readonly basedOn: number
  /** The number of the release that deploys it. If that fails, the user needs the edit again. */
  readonly startedAs?: number
  readonly fileNames: readonly string[]
}

const addedFiles = new Map<string, Draft['files']>()

const toKey = (stack: string): string => `essaim-edit ${stack}`

function isDeployed({ startedAs = Infinity }: Edit, { release, releases }: Basis): boolean {
  const isUnfinished = releases.some(({ Number, State }) => Number === startedAs && State !== 'complete')
  return (release?.Number ?? 0) >= startedAs && !isUnfinished
}

function readEdit(stack: string): Edit | undefined {
  const stored = sessionStorage.getItem(toKey(stack))
  return stored === null ? undefined : (JSON.parse(stored) as Edit)
}

function writeEdit(stack: string, edit: Edit | undefined): void {
  sessionStorage.removeItem(toKey(stack))
  try {
    if (edit !== undefined) sessionStorage.setItem(toKey(stack), JSON.stringify(edit))
  } catch {
    showToast('The browser cannot store this edit, so it is lost when you leave the page.')
  }
}

export interface Editing {
  readonly draft: Draft
  /** Undefined unless the user has changed the text or added files. */
  readonly basedOn: number | undefined
  readonly startedAs: number | undefined
  /** The added files that a reload has dropped. */
  readonly lostFiles: readonly string[]
  readonly change: (fields: Partial<Draft>) => void
  readonly discard: () => void
  readonly noteRelease: (number: number) => void
}

/** Without an edit, the draft follows the basis. @param stack '' for a new one */
export function useEditing(stack: string, basis: Basis): Editing {
  const [stored, setStored] = useState(() => readEdit(stack))
  const edit = stored && !isDeployed(stored, basis) ? stored : undefined
  const original = createDraft(stack, basis)
  const files = (edit && addedFiles.get(stack)) ?? original.files
  const [options, setOptions] = useState<Partial<Draft>>({})
  const draft = { ...original, ...edit, ...options, files }
  const save = (next: Edit | undefined): void => {
    writeEdit(stack, next)
    setStored(next)
  }
  const change = (fields: Partial<Draft>): void => {
    const { name, text, prunes, pulls, files: added } = { ...draft, ...fields }
    const fileNames = [...new Set([...(edit?.fileNames ?? []), ...added.keys()])]
    const isEdited = text !== original.text || name !== stack || fileNames.length > 0
    const basedOn = edit?.basedOn ?? basis.release?.Number ?? 0
    addedFiles.set(stack, added)
    setOptions({ prunes, pulls })
    save(isEdited ? { name, text, prunes, pulls, basedOn, fileNames } : undefined)
  }
  const discard = (): void => {
    addedFiles.delete(stack)
    save(undefined)
  }
  return {
    draft,
    basedOn: edit?.basedOn,
    startedAs: edit?.startedAs,
    lostFiles: edit?.fileNames.filter((name) => !files.has(name)) ?? [],
    change,
    discard,
    // A new stack has a page of its own from now on, whose editor starts from this release.
    noteRelease: (startedAs) => (stack === '' ? discard() : save(edit && { ...edit, startedAs })),
  }
}
