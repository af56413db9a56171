import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { takeTogether } from '../../../../src/data/replication/capture.ts'
import type { LiveVolume } from '../../../../src/runtime/volume/index.ts'

test('a capture whose freeze has reached its limit fails only when its snapshots have ended', async () => {
  const volumes = ['a', 'b'].map((name) => ({ name, referrers: ['task'] }) as unknown as LiveVolume)
  const whileFrozen = (_ids: readonly string[], work: () => Promise<void>) =>
    Promise.race([work(), Promise.reject(new Error('too long'))])
  const taken: string[] = []
  const take = ({ name }: LiveVolume) => nextTurn().then(() => void taken.push(name))
  await assert.rejects(takeTogether({ whileFrozen }, volumes, take), /too long/)
  assert.deepEqual(taken, ['a', 'b'])
})
