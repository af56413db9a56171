import assert from 'node:assert/strict'
import { test } from 'node:test'
import { MountType, Task } from '../../../../proto/gen/objects.ts'
import { toSandboxSpec, withoutNetwork } from '../../../../src/data/backup/sandbox.ts'
import { containerRequest, containerSpec } from '../../../../src/worker/executor/container-request.ts'

const NODE = { id: 'n', hostname: 'n', os: 'linux', architecture: 'x86_64' }
const mounts = [
  { type: MountType.VOLUME, source: 'data', target: '/data' },
  { type: MountType.BIND, source: '/', target: '/host' },
]
const container = { image: 'postgres', hostname: 'pg{{.Task.Slot}}', privileged: true, mounts }
const restored = Task.fromPartial({
  ...{ id: 't', slot: 2, serviceAnnotations: { name: 'shop_db' } },
  spec: { runtime: { $case: 'container', value: container }, networks: [{ target: 'net', aliases: ['db', 'a b'] }] },
})
const sandbox = { directories: new Map([['/data', '/scratch']]), memoryBytes: 1e9 }
const tested = { ...restored, spec: toSandboxSpec(restored.spec!, containerSpec(restored), sandbox) }
const toHostConfig = (task: Task) => withoutNetwork(containerRequest(task, NODE, new Map()), task).HostConfig!

for (const [what, task] of Object.entries({ restore: restored, test: tested }))
  test(`the container of a ${what} has no network, and finds itself under its own names`, () => {
    const { NetworkMode, ExtraHosts } = toHostConfig(task)
    assert.deepEqual([NetworkMode, ExtraHosts], ['none', ['pg2:127.0.0.1', 'shop_db:127.0.0.1', 'db:127.0.0.1']])
  })

test('the container of a test has no privilege, and only the scratch directory', () => {
  const { Privileged = false, Mounts } = toHostConfig(tested)
  assert.deepEqual([Privileged, Mounts?.map(({ Source }) => Source)], [false, ['/scratch']])
})
