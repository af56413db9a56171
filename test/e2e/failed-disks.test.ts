/** Disks that hang or stay read-only for minutes, with replicated volumes and on the only node. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { eventually, TestCluster, type TestHost, ROOT } from '../kit/cluster.ts'
import { statusSays } from '../kit/monitoring.ts'
import { protectedVolume, replicated, untilReplicated, volumeWhere } from '../kit/replicated.ts'
import { createService, giveDisk, IMAGE, untilConditions, whileHung } from '../kit/unhealthy-nodes.ts'
import { essaim, runningTask, tasksOf, tryEssaim, type RunningTask } from '../kit/volumes.ts'

/** A minute for the disk, and then the lease. */
const FAILOVER_TIMEOUT_MS = 150_000
/** Serves a file from memory, and keeps writing to its volume. */
const SERVE = 'echo ok >/dev/shm/ok; httpd -p 80 -h /dev/shm; while sleep 0.5; do (echo x >>/data/log) 2>&-; done'

/** Returns a function that asks the task's server from its own machine. */
async function createProbe({ host, container }: RunningTask): Promise<() => Promise<boolean>> {
  const format = '{{range .NetworkSettings.Networks}}{{.IPAddress}}{{end}}'
  const url = `http://${await host.docker('inspect', '-f', format, container)}/ok`
  const responds = (): Promise<boolean> =>
    host.host.run(['curl', '-fsS', '--max-time', '5', url]).then(
      () => true,
      () => false,
    )
  await eventually('the task to respond', responds)
  return responds
}

for (const condition of ['disk-read-only', 'disk-hung'])
  test(`with ${condition}, a volume with a replica fails over, and the owner keeps serving one without`, async () => {
    await using cluster = await TestCluster.start({ name: 'baddisk', hosts: ['m1', 'w1'] })
    const [m1, w1] = cluster.hosts as [TestHost, TestHost]
    const disk = await giveDisk(w1, '4G')
    await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage(IMAGE)])
    await m1.docker('node', 'update', '--availability=pause', 'm1')
    const start = async (name: string, ...options: readonly string[]): Promise<RunningTask> => {
      const mount = `--mount=src=${name},dst=/data,${replicated(...options)}`
      await createService(m1, name, mount, '--no-healthcheck', IMAGE, 'sh', '-c', SERVE)
      return runningTask(cluster, m1, name)
    }
    // The disk fails for longer than `max-lag`.
    const [db, alone] = await Promise.all([
      start('db', 'every=2s', 'wait=20s', 'max-lag=30s'),
      start('alone', 'copies=1'),
    ])
    await w1.docker('exec', db.container, 'sh', '-c', 'echo precious >/data/row')
    await m1.docker('node', 'update', '--availability=active', 'm1')
    await protectedVolume(m1, 'db')
    await untilReplicated(m1, 'db')
    const [dbResponds, aloneResponds] = await Promise.all([createProbe(db), createProbe(alone)])

    const failsOver = async (): Promise<void> => {
      await untilConditions(m1, w1, [condition])
      await statusSays(m1, /^node-condition: Node w1 /)
      await volumeWhere(m1, 'db', ({ Node }) => Node === 'm1', FAILOVER_TIMEOUT_MS)
      assert.equal(await dbResponds(), false, 'both nodes serve')
      const { container } = await runningTask(cluster, m1, 'db')
      assert.equal(await m1.docker('exec', container, 'cat', '/data/row'), 'precious')
      assert.equal(await aloneResponds(), true)
    }
    if (condition === 'disk-hung') {
      await whileHung(disk, failsOver)
      await untilConditions(m1, w1, [])
    } else await disk.fail().then(failsOver)
    assert.equal((await runningTask(cluster, m1, 'alone')).id, alone.id)
  })

