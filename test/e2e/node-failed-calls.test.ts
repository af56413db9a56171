/** A failed system call or a corrupt record does no lasting harm (docs/design/failed-calls.md). */
// Needs: restic rclone
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { existsSync, globSync, mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, describe, test } from 'node:test'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { injectAtStartup, injectFaults, NEEDS_INJECTOR, type FaultRule, type Injector } from '../kit/faults/index.ts'
import { essaim, runningTask, tryEssaim, volumesNamed } from '../kit/volumes.ts'

const IMAGE = 'essaim/demo:1'
let cluster: TestCluster
let host: TestHost
/** The container of the service `db`. No fault may replace it. */
let db: string

const always = (match: RegExp): FaultRule => ({ match, error: 'EIO', times: Infinity })
const inspect = (container: string, format: string): Promise<string> => host.docker('inspect', '-f', format, container)
const inject = async (...rules: FaultRule[]): Promise<Injector> => injectFaults([await host.daemonPid()], rules)
const readStatus = async (): Promise<string> => (await tryEssaim(host, 'status')).stdout.replaceAll(/\s+/g, ' ')

async function readWarnings(): Promise<string> {
  const { Warnings } = (await host.api('GET', '/info')).body as { Warnings: string[] | null }
  return Warnings?.join('\n') ?? ''
}

const warns = (pattern: RegExp) =>
  eventually(`the warning ${String(pattern)}`, async () => pattern.test(await readWarnings()))
const heals = () => eventually('no retries', async () => !/quarantined|cannot .* container/.test(await readWarnings()))

async function restartWith(...rules: FaultRule[]): Promise<Injector> {
  await host.killDaemon('SIGKILL')
  const started = host.startDaemon()
  const faults = await injectAtStartup(host.daemon, rules)
  await started
  return faults
}

async function assertDbIsUntouched(): Promise<void> {
  assert.equal(await host.docker('ps', '-aq', '--no-trunc', '--filter', 'name=db.1'), db)
  assert.equal(await host.docker('exec', db, 'cat', '/data/page'), 'paid')
}

async function assertRefused(pattern: RegExp, ...args: string[]): Promise<void> {
  const { status, stderr } = await host.tryDocker(...args)
  assert.notEqual(status, 0)
  assert.match(stderr, pattern)
}

