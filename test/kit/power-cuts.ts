/**
 * Power cuts under databases on replicated volumes. Each database must start by itself, and lack no more than reported.
 */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { otherHost, testPlannedChanges, type RoundScene } from './database-rounds.ts'
import { rowsAfterGaps, type Database } from './databases.ts'
import { protectedVolume, replicated, volumeWhere } from './replicated.ts'
import { essaim } from './volumes.ts'

export const DATABASE_MOUNT = replicated('every=1s', 'wait=12s')

export interface Loss {
  readonly rows: number
  /** From the acknowledgement of the first lost row to the power cut. */
  readonly lostMs: number
  readonly reportedMs: number
}

/** Cuts the power of the node that runs all databases, and starts it again after the failover. Returns their losses. */
export async function cutPower(scene: RoundScene): Promise<readonly Loss[]> {
  const { cluster, manager, databases } = scene
  const { host } = await databases[0]!.task()
  const successor = await otherHost(scene, databases[0]!)
  for (const database of databases) {
    if ((await database.task()).host !== host) await essaim(manager, 'volume', 'move', database.volume, host.name)
    await protectedVolume(manager, database.volume)
  }
  const lostBefore = await Promise.all(databases.map(async (database) => (await database.missingRows()).length))
  for (const database of databases) await database.moreRows(40)
  const cutAtMs = Date.now()
  await host.host.kill()
  const losses: Loss[] = []
  for (const [index, database] of databases.entries()) {
    const { Replication } = await volumeWhere(manager, database.volume, ({ Node }) => Node === successor.name)
    const reportedMs = (Replication?.LastFailover?.LostSeconds ?? 0) * 1_000
    losses.push({ ...(await measureLoss(database, lostBefore[index]!, cutAtMs)), reportedMs })
  }
  await cluster.startAgain(host)
  return losses
}

async function measureLoss(database: Database, lostBefore: number, cutAtMs: number): Promise<Omit<Loss, 'reportedMs'>> {
  await database.moreRows()
  assert.deepEqual(rowsAfterGaps(await database.stored()), [], `${database.name} has gaps`)
  const lost = (await database.missingRows()).slice(lostBefore)
  return { rows: lost.length, lostMs: Math.max(0, cutAtMs - (lost[0]?.atMs ?? cutAtMs)) }
}

/** Tests planned changes, which lose nothing, and then power cuts. */
export function testReplicatedDatabases(name: string, rounds: number): void {
  const getScene = testPlannedChanges({ name, rounds, mount: DATABASE_MOUNT })
  test('after a power cut, PostgreSQL and MariaDB start by themselves, and lack no more than Essaim reported', async (context) => {
    const scene = getScene()
    for (let round = 1; round <= rounds; round += 1) {
      for (const { rows, lostMs, reportedMs } of await cutPower(scene)) {
        context.diagnostic(`round ${round}: ${rows} rows of ${lostMs} ms are lost; reported: ${reportedMs} ms`)
        assert.ok(lostMs <= reportedMs, `round ${round} has lost ${lostMs} ms, and reported ${reportedMs} ms`)
      }
    }
    const names = await essaim(scene.manager, 'volume', 'ls', '--all-nodes', '--format', '{{.Name}}')
    assert.doesNotMatch(names, /\.lost-.*\.lost-/, 'the data that a failover has kept has failed over too')
    for (const host of scene.cluster.hosts) assert.ok(!host.log().includes('did not find source subvol'), host.name)
  })
}
