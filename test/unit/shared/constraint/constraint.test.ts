import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Node, NodeRole } from '../../../../proto/gen/objects.ts'
import { meetsConstraints } from '../../../kit/constraints.ts'

const NODE = Node.fromPartial({
  id: 'abc1',
  role: NodeRole.WORKER,
  spec: { annotations: { labels: { disk: 'SSD', Zone: 'north' } } },
  status: { address: '10.1.2.3' },
  description: {
    hostname: 'Web-1',
    platform: { os: 'linux', architecture: 'x86_64' },
    engine: { labels: { tier: 'fast' } },
  },
})

const CASES: readonly (readonly [expression: string, matches: boolean])[] = [
  ['node.id==abc1', true],
  ['node.hostname == web-1', true],
  ['node.hostname!=web-1', false],
  ['node.role==worker', true],
  ['node.role==manager', false],
  ['node.platform.os==Linux', true],
  ['node.platform.arch!=x86_64', false],
  ['node.ip==10.1.2.3', true],
  ['node.ip==10.1.0.0/16', true],
  ['node.ip!=10.1.0.0/16', false],
  ['node.ip==10.2.0.0/16', false],
  // Values ignore case, but label keys do not. A missing label is the empty string.
  ['node.labels.disk==ssd', true],
  ['node.labels.Disk==ssd', false],
  ['node.labels.Zone==north', true],
  ['node.labels.missing!=anything', true],
  ['engine.labels.tier==FAST', true],
  ['engine.labels.disk==ssd', false],
  // Every JavaScript object has these properties.
  ['node.labels.constructor==acme', false],
  ['engine.labels.toString!=acme', true],
]

for (const [expression, matches] of CASES) {
  test(`${expression} ${matches ? 'holds' : 'does not hold'}`, () => {
    assert.equal(meetsConstraints([expression], NODE), matches)
  })
}

test('all constraints have to hold', () => {
  assert.equal(meetsConstraints(['node.labels.disk==ssd', 'node.labels.Zone==north'], NODE), true)
  assert.equal(meetsConstraints(['node.labels.disk==ssd', 'node.labels.Zone==south'], NODE), false)
})
