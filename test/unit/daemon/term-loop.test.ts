import assert from 'node:assert/strict'
import { test } from 'node:test'
import { sleep } from '../../../src/shared/base/clock.ts'
import { silentLogger } from '../../../src/shared/base/logger.ts'
import { TermLoop } from '../../../src/daemon/node/term-loop.ts'
import type { SwarmNode } from '../../../src/daemon/node/swarm.ts'
import { createFaults } from '../../kit/basics.ts'
import { ManualClock } from '../../kit/manual-clock.ts'

test('a loop has rounds only while its node leads, and the end of a term aborts the round', async () => {
  const clock = new ManualClock()
  let leaderNodeId = 'other'
  let changed = (): void => undefined
  const swarm = {
    status: () => ({ manager: true, managerState: { leaderNodeId } }),
    identity: () => ({ nodeId: 'own' }),
    onManagerState: (listener: () => void) => (changed = listener),
  } as unknown as SwarmNode
  const elect = (nodeId: string): void => {
    leaderNodeId = nodeId
    changed()
  }
  const rounds: AbortSignal[] = []
  const round = (signal: AbortSignal): Promise<void> => {
    rounds.push(signal)
    return sleep(clock, 100, signal)
  }
  const loop = new TermLoop({ clock, logger: silentLogger, faults: createFaults() }, swarm, {
    part: 'loop',
    failed: '',
    periodMs: 1_000,
    round,
  })
  loop.start()
  await clock.advance(5_000)
  assert.equal(rounds.length, 0)

  elect('own')
  await clock.advance(1_150)
  assert.equal(rounds.length, 2)

  elect('other')
  await clock.advance(5_000)
  assert.deepEqual([rounds.length, rounds[1]?.aborted], [2, true])
  await loop.stop()
})
