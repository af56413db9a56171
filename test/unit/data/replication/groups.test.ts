import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createUserFinder, toGroup } from '../../../../src/manager/replication/groups.ts'
import { storeWith, volume } from '../../manager/volumes/world.ts'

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
