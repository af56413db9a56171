import assert from 'node:assert/strict'
import { test } from 'node:test'
import pLimit from 'p-limit'
import { Task, TaskState } from '../../../proto/gen/objects.ts'
import { systemClock } from '../../../src/shared/base/clock.ts'
import { notFound } from '../../../src/shared/base/errors.ts'
import type { BriefInspect, LogStream } from '../../../src/engine/contract.ts'
import type { ControllerComponents } from '../../../src/worker/executor/components.ts'
import { containerController } from '../../../src/worker/executor/container-controller.ts'

const TASK = Task.fromPartial({ id: 't', desiredState: TaskState.RUNNING })
const FOLLOW = { follow: true, stdout: true, stderr: true, tail: -1, sinceMs: 0, untilMs: 0 }

/**
 * An engine whose only container prints a line when it starts. Before that, its log ends immediately, as in the real
 * engine.
 */
function engineWith(container: { there: boolean; started: boolean; startFails?: boolean }): ControllerComponents {
  const engine = {
    hasUnknownRun: () => false,
    inspectBriefly(): Promise<BriefInspect> {
      if (!container.there) return Promise.reject(notFound('no-such-container', 'No such container: c'))
      const State = {
        StartedAt: container.started ? '2026-01-01T00:00:00Z' : '0001-01-01T00:00:00Z',
        Error: '',
        Running: container.started,
      }
      return Promise.resolve({
        Id: 'c',
        State,
        Config: { Labels: { 'com.docker.swarm.task.id': 't' } },
      } as unknown as BriefInspect)
    },
    startContainer(): Promise<void> {
      if (container.startFails) return Promise.reject(new Error('no such program'))
      container.started = true
      return Promise.resolve()
    },
    logs(): Promise<LogStream> {
      const lines = container.started
        ? [{ stream: 'stdout' as const, timestampNs: 1n, line: Buffer.from('hello') }]
        : []
      return Promise.resolve({
        tty: false,
        attributes: {},
        batches: (async function* () {
          yield await Promise.resolve(lines)
        })(),
      })
    },
    stopContainer: () => Promise.resolve(),
    remove: () => Promise.resolve(),
    events: () => () => undefined,
  }
  return {
    engine,
    clock: systemClock(),
    starts: pLimit(1),
    networkSettled: () => Promise.resolve(),
  } as unknown as ControllerComponents
}

async function read(lines: AsyncIterable<{ readonly data: Uint8Array }>): Promise<readonly string[]> {
  const texts: string[] = []
  for await (const { data } of lines) texts.push(Buffer.from(data).toString())
  return texts
}

const never = new AbortController().signal

test('following a task before its container starts returns all output', async () => {
  const controller = containerController(engineWith({ there: true, started: false }), () => TASK)
  const following = read(controller.logs(FOLLOW, never))
  await controller.start(never)
  assert.deepEqual(await following, ['hello'])
})

test('following ends when the start fails, the task is removed or the client disconnects', async () => {
  const failing = containerController(engineWith({ there: true, started: false, startFails: true }), () => TASK)
  const following = read(failing.logs(FOLLOW, never))
  await assert.rejects(failing.start(never), /no such program/)
  assert.deepEqual(await following, [])
  const removed = containerController(engineWith({ there: true, started: false }), () => TASK)
  const waiting = read(removed.logs(FOLLOW, never))
  await removed.remove()
  assert.deepEqual(await waiting, [])
  const going = new AbortController()
  const other = containerController(engineWith({ there: true, started: false }), () => TASK)
  const left = read(other.logs(FOLLOW, going.signal))
  going.abort()
  assert.deepEqual(await left, [])
})

test('a task has an empty log before it has a container, and after a prune has removed that', async () => {
  const container = { there: false, started: false }
  const controller = containerController(engineWith(container), () => TASK)
  assert.deepEqual(await read(controller.logs({ ...FOLLOW, follow: false }, never)), [])
  Object.assign(container, { there: true, started: true })
  assert.deepEqual(await read(controller.logs({ ...FOLLOW, follow: false }, never)), ['hello'])
  container.there = false
  assert.deepEqual(await read(controller.logs(FOLLOW, never)), [])
})
