/** Runs the commands of docs/guides/backups.md, and checks what the page says about them. */
import assert from 'node:assert/strict'
import {
  existsSync,
  globSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  renameSync,
  rmSync,
  writeFileSync,
} from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { BACKUP_PAGE, backupsOf, failure, inTask, shell } from '../kit/backup-cluster.ts'
import { eventually, runCommand, TestCluster, type TestHost } from '../kit/cluster.ts'
import { historySays } from '../kit/monitoring.ts'

/** Writes each number to one volume and then to the other, in place, so that the files keep their size. */
const COUNTER = `trap exit TERM; n=100000000; while :; do n=$((n+1)); echo $n 1<>/data/count; echo $n 1<>/log/count; usleep 2000; done`
const directory = mkdtempSync(join(tmpdir(), 'backups-'))
const target = join(directory, 'target')
let cluster: TestCluster
let m1: TestHost
let w1: TestHost
let key: string

const page = (heading: string, index?: number): string =>
  (index === undefined ? BACKUP_PAGE.get(heading)! : [BACKUP_PAGE.get(heading)![index]!]).join('\n')
/** Waits for a warning, because `docker info` leaves them out if the manager is slow. Returns all of them. */
const warnings = (expected: RegExp): Promise<string> =>
  eventually(`the warning ${String(expected)}`, async () => {
    const text = await shell(m1, page('Check the backups', 3))
    assert.match(text, expected)
    return text
  })
const inVolume = (volume: string, command: string): Promise<string> =>
  w1.docker('run', '--rm', '--volume', `${volume}:/v`, '--entrypoint', 'sh', 'app:1', '-c', command)

before(async () => {
  cluster = await TestCluster.start({ name: 'e2bak', prefix: '198.18.171', hosts: ['m1', 'w1'] })
  m1 = cluster.host('m1')
  w1 = cluster.host('w1')
  await cluster.formSwarm(['m1'])
  await cluster.importDemoImage('app:1')
  // In this order, because `docker service update` sorts mounts, which would replace the task.
  const mounts = [`type=bind,src=${directory},dst=/host`, 'src=db-data,dst=/data', 'src=db-log,dst=/log'].flatMap(
    (mount) => ['--mount', mount],
  )
  await m1.docker(
    'service',
    'create',
    '--detach',
    '--name',
    'db',
    '--constraint',
    'node.hostname==w1',
    '--no-healthcheck',
    ...mounts,
    '--entrypoint',
    'sh',
    'app:1',
    '-c',
    COUNTER,
  )
  await inTask(w1, 'db', 'echo first > /data/note')
  await backupsOf(m1, 'db-data')
  await backupsOf(m1, 'db-log')
})
after(async () => {
  await cluster[Symbol.asyncDispose]()
  rmSync(directory, { recursive: true, force: true })
})

test('docker info warns of volumes without backups, and bad settings enable nothing', async () => {
  await warnings(/Backups are off for 2 volumes/)
  assert.match(await failure(m1, 'essaim backup now'), /run "essaim backup enable --to URL"/)
  assert.match(await failure(m1, `essaim backup enable --to ${target} --keep 7`), /invalid retention "7"/)
  assert.match(await failure(m1, `essaim backup enable --to ${target} --schedule often`), /invalid schedule "often"/)
  assert.match(
    await failure(m1, 'essaim backup enable --to rest:http://127.0.0.1:1/'),
    /connection refused; check the URL/,
  )
  assert.match(await failure(w1, `essaim backup enable --to ${target}`), /not a swarm manager/)
  assert.equal(existsSync(target), false)
})

test('enabling backups prints the recovery key once, and warns of what is not safe', async () => {
  // No scheduled backup must come between those of the tests.
  key = /ESSAIM-1\S+/.exec(await shell(m1, `essaim backup enable --to ${target} --schedule '@every 24h'`))![0]
  assert.doesNotMatch(await shell(m1, 'essaim backup enable --keep last=50'), /ESSAIM-1/)
  assert.equal(await shell(m1, 'essaim backup key'), key)
  await warnings(/db has data without a backup: the host directory .*\n.*The backup target is on node m1/)
  await m1.docker('service', 'update', '--detach', '--label-add', 'essaim.backup.exclude=/host', 'db')
  assert.doesNotMatch(await warnings(/The backup target is on node m1/), /host directory/)
})

