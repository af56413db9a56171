import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { ControlService } from '../../../../proto/gen/control.ts'
import { EssaimError, unavailable } from '../../../../src/shared/base/errors.ts'
import { LeaderProxy, type LeaderView } from '../../../../src/manager/rpc/index.ts'
import type { CallContext } from '../../../../src/manager/rpc/contract.ts'
import { ManualClock } from '../../../kit/manual-clock.ts'

class Group {
  readonly clock = new ManualClock()
  readonly forwarded: string[] = []
  leader: LeaderView
  responses: (() => Promise<unknown>)[] = []
  readonly #listeners = new Set<() => void>()
  readonly proxy = new LeaderProxy({
    clock: this.clock,
    leadership: {
      leader: () => this.leader,
      onChange: (listener) => {
        this.#listeners.add(listener)
        return () => this.#listeners.delete(listener)
      },
    },
    managers: {
      call: (address, _method, _request, _caller, signal) => {
        this.forwarded.push(address)
        return new Promise((resolve, reject) => {
          signal.addEventListener('abort', () => reject(signal.reason as Error))
          ;(this.responses.shift() ?? (async () => 'from the leader'))().then(resolve, reject)
        })
      },
      close: () => undefined,
    },
  })

  elect(leader: LeaderView): void {
    this.leader = leader
    for (const listener of [...this.#listeners]) listener()
  }
}

const context = (more: Partial<CallContext> = {}): CallContext => ({
  caller: { kind: 'local' },
  signal: new AbortController().signal,
  ...more,
})
const here = async (): Promise<string> => 'here'
const ELSEWHERE = { here: false, nodeId: 'm2', address: '10.0.0.2:2377' } as const

describe('forwarding to the leader', () => {
  test('a leader serves its own calls', async () => {
    const group = new Group()
    group.elect({ here: true })
    assert.equal(await group.proxy.serve(ControlService.getCluster, {}, context(), here), 'here')
    assert.deepEqual(group.forwarded, [])
  })

  test('a follower forwards calls to the leader', async () => {
    const group = new Group()
    group.elect(ELSEWHERE)
    assert.equal(await group.proxy.serve(ControlService.updateNode, {}, context(), here), 'from the leader')
    assert.deepEqual(group.forwarded, ['10.0.0.2:2377'])
  })

  test('a call waits for an election', async () => {
    const group = new Group()
    const reply = group.proxy.serve(ControlService.updateNode, {}, context(), here)
    await group.clock.advance(800)
    group.elect(ELSEWHERE)
    assert.equal(await reply, 'from the leader')
  })

  test("without a leader, a call fails with Docker's message", async () => {
    const group = new Group()
    const reply = assert.rejects(group.proxy.serve(ControlService.updateNode, {}, context(), here), {
      code: 'no-leader',
      message: /^The swarm does not have a leader\./,
    })
    await group.clock.advance(6_000)
    await reply
  })

  test('a forwarded call is not forwarded again', async () => {
    const group = new Group()
    group.elect(ELSEWHERE)
    await assert.rejects(group.proxy.serve(ControlService.updateNode, {}, context({ forwardedBy: 'm3' }), here), {
      code: 'no-leader',
    })
    assert.deepEqual(group.forwarded, [])
  })

  test('a call refused by a former leader is sent to the new leader', async () => {
    const group = new Group()
    group.elect(ELSEWHERE)
    group.responses = [() => Promise.reject(unavailable('no-leader', 'not me'))]
    const reply = group.proxy.serve(ControlService.updateNode, {}, context(), here)
    await group.clock.advance(0)
    group.elect({ here: false, nodeId: 'm3', address: '10.0.0.3:2377' })
    assert.equal(await reply, 'from the leader')
    assert.deepEqual(group.forwarded, ['10.0.0.2:2377', '10.0.0.3:2377'])
  })

  const dropped = (): Promise<never> =>
    Promise.reject(new EssaimError({ class: 'unavailable', code: 'rpc-failed', message: 'Connection dropped' }))

  test('a write whose connection broke is not sent twice', async () => {
    const group = new Group()
    group.elect(ELSEWHERE)
    group.responses = [dropped]
    await assert.rejects(group.proxy.serve(ControlService.createService, {}, context(), here), { code: 'rpc-failed' })
    assert.equal(group.forwarded.length, 1)
  })

  test('a read whose connection broke is sent again', async () => {
    const group = new Group()
    group.elect(ELSEWHERE)
    group.responses = [dropped]
    const reply = group.proxy.serve(ControlService.listNodes, {}, context(), here)
    await group.clock.advance(300)
    assert.equal(await reply, 'from the leader')
    assert.equal(group.forwarded.length, 2)
  })

  test('after a leader change, a pending write fails and a pending read is retried', async () => {
    const group = new Group()
    group.elect(ELSEWHERE)
    const silent = (): Promise<never> => new Promise(() => undefined)
    group.responses = [silent, silent]
    const write = assert.rejects(group.proxy.serve(ControlService.createService, {}, context(), here), {
      code: 'leader-replaced',
    })
    const read = group.proxy.serve(ControlService.listNodes, {}, context(), here)
    await group.clock.advance(500)
    group.elect(undefined)
    await group.clock.advance(3_000)
    assert.equal(group.forwarded.length, 2)
    group.elect({ here: false, nodeId: 'm3', address: '10.0.0.3:2377' })
    await group.clock.advance(1_500)
    await write
    assert.equal(await read, 'from the leader')
    assert.deepEqual(group.forwarded, ['10.0.0.2:2377', '10.0.0.2:2377', '10.0.0.3:2377'])
    assert.equal(group.clock.pending, 0)
  })

  test('a write gets the response of a busy leader that was replaced half a second ago', async () => {
    const group = new Group()
    group.elect(ELSEWHERE)
    const response = Promise.withResolvers<string>()
    group.responses = [() => response.promise]
    const write = group.proxy.serve(ControlService.updateNode, {}, context(), here)
    await group.clock.advance(0)
    group.elect({ here: true })
    await group.clock.advance(500)
    response.resolve('demoted')
    assert.equal(await write, 'demoted')
  })

  test('a caller that goes away leaves nothing behind', async () => {
    const group = new Group()
    const gone = new AbortController()
    const reply = assert.rejects(
      group.proxy.serve(ControlService.updateNode, {}, context({ signal: gone.signal }), here),
      /gone/,
    )
    await group.clock.advance(10)
    gone.abort(new Error('gone'))
    await reply
    assert.equal(group.clock.pending, 0)
  })
})
