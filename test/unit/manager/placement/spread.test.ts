import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { TaskSpec, type Node } from '../../../../proto/gen/objects.ts'
import { orderBySpread, Spread, toSpreadPath } from '../../../../src/manager/placement/index.ts'
import { node } from '../orchestrator/builders.ts'

const BY_ZONE = TaskSpec.fromPartial({ placement: { preferences: [{ spreadDescriptor: 'node.labels.zone' }] } })
const BY_ZONE_AND_RACK = TaskSpec.fromPartial({
  placement: { preferences: [{ spreadDescriptor: 'node.labels.zone' }, { spreadDescriptor: 'node.labels.rack' }] },
})

/** The first letter of the name is the zone, and the second one the rack. */
const at = (name: string): Node => node(name, { labels: { zone: name[0] ?? '', rack: name[1] ?? '' } })

for (const [sentence, homes, move, expected] of [
  ['to an empty zone is better, even from a node with one replica', 'a1 a2 a3', 'a1 b1', 'better-by-preference'],
  ['to an empty node of a fuller zone is worse', 'a1 a1 b1 b2', 'a1 b3', 'worse'],
  ['between zones that swap their counts is decided by the nodes', 'a1 a1 b1', 'a1 b2', 'better-by-node'],
  ['between nodes that swap their counts changes nothing', 'a1 a1 a2', 'a1 a2', 'equal'],
] as const)
  test(`a move ${sentence}`, () => {
    const [source, target] = move.split(' ').map(at)
    assert.equal(new Spread(BY_ZONE, homes.split(' ').map(at)).compareMove(source!, target!), expected)
  })

const keep = (spec: TaskSpec, homes: readonly Node[], count: number): readonly Node[] =>
  orderBySpread([...homes.keys()], (index) => toSpreadPath(spec, homes[index]!))
    .slice(0, count)
    .map((index) => homes[index]!)

test('three replicas in each of two zones scale down to two in each', () => {
  const kept = keep(BY_ZONE, 'a1 a2 a3 b1 b1 b1'.split(' ').map(at), 4)
  assert.deepEqual(kept.map(({ id }) => id).sort(), ['a1', 'a2', 'b1', 'b1'])
})

test('after scaling down, no removed replica would have spread the service better than a kept one', async () => {
  const names = fc.stringMatching(/^[abc][12][xy]$/)
  await fc.assert(
    fc.property(fc.array(names, { minLength: 1, maxLength: 12 }), fc.nat(), (homes, seed) => {
      const ordered = keep(BY_ZONE_AND_RACK, homes.map(at), homes.length)
      const kept = ordered.slice(0, seed % homes.length)
      const spread = new Spread(BY_ZONE_AND_RACK, kept)
      for (const source of kept)
        for (const target of ordered.slice(kept.length)) {
          const zones = [source, target].map((each) => spread.count(each)[0] ?? 0)
          const isInOneZone = source.id[0] === target.id[0]
          if (isInOneZone) assert.notEqual(spread.compareMove(source, target), 'better-by-preference')
          else assert.ok(zones[0]! - zones[1]! <= 1)
        }
    }),
  )
})
