/** The small decisions: which tasks are outdated, reaped, withdrawn or rejected. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Cluster, Service, TaskState, type DeepPartial, type Task } from '../../../../proto/gen/objects.ts'
import { eligibility } from '../../../../src/manager/task-rules/eligibility.ts'
import { historyLimit } from '../../../../src/manager/task-rules/history-limit.ts'
import { seededRandom } from '../../../../src/shared/base/random.ts'
import { decideRejections } from '../../../../src/manager/orchestrator/reservation-enforcer.ts'
import { isTaskDirty } from '../../../../src/manager/task-rules/dirty.ts'
import { decideWithdrawal } from '../../../../src/manager/orchestrator/withdrawal.ts'
import { newTask } from '../../../../src/manager/orchestrator/index.ts'
import { decideHistory, decideTask } from '../../../../src/manager/orchestrator/reaper.ts'
import type { StoreStep } from '../../../../src/manager/orchestrator/steps.ts'
import { node, NOW_MS, service, task } from './builders.ts'

const { NEW, ASSIGNED, RUNNING, SHUTDOWN, FAILED, REMOVE } = TaskState

const say = (steps: readonly StoreStep[]): string =>
  steps
    .map((step) => (step.type === 'create' || step.type === 'service' ? step.type : `${step.type} ${step.taskId}`))
    .join(', ')

test('tasks are named after service, slot or node, and themselves', () => {
  const base = {
    containment: undefined,
    service: service(),
    cluster: undefined,
    desiredState: RUNNING,
    startAfterMs: 0,
    nowMs: NOW_MS,
    random: seededRandom(1),
  }
  const replica = newTask({ ...base, slot: 3, nodeId: '' })
  assert.match(replica.id, /^[0-9a-z]{25}$/)
  assert.equal(replica.annotations?.name, `web.3.${replica.id}`)
  const everywhere = newTask({ ...base, slot: 0, nodeId: 'n7' })
  assert.equal(everywhere.annotations?.name, `web.n7.${everywhere.id}`)
  assert.equal(replica.spec, base.service.spec?.task)
})

const of = (
  image: string,
  constraints: readonly string[] = [],
  ports: readonly number[] = [],
): DeepPartial<Service> => ({
  specVersion: 2,
  spec: {
    task: { runtime: { $case: 'container', value: { image } }, placement: { constraints } },
    endpoint: { ports: ports.map((targetPort) => ({ targetPort })) },
  },
})
const running = (image: string, more: DeepPartial<Task> = {}): Task =>
  task('t', RUNNING, {
    specVersion: 1,
    spec: { runtime: { $case: 'container', value: { image } }, placement: {} },
    ...more,
  })

/** Defaults that one client omits and another sends. */
const inWords: DeepPartial<Service> = {
  specVersion: 2,
  spec: {
    task: {
      runtime: {
        $case: 'container',
        value: {
          image: 'a',
          dns: {},
          privileges: { noNewPrivileges: false },
          healthCheck: { test: [] },
          stopGracePeriodNs: 10e9,
        },
      },
      placement: {},
      resources: { limits: {}, reservations: {} },
      restart: { delayNs: 5e9, windowNs: 0 },
      logDriver: {},
    },
    endpoint: { ports: [] },
  },
}

const dirtiness: readonly (readonly [string, Service, Task, boolean])[] = [
  ['of the same spec version, whatever it says', service(of('b')), running('a', { specVersion: 2 }), false],
  ['another image', service(of('b')), running('a'), true],
  ['the same spec at another version', service(of('a')), running('a'), false],
  ['other constraints that its node satisfies', service(of('a', ['node.labels.disk==ssd'])), running('a'), false],
  ['other constraints that its node does not satisfy', service(of('a', ['node.labels.disk==hdd'])), running('a'), true],
  ['other constraints and another image', service(of('b', ['node.labels.disk==ssd'])), running('a'), true],
  ['defaults in words instead of none', service(inWords), running('a'), false],
  [
    'published ports in another order',
    service(of('a', [], [80, 90])),
    running('a', { endpoint: { spec: { ports: [{ targetPort: 90 }, { targetPort: 80 }] } } }),
    false,
  ],
  [
    'another delay before restarts',
    service({ specVersion: 2, spec: { task: { ...running('a').spec, restart: { delayNs: 0 } } } }),
    running('a'),
    true,
  ],
  [
    'a swappiness of zero',
    service({ specVersion: 2, spec: { task: { ...running('a').spec, resources: { memorySwappiness: 0 } } } }),
    running('a'),
    true,
  ],
  ['other published ports', service(of('a', [], [80])), running('a', { endpoint: { spec: { ports: [] } } }), true],
]
for (const [name, desired, actual, dirty] of dirtiness) {
  test(`a task ${dirty ? 'is' : 'is not'} outdated: ${name}`, () => {
    assert.equal(isTaskDirty(desired, actual, node('n1', { labels: { disk: 'ssd' } })), dirty)
  })
}

