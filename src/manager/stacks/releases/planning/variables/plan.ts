/**
 * Records the variables of a deployment, and asks about them. See docs/design/variables.md for the terms that this
 * directory uses.
 */
import type { DesiredStack } from '../../../../../../proto/gen/releases.ts'
import {
  DOT_ENV,
  listNamesInFiles,
  namesOf,
  parseKey,
  toFileKey,
} from '../../../../../shared/api-types/stack-variables.ts'
import type { ReleaseVariables, VariableSources } from '../../../../../shared/api-types/stack-variables.ts'
import type { Draft } from '../draft.ts'
import { withOmittedValues } from '../../model/kept-values.ts'
import { MAX_CONTENT_BYTES } from '../../model/records.ts'
import { startsAfresh } from '../../model/retention.ts'
import {
  findRunningContent,
  hashValue,
  readRecord,
  readStored,
  withInheritedNames,
} from '../../model/variable-record.ts'
import type { VariableRecord } from '../../model/variable-record.ts'
import { askAboutLocalValues, listNames, listStoredNames } from './local-values.ts'

/** The leader compares each env file with all variable names. A record that needs more comparisons is not stored. */
const MAX_COMPARISONS = 500_000
/** The maximum number of variables that a stack can store. */
const STORED_NAMES = 1_000

function isTooComplex({ Sources: { Usage, Stack, EnvFiles } }: ReleaseVariables): boolean {
  const namesOfEachFile = Object.values(Usage.EnvFiles)
  const namesInFiles = [...namesOfEachFile, ...Object.values(Usage.Inherited ?? {}), Usage.Ambiguous ?? []].flat()
  const nameCount = STORED_NAMES + Object.keys(Stack).length + Usage.Mentioned.length + namesInFiles.length
  const fileCount = Math.max(namesOfEachFile.length, EnvFiles.length)
  return fileCount * nameCount > MAX_COMPARISONS
}

/** Hashes the values that later releases only compare, so that the cluster does not store a build's secret. */
function withHashedValues(sent: ReleaseVariables): VariableRecord {
  return {
    ...sent,
    Local: Object.fromEntries(Object.entries(sent.Local).map(([key, value]) => [key, hashValue(value)])),
    Fixed: sent.Fixed.map((use) => (use.Value === undefined ? use : { ...use, Value: hashValue(use.Value) })),
  }
}

/** Adds a deployment's variable record to the draft, and asks about values that depend on the user's machine. */
export function planVariables(draft: Draft, desired: DesiredStack): void {
  const { variablesJson } = desired
  if (variablesJson === undefined) return
  const { view, stack } = draft.writer
  const sent = withInheritedNames(JSON.parse(variablesJson) as ReleaseVariables)
  if (variablesJson.length > MAX_CONTENT_BYTES || isTooComplex(sent)) {
    draft.report({ kind: 'unrecorded-variables' })
    return
  }
  const record = withHashedValues(sent)
  const running = startsAfresh(view, stack) ? undefined : readRecord(findRunningContent(view, stack))
  askAboutLocalValues(draft, desired, record, running && withOmittedValues(running))
  if (running !== undefined) {
    askAboutEmptyValues(draft, listEmptied(record, running))
    askAboutMovedValues(draft, record.Sources, running.Sources)
  }
  draft.variables = record
}

/** Asks before the stack's variables reach other services, only because an env file has changed or is gone. */
function askAboutMovedValues(draft: Draft, next: VariableSources, running: VariableSources): void {
  const { view, stack } = draft.writer
  const stored = Object.keys(readStored(view, stack))
  const replaced = listReplaced(next, running, stored)
  if (replaced.length > 0) draft.report({ kind: 'replaced-variables', stack, keys: replaced })
  const orphans = listOrphans(next, running, stored)
  if (orphans.length > 0) draft.report({ kind: 'orphaned-variables', stack, names: orphans })
}

/**
 * Returns the keys of the lines that a stored variable overrides in the running release, but not in the next one.
 *
 * For example, the stack stores `API_KEY`, which `mailer.env` lists. Now `billing.env` gets an `API_KEY` with another
 * value. That makes the name ambiguous, so the mailer would fall back to the line in its file.
 */
function listReplaced(next: VariableSources, running: VariableSources, stored: readonly string[]): readonly string[] {
  const storedAndUsed = new Set(stored.filter((key) => Object.hasOwn(running.Stack, key)))
  const keys = next.EnvFiles.flatMap(({ Name: file, Lines }) => {
    const overriddenBefore = new Set(namesOf(running.Usage.EnvFiles, file)).intersection(storedAndUsed)
    const overriddenNow = listStoredNames(next.Usage, file, stored)
    const uncovered = Lines.filter(({ Name }) => overriddenBefore.has(Name) && !overriddenNow.has(Name))
    return uncovered.map(({ Name }) => toFileKey(file, Name))
  })
  return [...new Set(keys)]
}

/**
 * Returns the stored variables that would move from another env file to `.env`.
 *
 * `.env` gets every stored variable that no file lists. So when `mailer.env` is removed from the project, its
 * `SMTP_PASSWORD` would reach all services that read `.env`.
 */
function listOrphans(next: VariableSources, running: VariableSources, stored: readonly string[]): readonly string[] {
  if (!Object.hasOwn(next.Usage.EnvFiles, DOT_ENV)) return []
  const alreadyInDotEnv = listStoredNames(running.Usage, DOT_ENV, stored)
  const onlyInOtherFiles = listNamesInFiles(running.Usage).difference(alreadyInDotEnv)
  const noLongerListed = onlyInOtherFiles.difference(listNamesInFiles(next.Usage))
  return [...noLongerListed.intersection(new Set(stored))]
}

/** Returns the variables that would lose their value, including those from an env file that this user lacks. */
function listEmptied({ Empty, Sources }: VariableRecord, running: VariableRecord): readonly string[] {
  const emptiedReferences = new Set(Empty).intersection(new Set(running.Filled))

  const runningLinesByFile = Map.groupBy(Object.keys(running.Local).map(parseKey), ({ file }) => file)
  const missingFiles = Sources.EnvFiles.filter(({ State }) => State === 'missing')
  const lostWithFiles = missingFiles.flatMap((file) => {
    const runningLines = runningLinesByFile.get(file.Name) ?? []
    const suppliedByStack = listNames(Sources.Usage, file, Object.keys(Sources.Stack))
    return runningLines.map(({ name }) => name).filter((name) => !suppliedByStack.has(name))
  })
  return [...new Set([...emptiedReferences, ...lostWithFiles])]
}

export function askAboutEmptyValues(draft: Draft, names: readonly string[]): void {
  if (names.length > 0) draft.report({ kind: 'empty-variables', stack: draft.writer.stack, names })
}
