/** Compares the values from the user's shell and untracked env files with those of the running release. */
import type { DesiredStack } from '../../../../../../proto/gen/releases.ts'
import { DOT_ENV, namesOf, parseKey, selectKeys, toFileKey } from '../../../../../shared/api-types/stack-variables.ts'
import type { VariableFile, VariableSources, VariableUsage } from '../../../../../shared/api-types/stack-variables.ts'
import { basename } from '../../../../../shared/compose/files.ts'
import { escapeDollars } from '../../../../../shared/compose/interpolate.ts'
import { toGeneralVariables } from '../../../../../shared/compose/variables/expand.ts'
import { listServices } from '../../../../facts/stack-index.ts'
import { hashValue, listDefaults, listReferencedNames, readStored } from '../../model/variable-record.ts'
import type { StoredValues, VariableRecord } from '../../model/variable-record.ts'
import type { Draft } from '../draft.ts'
import { protectsUntracked } from '../untracked.ts'

/** These are set automatically, so a different value is no sign of a mistake. */
const SHELL_DEFAULTS = ['COMPOSE_PROJECT_NAME', 'PWD']

/** The keys have the form `FILE:NAME` or `shell:NAME`. */
interface Differences {
  readonly changedKeys: readonly string[]
  readonly missingKeys: readonly string[]
}

const NO_DIFFERENCES: Differences = { changedKeys: [], missingKeys: [] }

const isEmpty = ({ changedKeys, missingKeys }: Differences): boolean => changedKeys.length + missingKeys.length === 0

const join = (...all: readonly Differences[]): Differences => ({
  changedKeys: [...new Set(all.flatMap(({ changedKeys }) => changedKeys))],
  missingKeys: [...new Set(all.flatMap(({ missingKeys }) => missingKeys))],
})

/**
 * Reports the values from the user's machine that differ from those of the running release. As for every untracked
 * file, replacing production's values needs consent. In a stack with stored variables, any difference does.
 */
export function askAboutLocalValues(
  draft: Draft,
  desired: DesiredStack,
  next: VariableRecord,
  running: VariableRecord | undefined,
): void {
  const { view, stack } = draft.writer
  const stored = readStored(view, stack)
  const hasVariables = Object.keys(stored).length > 0

  const earlierKeys = new Set(Object.keys(running?.Local ?? {}))
  const changedKeys = listChangedLines(next, running)
  const missingKeys = running ? listDroppedLines(next.Sources, running.Sources, stored) : []
  const inReferences = running ? compareReferences(next, running) : NO_DIFFERENCES
  const inShell = running && hasVariables ? compareShells(next, running, stored) : NO_DIFFERENCES
  const all = join({ changedKeys, missingKeys }, inReferences, inShell)
  if (running) askAboutUnreadFiles(draft, next, running)
  if (isEmpty(all)) return

  const replaced = join({ changedKeys: changedKeys.filter((key) => earlierKeys.has(key)), missingKeys }, inReferences)
  // Without a record, the leader cannot tell which of these values the running services already have.
  const isComparable = running !== undefined || listServices(view, stack).length === 0
  const asks = hasVariables ? isComparable : !isEmpty(replaced) && protectsUntracked(draft, desired)
  if (asks) draft.report({ kind: 'local-variables', stack, ...all, hasRunningRecord: running !== undefined })
}

/**
 * Returns the keys of the local lines that are new or changed. After a rollback, the running release knows two values
 * of a line: the one that it has restored, and the one that was last sent.
 */
function listChangedLines({ Local }: VariableRecord, running: VariableRecord | undefined): readonly string[] {
  const files = running ? [...listDefaults(running), ...running.Sources.EnvFiles] : []
  const recorded = new Map(
    files.flatMap(({ Name: file, Lines }) => Lines.map(({ Name, Template }) => [toFileKey(file, Name), Template])),
  )
  const isRunning = (key: string): boolean => {
    const template = recorded.get(key)
    return Local[key] === running?.Local[key] || (template !== undefined && Local[key] === hashValue(template))
  }
  return Object.keys(Local).filter((key) => !isRunning(key))
}

/**
 * Finds each `${NAME}` that had its value from a line of a local file, and that would now get another one from
 * elsewhere: from the shell, from another file, or from its default.
 */
function compareReferences(next: VariableRecord, running: VariableRecord): Differences {
  const files = new Set(listDefaults(running).map(({ Name }) => Name))
  const shell = readShell(next)
  const hashes = hashReferences(next)
  // An empty value has its own question, and an image's tag is meant to come from the shell.
  const tags = next.InImages.filter((name) => shell.has(name))
  const ignored = [...SHELL_DEFAULTS, ...next.Empty, ...tags, ...Object.keys(toGeneralVariables(next.Sources.Stack))]
  const compared = listReferencedNames(next).difference(new Set(ignored))
  const replaced = Object.entries(running.Local)
    .filter(([key]) => !Object.hasOwn(next.Local, key))
    .map(([key, hash]) => ({ ...parseKey(key), key, hash }))
    .filter(({ file, name, hash }) => files.has(file) && compared.has(name) && hashes.get(name) !== hash)
  return {
    changedKeys: replaced.filter(({ name }) => shell.has(name)).map(({ name }) => toFileKey('shell', name)),
    missingKeys: replaced.filter(({ name }) => !shell.has(name)).map(({ key }) => key),
  }
}

