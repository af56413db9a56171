import assert from 'node:assert/strict'
import { test } from 'node:test'
import { UpdateBackupsRequest } from '../../../../proto/gen/backup.ts'
import { AlertTarget, MountType, Replication, Task, TaskState } from '../../../../proto/gen/objects.ts'
import { systemRandom } from '../../../../src/shared/base/ids.ts'
import { backupHandlers, checkBackupLabels } from '../../../../src/manager/backup/index.ts'
import { Faults } from '../../../../src/shared/base/faults.ts'
import { silentLogger } from '../../../../src/shared/base/logger.ts'
import { createStatusHandlers } from '../../../../src/manager/control/status/status.ts'
import { createStore } from '../../../../src/manager/store/index.ts'
import { MemoryProposer } from '../../../kit/memory-proposer.ts'
import { database, HOUR_MS, named, scene, service, volume } from './scene.ts'

test('volumes that tasks share are backed up in one group, and other replicas in their own', async () => {
  const { item } = await scene(
    [service('web', [named('x'), named('y')]), service('cron', [named('y'), named('z')])],
    [
      volume('x', ['web']),
      volume('y', ['web', 'cron']),
      volume('z', ['cron']),
      volume('x', ['web'], { id: 'x2', nodeId: 'b' }),
    ],
  )
  const groups = await Promise.all(['x', 'y', 'z', 'x2'].map(async (id) => (await item(`volume-${id}`)).source?.group))
  assert.deepEqual(groups, ['x', 'x', 'x', 'x2'])
})

test('a volume is excluded from backups only if all its services exclude it', async () => {
  const { item } = await scene(
    [
      service('db', [named('v'), named('cache')], { 'essaim.backup.exclude': 'cache' }),
      service('tool', [named('v')], { 'essaim.backup': 'false' }),
    ],
    [volume('v', ['db', 'tool']), volume('cache', ['db']), volume('old', ['gone'])],
  )
  const states = await Promise.all(['v', 'cache', 'old'].map(async (id) => (await item(`volume-${id}`)).state))
  assert.deepEqual(states, ['waiting', 'excluded', 'unused'])
})

test('a backup is shown as overdue, then as failed, until one succeeds', async () => {
  const { clock, item, record, save, warnings } = await database()
  await save('volume-v')
  assert.equal((await item('volume-v')).state, 'ok')
  await clock.advance(31 * HOUR_MS)
  assert.match(await warnings(), /backup of volume v on a is overdue; the last one is from/)
  await record('volume-v', { $case: 'failed', value: 'disk full' })
  assert.match(await warnings(), /backup of volume v on a has failed: disk full/)
  await save('volume-v')
  assert.doesNotMatch(await warnings(), /volume v/)
})

test('corrupt backups stay reported after a new backup, until a verification succeeds', async () => {
  const { item, record, save } = await database()
  await record('volume-v', { $case: 'lost', value: { ids: [(await save('volume-v')).snapshotId] } })
  await save('volume-v')
  assert.equal((await item('volume-v')).state, 'damaged')
  await record('volume-v', { $case: 'verified', value: '' })
  assert.equal((await item('volume-v')).state, 'ok')
})

test('backups that the target has lost are listed again, in their order, when it has them again', async () => {
  const { item, record, save } = await database({ keep: 'last=9' })
  const listed = async () => (await item('volume-v')).repository?.backups.map(({ snapshotId }) => snapshotId)
  for (let count = 0; count < 3; count += 1) await save('volume-v')
  await record('volume-v', { $case: 'lost', value: { ids: ['s1', 's2', 's3'] } })
  await record('volume-v', { $case: 'verified', value: '' })
  await save('volume-v')
  assert.deepEqual(await listed(), ['s4'])
  await record('volume-v', { $case: 'lost', value: { ids: ['s2'] } })
  assert.deepEqual(await listed(), ['s1', 's3', 's4'])
  assert.equal((await item('volume-v')).state, 'ok')
})

test("the cluster's state is due again after each backup of a volume", async () => {
  const { item, save, store } = await database()
  await save('cluster')
  assert.ok((await item('cluster')).dueMs > store.clock.wallMs())
  await save('volume-v')
  assert.ok((await item('cluster')).dueMs <= store.clock.wallMs())
})