test('a backup has both volumes of a busy task at the same moment, and can be read without Essaim', async () => {
  const container = await w1.docker('ps', '--quiet')
  assert.match(await shell(m1, page('Make a backup now', 1)), /db-data on w1: backed up/)
  assert.equal(await w1.docker('ps', '--quiet', '--filter', 'status=running'), container)
  const data = await backupsOf(m1, 'db-data')
  const log = await backupsOf(m1, 'db-log')
  assert.deepEqual([data.State, data.Backups.length, data.Backups[0]?.Time], ['ok', 1, log.Backups[0]?.Time])
  assert.match(await shell(m1, page('Get single files back')), /db-copy on w1: restored/)
  const byHand = page('Read a backup without Essaim')
    .replaceAll('REPOSITORY', log.Repository)
    .replace('RECOVERY-KEY', key)
  await shell(m1, `cd ${directory}; export RESTIC_CACHE_DIR=cache`, byHand.replace('TARGET', target))
  const ahead =
    Number(await inVolume('db-copy', 'cat /v/count')) -
    Number(readFileSync(`${directory}/restored/volume/count`, 'utf8'))
  assert.ok(ahead === 0 || ahead === 1, `the first volume is ${ahead} ahead of the second`)
  assert.match(await failure(m1, page('Get single files back')), /a volume named db-copy exists/)
  assert.match(await shell(m1, 'essaim backup restore --as far-copy --node m1 db-log'), /far-copy on m1: restored/)
  assert.match(await shell(m1, 'essaim volume ls'), /db-data .* ago/)
})

test('the worker has neither the recovery key nor the address of the target, and keeps no copy', async () => {
  assert.deepEqual(readdirSync(join(w1.dataRoot, 'backup')), [])
  // Without -q, grep fails if the daemon removes a file meanwhile.
  assert.equal((await runCommand('grep', ['-rqF', '-D', 'skip', '-e', 'db-data', w1.dataRoot])).status, 0)
  assert.equal(
    (await runCommand('grep', ['-rlF', '-D', 'skip', '-e', key, '-e', target, w1.dataRoot, w1.logFile])).stdout,
    '',
  )
  assert.doesNotMatch(await shell(m1, 'docker info --format "{{json .}}"; essaim backup ls --format json'), /ESSAIM-1/)
})

test('a restore brings back the chosen backup, and keeps the data that it replaces', async () => {
  await inTask(w1, 'db', 'echo second > /data/note')
  await shell(m1, page('Make a backup now', 0))
  await inTask(w1, 'db', 'echo third > /data/note')
  const [first] = (await shell(m1, 'essaim backup ls db-data --format {{.Time}} 2>/dev/null')).split('\n')
  assert.match(await failure(m1, 'essaim backup restore --at 24h db-data'), /no backup that old/)
  const output = await shell(m1, `essaim backup restore --at ${first!} db-data db-log`)
  assert.equal(await inTask(w1, 'db', 'cat /data/note'), 'first')
  const kept = /db-data\.before-restore-\w+/.exec(output)![0]
  await eventually('the replaced data to become a volume', () => w1.docker('volume', 'inspect', kept))
  assert.equal(await inVolume(kept, 'cat /v/note'), 'third')
})

