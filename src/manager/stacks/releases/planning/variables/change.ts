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
      const env = this.#toEnv(templates, spec)
      return templates.Commands.reduce(
        (each, command) => this.#withCommand(each, command),
        withContainer(spec, { env }),
      )
    })
  }

  #toEnv(templates: ServiceTemplates, spec: ServiceSpec): readonly string[] {
    const env = containerOf(spec)?.env ?? []
    const before = this.#before.expandEnvironment(templates)
    const after = this.after.expandEnvironment(templates)
    const names = new Set([...before.keys(), ...after.keys()].filter((name) => before.get(name) !== after.get(name)))
    const entries = new Set(env)
    for (const [name, value] of runsOnce(spec) ? after : []) if (!entries.has(formatEntry(name, value))) names.add(name)
    if (names.size === 0) return env
    for (const name of names) this.changed.add(name)
    const kept = env.filter((entry) => !names.has(entry.replace(/=.*/s, '')))
    const added = [...after].filter(([name]) => names.has(name)).map(([name, value]) => formatEntry(name, value))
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
   * @param emptied additional variables that have lost their value
   * @throws invalid-argument `compose-file`, `release-too-large`
   */
  finish(emptied: readonly string[] = []): VariableRecord {
    const { Filled, Sources } = this.#record
    const lines = listTemplateLines(this.#record)
    const required = new Set(
      lines.flatMap(({ Name, Template }) => (Template === undefined ? Name : listRequiredNames(Template))),
    )
    const isGone = (name: string): boolean =>
      Boolean(this.#before.lookup(name)) && this.after.lookup(name) === undefined
    askAboutEmptyValues(this.#draft, [...new Set([...emptied, ...[...required].filter(isGone)])])
    const gone = new Set(emptied)
    const filled = new Set([
      ...Filled.filter((name) => !isGone(name) && !gone.has(name)),
      ...Sources.Usage.Mentioned.filter(this.after.lookup),
    ])
    return { ...this.#record, Sources: this.#sources, Filled: [...filled] }
  }
}
