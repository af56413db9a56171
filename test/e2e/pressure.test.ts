/**
 * Overloaded hosts are not treated as failed: no node is declared down, no election happens, and no task is replaced.
 */
// Runs alone: a node must get the CPU in time to react to the use of memory.
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { test } from 'node:test'
import { TestCluster, runCommand, type TestHost } from '../kit/cluster.ts'
import { leaderAmong, logLines, managerLogFile, managerState } from '../kit/manager-state.ts'
import { settledTasks } from '../kit/service-tasks.ts'

const IMAGE = 'pressure:1'
const BALLAST = 'ballast:1'
/** A minute in CI; ESSAIM_TEST_PRESSURE_S=600 makes it ten. */
const PRESSURE_S = Number(process.env['ESSAIM_TEST_PRESSURE_S'] ?? 60)
/** Far more load than two cores can serve for four hosts. */
const HOGS_PER_HOST = 2
/** Memory that each host repeatedly allocates and frees. */
const MEMORY_MB = 150
const BALLAST_MB = 24
/** The images are loaded one after another. */
const MAX_LOADS_PER_HOST = 200

test(`${PRESSURE_S} s of CPU hogs, memory pressure and image loads: no node is declared down, no election happens`, async (t) => {
  await using cluster = await TestCluster.start({
    name: 'e2press',
    prefix: '198.18.65',
    hosts: ['m1', 'm2', 'm3', 'w1'],
  })
  const managers = ['m1', 'm2', 'm3'].map((name) => cluster.host(name))
  const [first] = managers
  assert.ok(first)
  await cluster.formSwarm(['m1', 'm2', 'm3'])
  await cluster.importDemoImage(IMAGE)
  await first.docker('service', 'create', '--detach', '--name', 'web', '--replicas', '4', '--publish', '8080:80', IMAGE)
  const tasks = await settledTasks(first, 'web', 4)
  const leader = await leaderAmong(managers)
  const { raftTerm } = await managerState(leader)
  const directory = mkdtempSync(join(tmpdir(), 'essaim-pressure-'))
  try {
    const archive = await ballastArchive(first, directory)
    const before = new Map(cluster.hosts.map((host) => [host.name, sessionsOf(host)]))

    const loads = await underPressure(cluster.hosts, archive)

    t.diagnostic(`${loads} image loads`)
    assert.ok(loads > 0)
    for (const manager of managers)
      assert.equal((await managerState(manager)).raftTerm, raftTerm, `${manager.name} saw an election`)
    assert.ok((await managerState(leader)).leader)
    const verdicts = managers.flatMap((manager) =>
      logLines(manager, managerLogFile(manager)).filter(({ msg }) => msg === 'node is down'),
    )
    assert.deepEqual(verdicts, [])
    assert.deepEqual(
      (await settledTasks(first, 'web', 4)).map(({ ID }) => ID),
      tasks.map(({ ID }) => ID),
    )
    assert.equal(await first.docker('node', 'ls', '--format', '{{.Status}}'), 'Ready\nReady\nReady\nReady')
    for (const host of cluster.hosts)
      t.diagnostic(`${host.name}: ${sessionsOf(host) - (before.get(host.name) ?? 0)} sessions more`)
  } finally {
    rmSync(directory, { recursive: true, force: true })
  }
})

/** Returns the number of sessions that the host's agent has had. */
const sessionsOf = (host: TestHost): number =>
  logLines(host).filter(({ msg }) => msg === 'session with a manager opened').length

/** Creates an image with an incompressible layer. */
async function ballastArchive(host: TestHost, directory: string): Promise<string> {
  const root = join(directory, 'ballast')
  const { status, stderr } = await runCommand('sh', [
    '-ec',
    `dd if=/dev/urandom of=${root} bs=1M count=${BALLAST_MB} status=none; tar -C ${directory} -cf ${root}.tar ballast; rm ${root}`,
  ])
  assert.equal(status, 0, stderr)
  await host.docker('image', 'import', `${root}.tar`, BALLAST)
  const archive = join(directory, 'image.tar')
  await host.docker('image', 'save', '--output', archive, BALLAST)
  return archive
}

/** Resolves with the number of images loaded. */
async function underPressure(hosts: readonly TestHost[], archive: string): Promise<number> {
  const endMs = performance.now() + PRESSURE_S * 1_000
  const hogs = hosts.flatMap((host) => [
    ...Array.from({ length: HOGS_PER_HOST }, () =>
      host.host.run(['timeout', String(PRESSURE_S), 'sh', '-c', 'while :; do :; done']),
    ),
    host.host.run([
      'timeout',
      String(PRESSURE_S),
      process.execPath,
      '-e',
      `for (;;) { const held = []; for (let n = 0; n < ${MEMORY_MB}; n += 10) held.push(Buffer.alloc(10 << 20, 1)) }`,
    ]),
  ])
  const loads = hosts.map(async (host) => {
    let count = 0
    while (performance.now() < endMs && count < MAX_LOADS_PER_HOST) {
      await host.docker('image', 'load', '--quiet', '--input', archive)
      await host.docker('image', 'rm', BALLAST)
      count += 1
    }
    return count
  })
  // `timeout` ends each hog with status 124.
  const [counts] = await Promise.all([Promise.all(loads), Promise.allSettled(hogs)])
  return counts.reduce((sum, count) => sum + count, 0)
}
