/**
 * A service scaled up and down has exact counts, and leaves nothing: no process, namespace, device, mount, cgroup, rule
 * or directory.
 */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { TestCluster, eventually, type TestHost } from '../kit/cluster.ts'
import { differences, leftOver, snapshotOf, type HostSnapshot } from '../kit/host-snapshot.ts'
import { runningTasksOf, settledTasks, tasksOf } from '../kit/service-tasks.ts'

const IMAGE = 'leak:1'
const SCALES = [1, 50, 3, 0]
const TIMEOUT_MS = 60_000

let cluster: TestCluster
let m1: TestHost

before(async () => {
  cluster = await TestCluster.start({ name: 'e2leak', prefix: '198.18.83', hosts: ['m1', 'w1'] })
  m1 = cluster.host('m1')
  await cluster.formSwarm(['m1'])
  await cluster.importDemoImage(IMAGE)
  // The first task with a published port creates the permanent objects.
  await m1.docker('service', 'create', '--detach', '--mode', 'global', '--name', 'first', '--publish', '8079:80', IMAGE)
  await settledTasks(m1, 'first', 2)
  await m1.docker('service', 'rm', 'first')
  await gone('first')
})
after(async () => cluster[Symbol.asyncDispose]())

const containers = async (host: TestHost): Promise<readonly string[]> =>
  (await host.docker('ps', '--all', '--quiet')).split('\n').filter(Boolean)

async function gone(what: string): Promise<void> {
  for (const host of cluster.hosts)
    await eventually(
      `the containers of ${what} to go from ${host.name}`,
      async () => (await containers(host)).length === 0,
      TIMEOUT_MS,
    )
}

async function allSnapshots(): Promise<ReadonlyMap<TestHost, HostSnapshot>> {
  return new Map(await Promise.all(cluster.hosts.map(async (host) => [host, await snapshotOf(host)] as const)))
}

/** Waits until removals have finished, and asserts that nothing is left. */
async function assertSame(earlier: ReadonlyMap<TestHost, HostSnapshot>): Promise<void> {
  for (const [host, snapshot] of earlier) {
    let left: readonly string[] = []
    const same = eventually(
      'no difference',
      async () => {
        // Objects that were being removed during the first snapshot are not leaks.
        left = leftOver(snapshot, await snapshotOf(host))
        return left.length === 0
      },
      15_000,
    )
    await same.catch(() => undefined)
    assert.deepEqual(left, [], `${host.name} is not as it was`)
  }
}

/** Asserts that the snapshots can detect running containers. */
async function assertSeen(earlier: ReadonlyMap<TestHost, HostSnapshot>): Promise<void> {
  for (const [host, snapshot] of earlier) {
    const kinds = new Set(differences(snapshot, await snapshotOf(host)).map((line) => line.split(':')[0]))
    const expected = [
      'processes',
      'networkNamespaces',
      'namespaceFiles',
      'links',
      'forwarding',
      'neighbours',
      'mounts',
      'cgroups',
      'rules',
      'containerDirectories',
      'runDirectories',
    ]
    assert.deepEqual(
      expected.filter((kind) => !kinds.has(kind)),
      [],
    )
  }
}

test('a service scaled from 1 to 50, 3 and 0 has the right number of tasks and leaks nothing', async () => {
  await m1.docker('network', 'create', '--driver', 'overlay', 'mesh')
  const earlier = await allSnapshots()
  await m1.docker(
    'service',
    'create',
    '--detach',
    '--name',
    'many',
    '--network',
    'mesh',
    '--publish',
    '8080:80',
    '--replicas',
    String(SCALES[0]),
    '--stop-grace-period',
    '1s',
    '--limit-memory',
    '16m',
    IMAGE,
    'sleep',
    '100000',
  )
  for (const scale of SCALES) {
    await m1.docker('service', 'scale', '--detach', `many=${scale}`)
    await settledTasks(m1, 'many', scale, TIMEOUT_MS)
    await eventually(
      `${scale} containers`,
      async () => (await Promise.all(cluster.hosts.map(containers))).flat().length === scale,
      TIMEOUT_MS,
    )
    // Slots are numbered from 1, and each has one task.
    const slots = (await runningTasksOf(m1, 'many')).map((task) => task.Slot)
    assert.equal(new Set(slots).size, scale)
    if (scale === 50) await assertSeen(earlier)
  }
  assert.deepEqual(
    (await tasksOf(m1, 'many')).filter((task) => task.DesiredState === 'running'),
    [],
  )
  await m1.docker('service', 'rm', 'many')
  await gone('many')
  await assertSame(earlier)
  await m1.docker('network', 'rm', 'mesh')
})

test('a service removed while its tasks start leaves nothing either', async () => {
  const earlier = await allSnapshots()
  await m1.docker(
    'service',
    'create',
    '--detach',
    '--name',
    'brief',
    '--replicas',
    '12',
    '--publish',
    '8081:80',
    '--stop-grace-period',
    '1s',
    IMAGE,
  )
  await eventually('a first container', async () => (await containers(m1)).length > 0)
  await m1.docker('service', 'rm', 'brief')
  await eventually(
    'no task',
    async () => ((await m1.api('GET', '/tasks')).body as readonly unknown[]).length === 0,
    TIMEOUT_MS,
  )
  await gone('brief')
  await assertSame(earlier)
})

test('standalone containers, also on a network of the cluster, leave nothing', async () => {
  await m1.docker('network', 'create', '--driver', 'overlay', '--attachable', 'open')
  const earlier = await allSnapshots()
  for (const host of cluster.hosts) {
    await host.docker('run', '--rm', '--network', 'open', IMAGE, 'true')
    await host.docker('run', '--rm', '--publish', '9999:80', '--volume', '/data', IMAGE, 'true')
    await host.docker('run', '--detach', '--name', 'long', '--network', 'open', IMAGE)
    await host.docker('exec', 'long', 'true')
    await host.docker('rm', '--force', '--volumes', 'long')
  }
  await assertSame(earlier)
  await m1.docker('network', 'rm', 'open')
})