const lone = service()
const reaping: readonly (readonly [string, Task, Service | undefined, ReturnType<typeof node> | undefined, string])[] =
  [
    ['a running task is left alone', task('t', RUNNING), lone, node('n1'), ''],
    [
      'a task that is to be removed is kept until it has ended',
      task('t', RUNNING, { desiredState: REMOVE }),
      lone,
      node('n1'),
      '',
    ],
    [
      'a task that is to be removed goes when it has ended',
      task('t', SHUTDOWN, { desiredState: REMOVE }),
      lone,
      node('n1'),
      'remove t',
    ],
    [
      'a task that is to be removed goes immediately when no node has it',
      task('t', NEW, { nodeId: '', desiredState: REMOVE }),
      lone,
      undefined,
      'remove t',
    ],
    [
      'a task that is to be removed is kept while its node is silent',
      task('t', RUNNING, { desiredState: REMOVE }),
      lone,
      node('n1', { down: true }),
      '',
    ],
    [
      'a task that is to be removed is kept as an orphan while its node is silent',
      task('t', TaskState.ORPHANED, { desiredState: REMOVE }),
      lone,
      node('n1', { down: true }),
      '',
    ],
    [
      'an orphan goes when its node is back',
      task('t', TaskState.ORPHANED, { desiredState: REMOVE }),
      lone,
      node('n1'),
      'remove t',
    ],
    [
      'an orphan goes when its node is removed',
      task('t', TaskState.ORPHANED, { desiredState: REMOVE }),
      lone,
      undefined,
      'remove t',
    ],
    ['a task of a service that is gone is told to go', task('t', RUNNING), undefined, node('n1'), 'desire t'],
    [
      'a task that is to be removed goes immediately if it never ran',
      task('t', NEW, { nodeId: '' }),
      undefined,
      undefined,
      'remove t',
    ],
    [
      'a task of a node that is gone is orphaned once it was replaced',
      task('t', RUNNING, { desiredState: SHUTDOWN }),
      lone,
      undefined,
      'declare t',
    ],
    [
      'an attachment that ended is of no use',
      task('t', SHUTDOWN, { serviceId: '' }),
      undefined,
      node('n1'),
      'remove t',
    ],
    ['an attachment that stands is left alone', task('t', RUNNING, { serviceId: '' }), undefined, node('n1'), ''],
  ]
for (const [name, reaped, owner, place, steps] of reaping) {
  test(`reaper: ${name}`, () => {
    assert.equal(say(decideTask(reaped, owner, place, NOW_MS)), steps)
  })
}

const readyNode = (): ReturnType<typeof node> => node('n1')
const ended = (id: string, ageS: number): Task =>
  task(id, FAILED, { desiredState: SHUTDOWN, meta: { createdAtMs: NOW_MS - ageS * 1000 } })

test('history: the oldest ended tasks above the limit are removed; the running task counts', () => {
  const slot = [
    task('live', RUNNING, { meta: { createdAtMs: NOW_MS } }),
    ended('a', 40),
    ended('b', 30),
    ended('c', 20),
  ]
  assert.equal(say(decideHistory(slot, 5, readyNode)), '')
  assert.equal(say(decideHistory(slot, 2, readyNode)), 'remove a, remove b')
  assert.equal(say(decideHistory(slot, 0, readyNode)), 'remove a, remove b, remove c')
})

test('history: the last task of a slot is kept, because it marks the slot as done', () => {
  assert.equal(say(decideHistory([ended('a', 40), ended('b', 30)], 0, readyNode)), 'remove a')
  const completed = task('j', TaskState.COMPLETE, { desiredState: TaskState.COMPLETE, jobIteration: 0 })
  assert.equal(say(decideHistory([completed, ended('b', 90)], 0, readyNode)), 'remove b')
})

test('history: a task whose container can be started again stays', () => {
  const revivable = task('a', FAILED, { ...ended('a', 40), isRevivable: true })
  assert.equal(say(decideHistory([revivable, ended('b', 30)], 0, readyNode)), '')
})

test('history: an ended task stays until the orchestrator has decided about its replacement', () => {
  const undecided = task('a', FAILED, { ...ended('a', 40), desiredState: RUNNING })
  assert.equal(say(decideHistory([undecided, ended('b', 30)], 0, readyNode)), '')
})

