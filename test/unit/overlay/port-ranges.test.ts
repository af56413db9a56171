/** The work for a change of backends must not grow with a range of published ports. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { planChange, RulesetBuilder, type Ruleset } from '../../../src/overlay/model/ruleset.ts'
import { addPublishing, type RulesMeshPort } from '../../../src/overlay/rules/published.ts'
import { IPV4 } from '../../../src/overlay/rules/words.ts'

function toRuleset(mesh: readonly RulesMeshPort[]): Ruleset {
  const builder = new RulesetBuilder('ip')
  addPublishing(builder, { bridges: [], forwards: [], relayed: [], mesh }, IPV4)
  return builder.build()
}

function toPort(publishedPort: number, others: Partial<RulesMeshPort> = {}): RulesMeshPort {
  return { protocol: 'udp', publishedPort, targetPort: publishedPort, backends: ['10.0.0.5'], ...others }
}

/** Returns the rule that translates the packets for a port. */
function findRule({ sets, chains }: Ruleset, key: string): string {
  const verdict = sets.get('e_pub')?.elements.get(key) ?? assert.fail(`${key} is not published`)
  return chains.get(verdict.replace('goto ', ''))?.rules.at(-1) ?? assert.fail(`${key} has no chain`)
}

test('a new backend of a range of 2,001 unordered ports rewrites one chain', () => {
  const toRange = (...backends: readonly string[]): Ruleset =>
    toRuleset(Array.from({ length: 2_001 }, (_, index) => toPort(10_000 + ((index * 7) % 2_001), { backends })))
  const change = planChange(toRange('10.0.0.5'), toRange('10.0.0.5', '10.0.0.6'))
  assert.deepEqual(
    change?.commands.map((command) => command.do),
    ['flush chain', 'add rules'],
  )
})

test('a port next to a range keeps its own backends and target port', () => {
  const ruleset = toRuleset([
    toPort(79, { targetPort: 8079 }),
    toPort(80),
    toPort(81),
    toPort(82, { backends: ['10.0.0.6'] }),
    toPort(83, { backends: ['10.0.0.6'], targetPort: 8083 }),
  ])
  assert.deepEqual(
    [79, 80, 81, 82, 83].map((port) => findRule(ruleset, `udp . ${port}`).split('dnat to ')[1]),
    ['10.0.0.5:8079', '10.0.0.5', '10.0.0.5', '10.0.0.6:82', '10.0.0.6:8083'],
  )
})
