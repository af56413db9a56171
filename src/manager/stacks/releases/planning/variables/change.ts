/** Expands a release's templates with new variable values. A deployer may have written them, so they are untrusted. */
import { isDeepStrictEqual } from 'node:util'
import type { ServiceSpec } from '../../../../../../proto/gen/objects.ts'
import { nameOf } from '../../../../../shared/service-spec/lookups.ts'
import {
  selectUsed,
  type ServiceTemplates,
  type VariableSources,
} from '../../../../../shared/api-types/stack-variables.ts'
import { Allowance } from '../../../../../shared/base/allowance.ts'
import { invalidArgument, naming } from '../../../../../shared/base/errors.ts'
import type { Expansion } from '../../../../../shared/compose/env-file.ts'
import { listRequiredNames } from '../../../../../shared/compose/interpolate.ts'
import { Expander, formatEntry } from '../../../../../shared/compose/variables/expand.ts'
import { containerOf } from '../../../../facts/service-state.ts'
import type { Draft } from '../draft.ts'
import { runsOnce, withContainer } from '../../model/specs.ts'
import { askAboutEmptyValues } from './plan.ts'
import { listTemplateLines, readStored, type TemplateGroup, type VariableRecord } from '../../model/variable-record.ts'

/**
 * Limits the expanded text, because a few lines that refer to each other can expand to any length. The limit is several
 * times the maximum size of a release.
 */
const MAX_CHARACTERS = 8 << 20
/** The fixed cost of each line, in addition to its length. */
const LINE_CHARACTERS = 50

/** Creates the size budget for one plan's expansions. Exceeding it throws invalid-argument `release-too-large`. */
export function createExpansion(): Expansion {
  const allowance = new Allowance(MAX_CHARACTERS, () =>
    invalidArgument('release-too-large', 'the values of the variables make the services too large'),
  )
  return { spend: (length) => allowance.spend(LINE_CHARACTERS + length) }
}

/** Returns the name of an entry `NAME=value` in a container's environment. */
export const parseEnvName = (entry: string): string => entry.replace(/=.*/s, '')

/** A group of templates with its new `Sources`, and the means to expand it with the recorded and the new values. */
interface ChangedGroup extends TemplateGroup {
  readonly before: Expander
  readonly after: Expander
}

/** Applies new variable values to the specs of one release. */
export class VariableChange {
  readonly #draft: Draft
  readonly #record: VariableRecord
  /** The release's own group, followed by those of `VariableRecord.earlier`. */
  readonly #groups: readonly [ChangedGroup, ...ChangedGroup[]]
  /** The environment variables and commands that have changed so far. */
  readonly changed = new Set<string>()

  /** @param renew returns the new values from all sources except the stack's variables, which come from the store */
  constructor(draft: Draft, record: VariableRecord, renew = (recorded: VariableSources) => recorded) {
    const stored = readStored(draft.writer.view, draft.writer.stack)
    const expansion = createExpansion()
    const toChanged = ({ Sources: recorded, Services, Payloads }: TemplateGroup): ChangedGroup => {
      const renewed = renew(recorded)
      const Sources = { ...renewed, Stack: selectUsed(renewed.Usage, stored) }
      return {
        Sources,
        Services,
        Payloads,
        before: new Expander(recorded, expansion),
        after: new Expander(Sources, expansion),
      }
    }
    this.#draft = draft
    this.#record = record
    this.#groups = [toChanged(record), ...(record.earlier ?? []).map(toChanged)]
  }

