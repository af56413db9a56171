/** Records the variables of a deployment, and asks about them. */
import type { DesiredStack } from '../../../../../proto/gen/releases.ts'
import { isDelegated, storesDelegation } from '../../../../shared/access/index.ts'
import {
  formatFileKeys,
  formatNames,
  namesOf,
  parseKey,
  selectKeys,
  toFileKey,
} from '../../../../shared/api-types/stack-variables.ts'
import type {
  ReleaseVariables,
  VariableFile,
  VariableSources,
  VariableUsage,
} from '../../../../shared/api-types/stack-variables.ts'
import { LOCAL_VARIABLES } from '../../../../shared/releases/consent.ts'
import type { Draft } from '../draft.ts'
import { MAX_CONTENT_BYTES } from '../records.ts'
import { listServices } from '../../../stack-index.ts'
import { findRunningContent, hashValue, readRecord, readStored, withInheritedNames } from './record.ts'
import type { StoredValues, VariableRecord } from './record.ts'

/** The leader compares each env file with all variable names. A record that needs more comparisons is not stored. */
const MAX_COMPARISONS = 500_000
/** The maximum number of variables that a stack can store. */
const STORED_NAMES = 1_000

export const TOO_LARGE =
  'the release is too large to record its variables, so a rollback to it brings their old values back'

function isTooComplex({ Sources: { Usage, Stack, EnvFiles } }: ReleaseVariables): boolean {
  const lists = Object.values(Usage.EnvFiles)
  const listed = [...lists, ...Object.values(Usage.Inherited ?? {})].flat()
  const names = STORED_NAMES + Object.keys(Stack).length + Usage.Mentioned.length + listed.length
  return Math.max(lists.length, EnvFiles.length) * names > MAX_COMPARISONS
}

/** Adds a deployment's variable record to the draft, and asks about values that depend on the user's machine. */
export function planVariables(draft: Draft, { variablesJson }: DesiredStack): void {
  if (variablesJson === undefined) return
  const { view, stack } = draft.writer
  const sent = withInheritedNames(JSON.parse(variablesJson) as ReleaseVariables)
  if (variablesJson.length > MAX_CONTENT_BYTES || isTooComplex(sent)) {
    draft.warnings.push(TOO_LARGE)
    return
  }
  const record = {
    ...sent,
    Local: Object.fromEntries(Object.entries(sent.Local).map(([key, value]) => [key, hashValue(value)])),
    Fixed: sent.Fixed.map((use) => (use.Value === undefined ? use : { ...use, Value: hashValue(use.Value) })),
    ...(!storesDelegation(view) && { authors: isDelegated(view, stack) ? ['?'] : [] }),
  }
  const running = readRecord(findRunningContent(view, stack))
  askAboutLocalValues(draft, record, running)
  if (running !== undefined) askAboutEmptyValues(draft, listEmptied(record, running))
  draft.variables = record
}

function askAboutLocalValues(draft: Draft, record: VariableRecord, running: VariableRecord | undefined): void {
  const { view, stack } = draft.writer
  const { Local } = record
  const stored = readStored(view, stack)
  const changed = [
    ...Object.keys(Local).filter((key) => Local[key] !== running?.Local[key]),
    ...(running ? listDroppedLines(record.Sources, running.Sources, stored) : []),
  ]
  if (changed.length === 0) return
  const what = `${running ? 'new, changed or dropped values' : 'values'} come from files that are not in git: ${formatFileKeys(changed)}`
  const Text = `these ${what}. "essaim stack env set ${stack} NAME=value" replaces one, and --store-variables keeps them all in the cluster`
  // Without a record, the leader cannot tell which of these values the running services already have.
  const isComparable = running !== undefined || listServices(view, stack).length === 0
  if (isComparable && Object.keys(stored).length > 0)
    draft.questions.push({ ID: LOCAL_VARIABLES, Text, facts: changed.toSorted() })
  else draft.warnings.push(Text)
}

/**
 * Returns the keys that a local env file had in the running release, but that this user's version of it lacks. The
 * services would also lose the stack's variable of such a name.
 */
function listDroppedLines(next: VariableSources, running: VariableSources, stored: StoredValues): readonly string[] {
  const earlierFiles = new Map(running.EnvFiles.map((file) => [file.Name, file]))
  const stillStored = Object.keys(running.Stack).filter((key) => Object.hasOwn(stored, key))
  return [...new Map(next.EnvFiles.map((file) => [file.Name, file])).values()].flatMap((file) => {
    const earlier = earlierFiles.get(file.Name)
    if (file.State !== 'local' || earlier === undefined) return []
    const present = listNames(next.Usage, file, Object.keys(next.Stack))
    const listed = new Set(namesOf(next.Usage.EnvFiles, file.Name))
    const dropped = listNames(running.Usage, earlier, stillStored).difference(present.union(listed))
    return [...dropped].map((name) => toFileKey(file.Name, name))
  })
}

/** Returns the names that get a value through an env file: from its lines, or from these variables of the stack. */
function listNames(usage: VariableUsage, file: VariableFile, keys: readonly string[]): ReadonlySet<string> {
  const stored = selectKeys(usage, file.Name, keys).map((key) => parseKey(key).name)
  return new Set([...file.Lines.map(({ Name }) => Name), ...stored])
}

/** Returns the variables that would lose their value, including those from an env file that this user lacks. */
function listEmptied({ Empty, Sources }: VariableRecord, running: VariableRecord): readonly string[] {
  const earlier = Map.groupBy(Object.keys(running.Local).map(parseKey), ({ file }) => file)
  const lost = Sources.EnvFiles.filter(({ State }) => State === 'missing').flatMap((file) => {
    const stored = listNames(Sources.Usage, file, Object.keys(Sources.Stack))
    return (earlier.get(file.Name) ?? []).map(({ name }) => name).filter((name) => !stored.has(name))
  })
  return [...new Set(Empty).intersection(new Set(running.Filled)).union(new Set(lost))]
}

export function askAboutEmptyValues({ questions, writer }: Draft, names: readonly string[]): void {
  if (names.length === 0) return
  const Text = `these variables had a value, and would be empty: ${formatNames(names)}. Set them with "essaim stack env set ${writer.stack} NAME=value"`
  questions.push({ ID: 'empty-variables', Text, facts: names.toSorted() })
}