test('writable data that no backup covers is reported, unless a label excludes it', async () => {
  const bind = (source: string, readOnly = false) => ({ type: MountType.BIND, source, target: source, readOnly })
  const mounts = [
    ...[bind('/srv/data'), bind('/srv/known'), bind('/etc/app', true), bind('/var/run/docker.sock')],
    { type: MountType.VOLUME, target: '/anonymous' },
    { type: MountType.TMPFS, target: '/tmp' },
    { ...named('memory'), volume: { driverOptions: { type: 'tmpfs' } } },
    { ...named('nfs'), volume: { driverOptions: { type: 'nfs' } } },
  ]
  const { store, warnings } = await scene(
    [service('app', mounts, { 'essaim.backup.exclude': '/srv/known,/cache' })],
    [],
  )
  const status = { container: { imageVolumes: '/var/lib/db,/cache,/nfs/' } }
  await store.update((view) =>
    view.create('task', Task.fromPartial({ id: 't', serviceId: 'app', desiredState: TaskState.RUNNING, status })),
  )
  const places = /without a backup: (.*)\. Use/.exec(await warnings())?.[1]
  const expected =
    "the host directory /srv/data, the anonymous volume at /anonymous, the volume nfs, which the cluster does not manage, the image's volume /var/lib/db"
  assert.equal(places, expected)
})

test('a volume of the image inside a named volume is reported as data that each update loses', async () => {
  const warningsFor = async (imageVolumes: string): Promise<string> => {
    const { store, warnings } = await scene([service('app', [named('db')])], [])
    const fields = {
      id: 't',
      serviceId: 'app',
      desiredState: TaskState.RUNNING,
      status: { container: { imageVolumes } },
    }
    await store.update((view) => view.create('task', Task.fromPartial(fields)))
    return await warnings()
  }
  assert.match(await warningsFor('/db/data'), /app loses the data at a path inside its volume.*\/db\/data/)
  assert.doesNotMatch(await warningsFor('/db,/dbx'), /loses the data/)
})

test('expired backups are not deleted while their volume is being restored', async () => {
  const { item, restore, save } = await database({ keep: 'last=1' })
  await save('volume-v')
  await save('volume-v')
  assert.deepEqual([(await item('volume-v')).repository?.expired, (await item('volume-v')).prune], [['s1'], true])
  await restore({ repositories: ['volume-v'] })
  assert.equal((await item('volume-v')).prune, false)
})

test('the backup of an image is kept as long as a backup of the state needs it', async () => {
  const { item, save, store } = await database({ keep: 'last=2' })
  await save('images', { image: 'db:1' })
  await save('cluster')
  await store.update((view) => view.remove('service', 'db'))
  await save('cluster')
  assert.equal((await item('images')).repository?.backups.length, 1)
  await save('cluster')
  assert.equal((await item('images')).repository?.backups.length, 0)
})

test('a restore takes the newest backup up to the given time, and keeps the replaced data', async () => {
  const { restore, save } = await database()
  const first = await save('volume-v')
  const second = await save('volume-v')
  await save('volume-v')
  await assert.rejects(restore({ repositories: ['volume-v'], atMs: first.timeMs - 1 }), /no backup that old/)
  const { hostname, volumes } = await restore({ repositories: ['volume-v'], atMs: second.timeMs + 1 })
  assert.deepEqual([hostname, volumes[0]?.timeMs], ['a', second.timeMs])
  assert.match(volumes[0]?.keptAs ?? '', /^v\.before-restore-\d{8}T\d{6}$/)
  await assert.rejects(restore({ repositories: ['volume-v'] }), { code: 'volume-busy' })
})

test('the backup of a removed volume replaces the volume that its service has now', async () => {
  const { restore, save, store } = await database()
  await save('volume-v')
  await store.update((view) => {
    view.remove('volume', 'v')
    view.create('volume', volume('v', ['db'], { id: 'new', nodeId: 'b' }))
  })
  const { hostname, volumes } = await restore({ repositories: ['volume-v'] })
  assert.deepEqual([hostname, volumes[0]?.volumeId], ['b', 'new'])
})

