/**
 * The risks of a release. See "Add a risk" in HACKING.md. Pure.
 *
 * Planners report effects: facts about what a release deletes, replaces, exposes or interrupts. Each effect is defined
 * in effects/, with its text and the risk that it belongs to. `table.ts` decides how Essaim responds to each risk.
 */
export {
  assessEffects,
  describeEffect,
  EFFECTS,
  requireAllowed,
  toApiQuestion,
  type ReleaseEffect,
  type RiskQuestion,
} from './assess.ts'
export { formatRiskLines, groupByRisk } from './group.ts'
export { RISKS, type RiskName, type RiskResponse } from './table.ts'
