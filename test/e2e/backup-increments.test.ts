/** A backup of a large volume continues the copy of the backup before. A crash spoils neither it nor a point. */
// Needs: restic rclone
import assert from 'node:assert/strict'
import { globSync, mkdtempSync, rmSync, statSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { backupsOf, inTask, shell, tryShell } from '../kit/backup-cluster.ts'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'

const DESCRIBE = `find . -printf '%p %y %m %n %T@\\n' | sort | md5sum; find . -type f | sort | xargs md5sum | md5sum`
/** The files must be older than the margin of a mark, or they would count as changed anyway. */
const FILL = `mkdir many a b; seq 2100 | split -l 1 -a 3 - many/; echo a > a/file; echo b > b/file
  head -c 3000000 /dev/urandom > large; echo old > small; touch -d @5 a/file b/file large small; sleep 3`
const CHANGE_UNSEEN = `printf new 1<> small; printf row 1<> large; touch -d @5 large small
  mv a c; mv b a; mv c b; rm many/aab; ln many/aac twin`
const target = mkdtempSync(join(tmpdir(), 'backup-increments-'))
let cluster: TestCluster
let m1: TestHost

const inVolume = (name: string, script: string): Promise<string> =>
  shell(m1, `cd ${m1.dataRoot}/volumes/${name}/_data`, script)
const listCopies = (): readonly string[] => globSync(join(m1.dataRoot, 'backup/*/many/aaa'))

before(async () => {
  cluster = await TestCluster.start({ name: 'e2inc', hosts: ['m1'] })
  m1 = cluster.host('m1')
  await cluster.formSwarm(['m1'])
  await cluster.importDemoImage('app:1')
  await shell(
    m1,
    `docker service create --detach --name files --no-healthcheck --stop-signal KILL --mount src=files,dst=/data \\
      --entrypoint sleep app:1 1d`,
  )
  await inTask(m1, 'files', 'true')
  await inVolume('files', FILL)
  await backupsOf(m1, 'files')
  await shell(m1, `essaim backup enable --to ${target} --schedule '0 0 1 1 *'`, 'essaim backup now files')
})
after(async () => {
  await cluster[Symbol.asyncDispose]()
  rmSync(target, { recursive: true, force: true })
})

test('another backup copies no unchanged file, and has the changes that keep the size and the time', async () => {
  const [copy = ''] = listCopies()
  const { ctimeMs } = statSync(copy)
  await inVolume('files', CHANGE_UNSEEN)
  const files = await inVolume('files', DESCRIBE)
  await shell(m1, 'essaim backup now files')
  assert.equal(statSync(copy).ctimeMs, ctimeMs)
  await shell(m1, 'essaim backup restore --as restored files')
  assert.equal(await inVolume('restored', DESCRIBE), files)
})

/** Kills essaimd as soon as the command has begun a new directory that matches the pattern, and starts it again. */
async function killDuring(command: string, pattern: string): Promise<void> {
  const list = (): readonly string[] => globSync(join(m1.dataRoot, pattern))
  const earlier = list()
  const ended = tryShell(m1, command)
  while (list().every((path) => earlier.includes(path)))
    assert.equal(await Promise.race([ended, delay(2)]), undefined, `${command} has made no copy`)
  await m1.killDaemon('SIGKILL')
  await ended
  await m1.startDaemon()
}

test('after essaimd was killed during a point and during a backup, earlier and later ones are exact', async () => {
  const createPoint = (): Promise<string> => shell(m1, 'essaim volume point create files 2>/dev/null')
  const earlier = { files: await inVolume('files', DESCRIBE), point: await createPoint() }
  await inVolume('files', 'printf now 1<> small; printf col 1<> large; touch -d @5 large small')
  const files = await inVolume('files', DESCRIBE)
  await killDuring('essaim volume point create files', 'volumes/@points/*/_data/many')
  const point = await eventually('another point', createPoint)
  await killDuring('essaim backup now files', 'backup/*/many')
  await eventually('another backup', () => shell(m1, 'essaim backup now files'))
  await shell(
    m1,
    `essaim volume restore --as of-earlier --point ${earlier.point} files`,
    `essaim volume restore --as of-later --point ${point} files`,
    'essaim backup restore --as of-backup files',
  )
  assert.equal(await inVolume('of-earlier', DESCRIBE), earlier.files)
  for (const name of ['of-later', 'of-backup']) assert.equal(await inVolume(name, DESCRIBE), files)
})

test('the copy for backups is deleted with its volume', async () => {
  assert.equal(listCopies().length, 1)
  await m1.docker('service', 'rm', 'files')
  await eventually('the removal of the volume', () => m1.docker('volume', 'rm', 'files'))
  await eventually('the deletion of the copy', async () => listCopies().length === 0)
})