test("the backup of a global service's removed volume does not replace the volume of another node", async () => {
  const on = (nodeId: string) =>
    volume('v', [], { id: nodeId, nodeId, hostname: nodeId, claims: [{ serviceName: 'agent', slots: [0] }] })
  const { restore, save, store } = await scene([service('agent', [named('v')])], [on('a'), on('b'), on('lost')])
  await save('volume-lost')
  await store.update((view) => view.remove('volume', 'lost'))
  await assert.rejects(restore({ repositories: ['volume-lost'] }), /every ready node has another volume named v/)
  const { volumes } = await restore({ repositories: ['volume-lost'], node: 'b' })
  assert.equal(volumes[0]?.volumeId, 'b')
})

test('a replicated volume whose node is lost is not restored in place before a copy has taken over', async () => {
  const replication = Replication.fromPartial({ ownerId: 'lost', copies: [{ nodeId: 'a' }] })
  const lost = volume('v', [], { id: 'v', nodeId: 'lost', claims: [{ serviceName: 'db', slots: [1] }], replication })
  const { restore, save } = await scene([service('db', [named('v')])], [lost])
  await save('volume-v')
  await assert.rejects(restore({ repositories: ['volume-v'] }), { code: 'failover-first' })
  assert.equal((await restore({ repositories: ['volume-v'], asName: 'other' })).volumes[0]?.name, 'other')
})

test('volumes of a lost node are restored on nodes that meet the constraints, never two of one name', async () => {
  const lost = (id: string, slot: number) =>
    volume('v', [], { id, nodeId: 'lost', claims: [{ serviceName: 'db', slots: [slot] }] })
  const { calls, restore, save } = await scene(
    [service('db', [named('v'), named('w')], {}, ['node.hostname==b']), service('gpu', [], {}, ['node.labels.gpu==1'])],
    [lost('v1', 1), lost('v2', 2), lost('v3', 3), volume('w', ['db'], { nodeId: 'lost', hostname: 'lost' })],
  )
  for (const id of ['v1', 'v2', 'v3']) await save(`volume-${id}`)
  const { groups, withoutBackup, unmetConstraints } = await calls.getRecoveryPlan()
  assert.deepEqual(withoutBackup, ['w@lost'])
  assert.deepEqual(unmetConstraints, ['no node meets the constraints node.labels.gpu==1 of service gpu'])
  assert.deepEqual([(await restore(groups[0]!)).hostname, (await restore(groups[1]!)).hostname], ['b', 'a'])
  await assert.rejects(restore(groups[2]!), /add a node/)
})

test('a restored store makes no backups until it takes over, and keeps its recovery key', async () => {
  const original = await database()
  const proposer = new MemoryProposer({ firstIndex: 2 ** 40 + 100 })
  const store = createStore({ clock: original.clock, proposer })
  proposer.attach(store)
  await store.restore(2 ** 40 + 100, original.store.snapshot().chunks)
  const calls = backupHandlers({ store, random: systemRandom, findNode: () => assert.fail() })
  const update = (change: object) => calls.updateBackups(UpdateBackupsRequest.fromPartial(change))
  await assert.rejects(update({ enabled: true }), { code: 'backups-read-only' })
  const { readOnly, items } = await update({ target: { url: '/copy' } })
  assert.deepEqual([readOnly, items.some(({ dueMs, prune }) => dueMs !== 0 || prune)], [true, false])
  const after = await update({ enabled: true, takeOver: true, recoveryKey: 'another' })
  assert.deepEqual([after.readOnly, after.settings?.recoveryKey], [false, 'the-key'])
})

test('the overview of backups for docker info has no secrets', async () => {
  const { calls } = await database()
  assert.match(JSON.stringify(await calls.getBackups()), /sesame.*the-key/)
  assert.doesNotMatch(JSON.stringify(await calls.peekBackups()), /sesame|the-key/)
})

const DUMP = { 'essaim.backup.dump': 'dump', 'essaim.backup.restore': 'load' }