test('history: an orphan of a node that is still silent stays', () => {
  const slot = [
    task('live', RUNNING, { meta: { createdAtMs: NOW_MS } }),
    task('o', TaskState.ORPHANED, { desiredState: SHUTDOWN, meta: { createdAtMs: 0 } }),
  ]
  assert.equal(say(decideHistory(slot, 0, () => node('n1', { down: true }))), '')
  assert.equal(say(decideHistory(slot, 0, readyNode)), 'remove o')
})

test('history: a task that failed and was not decided on yet stays', () => {
  assert.equal(say(decideHistory([task('a', FAILED), ended('b', 90)], 0, readyNode)), 'remove b')
})

test('history: the restart policy keeps one more than its attempts', () => {
  assert.equal(historyLimit(undefined, service()), 5)
  for (const taskHistoryLimit of [-1, 1e9])
    assert.equal(historyLimit(Cluster.fromPartial({ spec: { taskHistoryLimit } }), service()), 10_000)
  assert.equal(historyLimit(undefined, service({ spec: { task: { restart: { maxAttempts: 1e9 } } } })), 10_000)
  assert.equal(historyLimit(undefined, service({ spec: { task: { restart: { maxAttempts: 7 } } } })), 8)
  assert.equal(historyLimit(undefined, service({ spec: { task: { restart: { maxAttempts: 2 } } } })), 5)
})

const leaving = task('t', RUNNING, { withdrawing: true, afterWithdrawal: REMOVE, withdrawingSinceMs: NOW_MS })
const withdrawals: readonly (readonly [string, Parameters<typeof decideWithdrawal>[0], string])[] = [
  ['waits for the data planes', { task: leaving, nodeLost: false, programmed: false, nowMs: NOW_MS + 1_999 }, 'later'],
  ['ends when they have caught up', { task: leaving, nodeLost: false, programmed: true, nowMs: NOW_MS }, 'stop'],
  [
    'ends after two seconds at the latest',
    { task: leaving, nodeLost: false, programmed: false, nowMs: NOW_MS + 2_000 },
    'stop',
  ],
  ['ends when the node is lost', { task: leaving, nodeLost: true, programmed: false, nowMs: NOW_MS }, 'stop'],
  [
    'is over when the task was told otherwise meanwhile',
    { task: { ...leaving, desiredState: SHUTDOWN }, nodeLost: false, programmed: true, nowMs: NOW_MS },
    'nothing',
  ],
]
for (const [name, input, expected] of withdrawals) {
  test(`a withdrawal ${name}`, () => {
    const { steps, wakeAtMs } = decideWithdrawal(input)
    assert.equal(steps.length > 0 ? 'stop' : wakeAtMs === undefined ? 'nothing' : 'later', expected)
    if (expected === 'stop') assert.deepEqual(steps, [{ type: 'desire', taskId: 't', state: REMOVE }])
    if (expected === 'later') assert.equal(wakeAtMs, NOW_MS + 2_000)
  })
}

test('a withdrawal gives the nodes new time after an election', () => {
  const nowMs = NOW_MS + 3_000
  const decision = decideWithdrawal({ task: leaving, nodeLost: false, programmed: false, leaderSinceMs: nowMs, nowMs })
  assert.deepEqual(decision, { steps: [], wakeAtMs: nowMs + 5_000 })
})

test('a node that has become smaller loses the tasks whose reservations no longer fit', () => {
  const hungry = (id: string, memoryBytes: number, state: TaskState = RUNNING): Task =>
    task(id, state, { spec: { resources: { reservations: { memoryBytes } } } })
  const reject = (place: ReturnType<typeof node>, tasks: readonly Task[]): string =>
    say(decideRejections(place, tasks, NOW_MS))
  assert.equal(reject(node('n1'), [hungry('a', 3e9), hungry('b', 2e9, ASSIGNED), hungry('c', 1e9)]), 'declare b')
  assert.equal(reject(node('n1', { drained: true }), [hungry('a', 5e9)]), '')
  assert.equal(reject(node('n1'), [hungry('a', 5e9, FAILED)]), '')
  const [rejection] = decideRejections(node('n1'), [hungry('a', 5e9)], NOW_MS)
  assert.partialDeepStrictEqual(rejection, { cause: { code: 'node-unsuitable' } })
})

test('a node takes, keeps, excludes or has lost the task of a global service according to its state', () => {
  const picky = service({ spec: { task: { placement: { constraints: ['node.hostname!=n1'] } } } })
  assert.equal(eligibility(service(), node('n1')), 'takes')
  assert.equal(eligibility(service(), node('n1', { paused: true })), 'keeps')
  assert.equal(eligibility(service(), node('n1', { drained: true })), 'excludes')
  assert.equal(eligibility(picky, node('n1')), 'excludes')
  assert.equal(eligibility(service(), node('n1', { down: true })), 'lost')
  assert.equal(eligibility(service(), undefined), 'lost')
})
