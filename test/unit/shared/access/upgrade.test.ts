/** A restored backup of version 0.3, in which users had grants of their own. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { ControlService } from '../../../../proto/gen/control.ts'
import { GitSource, Secret, StackVariables, StoredUser } from '../../../../proto/gen/objects.ts'
import { ProblemsRequest, type ProblemList } from '../../../../proto/gen/status.ts'
import { moveGrantsToStacks } from '../../../../src/manager/access/stack-accounts.ts'
import type { WriteView } from '../../../../src/manager/store/index.ts'
import { findAccount, isDelegated } from '../../../../src/shared/access/index.ts'
import { DELEGATION_LEVEL } from '../../../../src/shared/base/feature-level.ts'
import { STACK_LABEL } from '../../../../src/shared/base/stack-labels.ts'
import { startCluster } from '../../manager/control/cluster.ts'
import { grant, Team, toGrants, type Lists } from './team.ts'

const setLevel = (view: WriteView, featureLevel: number): void =>
  view.update('cluster', { ...view.cluster()!, featureLevel })

function addOldUser(view: WriteView, name: string, lists: Lists, limits = {}): void {
  const spec = { annotations: { name }, role: 'deployer', grants: toGrants({ Stacks: ['shop'], ...lists }), ...limits }
  view.create('user', StoredUser.create({ id: name, spec }))
}

/** Calls `check` after the conversion of the store. */
async function checkUpgrade(prepare: (view: WriteView) => void, check: (view: WriteView) => void): Promise<void> {
  const cluster = await startCluster()
  try {
    await cluster.store.update((view) => {
      setLevel(view, DELEGATION_LEVEL - 1)
      prepare(view)
      moveGrantsToStacks(view)
      check(view)
      assert.ok([...view.list('user')].every(({ id, spec }) => id.startsWith('stack:') || !spec?.grants['Ports']))
    })
  } finally {
    await cluster.stop()
  }
}

test('a stack gets the grants that all its deployers had, and the lowest limits, but nothing that amounts to root', () =>
  checkUpgrade(
    (view) => {
      const HostFolders = ['/srv/shop', '/var/run/docker.sock']
      addOldUser(view, 'ann', { Stacks: ['shop', 'blog'], Ports: ['80', '81'], HostFolders }, { memoryBytes: 2 ** 30 })
      addOldUser(view, 'ben', { Ports: ['81'], HostFolders }, { workersOnly: true })
    },
    (view) => {
      const { grants, memoryBytes, workersOnly } = findAccount(view, 'shop').spec!
      assert.deepEqual({ ...grants }, toGrants({ Stacks: ['shop'], Ports: ['81'], HostFolders: ['/srv/shop'] }))
      assert.deepEqual([memoryBytes, workersOnly], [2 ** 29, true])
      assert.deepEqual(findAccount(view, 'blog').spec?.grants['Ports']?.values, ['80', '81'])
    },
  ))

test("those who push to a repository do not get the grants of the stack's deployers", () =>
  checkUpgrade(
    (view) => {
      addOldUser(view, 'ann', { Ports: ['80'] })
      view.create('gitSource', GitSource.create({ id: 'shop', url: 'https://git.example.org/shop' }))
    },
    (view) => assert.equal(findAccount(view, 'shop').spec?.grants['Ports'], undefined),
  ))

test('a stack is delegated if a deployer who is gone has written to it', () =>
  checkUpgrade(
    (view) => {
      view.create('stackVariables', StackVariables.create({ id: 'shop', values: { A: '' }, changedByDeployers: ['A'] }))
      view.create('stackVariables', StackVariables.create({ id: 'bank', values: { A: '' } }))
    },
    (view) => assert.deepEqual([isDelegated(view, 'shop'), isDelegated(view, 'bank')], [true, false]),
  ))

test('a stack that exceeds its grants keeps running, and only admins change it until one has decided', async () => {
  const team = await Team.start()
  const { scene } = team
  const listProblems = async () => {
    const { problems } = await scene.ask<ProblemList>(ControlService.getProblems, ProblemsRequest.create())
    return JSON.stringify(problems.filter(({ kind }) => kind === 'exceeds-grants'))
  }
  await scene.deploy({ services: { web: { port: 8080 }, agent: { directory: '/etc' } } })
  const starts = scene.starts.length
  await scene.write((view) => {
    addOldUser(view, 'ann', {})
    moveGrantsToStacks(view)
  })
  await scene.run(60_000)
  assert.equal(scene.starts.length, starts)
  assert.match(await listProblems(), /shop_agent/)
  await assert.rejects(team.setVariables('ann', { A: '1' }), /an admin must decide/)
  await assert.rejects(
    team.as('ann', () => scene.remove('shop_agent')),
    /an admin must decide/,
  )
  await assert.rejects(scene.plan({ services: { agent: { directory: '/etc', image: 'app:2' } } }), /admin-only stack/)

  await scene.remove('shop_agent')
  await scene.run(10_000)
  assert.match(await listProblems(), /essaim stack grant shop --port 8080/)
  await grant(scene, { Ports: ['8080'] })
  assert.equal(await listProblems(), '[]')
  await team.as('ann', () => scene.deploy({ services: { web: { port: 8080, image: 'app:2' } } }))
})

test('a secret that a removed deployer has written delegates its stack, and no other', () =>
  checkUpgrade(
    (view) => {
      const annotations = { name: 'shop_key', labels: { [STACK_LABEL]: 'shop' } }
      view.create('secret', Secret.create({ id: 'key', author: 'gone', spec: { annotations } }))
    },
    (view) => assert.deepEqual([isDelegated(view, 'shop'), isDelegated(view, 'blog')], [true, false]),
  ))
