import assert from 'node:assert/strict'
import { test } from 'node:test'
import { TaskEndpoint, type StatusBatch } from '../../../proto/gen/dispatcher.ts'
import { Secret, TaskState, TaskStatus } from '../../../proto/gen/objects.ts'
import { seededRandom } from '../../../src/shared/base/random.ts'
import { ManagerPicker } from '../../../src/worker/agent/managers.ts'
import { StatusReporter } from '../../../src/worker/agent/reporter.ts'
import { DependencyStore } from '../../../src/worker/dependencies/index.ts'
import { NetworkSync } from '../../../src/worker/network/network-sync.ts'
import { AssignmentSet } from '../../../src/worker/state/assignment-set.ts'
import { assignedTask } from '../../kit/manager-group.ts'
import { FakePlane } from '../../kit/fake-plane.ts'
import { ManualClock, settle } from '../../kit/manual-clock.ts'
import { createBasics } from '../../kit/basics.ts'

const managers = ['a', 'b', 'c'].map((address) => ({ nodeId: address, address }))
const status = (state: TaskState): TaskStatus => TaskStatus.fromPartial({ state })

test('an agent tries every manager once, and then backs off', () => {
  const picker = new ManagerPicker(seededRandom(1), managers)
  const round = (): { readonly asked: readonly string[]; readonly pauseMs: number } => {
    const picks = managers.map(() => picker.next())
    return { asked: picks.map((pick) => pick?.manager.address ?? '').sort(), pauseMs: picks[0]?.pauseMs ?? 0 }
  }
  const pauses: number[] = []
  for (let at = 0; at < 12; at += 1) {
    const { asked, pauseMs } = round()
    assert.deepEqual(asked, ['a', 'b', 'c'])
    pauses.push(pauseMs)
  }
  assert.equal(pauses[0], 0)
  assert.ok((pauses[1] ?? 0) >= 50 && (pauses[1] ?? 0) <= 100)
  assert.ok(pauses.every((pause) => pause <= 4_000))
  assert.ok((pauses.at(-1) ?? 0) >= 2_000)
})

test('after a response the search begins again, with the others first', () => {
  const picker = new ManagerPicker(seededRandom(2), managers)
  picker.recordResponse('b')
  const next = [picker.next(), picker.next()]
  assert.deepEqual(next.map((pick) => pick?.manager.address).sort(), ['a', 'c'])
  assert.deepEqual(
    next.map((pick) => pick?.pauseMs),
    [0, 0],
  )
  picker.replace([])
  assert.equal(picker.managers.length, 3, 'an empty list is no news')
})

test('an intermediate state is held back, and the next state is sent immediately', async () => {
  const clock = new ManualClock()
  const reporter = new StatusReporter(clock, 20)
  const sent: (readonly [string, number | undefined])[][] = []
  reporter.attach((batch) => {
    sent.push(batch.updates.map((update) => [update.taskId, update.status?.state]))
  })
  reporter.report('t1', status(TaskState.ACCEPTED), true)
  await clock.advance(50)
  assert.deepEqual(sent, [])
  reporter.report('t1', status(TaskState.RUNNING))
  await clock.advance(2)
  assert.deepEqual(sent, [[['t1', TaskState.RUNNING]]])
  reporter.acknowledged(1)
  reporter.report('t2', status(TaskState.PREPARING), true)
  await clock.advance(250)
  assert.deepEqual(sent[1], [['t2', TaskState.PREPARING]], 'one that lasts is told of')
})

test('statuses are gathered, kept until they are acknowledged, and sent again in a new session', async () => {
  const clock = new ManualClock()
  const reporter = new StatusReporter(clock, 20)
  const first: StatusBatch[] = []
  reporter.report('t1', status(TaskState.ACCEPTED))
  reporter.attach((batch) => void first.push(batch))
  reporter.report('t1', status(TaskState.PREPARING))
  reporter.report('t2', status(TaskState.ACCEPTED))
  await clock.advance(20)
  assert.equal(first.length, 1)
  assert.deepEqual(
    first[0]?.updates.map((update) => [update.taskId, update.status?.state]),
    [
      ['t1', TaskState.PREPARING],
      ['t2', TaskState.ACCEPTED],
    ],
  )
  reporter.report('t1', status(TaskState.RUNNING))
  await clock.advance(20)
  reporter.acknowledged(first[0].sequence)
  assert.equal(reporter.pendingCount, 1, 'the newer status of t1 is not acknowledged')

  reporter.detach()
  const second: StatusBatch[] = []
  reporter.attach((batch) => void second.push(batch))
  await clock.advance(20)
  assert.deepEqual(
    second[0]?.updates.map((update) => [update.taskId, update.status?.state]),
    [['t1', TaskState.RUNNING]],
  )
  reporter.acknowledged(second[0].sequence)
  assert.equal(reporter.pendingCount, 0)
})

