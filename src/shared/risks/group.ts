/** Merges the questions of a plan that mean the same to a user. */
import type { ReleaseQuestion } from '../api-types/releases.ts'
import { RISKS } from './table.ts'

export interface QuestionGroup {
  readonly title: string
  readonly texts: readonly string[]
}

/** For questions from another version of Essaim, which name no risk or an unknown one. */
const GENERAL_TITLE = 'This needs your consent'

/** Returns one group for each risk, in the order in which the risks first appear. */
export function groupByRisk(questions: readonly ReleaseQuestion[]): readonly QuestionGroup[] {
  const titles = new Map(Object.entries(RISKS).map(([name, { title }]) => [name, title]))
  const byTitle = Map.groupBy(questions, ({ Risk = '' }) => titles.get(Risk) ?? GENERAL_TITLE)
  return [...byTitle].map(([title, members]) => ({ title, texts: members.map(({ Text }) => Text) }))
}

/** Returns a heading for each risk, followed by a list of what would happen. */
export function formatRiskLines(questions: readonly ReleaseQuestion[]): readonly string[] {
  return groupByRisk(questions).flatMap(({ title, texts }) => [`${title}:`, ...texts.map((text) => `- ${text}`)])
}
