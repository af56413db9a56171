/** The table of risks. The tests of the planners check when each effect is reported. */
import assert from 'node:assert/strict'
import { readdirSync, readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { PAGE, withRiskList } from '../../../scripts/risks-doc.ts'
import { assessEffects, EFFECTS, groupByRisk, RISKS, type ReleaseEffect } from '../../../src/shared/risks/index.ts'

const LOST_DOMAIN: ReleaseEffect = { kind: 'lost-domain', stack: 'shop', host: 'shop.test' }

test('the list of risks in the reference is up to date', () => {
  const page = readFileSync(PAGE, 'utf8')
  assert.ok(page === withRiskList(page), 'run scripts/risks-doc.ts')
})

test('every risk has an effect', () => {
  const used = new Set(Object.values(EFFECTS).map(({ risk }) => risk))
  assert.deepEqual(used, new Set(Object.keys(RISKS)))
})

test('no file defines an effect of another file again, which could turn a question into a warning', async () => {
  const directory = join(import.meta.dirname, '../../../src/shared/risks/effects')
  const kinds: string[] = []
  for (const file of readdirSync(directory)) {
    const exported = (await import(join(directory, file))) as Record<string, object>
    for (const [name, value] of Object.entries(exported))
      if (name.endsWith('_EFFECTS')) kinds.push(...Object.keys(value))
  }
  assert.deepEqual(kinds.sort(), Object.keys(EFFECTS).sort())
})

test('an effect becomes a question, a warning or a note in the history, as its risk says', () => {
  const leftover: ReleaseEffect = { kind: 'leftover', type: 'network', name: 'old' }
  const written: ReleaseEffect = { kind: 'remaining-writes', failedRelease: 3 }
  const { questions, warnings, notes } = assessEffects([written, leftover, LOST_DOMAIN, leftover])
  assert.deepEqual(
    questions.map(({ Risk, ID }) => [Risk, ID]),
    [['outage', 'lost-domain:shop.test']],
  )
  assert.deepEqual(notes, ['what the failed release 3 has written stays in place'])
  assert.deepEqual(warnings, ['network old is not in the file; --prune removes it', ...notes])
})

test('a refused effect is an error with its own code, and never a question', () => {
  const move: ReleaseEffect = { kind: 'move-with-job', service: 'web', job: 'migrate' }
  assert.throws(() => assessEffects([LOST_DOMAIN, move]), { code: 'move-with-job' })
})

test('--confirm local-variables accepts no other effect of the same risk', () => {
  const ofVariables = Object.entries(EFFECTS).filter(([, { risk }]) => risk === 'wrong-variables')
  const standing = ofVariables.filter(([, effect]) => 'standingConsent' in effect).map(([kind]) => kind)
  assert.deepEqual(standing, ['local-variables'])
})

test('the effects of one risk are one question, and those from other versions of Essaim are still shown', () => {
  const groups = groupByRisk([
    { ID: 'a', Risk: 'outage', Text: 'first' },
    { ID: 'b', Text: 'older' },
    { ID: 'c', Risk: 'outage', Text: 'second' },
    { ID: 'd', Risk: 'not-known-yet', Text: 'newer' },
  ])
  assert.deepEqual(groups, [
    { title: RISKS.outage.title, texts: ['first', 'second'] },
    { title: 'This needs your consent', texts: ['older', 'newer'] },
  ])
})
