/** Planned changes to databases under write load. None of them may lose an acknowledged row, with any driver. */
import assert from 'node:assert/strict'
import { eventually, type TestCluster, type TestHost } from './cluster.ts'
import type { Database } from './databases.ts'
import { essaim } from './volumes.ts'

export interface RoundScene {
  readonly cluster: TestCluster
  /** Runs the writers, and no database. */
  readonly manager: TestHost
  readonly databases: readonly Database[]
}

export type Change = (scene: RoundScene, database: Database, round: number) => Promise<void>

/** Returns a host that could run the database, and does not. */
export async function otherHost({ cluster, manager }: RoundScene, database: Database): Promise<TestHost> {
  const { host } = await database.task()
  const other = cluster.hosts.find((each) => each !== host && each !== manager)
  assert.ok(other)
  return other
}

export const PLANNED_CHANGES = {
  async drain({ manager }, database) {
    const { host } = await database.task()
    await essaim(manager, 'node', 'drain', host.name)
    assert.notEqual((await database.task()).host, host)
    await manager.docker('node', 'update', '--availability', 'active', host.name)
  },
  async move(scene, database) {
    const target = await otherHost(scene, database)
    await essaim(scene.manager, 'volume', 'move', database.volume, target.name)
    assert.equal((await database.task()).host, target)
  },
  async update({ manager }, database, round) {
    const { id } = await database.task()
    await manager.docker(
      'service',
      'update',
      '--detach',
      '--no-resolve-image',
      '--env-add',
      `ROUND=${round}`,
      database.name,
    )
    await eventually('the new task', async () => (await database.task()).id !== id)
  },
} satisfies Record<string, Change>

/** Applies the change to each database in turn, `rounds` times. After each, all databases must have all their rows. */
export async function runRounds(scene: RoundScene, change: Change, rounds: number): Promise<void> {
  for (let round = 1; round <= rounds; round += 1)
    for (const database of scene.databases) {
      await change(scene, database, round)
      for (const each of scene.databases) {
        await each.moreRows()
        assert.deepEqual(await each.missingRows(), [], `${each.name} in round ${round}`)
      }
    }
}
