/** Records the variables of a deployment, and asks about them. */
import type { DesiredStack } from '../../../../../proto/gen/releases.ts'
import { isDelegated, storesDelegation } from '../../../../shared/access/index.ts'
import {
  formatFileKeys,
  formatNames,
  parseKey,
  selectKeys,
  toFileKey,
} from '../../../../shared/api-types/stack-variables.ts'
import type { ReleaseVariables } from '../../../../shared/api-types/stack-variables.ts'
import { LOCAL_VARIABLES } from '../../../../shared/releases/consent.ts'
import type { Draft } from '../draft.ts'
import { MAX_CONTENT_BYTES } from '../records.ts'
import { listServices } from '../../../stack-index.ts'
import { findRunningContent, hashValue, readRecord, readStored, type VariableRecord } from './record.ts'

/** The leader compares each env file with all variable names. A record that needs more comparisons is not stored. */
const MAX_COMPARISONS = 500_000
/** The maximum number of variables that a stack can store. */
const STORED_NAMES = 1_000

export const TOO_LARGE =
  'the release is too large to record its variables, so a rollback to it brings their old values back'

function isTooComplex({ Sources: { Usage, Stack, EnvFiles } }: ReleaseVariables): boolean {
  const lists = Object.values(Usage.EnvFiles)
  const names =
    STORED_NAMES +
    Object.keys(Stack).length +
    Usage.Mentioned.length +
    (Usage.Reserved?.length ?? 0) +
    lists.flat().length
  return Math.max(lists.length, EnvFiles.length) * names > MAX_COMPARISONS
}

/** Adds a deployment's variable record to the draft, and asks about values that depend on the user's machine. */
export function planVariables(draft: Draft, { variablesJson }: DesiredStack): void {
  if (variablesJson === undefined) return
  const { view, stack } = draft.writer
  const sent = JSON.parse(variablesJson) as ReleaseVariables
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
  const changed = [
    ...Object.keys(Local).filter((key) => Local[key] !== running?.Local[key]),
    ...listDroppedLines(record, running),
  ]
  if (changed.length === 0) return
  const what = `${running ? 'new, changed or dropped values' : 'values'} come from files that are not in git: ${formatFileKeys(changed)}`
  const Text = `these ${what}. "essaim stack env set ${stack} NAME=value" replaces one, and --store-variables keeps them all in the cluster`
  // Without a record, the leader cannot tell which of these values the running services already have.
  const isComparable = running !== undefined || listServices(view, stack).length === 0
  if (isComparable && Object.keys(readStored(view, stack)).length > 0)
    draft.questions.push({ ID: LOCAL_VARIABLES, Text, facts: changed.toSorted() })
  else draft.warnings.push(Text)
}

/** Returns the keys that a local env file had in the running release, but that this user's version of it lacks. */
function listDroppedLines({ Sources }: VariableRecord, running: VariableRecord | undefined): readonly string[] {
  const earlierFiles = new Map(running?.Sources.EnvFiles.map((file) => [file.Name, file]))
  const names = new Map(Object.entries(Sources.Usage.EnvFiles))
  return [...new Map(Sources.EnvFiles.map((file) => [file.Name, file])).values()].flatMap(({ Name, State, Lines }) => {
    if (State !== 'local') return []
    const stored = selectKeys(Sources.Usage, Name, Object.keys(Sources.Stack)).map((key) => parseKey(key).name)
    const present = new Set([...stored, ...(names.get(Name) ?? []), ...Lines.map((line) => line.Name)])
    const dropped = earlierFiles.get(Name)?.Lines.filter((line) => !present.has(line.Name)) ?? []
    return dropped.map((line) => toFileKey(Name, line.Name))
  })
}

/** Returns the variables that would lose their value, including those from an env file that this user lacks. */
function listEmptied({ Empty, Sources }: VariableRecord, running: VariableRecord): readonly string[] {
  const earlier = Map.groupBy(Object.keys(running.Local).map(parseKey), ({ file }) => file)
  const lost = Sources.EnvFiles.filter(({ State }) => State === 'missing').flatMap(({ Name }) => {
    const stored = new Set(selectKeys(Sources.Usage, Name, Object.keys(Sources.Stack)).map((key) => parseKey(key).name))
    return (earlier.get(Name) ?? []).map(({ name }) => name).filter((name) => !stored.has(name))
  })
  return [...new Set(Empty).intersection(new Set(running.Filled)).union(new Set(lost))]
}

export function askAboutEmptyValues({ questions, writer }: Draft, names: readonly string[]): void {
  if (names.length === 0) return
  const Text = `these variables had a value, and would be empty: ${formatNames(names)}. Set them with "essaim stack env set ${writer.stack} NAME=value"`
  questions.push({ ID: 'empty-variables', Text, facts: names.toSorted() })
}
