/** The record that a release stores about its variables. See docs/design/variables.md. */
import { hash } from 'node:crypto'
import { isDeepStrictEqual } from 'node:util'
import { ReleaseState, type ReleaseContent } from '../../../../../proto/gen/objects.ts'
import {
  findInherited,
  type ReleaseVariables,
  type VariableFile,
  type VariableLine,
} from '../../../../shared/api-types/stack-variables.ts'
import { listReferences } from '../../../../shared/compose/env-file.ts'
import { toGeneralVariables } from '../../../../shared/compose/variables/expand.ts'
import { listEnvironmentLines } from '../../../../shared/compose/variables/templates.ts'
import type { ReadView } from '../../../store/index.ts'
import { contentOf, isChange, listLeftServices, listReleases } from './records.ts'

/** The stored form of `ReleaseVariables`. `Local` and `Fixed` contain hashes instead of values. */
export interface VariableRecord extends ReleaseVariables {
  /** Only in the records of version 0.3. Nothing reads it. */
  readonly authors?: readonly string[]
  /** The jobs that still have a later release's spec, because a rollback does not change jobs. */
  readonly newerJobs?: readonly string[]
  /** Hashes of the stack's values that a rollback replaced with earlier values in the settings, by variable name. */
  readonly undone?: Readonly<Record<string, string>>
  /** For the services that the release has omitted: what the releases that have deployed them had recorded. */
  readonly earlier?: readonly TemplateGroup[]
}

/** Services that one release has deployed, with the values from which it has expanded their templates. */
export type TemplateGroup = Pick<ReleaseVariables, 'Sources' | 'Services' | 'Payloads'>

export type FixedUses = VariableRecord['Fixed']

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

export const listDefaults = ({ Sources, Settings }: VariableRecord): readonly VariableFile[] => [
  ...Sources.Defaults,
  ...(Settings?.Sources.Defaults ?? []),
]

/** Unlike `Usage.Mentioned`, this leaves out the names that only disabled services refer to. */
export function listReferencedNames(record: VariableRecord): ReadonlySet<string> {
  const lines = [...listTemplateLines(record), ...listDefaults(record).flatMap(({ Lines }) => Lines)]
  const ofSettings = record.Settings?.Names ?? []
  return new Set([...lines.flatMap(listReferences), ...ofSettings, ...record.Fixed.map(({ Name }) => Name)])
}

/** Returns the groups of a record that have some of these services, and only with these. */
export function selectGroups(record: VariableRecord, names: ReadonlySet<string>): readonly TemplateGroup[] {
  // A group has no settings, but a client without the env files needs their lines to deploy its services again.
  const own = { ...record, Sources: { ...record.Sources, Defaults: listDefaults(record) } }
  const groups = [own, ...(record.earlier ?? [])].map(({ Sources, Services, Payloads }) => ({
    Sources,
    Payloads,
    Services: Services.filter(({ Name }) => names.has(Name)),
  }))
  return groups.filter(({ Services }) => Services.length > 0)
}

/**
 * Returns the content of the newest release that has taken effect, with a record that describes all services. A failed
 * release counts as a partial release of the services that it has left.
 */
export function findRunningContent(view: ReadView, stack: string): ReleaseContent {
  const releases = listReleases(view, stack)
  const complete = releases.find(({ state }) => state === ReleaseState.COMPLETE)
  let running = contentOf(view, complete ?? { id: '' })
  for (const release of releases.filter(({ number }) => number > (complete?.number ?? 0)).toReversed()) {
    const left = listLeftServices(view, release)
    if (left.length === 0) continue
    const content = contentOf(view, release)
    const planned = release.steps.filter(isChange).map(({ name }) => name)
    const record = withUnchanged(readRecord(content), readRecord(running), new Set(planned).difference(new Set(left)))
    running = { ...content, variablesJson: record && JSON.stringify(record) }
  }
  return running
}

/** Completes a failed release's record with the earlier one, for the services that it has failed to change. */
function withUnchanged(
  failed: VariableRecord | undefined,
  before: VariableRecord | undefined,
  unchanged: ReadonlySet<string>,
): VariableRecord | undefined {
  if (failed === undefined || before === undefined) return failed ?? before
  const groups = selectGroups(before, unchanged)
  if (groups.length === 0) return failed
  const withoutUnchanged = <T extends TemplateGroup>(group: T): T => ({
    ...group,
    Services: group.Services.filter(({ Name }) => !unchanged.has(Name)),
  })
  // The values are not expanded to compare them, because an invalid one would then block every reader of the record.
  const hasSameSettings = isDeepStrictEqual(failed.Settings?.Sources, before.Settings?.Sources)
  const mixedNames = hasSameSettings ? [] : (before.Settings?.Names ?? [])
  const mixedUses = mixedNames.map((Name) => ({ Name, Place: 'the services of a failed release', IsStored: false }))
  return {
    ...withoutUnchanged(failed),
    earlier: [...(failed.earlier ?? []).map(withoutUnchanged), ...groups],
    Fixed: withoutRepetitions([...failed.Fixed, ...before.Fixed, ...mixedUses]),
    newerJobs: [...(failed.newerJobs ?? []), ...(before.newerJobs ?? []).filter((name) => unchanged.has(name))],
  }
}

/** Keeps at most two values of each variable. No stored value equals both, so a third would change no decision. */
export function withoutRepetitions(uses: FixedUses): FixedUses {
  return [...Map.groupBy(uses, ({ Name }) => Name).values()].flatMap(([first, ...others]) => {
    const different = others.find(({ Value }) => Value !== first?.Value)
    return [first, different].filter((use) => use !== undefined)
  })
}
