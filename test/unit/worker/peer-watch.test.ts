import assert from 'node:assert/strict'
import { test } from 'node:test'
import { PeerWatch } from '../../../src/worker/network/peer-watch.ts'
import { ManualClock } from '../../kit/manual-clock.ts'

class World {
  readonly clock = new ManualClock()
  /** Addresses that do not answer. */
  readonly down = new Set<string>()
  asked: string[] = []
  changes = 0
  readonly watch = new PeerWatch(
    this.clock,
    (address) => {
      this.asked.push(address)
      return Promise.resolve(!this.down.has(address))
    },
    () => (this.changes += 1),
  )

  constructor(...nodeIds: readonly string[]) {
    this.watch.follow(nodeIds.map((nodeId) => ({ nodeId, address: nodeId })))
  }

  /** Advances the time, and returns the addresses that were probed. */
  async during(seconds: number): Promise<readonly string[]> {
    this.asked = []
    await this.clock.advance(seconds * 1_000)
    return this.asked
  }
}

test('while there is a leader, each node is probed only once', async () => {
  const world = new World('a', 'b')
  assert.deepEqual(await world.during(2), ['a', 'b'])
  world.down.add('a')
  assert.deepEqual(await world.during(3_600), [])
  assert.equal(world.clock.pending, 0)
  assert.deepEqual([...world.watch.silent], [])
})

test('without a leader, a node is silent after three missed probes until it answers', async () => {
  const world = new World('a', 'b')
  await world.during(2)
  world.watch.setHasLeader(false)
  world.down.add('a')
  await world.during(2)
  assert.deepEqual(world.asked, [], 'an election takes no longer')
  await world.during(4)
  assert.deepEqual([...world.watch.silent], ['a'])
  world.down.delete('a')
  await world.during(2)
  assert.deepEqual([[...world.watch.silent], world.changes], [[], 2])
})

test('one lost probe does not make a node silent', async () => {
  const world = new World('a')
  await world.during(2)
  world.watch.setHasLeader(false)
  for (let round = 0; round < 20; round += 1) {
    if (round % 3 === 0) world.down.delete('a')
    else world.down.add('a')
    await world.during(1)
  }
  assert.equal(world.changes, 0)
})

test('a node that never answered is not marked as silent', async () => {
  const world = new World('a', 'walled')
  world.down.add('walled')
  world.watch.setHasLeader(false)
  await world.during(600)
  assert.deepEqual([...world.watch.silent], [])
})

test('when a leader returns, a node stays silent until it answers or the leader had time to report it', async () => {
  const world = new World('a', 'b', 'c')
  await world.during(2)
  world.watch.setHasLeader(false)
  world.down.add('a').add('b')
  await world.during(10)
  world.watch.setHasLeader(true)
  world.down.delete('a')
  world.down.add('c')
  await world.during(10)
  assert.deepEqual([...world.watch.silent], ['b'], 'c is the business of the leader')
  await world.during(60)
  assert.deepEqual([[...world.watch.silent], world.clock.pending], [[], 0])
})

test('with 1,000 nodes a round stays small, and nodes that missed a probe come first', async () => {
  const world = new World(...Array.from({ length: 1_000 }, (_, at) => `n${at}`))
  await world.during(60)
  world.watch.setHasLeader(false)
  world.down.add('n5')
  await world.during(3)
  assert.ok((await world.during(1)).length <= 32)
  await world.during(40)
  assert.deepEqual([...world.watch.silent], ['n5'])
})

test('a node that comes back at another address begins again', async () => {
  const world = new World('a')
  await world.during(2)
  world.watch.setHasLeader(false)
  world.down.add('a').add('new')
  world.watch.follow([{ nodeId: 'a', address: 'new' }])
  await world.during(100)
  assert.equal(world.changes, 0)
})
