/** What a release keeps about its variables. See docs/design/variables.md. */
import { hash } from 'node:crypto'
import { ReleaseState, type ReleaseContent } from '../../../../../proto/gen/objects.ts'
import type { ReleaseVariables } from '../../../../shared/api-types/stack-variables.ts'
import type { ReadView } from '../../../store/index.ts'
import { contentOf, listReleases } from '../records.ts'

/** `Local` and `Fixed` have hashes instead of values. */
export interface VariableRecord extends ReleaseVariables {
  /** The deployers who have chosen its templates, or values in it that are not the stack's. */
  readonly authors: readonly string[]
  /** The jobs that a rollback has left as a later release had them. */
  readonly newerJobs?: readonly string[]
  /** The hashes of the stack's values that a rollback has taken out of the settings, by name. */
  readonly undone?: Readonly<Record<string, string>>
}

export const hashValue = (value: string): string => hash('sha256', value, 'base64url')

export const readStored = (view: ReadView, stack: string): Readonly<Record<string, string>> =>
  view.get('stackVariables', stack)?.values ?? {}

export function readRecord({ variablesJson }: ReleaseContent): VariableRecord | undefined {
  return variablesJson === undefined ? undefined : (JSON.parse(variablesJson) as VariableRecord)
}

/** Returns the content of the newest complete release. */
export function findRunningContent(view: ReadView, stack: string): ReleaseContent {
  const release = listReleases(view, stack).find(({ state }) => state === ReleaseState.COMPLETE)
  return contentOf(view, release ?? { id: '' })
}