test('without its target, a backup fails visibly and a restore changes nothing', async () => {
  await eventually(
    'the state to be saved',
    async () => Date.parse((await backupsOf(m1, '(cluster)')).Next!) > Date.now(),
  )
  assert.match(await shell(m1, 'essaim volume history db-log'), / backup /)
  renameSync(target, `${target}.away`)
  assert.match(await failure(m1, 'essaim volume history db-log'), /target cannot be read: .* has no backups of a/)
  assert.match(await failure(m1, 'essaim backup now db-log'), /db-data on w1: failed: .* has no backups of a cluster/)
  await warnings(/The backup of (volume db-log on w1|the cluster's state) has failed/)
  assert.match(await shell(m1, 'essaim volume ls'), /db-log .* failed/)
  await historySays(m1, /^The backup of the volume db-log failed: .* has no backups of a cluster/m)
  assert.match(await failure(m1, page('Restore a volume')), /also write to db-log.*--keep db-log/)
  assert.match(
    await failure(m1, 'essaim backup restore db-data db-log'),
    /nothing was changed: .* does not have this backup/,
  )
  assert.equal(existsSync(target), false)
  assert.equal(await inTask(w1, 'db', 'cat /data/note'), 'first')
  renameSync(`${target}.away`, target)
})

test('the history of a volume names a backup that the target has lost', async () => {
  const id = (await shell(m1, `essaim volume history db-log | awk '/ backup / { print $1; exit }'`)).trim()
  const [snapshot = ''] = globSync(join(target, `*/snapshots/${id}*`))
  renameSync(snapshot, `${target}.snapshot`)
  const output = await failure(m1, 'essaim volume history db-log')
  renameSync(`${target}.snapshot`, snapshot)
  assert.match(output, new RegExp(`the backup target no longer has ${id}$`, 'm'))
})

test('a dump that fails is no backup of any volume of its task, even if its node is killed', async () => {
  const dump = (command: string) =>
    m1.docker(
      'service',
      'update',
      '--detach',
      ...[`dump=${command}`, 'restore=cat', 'dump-volume=db-data'].flatMap((label) => [
        '--label-add',
        `essaim.backup.${label}`,
      ]),
      'db',
    )
  await dump('echo half; echo out of memory >&2; exit 3')
  assert.match(
    await failure(m1, 'essaim backup now'),
    /db-log on w1: failed: the dump command exited with code 3: out of memory/,
  )
  await dump('echo half; touch /tmp/began; sleep 600')
  const killed = failure(m1, 'essaim backup now')
  await inTask(w1, 'db', 'test -e /tmp/began')
  await w1.killDaemon('SIGKILL')
  assert.match(await killed, /db-data on w1: failed/)
  await w1.startDaemon()
  assert.equal(globSync(`${target}/volume-*/snapshots/*`).length, 4)
  await shell(
    m1,
    'docker service update --detach --label-rm essaim.backup.dump --label-rm essaim.backup.restore --label-rm essaim.backup.dump-volume db',
  )
})

test('backups follow the schedule of their service, and those beyond its retention are deleted', async () => {
  const { Backups: earlier, Repository } = await backupsOf(m1, 'db-data')
  await shell(
    m1,
    `docker service update --detach --label-add 'essaim.backup.schedule=@every 1s' --label-add essaim.backup.keep=last=1 db`,
  )
  await eventually('the old snapshots to be deleted', async () =>
    earlier.every(({ ID }) => !existsSync(`${target}/${Repository}/snapshots/${ID}`)),
  )
  await shell(m1, `docker service update --detach --label-add 'essaim.backup.schedule=@every 24h' db`)
  await eventually(
    'the failures to be over',
    async () => !(await warnings(/The backup target is on node m1/)).includes('failed'),
  )
  assert.equal((await backupsOf(m1, 'db-data')).Backups.length, 1)
})

test('a verification finds a changed byte at the target, and docker info reports it', async () => {
  await shell(m1, 'essaim backup disable')
  assert.match(
    await shell(m1, ...[0, 1, 2].map((index) => page('Check the backups', index))),
    /db-data on w1: verified/,
  )
  for (const pack of globSync(`${target}/${(await backupsOf(m1, 'db-log')).Repository}/data/*/*`))
    writeFileSync(pack, readFileSync(pack).fill(0, 20, 24))
  assert.match(await failure(m1, 'essaim backup verify db-log'), /db-log on w1: failed: .*repository contains errors/)
  await shell(m1, 'essaim backup enable')
  await warnings(/The backups of volume db-log on w1 are corrupt/)
})

test('removing the backups of a volume deletes their data', async () => {
  await shell(m1, page('Change the schedule, or exclude data'), 'docker service rm db')
  const { Repository, State } = await backupsOf(m1, 'db-data')
  assert.equal(State, 'unused')
  await shell(m1, 'essaim backup rm --force db-data')
  assert.deepEqual(globSync(`${target}/${Repository}/{snapshots,data/*}/*`), [])
})
