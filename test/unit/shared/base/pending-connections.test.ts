/** Which connection is closed when too many are not yet authenticated. */
import assert from 'node:assert/strict'
import { EventEmitter } from 'node:events'
import { test } from 'node:test'
import { PendingConnections } from '../../../../src/shared/base/pending-connections.ts'

class Visitor extends EventEmitter {
  readonly remoteAddress: string
  readonly remotePort: number
  gone = false

  constructor(remoteAddress: string, remotePort: number) {
    super()
    this.remoteAddress = remoteAddress
    this.remotePort = remotePort
  }

  destroy(): void {
    this.gone = true
    this.emit('close')
  }
}

test('at the limit, the oldest connection of the busiest address is closed', () => {
  const crowd = new PendingConnections<Visitor>(3)
  const flood = [1, 2, 3].map((port) => new Visitor('192.0.2.1', port))
  for (const visitor of flood) assert.equal(crowd.add(visitor), undefined)
  const honest = new Visitor('192.0.2.2', 1)
  assert.equal(crowd.add(honest), '192.0.2.1')
  assert.deepEqual(
    flood.map(({ gone }) => gone),
    [true, false, false],
  )
  assert.equal(crowd.add(new Visitor('192.0.2.1', 4)), '192.0.2.1')
  assert.deepEqual(
    flood.map(({ gone }) => gone),
    [true, true, false],
  )
  assert.equal(honest.gone, false)
  assert.equal(crowd.size, 3)
})

test('authenticated and closed connections do not count', () => {
  const crowd = new PendingConnections<Visitor>(2)
  const known = new Visitor('a', 1)
  const left = new Visitor('a', 2)
  const last = new Visitor('a', 3)
  crowd.add(known)
  crowd.known({ remoteAddress: 'a', remotePort: 1 })
  crowd.add(left)
  left.destroy()
  assert.equal(crowd.size, 0)
  crowd.add(last)
  crowd.add(new Visitor('a', 4))
  assert.deepEqual([known.gone, last.gone, crowd.size], [false, false, 2])
})
