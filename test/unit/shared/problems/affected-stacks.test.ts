/** Checks which stacks a problem affects. That decides which targets get its alert. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { TaskState } from '../../../../proto/gen/objects.ts'
import { STACK_LABEL } from '../../../../src/shared/base/stack-labels.ts'
import { DOWN, failed, findProblems, lost, running, service, type Scene } from './scene.ts'

const labelsOf = (stack: string) => ({ [STACK_LABEL]: stack })
const serviceAnnotations = { name: 'web', labels: labelsOf('web') }
const replacement = { ...running, nodeId: 'm2', serviceAnnotations }
const nodes = { w1: DOWN }
const mounting = {
  runtime: { $case: 'container', value: { mounts: [{ type: 1, source: 'data', target: '/d' }] } },
} as const

const CASES: Readonly<Record<string, readonly [problemId: string, Scene, ...stacks: string[]]>> = {
  'a failed service affects its stack': ['service/web', { tasks: [failed] }, 'web'],
  'a lost node affects a stack whose task has been replaced elsewhere': [
    'node/w1',
    { nodes, tasks: [{ ...lost, serviceAnnotations }, replacement] },
    'web',
  ],
  'a lost node does not affect a stack that had left it before': [
    'node/w1',
    {
      nodes,
      tasks: [
        { state: TaskState.SHUTDOWN, serviceAnnotations, status: { state: TaskState.SHUTDOWN, appliedAtMs: 1 } },
        replacement,
      ],
    },
  ],
  'a lost node affects the stacks whose data or replicas it has': [
    'node/w1',
    {
      nodes,
      tasks: [replacement],
      volumes: [
        { labels: labelsOf('blog') },
        { id: 'r', nodeId: 'm1', labels: labelsOf('shop'), replication: { copies: [{ nodeId: 'w1' }] } },
        { id: 'o', nodeId: 'm1', labels: labelsOf('other') },
      ],
    },
    'blog',
    'shop',
  ],
  'an external volume affects the stack that mounts it': [
    'volume/v',
    {
      services: [service('web', { spec: { task: mounting } })],
      volumes: [{ needed: true, setBack: true, claims: [{ serviceName: 'web', slots: [1] }] }],
    },
    'web',
  ],
  'a plain container that crashes affects no stack on its node': [
    'containers/w1',
    {
      tasks: [{ ...running, serviceAnnotations }],
      request: { reports: [{ nodeId: 'w1', containers: [{ name: 'tool', looping: true }] }] },
    },
  ],
  'a lost majority affects all stacks': ['node/m1', { hasLeader: false }, '*'],
  'a problem of the cluster affects all stacks': ['majority', { managers: ['m1', 'm2'] }, '*'],
}

for (const [name, [problemId, scene, ...stacks]] of Object.entries(CASES))
  test(name, async () => {
    const problem = (await findProblems(scene)).find(({ id }) => id === problemId)
    assert.deepEqual(problem?.stacks.toSorted(), stacks)
  })
