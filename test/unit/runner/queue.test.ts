/** When the queue starts its jobs. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { listResultNames, type Job } from '../../runner/contract.ts'
import { runQueue } from '../../runner/queue.ts'

const JOBS: readonly Job[] = [
  { kind: 'command', name: 'lint', command: '', isBackground: true },
  { kind: 'isolated', file: 'first' },
  { kind: 'isolated', file: 'memory', runsAlone: true },
  { kind: 'isolated', file: 'last' },
]

/** Returns the starts (+) and ends (-) of the jobs. The time is up once `lastInTime` has started. */
async function trace(lastInTime: string): Promise<{ events: string; postponed: readonly string[] }> {
  const events: string[] = []
  const time = new AbortController()
  const postponed = await runQueue(JOBS, {
    signal: new AbortController().signal,
    timeUp: time.signal,
    parallelism: { least: 4, most: 4 },
    mayRepeat: false,
    onResult: () => undefined,
    onRepeated: () => undefined,
    async runJob(job) {
      const name = listResultNames(job).join()
      events.push(`+${name}`)
      if (name === lastInTime) time.abort()
      await nextTurn()
      events.push(`-${name}`)
    },
  })
  return { events: events.join(' '), postponed: postponed.flatMap(listResultNames) }
}

test('a file that runs alone keeps its place in the queue, and overlaps no other job', async () => {
  const events = '+lint +first -lint -first +memory -memory +last -last'
  assert.deepEqual(await trace('last'), { events, postponed: [] })
})

test('when the time is up, running jobs finish and the others are postponed', async () => {
  assert.deepEqual(await trace('first'), { events: '+lint +first -lint -first', postponed: ['memory', 'last'] })
})
