/** The work for a change of backends must not grow with the number of published ports. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { planChange, RulesetBuilder, type Ruleset } from '../../../src/overlay/model/ruleset.ts'
import { addPublishing, type RulesMeshPort } from '../../../src/overlay/rules/published.ts'
import { IPV4 } from '../../../src/overlay/rules/words.ts'

type Mapping = (index: number) => Omit<RulesMeshPort, 'serviceId' | 'backends'>

const MAPPINGS: Readonly<Record<string, Mapping>> = {
  'a range': (index) => ({ protocol: 'udp', publishedPort: 10_000 + index, targetPort: 10_000 + index }),
  'a shifted range': (index) => ({ protocol: 'udp', publishedPort: 10_000 + index, targetPort: 20_000 + index }),
  'scattered ports': (index) => ({
    protocol: index % 2 === 0 ? 'tcp' : 'udp',
    publishedPort: 10_000 + 7 * index,
    targetPort: 80 + (index % 5),
    ...(index % 3 === 0 && { hostAddress: '192.0.2.1' }),
  }),
}

function toRuleset(mapping: Mapping, ports: number, backends: readonly string[]): Ruleset {
  const mesh = Array.from({ length: ports }, (_, index) => ({ ...mapping(index), serviceId: 'media', backends }))
  const builder = new RulesetBuilder('ip')
  addPublishing(builder, { bridges: [], forwards: [], relayed: [], mesh }, IPV4)
  return builder.build()
}

for (const [name, mapping] of Object.entries(MAPPINGS)) {
  test(`a new backend of ${name} is the same change with 2,001 ports as with one`, () => {
    const addBackend = (ports: number) =>
      planChange(toRuleset(mapping, ports, ['10.0.0.5']), toRuleset(mapping, ports, ['10.0.0.5', '10.0.0.6']))
    assert.notEqual(addBackend(1), undefined)
    assert.deepEqual(addBackend(2_001), addBackend(1))
  })
}
