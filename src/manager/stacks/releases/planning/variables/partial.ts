/** Records the variables of the services that a release leaves alone. They keep their templates and values. */
import type { DesiredStack } from '../../../../../../proto/gen/releases.ts'
import { nameOf } from '../../../../../shared/service-spec/lookups.ts'
import type { RecordedSettings } from '../../../../../shared/api-types/stack-variables.ts'
import { toGeneralVariables } from '../../../../../shared/compose/variables/expand.ts'
import { listServices } from '../../../../facts/stack-index.ts'
import {
  findRunningContent,
  hashValue,
  readRecord,
  selectGroups,
  withoutRepetitions,
} from '../../model/variable-record.ts'
import type { FixedUses, VariableRecord } from '../../model/variable-record.ts'
import type { Draft } from '../draft.ts'
import { readSettingValues } from './settings.ts'

/**
 * Merges the running record into the draft's, which describes the whole project as it is on the user's machine.
 * @throws invalid-argument `compose-file`, `release-too-large`
 */
export function keepOmittedVariables(draft: Draft, { services, prune }: DesiredStack): void {
  const { view, stack } = draft.writer
  const sent = draft.variables
  if (sent === undefined) return
  const deployed = new Set(services.map(({ name }) => name))
  const own = { ...sent, Services: sent.Services.filter(({ Name }) => deployed.has(Name)) }
  const running = readRecord(findRunningContent(view, stack))
  // The request of a push omits no service, so only its record tells an inactive service from an orphan.
  const inactive = new Set(prune ? [] : sent.Inactive).difference(deployed)
  const isLeftAlone = (name: string): boolean => draft.omitted.has(name) || inactive.has(name)
  const omitted = new Set(listServices(view, stack).map(nameOf).filter(isLeftAlone))
  if (running === undefined || omitted.size === 0) draft.variables = own
  else if (draft.isPartial) draft.variables = merge(own, running, omitted)
  // A profile may stay inactive permanently, so its settings must not block `stack env apply` for the other services.
  else draft.variables = { ...own, earlier: selectGroups(running, omitted), newerJobs: listNewerJobs(running, omitted) }
}

function listNewerJobs({ newerJobs = [] }: VariableRecord, omitted: ReadonlySet<string>): readonly string[] {
  return newerJobs.filter((name) => omitted.has(name))
}

function merge(own: VariableRecord, running: VariableRecord, omitted: ReadonlySet<string>): VariableRecord {
  return {
    ...own,
    earlier: selectGroups(running, omitted),
    Fixed: withoutRepetitions([...own.Fixed, ...running.Fixed, ...listMixedSettings(own, running)]),
    newerJobs: listNewerJobs(running, omitted),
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
