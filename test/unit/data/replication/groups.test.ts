import assert from 'node:assert/strict'
import { test } from 'node:test'
import { TaskState, type DeepPartial, type Task, type Volume } from '../../../../proto/gen/objects.ts'
import { createUserFinder, findGroups, toGroup } from '../../../../src/manager/replication/groups.ts'
import { service, storeWith, task, volume, type World } from '../../manager/volumes/world.ts'

async function findObstacle(claims: Record<string, readonly number[]>): Promise<string | undefined> {
  const store = await storeWith({ volumes: [volume('data@a', claims, { driver: { name: 'replicated' } })] })
  return store.view((view) =>
    toGroup(view, ['data@a'], {
      nodes: new Map(),
      voters: [],
      wallMs: 0,
      needs: { findLack: () => '' },
      findUsers: createUserFinder(view),
    }),
  )?.obstacle
}

test('a replicated volume that no service has used, such as the data kept at a failover, does not fail over', async () => {
  assert.equal(await findObstacle({}), 'no service has used it')
})

test('the replicated volume of a removed service still fails over', async () => {
  assert.equal(await findObstacle({ db: [1] }), '')
})

const db = service('db', { sources: ['data', 'log'] })
const replicated = (id: string, group = ''): Volume =>
  volume(id, { db: [1] }, { driver: { name: 'replicated' }, replication: { terms: { group } } })
const using = (volumeIds: readonly string[], more: DeepPartial<Task> = {}, slot = 1): Task =>
  task(db, slot, { nodeId: 'a', volumeIds, ...more })
const PAIR = [replicated('data@a'), replicated('log@a')]
const BOTH = PAIR.map(({ id }) => id)
const ENDED = { id: 'ended', desiredState: TaskState.SHUTDOWN }

const GROUPS: readonly (readonly [string, World, readonly (readonly string[])[]])[] = [
  ['one task uses both', { tasks: [using(BOTH)] }, [BOTH]],
  ['the last task of a slot has used both', { tasks: [using(BOTH, ENDED), task(db, 1)] }, [BOTH]],
  ['only an earlier task has used both', { tasks: [using(BOTH, ENDED), using(['data@a'])] }, [['data@a'], ['log@a']]],
  ['each slot has its own', { tasks: [using(['data@a']), using(['log@a'], {}, 2)] }, [['data@a'], ['log@a']]],
  ['a removed service has used both', { services: [], volumes: BOTH.map((id) => replicated(id, 'data@a')) }, [BOTH]],
]

for (const [when, world, expected] of GROUPS)
  test(`two volumes fail over ${expected.length === 1 ? 'together' : 'separately'} if ${when}`, async () => {
    const store = await storeWith({ services: [db], volumes: PAIR, ...world })
    assert.deepEqual(
      store.view((view) => findGroups(view, 'a', createUserFinder(view))),
      expected,
    )
  })
