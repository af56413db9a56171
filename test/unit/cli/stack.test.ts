/** The start order of a stack's services, the readiness of dependencies, and the versions of files. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import type { Dependency } from '../../../src/compose/stack.ts'
import { startOrder, stateOf } from '../../../src/cli/stack/dependencies.ts'
import { FILE_LABEL, versionsOf } from '../../../src/cli/stack/files.ts'
import type { NamedObject, ServiceObject, TaskObject } from '../../../src/cli/swarm-types.ts'

const on = (...names: readonly string[]): readonly Dependency[] =>
  names.map((service) => ({ service, condition: 'service_started', required: true }))

describe('the order of services', () => {
  test('dependencies come first, and the other services keep their order', () => {
    assert.deepEqual(
      startOrder(
        ['a', 'b', 'c', 'd'],
        new Map([
          ['a', on('c', 'd')],
          ['c', on('d')],
        ]),
      ),
      ['d', 'c', 'a', 'b'],
    )
    assert.deepEqual(startOrder(['a', 'b'], new Map()), ['a', 'b'])
  })
  test('a cycle is reported', () => {
    assert.throws(
      () =>
        startOrder(
          ['a', 'b', 'c'],
          new Map([
            ['a', on('b')],
            ['b', on('c')],
            ['c', on('b')],
          ]),
        ),
      /dependency cycle detected: b -> c -> b/,
    )
    assert.throws(() => startOrder(['a'], new Map([['a', on('a')]])), /dependency cycle detected: a -> a/)
  })
})

describe('dependency conditions', () => {
  const service = (mode: object, more: object = {}): ServiceObject =>
    ({ Spec: { Name: 's', TaskTemplate: {}, Mode: mode }, ...more }) as unknown as ServiceObject
  const task = (Slot: number, State: string, more: object = {}): TaskObject =>
    ({ Slot, NodeID: `n${String(Slot)}`, Status: { State }, ...more }) as unknown as TaskObject
  const two = service({ Replicated: { Replicas: 2 } })
  const once = service(
    { Replicated: { Replicas: 1 } },
    {
      Spec: {
        Name: 's',
        TaskTemplate: { RestartPolicy: { Condition: 'none' } },
        Mode: { Replicated: { Replicas: 1 } },
      },
    },
  )
  const job = service({ ReplicatedJob: { TotalCompletions: 2 } }, { JobStatus: { JobIteration: { Index: 5 } } })
  const global = service({ Global: {} }, { ServiceStatus: { RunningTasks: 0, DesiredTasks: 2 } })
  const fifth = { JobIteration: { Index: 5 } }

  const CASES: readonly (readonly [
    what: string,
    condition: Dependency['condition'],
    service: ServiceObject,
    tasks: readonly TaskObject[],
    expected: 'ready' | 'waiting',
  ])[] = [
    ['nothing has started', 'service_started', two, [], 'waiting'],
    [
      'service_started waits while only one of two tasks has started',
      'service_started',
      two,
      [task(1, 'starting'), task(2, 'preparing')],
      'waiting',
    ],
    [
      'service_started is met when both tasks have started',
      'service_started',
      two,
      [task(1, 'starting'), task(2, 'running')],
      'ready',
    ],
    [
      'two tasks of one slot do not count as two replicas',
      'service_started',
      two,
      [task(1, 'running'), task(1, 'running')],
      'waiting',
    ],
    ['started is not healthy', 'service_healthy', two, [task(1, 'starting'), task(2, 'running')], 'waiting'],
    ['both are healthy', 'service_healthy', two, [task(1, 'failed'), task(1, 'running'), task(2, 'running')], 'ready'],
    [
      'running is not completed',
      'service_completed_successfully',
      two,
      [task(1, 'running'), task(2, 'complete')],
      'waiting',
    ],
    [
      'a job has completed',
      'service_completed_successfully',
      job,
      [task(0, 'complete', { ...fifth, NodeID: 'a' }), task(1, 'complete', fifth)],
      'ready',
    ],
    [
      'an earlier run of a job does not count',
      'service_completed_successfully',
      job,
      [task(0, 'complete', { ...fifth, NodeID: 'a' }), task(1, 'complete', { JobIteration: { Index: 4 } })],
      'waiting',
    ],
    [
      'on every node',
      'service_healthy',
      global,
      [task(0, 'running', { NodeID: 'a' }), task(0, 'running', { NodeID: 'b' })],
      'ready',
    ],
    ['on one node of two', 'service_healthy', global, [task(0, 'running', { NodeID: 'a' })], 'waiting'],
    [
      'a failed task that is restarted is waited for',
      'service_healthy',
      two,
      [task(1, 'failed'), task(2, 'failed')],
      'waiting',
    ],
  ]
  for (const [what, condition, of, tasks, expected] of CASES)
    test(what, () => assert.equal(stateOf(condition, of, tasks), expected))

  test('a failed dependency that is not restarted is an error', () => {
    assert.deepEqual(
      stateOf('service_completed_successfully', once, [
        task(1, 'failed', { DesiredState: 'shutdown', Status: { State: 'failed', Err: 'task: non-zero exit (3)' } }),
      ]),
      { failed: 'did not become service_completed_successfully: task: non-zero exit (3)' },
    )
  })
})

test('versions of a file are distinguished from files of similar names, the newest first', () => {
  const object = (Name: string, of?: string): NamedObject =>
    ({ ID: Name, Spec: { Name, Labels: of === undefined ? {} : { [FILE_LABEL]: of } } }) as unknown as NamedObject
  const found = [
    object('s_page'),
    object('s_page_v2', 's_page'),
    object('s_page_v10', 's_page'),
    object('s_page_v3'),
    object('s_page_v4', 's_page_v'),
    object('s_page_vx', 's_page'),
    object('s_pages'),
    object('s_page_v0', 's_page'),
  ]
  assert.deepEqual(
    versionsOf('s_page', found).map(({ number, object: { ID } }) => [number, ID]),
    [
      [10, 's_page_v10'],
      [2, 's_page_v2'],
      [1, 's_page'],
    ],
  )
})
