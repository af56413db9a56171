/** How the files in effects/ define an effect. */
import type { RiskWith } from './table.ts'

interface Described<Facts> {
  /** Says what would happen, and what the user can do instead. It must not contain the value of a secret. */
  readonly describe: (facts: Facts) => string
}

interface Shown<Facts> extends Described<Facts> {
  readonly risk: RiskWith<'warn' | 'record'>
}

/** An effect that can stop a release. */
export interface BlockingDefinition<Facts> extends Described<Facts> {
  readonly risk: RiskWith<'refuse' | 'ask'>
  /** The effect's entry in the list of risks. It continues the words "This happens when". */
  readonly when: string
  /**
   * Returns the `ID` of the question, or the code of the refusal. The default is the effect's kind. Scripts read it,
   * and consent tokens cover it, so it must never change.
   */
  readonly id?: (facts: Facts) => string
  /**
   * Returns the values that the user consents to. The default is the whole text, so rewording a text makes its tokens
   * expire. Define this if the text omits an affected object, or may differ on a retry.
   */
  readonly consentCovers?: (facts: Facts) => readonly (string | number)[]
  /**
   * Returns the value of `--confirm` that accepts this effect in every release, without a token. It belongs to one
   * effect and never to a whole risk, so that adding an effect cannot widen a consent that scripts already give.
   * `isStandingConsent` must know its form.
   */
  readonly standingConsent?: (facts: Facts) => string
}

export type EffectDefinition<Facts> = Shown<Facts> | BlockingDefinition<Facts>

/** Defines an effect. `Facts` are the fields that a planner reports with it. */
export const defineEffect = <Facts>(definition: EffectDefinition<Facts>): EffectDefinition<Facts> => definition

/**
 * Defines an effect that reaches the planner as a finished sentence: one of the `Warnings` of Docker's API, or a text
 * from another node. It can never stop a release. Use `defineEffect` for anything that a planner finds itself.
 */
export function defineQuotedEffect(risk: RiskWith<'warn' | 'record'>): EffectDefinition<{ text: string }> {
  return { risk, describe: ({ text }) => text }
}