describe('failed system calls', NEEDS_INJECTOR, () => {
  before(async () => {
    cluster = await TestCluster.start({ name: 'e2call', hosts: ['m1'] })
    host = cluster.host('m1')
    await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage(IMAGE)])
    await host.docker(
      ...['service', 'create', '--detach', '--no-resolve-image', '--name', 'db', '--restart-delay', '0s'],
      ...['--stop-grace-period', '1s', '--mount', 'source=data,target=/data', IMAGE],
    )
    db = (await runningTask(cluster, host, 'db', 1)).container
    await host.docker('exec', db, 'sh', '-c', 'echo paid > /data/page')
  })
  after(() => cluster[Symbol.asyncDispose]())

  test('images, layers and volumes whose records cannot be read keep their names, data and containers', async () => {
    await host.docker('volume', 'create', '-o', 'type=tmpfs', '-o', 'device=tmpfs', 'share')
    await using faults = await restartWith(always(/ open .*(image\/records\/\w+|layer|volume)\.json$/))
    for (const subject of ['image \\w+', 'layer \\w+', 'volume data'])
      await warns(new RegExp(`${subject} is quarantined`))
    await eventually('the status', async () => /volume data is quarantined: restore /.test(await readStatus()))
    assert.doesNotMatch(await readStatus(), /is missing/)
    await assertRefused(/quarantined/, 'volume', 'create', 'share')
    await assertRefused(/quarantined/, 'run', '--rm', IMAGE, 'true')
    await host.docker('image', 'prune', '-af')
    await faults.stop()
    await heals()
    await assertRefused(new RegExp(`in use.*(${db}|db)`), 'volume', 'rm', 'data')
    assert.match(await host.docker('run', '--rm', '-v', 'share:/share', IMAGE, 'cat', '/proc/mounts'), /\/share tmpfs/)
    await assertDbIsUntouched()
  })

  test('a task gets no successor while no copy of its record can be read, and other containers start', async () => {
    await using faults = await restartWith(
      always(new RegExp(` open .*${db}/container\\.jsonl$`)),
      always(/ execve .* delete /),
    )
    await warns(/container \w+ is quarantined/)
    await host.docker(
      'service',
      'create',
      '--detach',
      '--no-resolve-image',
      '--name',
      'web',
      '--stop-grace-period',
      '0s',
      IMAGE,
    )
    await runningTask(cluster, host, 'web', 1)
    await host.docker('service', 'rm', 'web')
    await assertRefused(/may be writing to data/, 'run', '--rm', '-v', 'data:/data', IMAGE, 'true')
    await faults.stop()
    await heals()
    await assertDbIsUntouched()
  })

  test('corrupt records are restored from their copies, or quarantined until a user resolves them', async () => {
    const stopped = await host.docker('create', '--name', 'stopped', '-v', '/anonymous', IMAGE)
    const keys = join(host.dataRoot, globSync('swarm/**/raft-keys.json', { cwd: host.dataRoot })[0]!)
    const goodKeys = readFileSync(keys, 'utf8')
    const manager = readFileSync(`/proc/${await host.daemonPid()}/root/run/essaimd/manager.pid`, 'utf8')
    await host.killDaemon('SIGKILL')
    process.kill((JSON.parse(manager) as { pid: number }).pid, 'SIGKILL')
    writeFileSync(keys, '')
    writeFileSync(join(host.dataRoot, 'overlay2/containers/.stray'), '')
    for (const id of [db, stopped]) {
      const file = join(host.dataRoot, 'containers', id, 'container.jsonl')
      writeFileSync(file, readFileSync(file, 'utf8').replaceAll('"status"', '"stbtus"'))
    }
    const share = join(host.dataRoot, 'volumes/share/volume.json')
    writeFileSync(share, '{')
    await host.startDaemon()
    await assertDbIsUntouched()
    await eventually('the manager', async () => (await host.tryDocker('node', 'ls')).status === 0)
    assert.equal(readFileSync(keys, 'utf8'), goodKeys)

    await warns(new RegExp(`docker rm -f ${stopped.slice(0, 12)}`))
    await assertRefused(/already in use/, 'create', '--name', 'stopped', IMAGE)
    assert.doesNotMatch(await host.docker('volume', 'prune', '-f'), /Deleted/)
    await host.docker('rm', '-f', stopped.slice(0, 12))
    assert(!existsSync(join(host.dataRoot, 'overlay2/containers', stopped)))
    await host.docker('run', '--rm', '--name', 'stopped', IMAGE, 'true')

    await warns(/volume share is quarantined/)
    rmSync(share)
    await heals()
    await host.docker('volume', 'create', 'share')
  })

  test('a quarantined container keeps its node from neither reporting nor backing up volumes', async () => {
    const serve = (name: string) =>
      host.docker(
        'service',
        'create',
        '--quiet',
        '--no-resolve-image',
        '--name',
        name,
        '--mount',
        `source=${name},target=/data`,
        IMAGE,
      )
    const stopped = await host.docker('create', IMAGE)
    await host.docker('volume', 'create', 'reserved')
    await host.killDaemon('SIGKILL')
    const file = join(host.dataRoot, 'containers', stopped, 'container.jsonl')
    writeFileSync(file, readFileSync(file, 'utf8').replaceAll('"status"', '"stbtus"'))
    await host.startDaemon()
    await warns(new RegExp(`docker rm -f ${stopped.slice(0, 12)}`))

    // The task of a new volume starts only after the node has reported that volume.
    for (const name of ['reserved', 'fresh']) await serve(name)
    await essaim(host, 'backup', 'enable', '--to', join(host.host.stateDir, 'backups'))
    await essaim(host, 'backup', 'now', 'reserved')

    await essaim(host, 'backup', 'disable')
    await host.docker('rm', '-f', stopped)
    await host.docker('service', 'rm', 'reserved', 'fresh')
    await heals()
  })

  test('bad records of networks and replication keep neither essaimd nor other containers down', async () => {
    await host.docker('network', 'create', 'kept')
    const victim = await host.docker('run', '--detach', '--network=kept', IMAGE)
    const claim = join(host.dataRoot, 'network-plugins/claim')
    writeFileSync(claim, '{')
    for (const name of [`sandboxes/${victim}`, 'cluster-network', 'flows-to-end', 'tunnel-keys', 'unrouted-links'])
      writeFileSync(`/proc/${host.host.pid}/root/run/essaimd/${name}.json`, '{')
    await using faults = await restartWith(
      always(/ open .*(networks\.json|own-address|replication\.json|former-folders.jsonl)$/),
    )
    await warns(/the state of replicated volumes is quarantined/)
    await assertRefused(/is quarantined/, 'volume', 'create', '--driver=replicated', 'new')
    await warns(/the list of former bind mounts is quarantined/)
    await warns(/unrouted-links.json is corrupt/)
    await warns(/an allocation of a network plugin is quarantined/)
    await faults.stop()
    rmSync(claim)
    await heals()
    await eventually('the status', async () => (await readStatus()).includes('has lost its networks'))
    // Its address is free again, so it must not be in use.
    assert.doesNotMatch(await host.docker('exec', victim, 'cat', '/proc/net/dev'), /eth0/)
    await host.docker('run', '--rm', '--network=kept', IMAGE, 'true')
    await host.docker('rm', '--force', victim)
    assert.doesNotMatch(await readWarnings(), /has lost its networks/)
    await assertDbIsUntouched()
  })

  test('a container is thawed after a backup, although the freezer can be neither read nor written for a while', async () => {
    const freezer = `.*${db}/(freezer\\.state|cgroup\\.(freeze|events))$`
    await using faults = await inject({ ...always(new RegExp(` read ${freezer}`)), spreadsTo: new RegExp(freezer) })
    await essaim(host, 'backup', 'enable', '--to', join(host.dataRoot, '../backups'))
    await tryEssaim(host, 'backup', 'now', 'data')
    await warns(/cannot thaw container/)
    await essaim(host, 'backup', 'disable')
    await faults.stop()
    await heals()
    await assertDbIsUntouched()
  })

  test('a task does not fail because the last step of its start has failed once', async () => {
    await using faults = await inject({ match: / open .*\/exec\.fifo$/, error: 'EIO' })
    const flags = ['--detach', '--no-resolve-image', '--restart-condition=none', '--stop-signal=KILL']
    await host.docker('service', 'create', ...flags, '--name=late', IMAGE)
    await runningTask(cluster, host, 'late', 1)
    assert.equal((await faults.stop()).length, 1)
    await host.docker('service', 'rm', 'late')
  })

  test('a volume whose directory has moved does not stay listed because the sync has failed', async () => {
    await host.docker('volume', 'create', 'moved')
    await using faults = await inject(always(/ fsync .*\/volumes$/))
    await eventually('the cluster to know it', async () => (await volumesNamed(host, 'moved'))[0])
    await host.docker('volume', 'rm', 'moved')
    await warns(/cannot sync/)
    await faults.stop()
    await eventually('the sync', async () => !(await readWarnings()).includes('cannot sync'))
    await assertRefused(/no such volume/, 'volume', 'inspect', 'moved')
  })

  test('a container does not start with IPv6 because disabling it has failed', async () => {
    await using _faults = await inject(always(/ open .*\/eth0\/disable_ipv6$/))
    await assertRefused(/disable_ipv6/, 'run', '--rm', IMAGE, 'true')
  })

  test('a build fails if its .dockerignore cannot be read', async () => {
    const context = join(host.dataRoot, '../context')
    mkdirSync(context)
    writeFileSync(join(context, 'Dockerfile'), `FROM ${IMAGE}\nCOPY . /app\n`)
    writeFileSync(join(context, '.dockerignore'), '.env\n')
    writeFileSync(join(context, '.env'), 'PASSWORD=1\n')
    await using faults = await inject(always(/^essaimd read .*\.dockerignore$/))
    await assertRefused(/i\/o error/, 'build', context)
    assert.notDeepEqual(await faults.stop(), [])
  })

  test('a container has not ended while its cgroup cannot be read', async () => {
    const id = await host.docker('run', '-d', '--pid', 'host', IMAGE, 'sh', '-c', 'sleep 999 & echo $!; wait')
    const child = await eventually('its child', async () => Number(await host.docker('logs', id)) || undefined)
    await using faults = await inject(always(new RegExp(` open .*${id}/cgroup\\.procs$`)))
    process.kill(Number(await inspect(id, '{{.State.Pid}}')), 'SIGKILL')
    await warns(/cannot confirm the end of container/)
    assert.equal(await inspect(id, '{{.State.Status}}'), 'running')
    await faults.stop()
    assert.equal(await host.docker('wait', id), '137')
    await eventually('its child to be gone', async () => !existsSync(`/proc/${child}`))
  })

  for (const [what, rule] of Object.entries<FaultRule>({
    'opening the exit file': { match: / open .*\/exits\/\w{64}$/ },
    "returning to the host's namespace": { match: / setns/ },
    'unmounting the root file system': { match: / umount .*\/containers\/\w{64}\/merged$/, times: 2 },
    'unmounting the network namespace': { match: / umount .*\/netns\//, times: 3 },
    'deleting the file of the sandbox': { match: / unlink .*\/sandboxes\/\w+\.json$/ },
    'deleting the record': { match: / unlink .*\/container\.jsonl$/, times: 4 },
  }))
    test(`a container leaves nothing behind if ${what} fails`, async () => {
      const pid = await host.daemonPid()
      const listMounts = (): string => readFileSync(`/proc/${pid}/mounts`, 'utf8')
      const mounts = listMounts()
      const run = ['run', '--rm', '--name', 'once', '-p', '8080:80', IMAGE, 'true']
      await using faults = await inject(rule)
      await host.docker(...run)
      await heals()
      assert.notDeepEqual(await faults.stop(), [])
      assert.equal(listMounts(), mounts)
      await host.docker(...run)
    })

  test("essaimd exits if a thread cannot return to the host's namespace", async () => {
    await using faults = await inject({ match: / setns/, times: Infinity })
    await host.tryDocker('run', '--rm', IMAGE, 'true')
    await faults.ended
    assert.match(host.log(), /cannot return to the host's network namespace/)
    await host.startDaemon()
    await assertDbIsUntouched()
  })

  test('essaimd does not start without user namespaces because their probe could not run', async () => {
    await host.killDaemon('SIGKILL')
    const started = host.startDaemon()
    const exited = once(host.daemon!, 'exit')
    await using faults = await injectAtStartup(host.daemon, [{ match: / open .*\/uid_map$/, error: 'EMFILE' }])
    assert.deepEqual(await Promise.race([exited, started]), [1, null])
    assert.equal((await faults.stop()).length, 1)
    await Promise.all([host.startDaemon(), started])
  })

  test('essaimd exits after a failed startup, although its log can be neither written nor synced', async () => {
    await host.killDaemon('SIGKILL')
    host.spawnDaemon()
    const rules = [/ open .*\/uid_map$/, / (write|fsync) .*essaimd\.log$/].map(always)
    await using _faults = await injectAtStartup(host.daemon, rules)
    await eventually('the exit', async () => host.daemon?.exitCode === 1)
  })
})
