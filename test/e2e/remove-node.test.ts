/** deploy/remove-node.sh leaves nothing of a node, whatever the node ran and however its daemon exited. */
import assert from 'node:assert/strict'
import { existsSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { ROOT, TestCluster, type TestHost } from '../kit/cluster.ts'
import { leftOver, snapshotOf } from '../kit/host-snapshot.ts'
import { settledTasks } from '../kit/service-tasks.ts'

const IMAGE = 'gone:1'
/** The node's cgroup, below the cgroup of its host. */
const CGROUP = '/e2gone/m1/node'

let cluster: TestCluster
let node: TestHost

before(async () => {
  cluster = await TestCluster.start({
    name: 'e2gone',
    prefix: '198.18.97',
    hosts: ['m1'],
    flags: ['--cgroup-parent', CGROUP],
  })
  node = cluster.host('m1')
})
after(async () => cluster[Symbol.asyncDispose]())

const remove = (...flags: readonly string[]): Promise<string> =>
  node.host.run([
    join(ROOT, 'deploy/remove-node.sh'),
    '--data-root',
    node.dataRoot,
    '--exec-root',
    '/run/essaimd',
    '--cgroup-parent',
    CGROUP,
    '--pidfile',
    '/run/essaimd.pid',
    ...flags,
  ])

test('a manager with services, networks, volumes and containers is removed without a trace', async () => {
  await node.killDaemon('SIGTERM')
  await remove('--data')
  const bare = await snapshotOf(node)
  assert.ok(!existsSync(node.dataRoot))

  await node.startDaemon()
  await cluster.formSwarm(['m1'])
  await cluster.importDemoImage(IMAGE)
  await node.docker('network', 'create', '--driver', 'overlay', '--attachable', 'shop')
  await node.docker(
    'service',
    'create',
    '--detach',
    '--name',
    'web',
    '--replicas',
    '2',
    '--network',
    'shop',
    '--publish',
    '8080:80',
    IMAGE,
  )
  await settledTasks(node, 'web', 2)
  await node.docker('run', '--detach', '--name', 'single', '--volume', 'kept:/data', '--publish', '8081:80', IMAGE)
  await node.killDaemon('SIGKILL')
  const busy = leftOver(bare, await snapshotOf(node))
  for (const kind of ['links', 'mounts', 'rules', 'cgroups', 'processes', 'namespaceFiles'])
    assert.ok(
      busy.some((line) => line.startsWith(`${kind}: `)),
      `a node has ${kind}`,
    )

  await remove()
  // The parent cgroup belongs to the host. The directories of containers are data, which is kept by default.
  const left = leftOver(bare, await snapshotOf(node)).filter(
    (line) => !line.endsWith('/e2gone/m1') && !line.startsWith('containerDirectories: '),
  )
  assert.deepEqual(left, [])
  assert.ok(existsSync(node.dataRoot))
})

test('a daemon started on the preserved data has its images, volumes and swarm', async () => {
  await node.startDaemon()
  assert.match(await node.docker('volume', 'ls', '--quiet'), /^kept$/m)
  assert.equal(await node.docker('container', 'inspect', '--format', '{{.State.Status}}', 'single'), 'exited')
  await settledTasks(node, 'web', 2)
})