  #findGroup(spec: ServiceSpec): ChangedGroup {
    const name = nameOf({ spec })
    return this.#groups.find(({ Services }) => Services.some(({ Name }) => Name === name)) ?? this.#groups[0]
  }

  /**
   * Returns the new content of a service's secret or config, or undefined if that has no template.
   * @throws invalid-argument `compose-file`, `release-too-large`
   */
  expandPayload(spec: ServiceSpec, kind: 'secret' | 'config', name: string): string | undefined {
    const { Payloads, after } = this.#findGroup(spec)
    const template = Payloads.find(({ Kind, Name }) => Kind === kind && Name === name)
    return template && (after.expandLine(template.Content) ?? '')
  }

  /**
   * Updates the environment entries and commands whose values have changed, so that other manual changes survive. A job
   * gets all values, because a rollback updates the record but leaves the job's spec unchanged.
   * @throws invalid-argument `compose-file`, `release-too-large`
   */
  withEnvironment(spec: ServiceSpec): ServiceSpec {
    const group = this.#findGroup(spec)
    const templates = group.Services.find(({ Name }) => Name === nameOf({ spec }))
    if (templates === undefined) return spec
    return naming(`service ${templates.Name}`, () => {
      let updated = withContainer(spec, { env: this.#toEnv(group, templates, spec) })
      for (const command of templates.Commands) updated = this.#withCommand(group, updated, command)
      return updated
    })
  }

  #toEnv(group: ChangedGroup, templates: ServiceTemplates, spec: ServiceSpec): readonly string[] {
    const env = containerOf(spec)?.env ?? []
    const before = group.before.expandEnvironment(templates)
    const after = group.after.expandEnvironment(templates)
    const allNames = [...before.keys(), ...after.keys()]
    const outdated = new Set(allNames.filter((name) => before.get(name) !== after.get(name)))
    if (runsOnce(spec)) {
      const entries = new Set(env)
      for (const [name, value] of after) {
        if (!entries.has(formatEntry(name, value))) outdated.add(name)
      }
    }
    if (outdated.size === 0) return env

    for (const name of outdated) this.changed.add(name)
    const kept = env.filter((entry) => !outdated.has(parseEnvName(entry)))
    const added = [...after].filter(([name]) => outdated.has(name)).map(([name, value]) => formatEntry(name, value))
    return [...kept, ...added].sort()
  }

  #withCommand(group: ChangedGroup, spec: ServiceSpec, command: ServiceTemplates['Commands'][number]): ServiceSpec {
    const words = group.after.expandCommand(command)
    if (!runsOnce(spec) && isDeepStrictEqual(words, group.before.expandCommand(command))) return spec
    this.changed.add(`the ${command.Field === 'Test' ? 'health check' : 'command'} of ${nameOf({ spec })}`)
    if (command.Field === 'Command') return withContainer(spec, { command: words })
    if (command.Field === 'Args') return withContainer(spec, { args: words })
    const healthCheck = containerOf(spec)?.healthCheck
    return withContainer(spec, { healthCheck: healthCheck && { ...healthCheck, test: words } })
  }

  /**
   * Returns the record with the new values, and asks about required variables that have lost their value.
   * @param emptiedInSettings the variables that have lost their value in settings, which have no templates
   * @throws invalid-argument `compose-file`, `release-too-large`
   */
  finish(emptiedInSettings: readonly string[] = []): VariableRecord {
    const { Filled, Sources } = this.#record
    const [own, ...others] = this.#groups
    const emptied = new Set([...emptiedInSettings, ...this.#groups.flatMap(listEmptied)])
    askAboutEmptyValues(this.#draft, [...emptied])

    const stillFilled = Filled.filter((name) => !isGone(own, name) && !emptied.has(name))
    const filledNow = Sources.Usage.Mentioned.filter(own.after.lookup)
    const filled = new Set([...stillFilled, ...filledNow])
    const earlier = others.map(({ before: _before, after: _after, ...group }) => group)
    return { ...this.#record, Sources: own.Sources, Filled: [...filled], ...(earlier.length > 0 && { earlier }) }
  }
}

const isGone = ({ before, after }: ChangedGroup, name: string): boolean =>
  Boolean(before.lookup(name)) && after.lookup(name) === undefined

/** Returns the variables that the templates use without a default, and that lose their value. */
function listEmptied(group: ChangedGroup): readonly string[] {
  return listTemplateLines(group)
    .flatMap(({ Name, Template }) => (Template === undefined ? Name : listRequiredNames(Template)))
    .filter((name) => isGone(group, name))
}
