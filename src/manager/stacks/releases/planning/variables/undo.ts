/** Returns the stack's variables to the values of an earlier release, for `rollback --old-variables`. */
import assert from 'node:assert/strict'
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
  const history = listRecords(view, stack)
  const { set, remove } = findValueChanges(record, stored, listRequested(history))
  const keys = [...Object.keys(set), ...remove].sort()
  assert.equal(new Set(keys).size, keys.length, 'a variable is either set or removed')
  for (const Name of keys)
    draft.changes.push({ Action: Object.hasOwn(set, Name) ? 'update' : 'remove', Kind: 'variable', Name })
  if (keys.length > 0) draft.prepare('variables', (actor) => writeVariables(actor.view, { stack, set, remove }))

  const releasedValues = history.map(readValues)
  const isRecoverable = (key: string): boolean => releasedValues.some((values) => values[key] === stored[key])
  const lost = keys.filter((key) => Object.hasOwn(stored, key) && !isRecoverable(key))
  if (lost.length > 0) draft.report({ kind: 'lost-variables', keys: lost })

  // For a use such as a build argument, the record may have only a hash, from which no value can be restored.
  const restored = readStored(view, stack)
  const unknown = listChangedUses(record, restored).map(({ Name }) => Name)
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

/**
 * Returns the names that these releases ask for: with `${NAME}`, or with a line in an env file. `.env` does not count,
 * because it also gets variables for which it has no line.
 */
function listRequested(records: readonly VariableRecord[]): ReadonlySet<string> {
  const names = records.flatMap(({ Sources: { Usage } }) => {
    const otherFiles = Object.keys(Usage.EnvFiles).filter((file) => file !== DOT_ENV)
    return [...Usage.Mentioned, ...otherFiles.flatMap((file) => namesOf(Usage.EnvFiles, file))]
  })
  return new Set(names)
}

/**
 * Returns the changes to the stored variables after which a release would get its values again.
 * @param requested the names that any release in the history asks for
 */
function findValueChanges(record: VariableRecord, stored: StoredValues, requested: ReadonlySet<string>): ValueChanges {
  const oldValues = readValues(record)
  const changed = Object.entries(oldValues).filter(([key, value]) => stored[key] !== value)
  const addedSince = listEffectiveKeys(record, stored).filter((key) => !Object.hasOwn(oldValues, key))
  // A variable that only other releases ask for may be the password for a volume that stays.
  const onlyForOtherReleases = requested.difference(listRequested([record]))
  const remove = addedSince.filter((key) => !onlyForOtherReleases.has(parseKey(key).name))
  return { set: Object.fromEntries(changed), remove }
}

/**
 * Returns the stored variables that a release ran with.
 *
 * A record has them twice: for its templates, and for its settings. After a rollback these can differ, for example with
 * `TAG=2` in the environment and `TAG=1` in the image. The value of the settings then counts.
 */
function readValues({ Sources: { Stack }, Settings }: VariableRecord): StoredValues {
  if (Settings === undefined) return Stack
  const settingsUsage = { Mentioned: Settings.Sources.Usage.Mentioned, EnvFiles: {} }
  const usedBySettings = selectUsed(settingsUsage, Stack)
  const fromShellOrDotEnv = readGeneralTemplates(Settings.Sources)
  const valuesOfTemplates = Object.entries(Stack).filter(([key, value]) => {
    if (!Object.hasOwn(usedBySettings, key)) return true
    // If a user stores the value that a setting already had from the shell or `.env`, only the templates record that.
    return fromShellOrDotEnv.get(parseKey(key).name) === escapeDollars(value)
  })
  const valuesOfSettings = selectUsed(settingsUsage, Settings.Sources.Stack)
  return { ...Object.fromEntries(valuesOfTemplates), ...valuesOfSettings }
}

/** Returns the stored keys that would affect a release, unless it had the same value from a file or a shell. */
function listEffectiveKeys(record: VariableRecord, stored: StoredValues): readonly string[] {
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
  const inEnvFiles = listReplacedLines(Sources, keys)
  const inReferences = listReplacedReferences(record, new Set(Mentioned), keys)
  const replacementsByKey = Map.groupBy([...inEnvFiles, ...inReferences], ({ key }) => key)
  const changesNothing = (key: string, value: string): boolean =>
    replacementsByKey.get(key)?.every(({ template }) => template === escapeDollars(value)) === true
  return Object.entries(used)
    .filter(([key, value]) => !changesNothing(key, value))
    .map(([key]) => key)
}

/** A line of an env file, or a `${NAME}`, that a stored variable would override. */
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
