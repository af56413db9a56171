/** Applies the table of risks to the effects that the planners have reported. */
import type { ReleaseQuestion } from '../api-types/releases.ts'
import { failedPrecondition } from '../base/errors.ts'
import type { BlockingDefinition, EffectDefinition } from './definition.ts'
import { ACCESS_EFFECTS } from './effects/access.ts'
import { DATABASE_EFFECTS } from './effects/databases.ts'
import { HOST_DIRECTORY_EFFECTS } from './effects/host-directories.ts'
import { PROJECT_FILE_EFFECTS } from './effects/project-files.ts'
import { ROUTE_EFFECTS } from './effects/routes.ts'
import { SERVICE_EFFECTS } from './effects/services.ts'
import { VARIABLE_EFFECTS } from './effects/variables.ts'
import { VERSION_EFFECTS } from './effects/versions.ts'
import { VOLUME_EFFECTS } from './effects/volumes.ts'
import { RISKS } from './table.ts'

/** The definitions of all effects, by their kinds. */
export const EFFECTS = {
  ...VOLUME_EFFECTS,
  ...DATABASE_EFFECTS,
  ...PROJECT_FILE_EFFECTS,
  ...HOST_DIRECTORY_EFFECTS,
  ...ROUTE_EFFECTS,
  ...ACCESS_EFFECTS,
  ...VERSION_EFFECTS,
  ...SERVICE_EFFECTS,
  ...VARIABLE_EFFECTS,
}

type EffectKind = keyof typeof EFFECTS
type FactsOf<Kind extends EffectKind> = Parameters<(typeof EFFECTS)[Kind]['describe']>[0]

/** Something that a release would do: the kind of an effect, with the facts that its definition needs. */
export type ReleaseEffect = { [Kind in EffectKind]: Readonly<{ kind: Kind } & FactsOf<Kind>> }[EffectKind]

export interface RiskQuestion extends ReleaseQuestion {
  /** The values that a consent token covers instead of the text. */
  readonly facts?: readonly (string | number)[] | undefined
  /** The value of `--confirm` that accepts it without a token. */
  readonly standingConsent?: string | undefined
}

/** Each list has the order in which the effects were reported. */
export interface RiskAssessment {
  readonly questions: readonly RiskQuestion[]
  /** All warnings, each only once. The notes come last. */
  readonly warnings: readonly string[]
  /** The warnings that also stay in the release's history. */
  readonly notes: readonly string[]
}

/** The type checker cannot see that the definition of an effect's kind accepts the facts of that effect. */
const definitionOf = ({ kind }: ReleaseEffect) => EFFECTS[kind] as EffectDefinition<ReleaseEffect>

const responseTo = (effect: ReleaseEffect) => RISKS[definitionOf(effect).risk].response

/** Returns the sentence of an effect, for output that is not part of a plan. */
export const describeEffect = (effect: ReleaseEffect): string => definitionOf(effect).describe(effect)

/** @param effect one that is refused or asked about */
function toQuestion(effect: ReleaseEffect): RiskQuestion {
  const { risk, id, consentCovers, standingConsent } = definitionOf(effect) as BlockingDefinition<ReleaseEffect>
  return {
    ID: id?.(effect) ?? effect.kind,
    Risk: risk,
    Text: describeEffect(effect),
    facts: consentCovers?.(effect),
    standingConsent: standingConsent?.(effect),
  }
}

/** Leaves out the fields that only the check of the consent needs. */
export function toApiQuestion({ ID, Risk, Text }: RiskQuestion): ReleaseQuestion {
  return Risk === undefined ? { ID, Text } : { ID, Risk, Text }
}

/**
 * Checks that the table does not refuse the effect.
 * @throws failed-precondition, with the effect's id as its code
 */
export function requireAllowed(effect: ReleaseEffect): void {
  if (responseTo(effect) !== 'refuse') return
  const { ID, Text } = toQuestion(effect)
  throw failedPrecondition(ID, Text)
}

/**
 * Turns effects into the questions and warnings of a plan.
 * @throws the error of `requireAllowed` for the first effect that is refused
 */
export function assessEffects(effects: readonly ReleaseEffect[]): RiskAssessment {
  effects.forEach(requireAllowed)
  const { ask = [], warn = [], record = [] } = Object.groupBy(effects, responseTo)
  const notes = record.map(describeEffect)
  const warnings = new Set([...warn.map(describeEffect), ...notes])
  return { questions: ask.map(toQuestion), warnings: [...warnings], notes }
}