test('the owner of a volume keeps serving while its disk is only slow or full', async () => {
  await using cluster = await TestCluster.start({ name: 'slowdisk', hosts: ['m1', 'w1'] })
  const [m1, w1] = cluster.hosts as [TestHost, TestHost]
  const disk = await giveDisk(w1, '4G')
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage(IMAGE)])
  await m1.docker('node', 'update', '--availability=pause', 'm1')
  const mount = `--mount=src=db,dst=/data,${replicated('every=2s', 'wait=20s')}`
  await createService(m1, 'db', mount, '--no-healthcheck', IMAGE, 'sh', '-c', SERVE)
  const db = await runningTask(cluster, m1, 'db')
  await m1.docker('node', 'update', '--availability=active', 'm1')
  await protectedVolume(m1, 'db')
  const responds = await createProbe(db)
  const keepsServing = async (forMs: number): Promise<void> => {
    await delay(forMs)
    assert.equal(await responds(), true)
    assert.equal((await runningTask(cluster, m1, 'db')).id, db.id)
  }

  // Each stall is longer than `wait`, and together they last longer than a minute.
  for (let stalls = 0; stalls < 3; stalls += 1) {
    await whileHung(disk, () => keepsServing(26_000))
    await w1.host.run(['sync', '--file-system', w1.dataRoot, join(w1.dataRoot, 'pool')])
    await delay(1_000)
  }
  for (let fills = 0; fills < 8; fills += 1) await disk.fill().then(() => keepsServing(10_000))
  await untilConditions(m1, w1, ['disk-full'])
  assert.doesNotMatch(w1.log(), /containers are paused/)
})

test('the only node keeps its tasks while its disk hangs, and its status and an alert name the disk', async () => {
  await using cluster = await TestCluster.start({ name: 'onedisk', hosts: ['m1'], flags: ['--alert-delay', '4'] })
  const m1 = cluster.host('m1')
  const disk = await giveDisk(m1, '1G')
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage(IMAGE)])
  await createService(m1, 'site', '--publish=8080:80', IMAGE)
  const { id } = await runningTask(cluster, m1, 'site')
  const callSite = () => cluster.curl(`http://${m1.address}:8080/`, '--fail', '--max-time', '30')
  const logFile = join(m1.host.stateDir, 'receiver.log')
  m1.host.spawn([process.execPath, join(ROOT, 'test/kit/alert-receiver.ts'), m1.address, '8025', '2525'], { logFile })
  await essaim(m1, 'alert', 'add', `http://${m1.address}:8025/hook`)
  await m1.docker('run', '--detach', '--name=job', IMAGE)
  await m1.docker('run', '--detach', '--name=crasher', '--restart=always', IMAGE)
  const readState = (field: string): Promise<string> => m1.docker('inspect', '-f', `{{.State.${field}}}`, 'crasher')

  await whileHung(disk, async () => {
    // Each of these would write on the main thread, before the probe has noticed the hang.
    const changes = ['network create net', 'volume create data', 'rename job other', `run ${IMAGE} true`]
    const refusals = Promise.all(changes.map((command) => m1.tryDocker(...command.split(' '))))
    process.kill(Number(await readState('Pid')), 'SIGKILL')
    await m1.docker('kill', 'job')
    assert.equal(await m1.docker('wait', 'job'), '137')
    for (const { stderr } of await refusals) assert.match(stderr, /this node has a disk that does not respond/)
    await statusSays(m1, /^node-condition: Node m1 has a disk that does not respond/)
    await eventually('the alert', async () => readFileSync(logFile, 'utf8').includes('does not respond'), 100_000)
    await callSite()
    assert.equal(await readState('Status'), 'restarting')
    await m1.docker('stop', 'crasher')
  })
  await untilConditions(m1, m1, [])
  assert.equal(await readState('Status'), 'exited')
  assert.deepEqual(
    (await tasksOf(m1, 'site')).map(({ ID, DesiredState }) => [ID, DesiredState]),
    [[id, 'running']],
  )

  await disk.fail()
  await statusSays(m1, /^node-condition: Node m1 cannot write to its disk/)
  await m1.tryDocker('node', 'update', '--label-add=needs=a-write', 'm1')
  await eventually('the cause', async () =>
    (await tryEssaim(m1, 'volume', 'ls')).stderr.includes('its disk may have failed'),
  )
  assert.match((await tryEssaim(m1, 'volume', 'rm', 'absent')).stderr, /its disk may have failed/)
  assert.equal((await tryEssaim(m1, 'volume', 'rm', '--force', 'absent')).status, 0)
  await callSite()
})
