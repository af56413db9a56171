/** Expands a release's templates with new variable values. A deployer may have written them, so they are untrusted. */
import { isDeepStrictEqual } from 'node:util'
import type { ServiceSpec } from '../../../../../../proto/gen/objects.ts'
import { nameOf } from '../../../../../shared/access/index.ts'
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
import { containerOf } from '../../../../service-state.ts'
import type { Draft } from '../draft.ts'
import { runsOnce, withContainer } from '../../model/specs.ts'
import { askAboutEmptyValues } from './plan.ts'
import { listTemplateLines, readStored, type VariableRecord } from '../../model/variable-record.ts'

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

/** Applies new variable values to the specs of one release. */
export class VariableChange {
  readonly #draft: Draft
  readonly #record: VariableRecord
  readonly #sources: VariableSources
  readonly #before: Expander
  readonly after: Expander
  /** The environment variables and commands that have changed so far. */
  readonly changed = new Set<string>()

  /** @param sources the new values from all sources except the stack's variables, which are read from the store */
  constructor(draft: Draft, record: VariableRecord, sources: VariableSources) {
    const stored = readStored(draft.writer.view, draft.writer.stack)
    const expansion = createExpansion()
    this.#draft = draft
    this.#record = record
    this.#sources = { ...sources, Stack: selectUsed(sources.Usage, stored) }
    this.#before = new Expander(record.Sources, expansion)
    this.after = new Expander(this.#sources, expansion)
  }

  #findTemplates(spec: ServiceSpec): ServiceTemplates | undefined {
    return this.#record.Services.find(({ Name }) => Name === nameOf({ spec }))
  }

  /**
   * Updates the environment entries and commands whose values have changed, so that other manual changes survive. A job
   * gets all values, because a rollback updates the record but leaves the job's spec unchanged.
   * @throws invalid-argument `compose-file`, `release-too-large`
   */
  withEnvironment(spec: ServiceSpec): ServiceSpec {
    const templates = this.#findTemplates(spec)
    if (templates === undefined) return spec
    return naming(`service ${templates.Name}`, () => {
      let updated = withContainer(spec, { env: this.#toEnv(templates, spec) })
      for (const command of templates.Commands) updated = this.#withCommand(updated, command)
      return updated
    })
  }

  #toEnv(templates: ServiceTemplates, spec: ServiceSpec): readonly string[] {
    const env = containerOf(spec)?.env ?? []
    const before = this.#before.expandEnvironment(templates)
    const after = this.after.expandEnvironment(templates)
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

  #withCommand(spec: ServiceSpec, command: ServiceTemplates['Commands'][number]): ServiceSpec {
    const words = this.after.expandCommand(command)
    if (!runsOnce(spec) && isDeepStrictEqual(words, this.#before.expandCommand(command))) return spec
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
    const lines = listTemplateLines(this.#record)
    const required = new Set(
      lines.flatMap(({ Name, Template }) => (Template === undefined ? Name : listRequiredNames(Template))),
    )
    const isGone = (name: string): boolean =>
      Boolean(this.#before.lookup(name)) && this.after.lookup(name) === undefined
    const emptiedInTemplates = [...required].filter(isGone)
    const emptied = new Set([...emptiedInSettings, ...emptiedInTemplates])
    askAboutEmptyValues(this.#draft, [...emptied])

    const stillFilled = Filled.filter((name) => !isGone(name) && !emptied.has(name))
    const filledNow = Sources.Usage.Mentioned.filter(this.after.lookup)
    const filled = new Set([...stillFilled, ...filledNow])
    return { ...this.#record, Sources: this.#sources, Filled: [...filled] }
  }
}
