import assert from 'node:assert/strict'
import { PassThrough } from 'node:stream'
import { test } from 'node:test'
import { systemClock } from '../../../../src/shared/base/clock.ts'
import { Receiver } from '../../../../src/data/replication/receiver.ts'

test('a node refuses a first copy that its pool cannot grow to hold, before it takes any data', async () => {
  const holding = { member: { accepts: () => true, record: {} }, problem: '' }
  const received: string[] = []
  const nothing = async (): Promise<void> => undefined
  const receive = async (_volumeId: string, name: string): Promise<void> => void received.push(name)
  const snapshots = { list: () => [], delete: nothing, mark: nothing, prepare: nothing, receive }
  const parts = { holdings: { get: () => holding }, pool: { open: nothing, roomBytes: 1_000 }, snapshots }
  const receiver = new Receiver({ clock: systemClock() } as never, parts as never)
  const offer = async (snapshot: string, bytes: number): Promise<string> => {
    const socket = Object.assign(new PassThrough(), { setTimeout: () => socket as unknown })
    const context = { caller: { nodeId: 'a' }, signal: new AbortController().signal, accept: () => socket }
    await receiver.receive({ volumeId: 'v', snapshot, bytes }, context as never)
    return holding.problem
  }
  assert.match(await offer('1-1-toolarge', 1_001), /pool/)
  assert.equal(await offer('1-2-justfits', 1_000), '')
  assert.deepEqual(received, ['1-2-justfits'])
})
