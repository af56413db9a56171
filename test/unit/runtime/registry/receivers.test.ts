/** The tree that nodes form when each of them refers callers by `Receivers`. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import * as fc from 'fast-check'
import { Receivers, REMEMBER_MS } from '../../../../src/runtime/registry/receivers.ts'

/**
 * Lets the nodes ask `first` for a layer, with their requests in the order that `next` chooses. Returns each one's
 * source.
 */
function distribute(count: number, next: (waiting: number) => number): ReadonlyMap<string, string> {
  const waiting = Array.from({ length: count }, (_, index) => ({ nodeId: `n${index}`, asks: 'first' }))
  const nodes = new Map(['first', ...waiting.map(({ nodeId }) => nodeId)].map((id) => [id, new Receivers()]))
  const sources = new Map<string, string>()
  while (waiting.length > 0) {
    const { nodeId, asks } = waiting.splice(next(waiting.length), 1)[0]!
    assert.ok(asks === 'first' || sources.has(asks), `${asks} does not receive the layer yet`)
    const other = nodes.get(asks)!.refer('layer', nodeId, 0)
    if (other === undefined) sources.set(nodeId, asks)
    else waiting.push({ nodeId, asks: other })
  }
  return sources
}

for (const count of [6, 20, 100])
  test(`${count} nodes ask in any order: no node sends more than twice, and the tree is as flat as possible`, async () => {
    await fc.assert(
      fc.property(fc.gen(), (generate) => {
        const sources = distribute(count, (waiting) => generate(fc.nat, { max: waiting - 1 }))
        const depthOf = (nodeId: string): number => (nodeId === 'first' ? 0 : 1 + depthOf(sources.get(nodeId)!))
        assert.equal(sources.size, count)
        for (const [source, sent] of Map.groupBy(sources.values(), String)) assert.ok(sent.length <= 2, source)
        assert.equal(Math.max(...sources.keys().map(depthOf)), Math.floor(Math.log2(count + 1)))
      }),
      { numRuns: 30 },
    )
  })

test('a receiver that asks again is served, and each layer has its own receivers', () => {
  const receivers = new Receivers()
  const responses = ['a', 'b', 'c', 'a', 'd'].map((nodeId) => receivers.refer('layer', nodeId, 0))
  assert.deepEqual(responses, [undefined, undefined, 'a', undefined, 'b'])
  assert.equal(receivers.refer('other layer', 'c', 0), undefined)
})

test('receivers are remembered while nodes keep asking, and forgotten after a pause', () => {
  const receivers = new Receivers()
  for (const nodeId of ['a', 'b']) receivers.refer('layer', nodeId, 0)
  assert.equal(receivers.refer('layer', 'c', REMEMBER_MS - 1), 'a')
  assert.equal(receivers.refer('layer', 'd', REMEMBER_MS + 1), 'b')
  assert.equal(receivers.refer('layer', 'e', 2 * REMEMBER_MS + 1), undefined)
})
