import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { ClusterNetworkState } from '../../../src/overlay/contract.ts'
import { watchedPeers, withoutNodes } from '../../../src/worker/network/cluster-state.ts'
import { PeerWatch } from '../../../src/worker/network/peer-watch.ts'
import { ManualClock } from '../../kit/manual-clock.ts'

class World {
  readonly clock = new ManualClock()
  /** Addresses that do not respond. */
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

test('with a leader, each node is probed every five seconds, and is silent after three misses', async () => {
  const world = new World('a', 'b')
  assert.deepEqual(await world.during(7), ['a', 'b', 'a', 'b'])
  world.down.add('a')
  await world.during(7)
  assert.deepEqual([[...world.watch.silent], world.watch.hasResponded('a')], [['a'], true])
})

test('without a leader, a node is silent after three missed probes until it responds', async () => {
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

test('a node that never responded is silent after six probes', async () => {
  const world = new World('a', 'walled')
  world.down.add('walled')
  await world.during(4)
  assert.deepEqual([...world.watch.silent], [])
  await world.during(3)
  assert.deepEqual([[...world.watch.silent], world.watch.hasResponded('walled')], [['walled'], false])
})

test('with a leader and 1,000 nodes, a node sends four probes per second', async () => {
  const world = new World(...Array.from({ length: 1_000 }, (_, at) => `n${at}`))
  await world.during(100)
  assert.equal((await world.during(1_000)).length, 4_000)
})

test('a service keeps its tasks on silent nodes only if it has no others', () => {
  const endpoint = (serviceId: string, nodeId: string) => ({ serviceId, nodeId, networkId: 'n', serving: true })
  const endpoints = [endpoint('web', 'a'), endpoint('web', 'silent'), endpoint('db', 'silent')]
  const state = withoutNodes({ endpoints } as unknown as ClusterNetworkState, new Set(['silent']))
  assert.deepEqual(
    state.endpoints.map(({ serving }) => serving),
    [true, false, true],
  )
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

test('a silent node that comes back at another address is no longer silent', async () => {
  const world = new World('a')
  world.down.add('a').add('new')
  await world.during(10)
  assert.deepEqual([...world.watch.silent], ['a'])
  world.watch.follow([{ nodeId: 'a', address: 'new' }])
  assert.deepEqual([...world.watch.silent], [])
})

test('a node without the ingress network probes nobody, so that it keeps the tasks of its other overlays', () => {
  const peers = [{ nodeId: 'other', vtepAddress: '192.0.2.2', ordinal: 2, ingressAddress: '10.0.0.3' }]
  const state = (ingress: boolean) =>
    ({ nodeId: 'own', networks: [{ ingress }], peers }) as unknown as ClusterNetworkState
  assert.deepEqual(watchedPeers(state(false)), [])
  assert.deepEqual(watchedPeers(state(true)), [{ nodeId: 'other', address: '10.0.0.3' }])
})
