/**
 * The pause when a local volume moves: from the end of the old container to the start of the new one.
 *
 * The volume has files of 100 kB of random bytes. The container rewrites 100 of them when it is stopped, so 10 MB
 * change after the last copy that ran beside it. The peer is the time of the whole move: that is the pause of a tool
 * that stops the container before it copies. All hosts share one disk and its CPUs.
 */
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { mkdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { setTimeout as delay } from 'node:timers/promises'
import { TestCluster, eventually, type TestHost } from '../../kit/cluster.ts'
import { runningTask, volumesNamed, type RunningTask } from '../../kit/volumes.ts'
import { row, type Row } from './rows.ts'

const FILE_BYTES = 100_000
const FILES_PER_DIRECTORY = 100
const MOVE_TIMEOUT_MS = 1_800_000
const REWRITE = `for file in /data/0/*; do busybox head -c ${FILE_BYTES} /dev/urandom > $file; done; echo stopped > /data/state`

const dataOf = ({ dataRoot }: TestHost): string => join(dataRoot, 'volumes/files/_data')

async function timeOf({ host, container }: RunningTask, field: 'StartedAt' | 'FinishedAt'): Promise<number> {
  return Date.parse(await host.docker('inspect', '--format', `{{.State.${field}}}`, container))
}

export async function measureLocalMove(files: number): Promise<readonly Row[]> {
  await using cluster = await TestCluster.start({ name: 'bmove', prefix: '198.18.147', hosts: ['m1', 'w1'] })
  const manager = cluster.host('m1')
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('essaim/demo:1')])
  await manager.docker(
    ...['service', 'create', '--detach', '--no-resolve-image', '--name=files', '--mount=source=files,target=/data'],
    ...[
      '--stop-grace-period=60s',
      `--entrypoint=sh -c 'stop() { ${REWRITE}; exit; }; trap stop TERM; sleep 9999 & wait'`,
      'essaim/demo:1',
    ],
  )
  const before = await runningTask(cluster, manager, 'files')
  for (let at = 0; at < files; at += 1) {
    const directory = join(dataOf(before.host), String(Math.floor(at / FILES_PER_DIRECTORY)))
    if (at % FILES_PER_DIRECTORY === 0) mkdirSync(directory)
    writeFileSync(join(directory, String(at)), randomBytes(FILE_BYTES))
  }
  await before.host.host.run(['sync', '--file-system', dataOf(before.host)])
  const target = cluster.host(before.host === manager ? 'w1' : 'm1')
  const startedMs = Date.now()
  assert.equal((await manager.api('POST', `/swarm/volumes/files/move?node=${target.name}`)).status, 200)
  const hasEnded = async (): Promise<boolean> => {
    await delay(1_000)
    return (await volumesNamed(manager, 'files'))[0]?.Operation === null
  }
  await eventually('the move', hasEnded, MOVE_TIMEOUT_MS)
  const after = await runningTask(cluster, manager, 'files')
  assert.equal(after.host, target)
  assert.equal(readFileSync(join(dataOf(target), 'state'), 'utf8'), 'stopped\n')
  const resumedMs = await timeOf(after, 'StartedAt')
  const name = `pause when a local volume moves (${(files * FILE_BYTES) / 1e9} GB, ${files} files, 10 MB changed)`
  return [row(name, (resumedMs - (await timeOf(before, 'FinishedAt'))) / 1_000, 's', (resumedMs - startedMs) / 1_000)]
}
