/** Returns the stack's variables to the values of an earlier release, for `rollback --old-variables`. */
import type { Release } from '../../../../../../proto/gen/objects.ts'
import { DOT_ENV, namesOf, parseKey } from '../../../../../shared/api-types/stack-variables.ts'
import { selectKeys, selectUsed } from '../../../../../shared/api-types/stack-variables.ts'
import type { VariableFile, VariableSources } from '../../../../../shared/api-types/stack-variables.ts'
import { listReferences } from '../../../../../shared/compose/env-file.ts'
import { escapeDollars } from '../../../../../shared/compose/interpolate.ts'
import { writeVariables } from '../../../../control/variables.ts'
import type { ReadView } from '../../../../store/index.ts'
import type { Draft } from '../draft.ts'
import { contentOf, listReleases } from '../../model/records.ts'
import { listChangedUses, listTemplateLines, readRecord, readStored } from '../../model/variable-record.ts'
import type { StoredValues, VariableRecord } from '../../model/variable-record.ts'

interface ValueChanges {
  readonly set: StoredValues
  readonly remove: readonly string[]
}

/**
 * Plans the change of the stack's variables, and asks if a value would be lost.
 * @throws the errors of `writeVariables`
 */
export function planOldValues(draft: Draft, record: VariableRecord): void {
  const { view, stack } = draft.writer
  const stored = readStored(view, stack)
  const kept = listRecords(view, stack)
  const { set, remove } = findValueChanges(record, stored, listRequested(kept))
  const keys = [...Object.keys(set), ...remove].sort()
  for (const Name of keys)
    draft.changes.push({ Action: Object.hasOwn(set, Name) ? 'update' : 'remove', Kind: 'variable', Name })
  if (keys.length > 0) draft.prepare('variables', (actor) => writeVariables(actor.view, { stack, set, remove }))

  const released = kept.map(readValues)
  const lost = keys.filter((key) => Object.hasOwn(stored, key) && released.every((each) => each[key] !== stored[key]))
  if (lost.length > 0) draft.report({ kind: 'lost-variables', keys: lost })
  const unknown = listChangedUses(record, readStored(view, stack)).map(({ Name }) => Name)
  if (unknown.length > 0) draft.report({ kind: 'unknown-old-variables', stack, names: unknown })
}

/** Returns a predicate that says whether `planOldValues` would change a variable for a release. */
export function createValueCheck(view: ReadView, stack: string): (release: Release) => boolean {
  const requested = listRequested(listRecords(view, stack))
  return (release) => {
    const record = readRecord(contentOf(view, release))
    if (record === undefined) return false
    const { set, remove } = findValueChanges(record, readStored(view, stack), requested)
    return Object.keys(set).length + remove.length > 0
  }
}

const listRecords = (view: ReadView, stack: string): readonly VariableRecord[] =>
  listReleases(view, stack).flatMap((release) => readRecord(contentOf(view, release)) ?? [])

/** Returns the names that these releases ask for. `.env` gets further ones without asking. */
function listRequested(records: readonly VariableRecord[]): ReadonlySet<string> {
  return new Set(
    records.flatMap(({ Sources: { Usage } }) => [
      ...Usage.Mentioned,
      ...Object.entries(Usage.EnvFiles).flatMap(([file, names]) => (file === DOT_ENV ? [] : names)),
    ]),
  )
}

/** @param requested the names that any kept release asks for */
function findValueChanges(record: VariableRecord, stored: StoredValues, requested: ReadonlySet<string>): ValueChanges {
  const values = readValues(record)
  const set = Object.fromEntries(Object.entries(values).filter(([key, value]) => stored[key] !== value))
  // A variable that only other releases ask for may be the password for a volume that stays.
  const ofOthers = requested.difference(listRequested([record]))
  const remove = listAdded(record, stored).filter(
    (key) => !Object.hasOwn(values, key) && !ofOthers.has(parseKey(key).name),
  )
  return { set, remove }
}

