/** The leader's rules for the settings of a repository that several users change. */
import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { Release, StoredUser } from '../../../../proto/gen/objects.ts'
import type { StackGitUpdate } from '../../../../src/shared/api-types/git.ts'
import { FEATURE_LEVEL } from '../../../../src/shared/base/feature-level.ts'
import { seededRandom } from '../../../../src/shared/base/random.ts'
import { selectHeads } from '../../../../src/stacks/git/repository.ts'
import { gitHandlers } from '../../../../src/manager/stacks/git/handlers.ts'
import { recordRelease } from '../../../../src/manager/stacks/git/index.ts'
import { markDelegated, putStackAccount } from '../../../../src/manager/access/stack-accounts.ts'
import { findAccount } from '../../../../src/shared/access/index.ts'
import { call, startCluster } from '../../manager/control/cluster.ts'

const URL = 'https://git.example.org/shop.git#main'

async function startScene(t: TestContext) {
  const cluster = await startCluster()
  t.after(() => cluster.stop())
  const { store } = cluster
  await store.update((view) => {
    view.update('cluster', { ...view.cluster()!, featureLevel: FEATURE_LEVEL })
    const grants = { Stacks: { values: ['shop'] } }
    for (const id of ['ana', 'mallory'])
      view.create('user', StoredUser.create({ id, spec: { annotations: { name: id }, role: 'deployer', grants } }))
  })
  const handlers = gitHandlers({ store, clock: store.clock, random: seededRandom(1) })
  return {
    store,
    handlers,
    source: () => store.view((view) => view.get('gitSource', 'shop'))!,
    /** @param userId '' for an admin */
    change: (userId: string, update: StackGitUpdate) =>
      handlers.updateStackGit(
        { stack: 'shop', json: JSON.stringify(update) },
        userId === '' ? call : { ...call, caller: { kind: 'user', userId, images: [] } },
      ),
  }
}

test("a colleague's token does not go to a page that a deployer has named", async (t) => {
  const { change, source } = await startScene(t)
  await change('', { URL, Token: 'first' })
  await change('mallory', { WebURL: 'https://evil.example/a/b' })
  for (const user of ['', 'ana'])
    for (const update of [{ Token: 'next' }, { URL, Token: 'next' }, { URL, CA: '' }])
      await assert.rejects(change(user, update), /--git-web-url https:\/\/evil\.example/)
  await assert.rejects(change('', { URL }), /--git-web-url/)
  await change('ana', { URL, Redeploy: true })
  await change('mallory', { Token: 'own' })
  await change('', { URL, WebURL: '', Token: 'next' })
  assert.deepEqual([source().webUrl, source().token, source().deployerId], ['', 'next', ''])
})

test("an admin gives nothing to a deployer's repository without naming it", async (t) => {
  const { change, source } = await startScene(t)
  await change('', { URL, Previews: { Pattern: '*', Domain: '*.test.org' } })
  await change('mallory', { URL: 'https://evil.example/shop.git#main' })
  const gifts = [{ Token: 'a' }, { RegistryAuth: { a: 'b' } }, { Previews: { DataFrom: 'bank' } }]
  for (const gift of [...gifts, { WebURL: 'https://git.example.org/shop' }])
    await assert.rejects(change('', gift), /--git https:\/\/evil\.example\/shop\.git#main/)
  await change('', { AdminRights: false, Redeploy: true, Previews: { Limit: 2 } })
  await change('', { URL, Token: 'a' })
  assert.equal(source().token, 'a')
})

test('a preview is found among any number of branches, and no pattern holds up the leader', async (t) => {
  const heads = new Map(Array.from({ length: 6_000 }, (_, at) => [`${'a'.repeat(190)}${at}`, 'old']))
  assert.deepEqual(selectHeads(heads.set('preview/x', 'new'), 'preview/*'), [['preview/x', 'new']])
  assert.throws(() => selectHeads(heads, '*a'.repeat(32)), { code: 'bad-pattern' })
  const { change } = await startScene(t)
  const Previews = { Pattern: '*a'.repeat(33), Domain: '*.test.org' }
  await assert.rejects(change('', { URL, Previews }), /may have 64 characters/)
})

test('the leader refuses a malformed change, and does not quote it', async (t) => {
  const { handlers } = await startScene(t)
  const refusals = {
    'secret-token': 'the body is not JSON',
    null: 'invalid JSON: the body must be an object',
    '{"Files":"a"}': 'invalid JSON: Files must be a list',
    '{"Previews":{"Size":1}}': /^invalid JSON: Previews\.Size is unknown; use Pattern, /,
  }
  for (const [json, message] of Object.entries(refusals))
    await assert.rejects(handlers.updateStackGit({ stack: 'shop', json }, call), { code: 'bad-field', message })
})

test('--git-admin is refused for a stack that has or had deployers', async (t) => {
  const { change, store } = await startScene(t)
  const refusal = { code: 'admin-only', message: /--data-from shop/ }
  await change('', { URL })
  await assert.rejects(change('', { URL, AdminRights: true }), refusal)
  await store.update((view) => {
    for (const id of ['ana', 'mallory']) view.remove('user', id)
  })
  await change('', { AdminRights: true })
  await change('', { AdminRights: false })
  await store.update((view) => markDelegated(view, 'shop'))
  await assert.rejects(change('', { AdminRights: true }), refusal)
})

test('each release checks the deployer who has connected the repository, and the domain that it gave the previews', async (t) => {
  const { change, store, source, handlers } = await startScene(t)
  const grantDomains = (...values: string[]) =>
    store.update((view) => {
      const account = findAccount(view, 'shop')
      const grants = { ...account.spec!.grants, Domains: { values } }
      putStackAccount(view, { ...account, spec: { ...account.spec!, grants } })
    })
  const authorize = (stack: string) => () => {
    const { revision, branches } = source()
    const branch = { ...branches.find((each) => each.stack === stack)!, commit: 'next' }
    store.draft((view) => recordRelease(view, { stack: 'shop', revision, branch }, Release.create(), []))
  }
  await grantDomains('*.test.org')
  await change('mallory', { URL, Previews: { Pattern: '*', Domain: '*.test.org' } })
  const result = { $case: 'listing', value: { branch: 'main', heads: { main: 'next', a: 'next' } } } as const
  await handlers.recordGitResult({ stack: 'shop', revision: source().revision, result, hostKey: '' }, call)
  assert.doesNotThrow(authorize('shop-preview-a'))
  await grantDomains()
  assert.doesNotThrow(authorize('shop'))
  assert.throws(authorize('shop-preview-a'), /may not use the domain/)
  await store.update((view) => view.remove('user', 'mallory'))
  assert.throws(authorize('shop'), /may no longer deploy shop/)
  await change('', { URL, Previews: { Domain: '*.test.org' } })
  assert.doesNotThrow(authorize('shop-preview-a'))
})
