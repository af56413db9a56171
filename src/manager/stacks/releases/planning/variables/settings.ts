/** Finds the changed variables that affect settings of the running services, such as images and ports. */
import { hash } from 'node:crypto'
import {
  parseKey,
  type PendingSettings,
  type RecordedSettings,
} from '../../../../../shared/api-types/stack-variables.ts'
import { Expander } from '../../../../../shared/compose/variables/expand.ts'
import type { ReadView } from '../../../../store/index.ts'
import { listServices } from '../../../../facts/stack-index.ts'
import { createExpansion } from './change.ts'
import { findRunningContent, readRecord, readStored, type VariableRecord } from '../../model/variable-record.ts'

export interface SettingsChange {
  /** The variables whose values differ. */
  readonly names: readonly string[]
  readonly before: ReadonlyMap<string, string>
  readonly after: ReadonlyMap<string, string>
  /** The settings to record in the release that applies the new values. */
  readonly settings: RecordedSettings
}

/**
 * Compares the values in the recorded settings with the stack's current variables. Returns undefined if none differs.
 * @throws invalid-argument `compose-file`, `release-too-large`
 */
export function findSettingsChange(view: ReadView, stack: string, record: VariableRecord): SettingsChange | undefined {
  if (record.Settings === undefined) return undefined
  const { Names, Sources } = record.Settings
  // Fixed variables keep their recorded values, because a new value could select a file that the record lacks.
  const fixed = new Set(record.Fixed.map(({ Name }) => Name))
  const mentioned = new Set(Sources.Usage.Mentioned)
  const kept = Object.entries(Sources.Stack).filter(([key]) => fixed.has(parseKey(key).name))
  const current = Object.entries(readStored(view, stack)).filter(([key]) => {
    const { name } = parseKey(key)
    return mentioned.has(name) && !fixed.has(name)
  })
  const newValues = Object.fromEntries([...kept, ...current])
  const settings = { ...record.Settings, Sources: { ...Sources, Stack: newValues } }

  const before = readSettingValues(record.Settings)
  const after = readSettingValues(settings)
  const names = Names.filter((name) => before.get(name) !== after.get(name))
  return names.length === 0 ? undefined : { names, before, after, settings }
}

/** @throws invalid-argument `compose-file`, `release-too-large` */
export function readSettingValues({ Names, Sources }: RecordedSettings): ReadonlyMap<string, string> {
  const expander = new Expander({ ...Sources, EnvFiles: [] }, createExpansion())
  const values = new Map<string, string>()
  for (const name of Names) {
    const value = expander.lookup(name)
    if (value !== undefined) values.set(name, value)
  }
  return values
}

/**
 * Hashes the state from which a client builds the new specs. Checking the hash prevents the client from overwriting
 * another user's later change.
 */
export function digestSettings(view: ReadView, stack: string): string {
  const services = listServices(view, stack).map(({ id, specVersion }) => `${id} ${specVersion}`)
  const versions = [findRunningContent(view, stack), view.get('stackVariables', stack)].map(
    (each) => each?.meta?.version,
  )
  return hash('sha256', JSON.stringify([versions, services.sort()]))
}

/**
 * Returns the project and values from which a client builds the new specs, or undefined if no setting changes.
 * @throws invalid-argument `compose-file`, `release-too-large`
 */
export function describePendingSettings(view: ReadView, stack: string): PendingSettings | undefined {
  const record = readRecord(findRunningContent(view, stack))
  const change = record && findSettingsChange(view, stack, record)
  if (change === undefined || listServices(view, stack).length === 0) return undefined
  return {
    Project: change.settings.Project,
    Names: change.settings.Names,
    Before: Object.fromEntries(change.before),
    After: Object.fromEntries(change.after),
    Digest: digestSettings(view, stack),
  }
}
