/** Records the variables of a partial release. The services that it omits keep their templates and values. */
import type { DesiredStack } from '../../../../../../proto/gen/releases.ts'
import type { RecordedSettings } from '../../../../../shared/api-types/stack-variables.ts'
import { toGeneralVariables } from '../../../../../shared/compose/variables/expand.ts'
import { findRunningContent, hashValue, readRecord, type VariableRecord } from '../../model/variable-record.ts'
import type { Draft } from '../draft.ts'
import { listOmittedServices } from '../partial.ts'
import { readSettingValues } from './settings.ts'

type FixedUses = VariableRecord['Fixed']

/**
 * Merges the running record into the draft's, which describes the whole project as it is on the user's machine.
 * @throws invalid-argument `compose-file`, `release-too-large`
 */
export function keepOmittedVariables(draft: Draft, { services }: DesiredStack): void {
  const { view, stack } = draft.writer
  const sent = draft.variables
  if (sent === undefined || !draft.isPartial) return
  const deployed = new Set(services.map(({ name }) => name))
  const own = { ...sent, Services: sent.Services.filter(({ Name }) => deployed.has(Name)) }
  const running = readRecord(findRunningContent(view, stack))
  const omitted = new Set(listOmittedServices(draft))
  draft.variables = running === undefined || omitted.size === 0 ? own : merge(own, running, omitted)
}

function merge(own: VariableRecord, running: VariableRecord, omitted: ReadonlySet<string>): VariableRecord {
  const groups = [running, ...(running.earlier ?? [])].map(({ Sources, Services, Payloads }) => ({
    Sources,
    Payloads,
    Services: Services.filter(({ Name }) => omitted.has(Name)),
  }))
  return {
    ...own,
    earlier: groups.filter(({ Services }) => Services.length > 0),
    Fixed: withoutRepetitions([...own.Fixed, ...running.Fixed, ...listMixedSettings(own, running)]),
    newerJobs: (running.newerJobs ?? []).filter((name) => omitted.has(name)),
  }
}

/**
 * Returns the variables for which the settings of the services may now have different values, such as the tag of two
 * images. `stack env apply` starts from one value for each variable, so only a deployment can change these.
 */
function listMixedSettings({ Settings: next }: VariableRecord, { Settings: running }: VariableRecord): FixedUses {
  if (running === undefined) return []
  const before = toFixedUses(running)
  const after = new Map((next ? toFixedUses(next) : []).map((use) => [use.Name, use]))
  return before.flatMap((use) => {
    const successor = after.get(use.Name)
    if (successor === undefined) return use
    return successor.Value === use.Value ? [] : [successor, use]
  })
}

function toFixedUses(settings: RecordedSettings): FixedUses {
  const values = readSettingValues(settings)
  const stored = toGeneralVariables(settings.Sources.Stack)
  return settings.Names.map((Name) => {
    const value = values.get(Name)
    const use = { Name, Place: 'services that were deployed separately', IsStored: Object.hasOwn(stored, Name) }
    return value === undefined ? use : { ...use, Value: hashValue(value) }
  })
}

/** Keeps at most two values of each variable. No stored value equals both, so a third would change no decision. */
function withoutRepetitions(uses: FixedUses): FixedUses {
  return [...Map.groupBy(uses, ({ Name }) => Name).values()].flatMap(([first, ...others]) => {
    const different = others.find(({ Value }) => Value !== first?.Value)
    return [first, different].filter((use) => use !== undefined)
  })
}