/**
 * Asks if `--env-file` is forgotten for a file that git tracks. Removing a `.env` is a change of the project instead,
 * and a local file has the question about local values.
 */
function askAboutUnreadFiles(draft: Draft, next: VariableRecord, running: VariableRecord): void {
  const read = new Set(listDefaults(next).map(({ Name }) => Name))
  const unread = listDefaults(running).filter(
    ({ Name, State }) => State === 'tracked' && basename(Name) !== DOT_ENV && !read.has(Name),
  )
  const before = hashReferences(running)
  const now = hashReferences(next)
  const chosen = new Set([...readShell(next).keys(), ...Object.keys(toGeneralVariables(next.Sources.Stack))])
  const compared = listReferencedNames(next).difference(chosen)
  for (const [envFile, parts] of Map.groupBy(unread, ({ Name }) => Name)) {
    const listed = new Set(parts.flatMap(({ Lines }) => Lines.map(({ Name }) => Name)))
    const names = [...listed.intersection(compared)].filter((name) => before.get(name) !== now.get(name))
    if (names.length > 0) draft.report({ kind: 'unread-env-file', envFile, names })
  }
}

/** Returns a hash of what each `${NAME}` gets from the shell or a file, as `Local` would have it. */
function hashReferences(record: VariableRecord): ReadonlyMap<string, string | undefined> {
  const hashes = new Map(record.Fixed.map(({ Name, Value }) => [Name, Value]))
  const lines = listDefaults(record)
    .toReversed()
    .flatMap(({ Lines }) => Lines)
  for (const { Name, Template = '' } of lines) hashes.set(Name, hashValue(Template))
  for (const [name, value] of readShell(record)) hashes.set(name, hashValue(escapeDollars(value)))
  return hashes
}

/** Compares the user's shell with the shell from which the running release was deployed. */
function compareShells(next: VariableRecord, running: VariableRecord, stored: StoredValues): Differences {
  const now = readShell(next)
  const before = readShell(running)
  const stillUsed = listReferencedNames(next)
  const changed = now.keys().filter((name) => now.get(name) !== before.get(name))
  const missing = before.keys().filter((name) => !now.has(name) && stillUsed.has(name))

  // An image's tag is meant to change, an empty value has its own question, and a stored value overrides the shell.
  const ignored = new Set([...SHELL_DEFAULTS, ...next.InImages, ...next.Empty, ...Object.keys(stored)])
  const toKeys = (names: Iterable<string>): readonly string[] =>
    [...names].filter((name) => !ignored.has(name)).map((name) => toFileKey('shell', name))
  return { changedKeys: toKeys(changed), missingKeys: toKeys(missing) }
}

const readShell = ({ Sources, Settings }: VariableRecord): ReadonlyMap<string, string> =>
  new Map(Object.entries({ ...Sources.Shell, ...Settings?.Sources.Shell }))

/**
 * Returns the keys that a local env file had in the running release, but that this user's version of it lacks. The
 * services would also lose the stack's variable of such a name.
 */
function listDroppedLines(next: VariableSources, running: VariableSources, stored: StoredValues): readonly string[] {
  const earlierFiles = new Map(running.EnvFiles.map((file) => [file.Name, file]))
  const nextFiles = new Map(next.EnvFiles.map((file) => [file.Name, file]))
  const stillStored = Object.keys(running.Stack).filter((key) => Object.hasOwn(stored, key))
  return [...nextFiles.values()].flatMap((file) => {
    const earlier = earlierFiles.get(file.Name)
    if (file.State !== 'local' || earlier === undefined) return []
    const namesBefore = listNames(running.Usage, earlier, stillStored)
    const namesNow = listNames(next.Usage, file, Object.keys(next.Stack))
    // A record omits the lines that no service uses, but `Usage` still has their names.
    const stillListed = new Set(namesOf(next.Usage.EnvFiles, file.Name))
    const dropped = namesBefore.difference(namesNow).difference(stillListed)
    return [...dropped].map((name) => toFileKey(file.Name, name))
  })
}

/** Returns the names that get a value through an env file: from its lines, or from these variables of the stack. */
export function listNames(usage: VariableUsage, file: VariableFile, keys: readonly string[]): ReadonlySet<string> {
  return new Set([...file.Lines.map(({ Name }) => Name), ...listStoredNames(usage, file.Name, keys)])
}

/** Returns the names under which an env file gets the stored variables with these keys. */
export const listStoredNames = (usage: VariableUsage, file: string, keys: readonly string[]): ReadonlySet<string> =>
  new Set(selectKeys(usage, file, keys).map((key) => parseKey(key).name))
