/** The record that a release stores about its variables. See docs/design/variables.md. */
import { hash } from 'node:crypto'
import { ReleaseState, type ReleaseContent } from '../../../../../proto/gen/objects.ts'
import {
  findInherited,
  type KeptEnvFiles,
  type ReleaseVariables,
  type VariableFile,
  type VariableLine,
} from '../../../../shared/api-types/stack-variables.ts'
import { toGeneralVariables } from '../../../../shared/compose/variables/expand.ts'
import { listEnvironmentLines } from '../../../../shared/compose/variables/templates.ts'
import type { ReadView } from '../../../store/index.ts'
import { contentOf, listReleases } from './records.ts'

/** The stored form of `ReleaseVariables`. `Local` and `Fixed` contain hashes instead of values. */
export interface VariableRecord extends ReleaseVariables {
  /** Only in the records of version 0.3. Nothing reads it. */
  readonly authors?: readonly string[]
  /** The jobs that still have a later release's spec, because a rollback does not change jobs. */
  readonly newerJobs?: readonly string[]
  /** Hashes of the stack's values that a rollback replaced with earlier values in the settings, by variable name. */
  readonly undone?: Readonly<Record<string, string>>
  /** For the services that a partial release has omitted: what the releases that have deployed them had recorded. */
  readonly earlier?: readonly TemplateGroup[]
}

/** Services that one release has deployed, with the values from which it has expanded their templates. */
export type TemplateGroup = Pick<ReleaseVariables, 'Sources' | 'Services' | 'Payloads'>

export const hashValue = (value: string): string => hash('sha256', value, 'base64url')

/** Variables of a stack, by their keys. */
export type StoredValues = Readonly<Record<string, string>>

export const readStored = (view: ReadView, stack: string): StoredValues =>
  view.get('stackVariables', stack)?.values ?? {}

export function readRecord({ variablesJson }: ReleaseContent): VariableRecord | undefined {
  return variablesJson === undefined ? undefined : withInheritedNames(JSON.parse(variablesJson) as VariableRecord)
}

/** Completes a record of version 0.3. */
export function withInheritedNames<T extends ReleaseVariables>(record: T): T {
  const { Usage, Stack } = record.Sources
  const Inherited = Usage.Inherited ?? findInherited(Usage, Object.keys(Stack))
  return { ...record, Sources: { ...record.Sources, Usage: { ...Usage, Inherited } } }
}

/** Returns the uses that only a deployment can change, if these variables of the stack would change them. */
export function listChangedUses({ Fixed }: VariableRecord, stored: StoredValues): VariableRecord['Fixed'] {
  const hashes = new Map(Object.entries(toGeneralVariables(stored)).map(([name, value]) => [name, hashValue(value)]))
  return Fixed.filter(({ Name, IsStored, Value }) => (hashes.has(Name) ? hashes.get(Name) !== Value : IsStored))
}

/** Returns the lines that the leader expands for services, secrets and configs. */
export function listTemplateLines({ Services, Payloads, Sources }: TemplateGroup): readonly VariableLine[] {
  return [
    ...Services.flatMap(listEnvironmentLines),
    ...Payloads.map(({ Content }) => Content),
    ...Sources.EnvFiles.flatMap(({ Lines }) => Lines),
  ]
}

/** Returns the lines of untracked env files that a release uses. */
export function toKeptEnvFiles({ Sources, Settings }: VariableRecord): KeptEnvFiles {
  const isLocal = ({ State }: VariableFile): boolean => State === 'local'
  const EnvFiles = Sources.EnvFiles.filter(isLocal)
  const defaults = [...Sources.Defaults, ...(Settings?.Sources.Defaults ?? [])].filter(isLocal)
  // Each use of a file has recorded only the lines that it needs.
  const partsByName = Map.groupBy([...EnvFiles, ...defaults], ({ Name }) => Name)
  const names = new Set(defaults.map(({ Name }) => Name))
  const Defaults = [...names].map((Name): VariableFile => {
    return { Name, State: 'local', Lines: joinLines(partsByName.get(Name) ?? []) }
  })
  return { Defaults, EnvFiles }
}

/** Takes the lines for each variable from the first part that has any. */
function joinLines(parts: readonly VariableFile[]): readonly VariableLine[] {
  const seen = new Set<string>()
  return parts.flatMap(({ Lines }) => {
    const unseen = Lines.filter(({ Name }) => !seen.has(Name))
    for (const { Name } of unseen) seen.add(Name)
    return unseen
  })
}

/** Returns the content of the newest complete release. */
export function findRunningContent(view: ReadView, stack: string): ReleaseContent {
  const release = listReleases(view, stack).find(({ state }) => state === ReleaseState.COMPLETE)
  return contentOf(view, release ?? { id: '' })
}
