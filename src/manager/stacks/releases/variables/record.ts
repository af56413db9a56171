/** The record that a release stores about its variables. See docs/design/variables.md. */
import { hash } from 'node:crypto'
import { ReleaseState, type ReleaseContent } from '../../../../../proto/gen/objects.ts'
import type { ReleaseVariables } from '../../../../shared/api-types/stack-variables.ts'
import type { ReadView } from '../../../store/index.ts'
import { contentOf, listReleases } from '../records.ts'

/** The stored form of `ReleaseVariables`. `Local` and `Fixed` contain hashes instead of values. */
export interface VariableRecord extends ReleaseVariables {
  /** Version 0.3 needs this after `swarm upgrade --undo`. For that version, `?` stands for any deployer. */
  readonly authors?: readonly string[]
  /** The jobs that still have a later release's spec, because a rollback does not change jobs. */
  readonly newerJobs?: readonly string[]
  /** Hashes of the stack's values that a rollback replaced with earlier values in the settings, by variable name. */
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