/** Returns the stack's variables that a release ran with. After a rollback, its settings may have had older values. */
function readValues({ Sources: { Stack }, Settings }: VariableRecord): StoredValues {
  if (Settings === undefined) return Stack
  const usage = { Mentioned: Settings.Sources.Usage.Mentioned, EnvFiles: {} }
  const inSettings = selectUsed(usage, Stack)
  const templates = readGeneralTemplates(Settings.Sources)
  // Settings are not recorded again for a stored value that they already had from the shell or `.env`.
  const others = Object.entries(Stack).filter(
    ([key, value]) => !Object.hasOwn(inSettings, key) || templates.get(parseKey(key).name) === escapeDollars(value),
  )
  return { ...Object.fromEntries(others), ...selectUsed(usage, Settings.Sources.Stack) }
}

/** Returns the stored keys that would affect a release, unless it had the same value from a file or a shell. */
function listAdded(record: VariableRecord, stored: StoredValues): readonly string[] {
  const { Sources, Settings, Fixed } = record
  const lines = [...listTemplateLines(record), ...Sources.Defaults.flatMap(({ Lines }) => Lines)]
  // Version 0.3 recorded only the values for templates and settings, so another name may have been stored even then.
  const Mentioned = [
    ...lines.flatMap(listReferences),
    ...(Settings?.Sources.Usage.Mentioned ?? []),
    ...Fixed.flatMap(({ Name, IsStored }) => (IsStored ? [] : Name)),
  ]
  const used = selectUsed({ ...Sources.Usage, Mentioned }, stored)
  const keys = Object.keys(used)
  const replaced = [...listReplacedLines(Sources, keys), ...listReplacedReferences(record, new Set(Mentioned), keys)]
  const byKey = Map.groupBy(replaced, ({ key }) => key)
  const isNeutral = (key: string, value: string): boolean =>
    byKey.get(key)?.every(({ template }) => template === escapeDollars(value)) === true
  return Object.entries(used)
    .filter(([key, value]) => !isNeutral(key, value))
    .map(([key]) => key)
}

/** A place where a stored key would win. */
interface Replacement {
  readonly key: string
  /** What the release had there; undefined for nothing. */
  readonly template: string | undefined
}

function listReplacedLines({ Usage, EnvFiles }: VariableSources, keys: readonly string[]): readonly Replacement[] {
  return EnvFiles.flatMap((file) => {
    const templates = readTemplates([file])
    const listed = new Set(namesOf(Usage.EnvFiles, file.Name))
    return selectKeys(Usage, file.Name, keys).flatMap((key) => {
      const { name } = parseKey(key)
      const template = templates.get(name)
      // A line that no service uses is not recorded.
      return template === undefined && listed.has(name) ? [] : { key, template }
    })
  })
}

function listReplacedReferences(
  { Sources, Settings }: VariableRecord,
  mentioned: ReadonlySet<string>,
  keys: readonly string[],
): readonly Replacement[] {
  const templates = readGeneralTemplates(Sources)
  const ofSettings = Settings && readGeneralTemplates(Settings.Sources)
  return keys.flatMap((key) => {
    const { file, name } = parseKey(key)
    const isReferenced = mentioned.has(name) && (file === '' || file === DOT_ENV)
    return isReferenced ? { key, template: templates.get(name) ?? ofSettings?.get(name) } : []
  })
}

/** Returns what the shell or `.env` gave to each `${NAME}`. */
function readGeneralTemplates({ Shell, Defaults }: VariableSources): ReadonlyMap<string, string | undefined> {
  const ofShell = Object.entries(Shell).map(([name, value]) => [name, escapeDollars(value)] as const)
  return new Map([...readTemplates(Defaults), ...ofShell])
}

/** Returns the template of the last line for each name. */
const readTemplates = (files: readonly VariableFile[]): ReadonlyMap<string, string | undefined> =>
  new Map(files.flatMap(({ Lines }) => Lines).map(({ Name, Template }) => [Name, Template]))
