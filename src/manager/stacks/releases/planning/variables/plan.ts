/** Records the variables of a deployment, and asks about them. */
import type { DesiredStack } from '../../../../../../proto/gen/releases.ts'
import {
  DOT_ENV,
  listNamesInFiles,
  namesOf,
  parseKey,
  selectKeys,
  toFileKey,
} from '../../../../../shared/api-types/stack-variables.ts'
import type {
  ReleaseVariables,
  VariableFile,
  VariableSources,
  VariableUsage,
} from '../../../../../shared/api-types/stack-variables.ts'
import type { Draft } from '../draft.ts'
import { MAX_CONTENT_BYTES } from '../../model/records.ts'
import { listServices } from '../../../../stack-index.ts'
import {
  findRunningContent,
  hashValue,
  readRecord,
  readStored,
  withInheritedNames,
} from '../../model/variable-record.ts'
import type { StoredValues, VariableRecord } from '../../model/variable-record.ts'

/** The leader compares each env file with all variable names. A record that needs more comparisons is not stored. */
const MAX_COMPARISONS = 500_000
/** The maximum number of variables that a stack can store. */
const STORED_NAMES = 1_000

/** The client has these without anybody's choice. */
const SHELL_DEFAULTS = ['COMPOSE_PROJECT_NAME', 'PWD']

function isTooComplex({ Sources: { Usage, Stack, EnvFiles } }: ReleaseVariables): boolean {
  const lists = Object.values(Usage.EnvFiles)
  const listed = [...lists, ...Object.values(Usage.Inherited ?? {}), Usage.Ambiguous ?? []].flat()
  const names = STORED_NAMES + Object.keys(Stack).length + Usage.Mentioned.length + listed.length
  return Math.max(lists.length, EnvFiles.length) * names > MAX_COMPARISONS
}

/** Adds a deployment's variable record to the draft, and asks about values that depend on the user's machine. */
export function planVariables(draft: Draft, { variablesJson }: DesiredStack): void {
  if (variablesJson === undefined) return
  const { view, stack } = draft.writer
  const sent = withInheritedNames(JSON.parse(variablesJson) as ReleaseVariables)
  if (variablesJson.length > MAX_CONTENT_BYTES || isTooComplex(sent)) {
    draft.report({ kind: 'unrecorded-variables' })
    return
  }
  const record = {
    ...sent,
    Local: Object.fromEntries(Object.entries(sent.Local).map(([key, value]) => [key, hashValue(value)])),
    Fixed: sent.Fixed.map((use) => (use.Value === undefined ? use : { ...use, Value: hashValue(use.Value) })),
  }
  const running = readRecord(findRunningContent(view, stack))
  askAboutLocalValues(draft, record, running)
  if (running !== undefined) {
    askAboutEmptyValues(draft, listEmptied(record, running))
    askAboutMovedValues(draft, record.Sources, running.Sources)
  }
  draft.variables = record
}

function askAboutLocalValues(draft: Draft, record: VariableRecord, running: VariableRecord | undefined): void {
  const { view, stack } = draft.writer
  const { Local } = record
  const stored = readStored(view, stack)
  const hasVariables = Object.keys(stored).length > 0
  const inShell = running && hasVariables ? compareShells(record, running, stored) : { set: [], dropped: [] }
  const set = [...Object.keys(Local).filter((key) => Local[key] !== running?.Local[key]), ...inShell.set]
  const dropped = [...(running ? listDroppedLines(record.Sources, running.Sources, stored) : []), ...inShell.dropped]
  if (set.length + dropped.length === 0) return
  const facts = { stack, changedKeys: set, missingKeys: dropped, hasRunningRecord: running !== undefined }
  // Without a record, the leader cannot tell which of these values the running services already have.
  const isComparable = running !== undefined || listServices(view, stack).length === 0
  if (isComparable && hasVariables) draft.report({ kind: 'local-variables', ...facts })
  else draft.report({ kind: 'expected-local-variables', ...facts })
}

/** Returns the keys of the shell's values that differ from the running release's, except for the names of images. */
function compareShells(next: VariableRecord, running: VariableRecord, stored: StoredValues) {
  const now = readShell(next)
  const before = readShell(running)
  const ignored = new Set([...SHELL_DEFAULTS, ...next.InImages, ...next.Empty, ...Object.keys(stored)])
  const used = new Set(next.Sources.Usage.Mentioned)
  const toKeys = (names: Iterable<string>): readonly string[] =>
    [...names].filter((name) => !ignored.has(name)).map((name) => toFileKey('shell', name))
  return {
    set: toKeys(now.keys().filter((name) => now.get(name) !== before.get(name))),
    dropped: toKeys(before.keys().filter((name) => !now.has(name) && used.has(name))),
  }
}

const readShell = ({ Sources, Settings }: VariableRecord): ReadonlyMap<string, string> =>
  new Map(Object.entries({ ...Sources.Shell, ...Settings?.Sources.Shell }))

/** Asks before the stack's variables reach other services, only because an env file has changed or is gone. */
function askAboutMovedValues(draft: Draft, next: VariableSources, running: VariableSources): void {
  const { view, stack } = draft.writer
  const stored = Object.keys(readStored(view, stack))
  const replaced = listReplaced(next, running, stored)
  if (replaced.length > 0) draft.report({ kind: 'replaced-variables', stack, keys: replaced })
  const orphans = listOrphans(next, running, stored)
  if (orphans.length > 0) draft.report({ kind: 'orphaned-variables', stack, names: orphans })
}

/** Returns the keys of the lines that the stack's variables have replaced in the running release, but no longer do. */
function listReplaced(next: VariableSources, running: VariableSources, stored: readonly string[]): readonly string[] {
  const used = stored.filter((key) => Object.hasOwn(running.Stack, key))
  const keys = next.EnvFiles.flatMap(({ Name: file, Lines }) => {
    const before = new Set(namesOf(running.Usage.EnvFiles, file)).intersection(new Set(used))
    const lost = before.difference(listStoredNames(next.Usage, file, stored))
    return Lines.filter(({ Name }) => lost.has(Name)).map(({ Name }) => toFileKey(file, Name))
  })
  return [...new Set(keys)]
}

/** Returns the variables that were only for other env files in the running release, and that `.env` gets unasked. */
function listOrphans(next: VariableSources, running: VariableSources, stored: readonly string[]): readonly string[] {
  if (!Object.hasOwn(next.Usage.EnvFiles, DOT_ENV)) return []
  const ofOthers = listNamesInFiles(running.Usage).difference(listStoredNames(running.Usage, DOT_ENV, stored))
  return [...ofOthers.difference(listNamesInFiles(next.Usage)).intersection(new Set(stored))]
}

const listStoredNames = (usage: VariableUsage, file: string, keys: readonly string[]): ReadonlySet<string> =>
  new Set(selectKeys(usage, file, keys).map((key) => parseKey(key).name))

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
  return new Set([...file.Lines.map(({ Name }) => Name), ...listStoredNames(usage, file.Name, keys)])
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

export function askAboutEmptyValues(draft: Draft, names: readonly string[]): void {
  if (names.length > 0) draft.report({ kind: 'empty-variables', stack: draft.writer.stack, names })
}