test('a dump needs a running task, but the files of a service without tasks are saved', async () => {
  const { item, store } = await scene([service('db', [named('v')], DUMP)], [volume('v', ['db'])])
  const source = async () => [(await item('volume-v')).source?.dumpCommand, (await item('volume-v')).source?.obstacle]
  assert.deepEqual(await source(), ['', ''])
  const task = Task.fromPartial({ id: 't', serviceId: 'db', slot: 1, nodeId: 'a', desiredState: TaskState.RUNNING })
  await store.update((view) => view.create('task', task))
  assert.deepEqual(await source(), ['', 'no task of db runs that could make the dump'])
  const { status } = Task.fromPartial({ status: { state: TaskState.RUNNING, container: { containerId: 'c' } } })
  const old = service('db', [named('v'), named('host')]).spec?.task
  await store.update((view) => view.update('task', { ...view.get('task', 't')!, status, spec: old }))
  // The author of the command may not be allowed what the older task mounts.
  assert.deepEqual(await source(), ['', 'no task of db runs that could make the dump'])
  const spec = service('db', [named('v')]).spec?.task
  await store.update((view) => view.update('task', { ...view.get('task', 't')!, spec }))
  assert.deepEqual(await source(), ['dump', ''])
})

for (const [labels, message] of [
  [{ 'essaim.backup': 'no' }, /use true or false/],
  [{ 'essaim.backup.shedule': '@daily' }, /unknown label/],
  [{ 'essaim.backup.schedule': '61 * * * *' }, /invalid schedule/],
  [{ 'essaim.backup.test': 'weekly' }, /use true, files or false/],
  [{ 'essaim.backup.keep': '7' }, /such as "last=3,daily=7"/],
  [{ 'essaim.backup.exclude': '/,'.repeat(101) }, /at most 100/],
  [{ 'essaim.backup.exclude': 'u' }, /no mount "u"; use v, w/],
  [{ 'essaim.backup.dump': 'dump' }, /essaim.backup.restore: missing/],
  [DUMP, /dump-volume: missing; the service has several volumes/],
] as const)
  test(`the labels ${JSON.stringify(labels)} are refused`, () => {
    const { spec } = service('db', [named('v'), named('w')], labels)
    assert.throws(() => checkBackupLabels(spec!, true), { code: 'bad-label', message })
  })

test('a restored cluster sends alerts, but calls no heartbeat until it has taken over', async () => {
  const { store, clock, update } = await scene([], [])
  const raft = { status: () => assert.fail('the targets do not depend on Raft') }
  const faults = new Faults({ clock, logger: silentLogger })
  const alerts = createStatusHandlers({ store, clock, faults, raft, random: systemRandom })
  for (const format of ['heartbeat', 'slack'])
    await alerts.addAlertTarget(AlertTarget.fromPartial({ format, url: 'https://example.org' }))
  await assert.rejects(alerts.addAlertTarget(AlertTarget.fromPartial({ format: 'slack' })), {
    code: 'bad-alert-target',
  })
  const active = async (): Promise<string[]> => (await alerts.peekAlertSettings()).targets.map(({ format }) => format)
  await store.update((view) => {
    const cluster = view.cluster()!
    view.update('cluster', { ...cluster, backup: { ...cluster.backup!, restores: 1 } })
  })
  assert.deepEqual(await active(), ['slack'])
  await update({ enabled: true, takeOver: true })
  assert.deepEqual(await active(), ['heartbeat', 'slack'])
})

test('a change of the settings does not give an overdue first backup more time', async () => {
  const { clock, item, update } = await database()
  await clock.advance(31 * HOUR_MS)
  await update({ keep: 'last=5' })
  assert.equal((await item('volume-v')).state, 'overdue')
})

test('the retention of volumes does not delete the backups of other images', async () => {
  const { item, save } = await database({ keep: 'last=1' })
  for (const image of ['db:1', 'web:1']) await save('images', { image })
  assert.equal((await item('images')).repository?.backups.length, 2)
})

test('a label with an unknown mount lists the mounts, and an anonymous volume by its path', () => {
  const mounts = [named('v'), { type: MountType.VOLUME, target: '/cache' }]
  const { spec } = service('db', mounts, { 'essaim.backup.exclude': 'typo' })
  assert.throws(() => checkBackupLabels(spec!, true), /no mount "typo"; use v, \/cache/)
})
