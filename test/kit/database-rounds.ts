/** Planned changes to databases under write load. None of them may lose an acknowledged row, with any driver. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { eventually, TestCluster, type TestHost } from './cluster.ts'
import { Database } from './databases.ts'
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

/**
 * Declares a test for each planned change, with both databases on a cluster of its own. Returns a function that gives
 * later tests that cluster.
 *
 * @param options.mount further fields of `--mount`, to choose a driver
 */
export function testPlannedChanges(options: {
  readonly name: string
  readonly rounds: number
  readonly mount?: string
}): () => RoundScene {
  const { name, rounds, mount } = options
  let cluster: TestCluster
  let scene: RoundScene
  before(async () => {
    cluster = await TestCluster.start({ name, hosts: ['m1', 'w1', 'w2'] })
    await cluster.formSwarm(['m1'])
    const manager = cluster.host('m1')
    const settings = { flags: ['--constraint', 'node.role==worker'], ...(mount !== undefined && { mount }) }
    const engines = ['postgres', 'mariadb'] as const
    const databases = await Promise.all(
      engines.map((engine) => Database.create(cluster, manager, { engine, name: engine, ...settings })),
    )
    await Promise.all(databases.map((database) => database.startWriter()))
    scene = { cluster, manager, databases }
  })
  after(() => cluster[Symbol.asyncDispose]())
  for (const [kind, change] of Object.entries(PLANNED_CHANGES))
    test(`PostgreSQL and MariaDB lose no acknowledged row at any ${kind}`, async (context) => {
      await runRounds(scene, change, rounds)
      for (const database of scene.databases)
        context.diagnostic(`${database.name} has all ${(await database.acknowledged()).length} rows`)
    })
  return () => scene
}
