/** Differences between clients and users that must not replace a task, and similar ones that must. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import {
  MountType,
  Service,
  Task,
  TaskState,
  type ContainerSpec,
  type DeepPartial,
} from '../../../../proto/gen/objects.ts'
import { isTaskDirty } from '../../../../src/manager/task-rules/dirty.ts'

type Container = DeepPartial<ContainerSpec>

function isReplaced(before: Container, after: Container, state: TaskState = TaskState.RUNNING): boolean {
  const toSpec = (value: Container) => ({ runtime: { $case: 'container', value } }) as const
  const service = Service.fromPartial({ specVersion: 2, spec: { task: toSpec(after) } })
  return isTaskDirty(service, Task.fromPartial({ specVersion: 1, spec: toSpec(before), status: { state } }), undefined)
}

const volume = (name: string, options: object = {}) => ({
  type: MountType.VOLUME,
  source: name,
  target: `/${name}`,
  volume: options,
})

const CASES: readonly (readonly [what: string, before: Container, after: Container, replaces: boolean])[] = [
  ['the order of mounts', { mounts: [volume('a'), volume('b')] }, { mounts: [volume('b'), volume('a')] }, false],
  [
    'the owner of a volume',
    { mounts: [volume('a')] },
    { mounts: [volume('a', { labels: { 'essaim.owner': 's' } })] },
    false,
  ],
  ['naming the default driver', { mounts: [volume('a')] }, { mounts: [volume('a', { driverName: 'local' })] }, false],
  ["the stack's label", {}, { labels: { 'com.docker.stack.namespace': 's' } }, false],
  ['another name for the same digest', { image: 'app:1@sha256:1' }, { image: 'ci-1.invalid/app:1@sha256:1' }, false],
  ['a new login', { registryAuth: 'old' }, { registryAuth: 'new' }, false],
  ['the order of variables', { env: ['A=1', 'B=2'] }, { env: ['B=2', 'A=1'] }, false],
  ['the order of hosts', { hosts: ['10.0.0.1 a', '10.0.0.2 b'] }, { hosts: ['10.0.0.2 b', '10.0.0.1 a'] }, false],
  [
    'the spelling of capabilities',
    { capabilityAdd: ['net_admin', 'CHOWN'] },
    { capabilityAdd: ['CAP_CHOWN', 'CAP_NET_ADMIN'] },
    false,
  ],
  ['another digest for the same name', { image: 'app:1@sha256:1' }, { image: 'app:1@sha256:2' }, true],
  ['another tag without a digest', { image: 'app:1' }, { image: 'app:2' }, true],
  ['the order of the values of one variable', { env: ['A=1', 'A=2'] }, { env: ['A=2', 'A=1'] }, true],
  [
    'the order of the addresses of one host',
    { hosts: ['10.0.0.1 a', '10.0.0.2 a'] },
    { hosts: ['10.0.0.2 a', '10.0.0.1 a'] },
    true,
  ],
  ['another driver', { mounts: [volume('a')] }, { mounts: [volume('a', { driverName: 'replicated' })] }, true],
]

for (const [what, before, after, replaces] of CASES)
  test(`${what} ${replaces ? 'replaces' : 'does not replace'} a running task`, () => {
    assert.deepEqual([isReplaced(before, after), isReplaced(after, before)], [replaces, replaces])
  })

test('a new login replaces a task that could not fetch its image', () => {
  assert.ok(isReplaced({ registryAuth: 'old' }, { registryAuth: 'new' }, TaskState.REJECTED))
})