test('a task that needs a secret waits for it, and its credentials likewise', async () => {
  const store = new DependencyStore()
  const spec = {
    runtime: { $case: 'container', value: { image: 'x', secrets: [{ objectId: 's1', objectName: 'key' }] } },
  } as const
  const task = assignedTask({ id: 't1', spec })
  const signal = new AbortController().signal
  let found = false
  const waiting = store.dependenciesOf(task, signal).then(({ secrets }) => {
    found = secrets.has('s1')
  })
  await settle()
  assert.equal(found, false)
  store.replace(new Map([['s1', Secret.fromPartial({ id: 's1' })]]), new Map())
  await waiting
  assert.equal(found, true)

  store.authWithheld(['t1'])
  let known = false
  const auth = store.authKnown('t1', signal).then(() => {
    known = true
  })
  await settle()
  assert.equal(known, false)
  store.taskConfirmed('t1')
  await auth
  assert.equal(known, true)
})

test('a wait for a secret ends with its signal', async () => {
  const spec = {
    runtime: { $case: 'container', value: { image: 'x', secrets: [{ objectId: 's1', objectName: 'key' }] } },
  } as const
  const abort = new AbortController()
  const waiting = new DependencyStore().dependenciesOf(assignedTask({ id: 't1', spec }), abort.signal)
  abort.abort(new Error('no longer needed'))
  await assert.rejects(waiting, /no longer needed/)
})

test('a sequence counts as programmed when the kernel has its last state', async () => {
  const plane = new FakePlane()
  plane.immediate = false
  const seen: number[] = []
  const driver = new NetworkSync(plane, createBasics(), 100, (sequence) => void seen.push(sequence))
  const facts = { nodeId: 'w1', dataPathPort: 4789, dataPathAddress: '192.0.2.1' }
  const items = new AssignmentSet().items
  driver.apply(items, facts, 1, true)
  driver.apply(items, facts, 2, false)
  driver.apply(items, facts, 3, true)
  let settled = false
  const waiting = driver.settled(new AbortController().signal).then(() => {
    settled = true
  })
  plane.programme(101)
  await settle()
  assert.deepEqual([seen, settled], [[2], false])
  plane.programme(102)
  await waiting
  assert.deepEqual([seen, settled], [[2, 3], true])
  driver.apply(items, facts, 4, false)
  assert.deepEqual(seen, [2, 3, 4])
})

test('changes of a large network are merged, unless a task of the node waits for them', async () => {
  const plane = new FakePlane()
  const clock = new ManualClock()
  const seen: number[] = []
  const driver = new NetworkSync(plane, createBasics(clock), 0, (sequence) => void seen.push(sequence))
  const facts = { nodeId: 'w1', dataPathPort: 4789, dataPathAddress: '' }
  const change = (sequence: number): void => {
    const endpoints = new Map(Array.from({ length: 2_000 + sequence }, (_, at) => [`${at}`, TaskEndpoint.create()]))
    driver.apply({ ...new AssignmentSet().items, endpoints }, facts, sequence, true)
  }
  for (const sequence of [1, 2, 3]) change(sequence)
  await settle()
  assert.deepEqual([seen, plane.state?.endpoints.length], [[1], 2_001])
  await clock.advance(500)
  await settle()
  assert.deepEqual([seen, plane.state?.endpoints.length], [[1, 3], 2_003])
  change(4)
  await driver.settled(new AbortController().signal)
  assert.deepEqual([seen, plane.state?.endpoints.length], [[1, 3, 4], 2_004])
  change(5)
  driver.leave()
  await clock.advance(500)
  assert.deepEqual([plane.applied, plane.state], [4, undefined])
})

test('sequences of an earlier session are not reported to the next', () => {
  const plane = new FakePlane()
  plane.immediate = false
  const seen: number[] = []
  const driver = new NetworkSync(plane, createBasics(), 0, (sequence) => void seen.push(sequence))
  const facts = { nodeId: 'w1', dataPathPort: 4789, dataPathAddress: '' }
  const items = new AssignmentSet().items
  driver.apply(items, facts, 50, true)
  driver.sessionStarted()
  driver.apply(items, facts, 1, true)
  plane.programme(1)
  assert.deepEqual(seen, [])
  plane.programme(2)
  assert.deepEqual(seen, [1])
})
