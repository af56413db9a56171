/** Writes the list of risks in docs/reference/risks.md from src/shared/risks. */
import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { EFFECTS, RISKS, type RiskResponse } from '../src/shared/risks/index.ts'

export const PAGE = join(import.meta.dirname, '../docs/reference/risks.md')

const START = '<!-- Generated from src/shared/risks by "npm run generate". -->'
const END = '<!-- End of the generated list. -->'

const listRisks = (response: RiskResponse) => Object.entries(RISKS).filter(([, row]) => row.response === response)

/** Several effects may share one entry. */
function listCases(risk: string): readonly string[] {
  const effects = Object.values(EFFECTS).filter((effect) => effect.risk === risk)
  return [...new Set(effects.flatMap((effect) => ('when' in effect ? effect.when : [])))]
}

function formatWithCases(response: RiskResponse): string {
  const entries = listRisks(response).map(([risk, { title }]) => {
    const cases = listCases(risk).map((text) => `  - ${text}`)
    const name = response === 'ask' ? ` (\`${risk}\`)` : ''
    return `- **${title}**${name}. This happens when\n${cases.join(';\n')}.`
  })
  return entries.join('\n')
}

function formatTitles(response: RiskResponse): string {
  const entries = listRisks(response).map(([, { title }]) => `- ${title}.`)
  return entries.join('\n')
}

/** Returns the text of the page with the current list. */
export function withRiskList(page: string): string {
  assert.ok(page.includes(START) && page.includes(END), 'the page lacks the comments around its list of risks')
  const paragraphs = [
    START,
    'A release asks about these risks:',
    formatWithCases('ask'),
    'It refuses these, and no token accepts them:',
    formatWithCases('refuse'),
    'It only warns about these:',
    formatTitles('warn'),
    "These warnings also stay in the release's history:",
    formatTitles('record'),
  ]
  const before = page.slice(0, page.indexOf(START))
  const after = page.slice(page.indexOf(END))
  return `${before}${paragraphs.join('\n\n')}\n\n${after}`
}

if (import.meta.main) writeFileSync(PAGE, withRiskList(readFileSync(PAGE, 'utf8')))
