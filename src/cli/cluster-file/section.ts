/** What each section of a cluster file provides, and the comparison that they share. */
import { hash } from 'node:crypto'
import { isDeepStrictEqual } from 'node:util'
import type { ReleaseFieldChange } from '../../shared/api-types/releases.ts'
import { EssaimError, invalidArgument } from '../../shared/base/errors.ts'
import { isRecord } from '../../shared/compose/shapes.ts'
import type { Cli } from '../command.ts'
import type { ShownChange } from '../output/releases.ts'
import type { ClusterFile, SectionName, SectionOf } from './schema.ts'

export interface SettingStep {
  readonly change: ShownChange
  /** What happens to tasks and users, as sentences. */
  readonly consequences?: readonly string[]
  run(): Promise<unknown>
}

export interface ClusterPlanContext {
  readonly cli: Cli
  /** The whole file, because some sections depend on others. */
  readonly file: ClusterFile
  readonly prunes: boolean
  /** Names something that only `--prune` would remove. */
  noteLeftover(subject: string): void
}

export interface FileSection<Name extends SectionName> {
  /** Returns what the cluster has. A stored credential is `STORED`. */
  read(cli: Cli): Promise<SectionOf<Name>>
  /** Checks the section, and returns the steps that make the cluster agree with it. Changes nothing. */
  plan(wanted: SectionOf<Name>, context: ClusterPlanContext): Promise<readonly SettingStep[]>
}

/** These stand for credentials, which the cluster never returns. */
export const STORED = '(hidden)'
export const CHANGED = '(new value)'

/** Returns what stands for a credential after a change. */
export function describeCredential(isSet: boolean, isChanged = false): string | undefined {
  if (!isSet) return undefined
  return isChanged ? CHANGED : STORED
}

export const refuse = (message: string): Error => invalidArgument('cluster-file', message)

/** @throws the cluster's refusal of a value, with its place in the file */
export async function inPlace<T>(place: string, check: Promise<T>): Promise<T> {
  try {
    return await check
  } catch (cause) {
    if (!(cause instanceof EssaimError)) throw cause
    const message = `${place}: ${String(cause.facts['reason'] ?? cause.message)}`
    throw new EssaimError({ class: cause.class, code: cause.code, message, cause })
  }
}

export function toDisablingStep(Kind: SectionName, consequence: string, run: SettingStep['run']): SettingStep {
  const Fields = listDifferences(true, false, 'enabled')
  return { change: { Action: 'update', Kind, Name: 'settings', Fields }, consequences: [consequence], run }
}

const isEmpty = (value: unknown): boolean =>
  value === undefined || value === '' || (typeof value === 'object' && Object.keys(value ?? {}).length === 0)

/** Leaves out the empty values, for entries in which a missing key means none. */
export const withoutEmpty = <T extends object>(values: T): Partial<T> =>
  Object.fromEntries(Object.entries(values).filter(([, value]) => !isEmpty(value))) as Partial<T>

/** Lists the values that differ. An empty value equals a missing one. */
export function listDifferences(before: unknown, after: unknown, place = ''): readonly ReleaseFieldChange[] {
  if (isRecord(before) || isRecord(after)) {
    const old = new Map(Object.entries(before ?? {}))
    const next = new Map(Object.entries(after ?? {}))
    return [...new Set([...old.keys(), ...next.keys()])].flatMap((key) =>
      listDifferences(old.get(key), next.get(key), place === '' ? key : `${place}.${key}`),
    )
  }
  if (isDeepStrictEqual(before, after) || (isEmpty(before) && isEmpty(after))) return []
  return [
    { Field: place, ...(!isEmpty(before) && { Before: show(before) }), ...(!isEmpty(after) && { After: show(after) }) },
  ]
}

/** Labels differ also if only one side has a label without a value. */
export function listLabelDifferences(
  before: Readonly<Record<string, string>>,
  after: Readonly<Record<string, string>>,
): readonly ReleaseFieldChange[] {
  const quoteEmpty = (labels: typeof before): object =>
    Object.fromEntries(Object.entries(labels).map(([key, value]) => [key, value || '""']))
  return listDifferences(quoteEmpty(before), quoteEmpty(after), 'labels')
}

function show(value: unknown): string {
  if (typeof value !== 'string') return JSON.stringify(value)
  // Certificates and keys would fill the screen.
  const lines = value.trim().split('\n')
  return lines.length === 1 ? value : `(${lines.length} lines, sha256 ${hash('sha256', value).slice(0, 8)})`
}

/** Returns the wanted values, together with the present ones that the file lacks and `--prune` does not remove. */
export function mergeEntries<T extends object>(
  present: T,
  wanted: T,
  subject: string,
  { prunes, noteLeftover }: Pick<ClusterPlanContext, 'prunes' | 'noteLeftover'>,
): T {
  if (prunes) return wanted
  for (const key of Object.keys(present)) if (!Object.hasOwn(wanted, key)) noteLeftover(`${subject}.${key}`)
  return { ...present, ...wanted }
}

/** Returns the names of the entries that `--prune` removes. */
export function listPruned(present: object, wanted: object, subject: string, context: ClusterPlanContext): string[] {
  const kept = mergeEntries(present, wanted, subject, context)
  return Object.keys(present).filter((name) => !Object.hasOwn(kept, name))
}

/** Converts between the keys of the file and the fields of the API, which the table gives for each key. */
export function createRenaming<const Table extends Readonly<Record<string, string>>>(table: Table) {
  const toField = Object.entries(table)
  const toKey = toField.map(([key, field]) => [field, key] as const)
  const rename = (values: Readonly<Record<string, unknown>>, pairs: readonly (readonly [string, string])[]): object =>
    Object.fromEntries(
      pairs.filter(([from]) => values[from] !== undefined).map(([from, to]) => [to, values[from]] as const),
    )
  return {
    toKeys: <Json extends Partial<Record<Table[keyof Table], unknown>>>(json: Json) =>
      rename(json, toKey) as { readonly [Key in keyof Table]: Json[Table[Key]] },
    toFields: <Values extends Partial<Record<keyof Table, unknown>>>(values: Values) =>
      rename(values, toField) as { readonly [Key in keyof Table as Table[Key]]?: NonNullable<Values[Key]> },
  }
}
