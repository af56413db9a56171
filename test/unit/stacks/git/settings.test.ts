/** The leader's rules for the settings of a repository that several users change. */
import assert from 'node:assert/strict'
import { test, type TestContext } from 'node:test'
import { Release, StoredUser, type UserSpec } from '../../../../proto/gen/objects.ts'
import type { StackGitUpdate } from '../../../../src/shared/api-types/git.ts'
import { FEATURE_LEVEL } from '../../../../src/shared/base/feature-level.ts'
import { seededRandom } from '../../../../src/shared/base/random.ts'
import { selectHeads } from '../../../../src/stacks/git/repository.ts'
import { gitHandlers } from '../../../../src/manager/stacks/git/handlers.ts'
import { recordRelease } from '../../../../src/manager/stacks/git/index.ts'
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
  const gifts = [
    { AdminRights: true },
    { Token: 'a' },
    { RegistryAuth: { a: 'b' } },
    { Previews: { DataFrom: 'bank' } },
  ]
  for (const gift of [...gifts, { WebURL: 'https://git.example.org/shop' }])
    await assert.rejects(change('', gift), /--git https:\/\/evil\.example\/shop\.git#main/)
  await change('', { AdminRights: false, Redeploy: true, Previews: { Limit: 2 } })
  await change('', { URL, AdminRights: true })
  assert.equal(source().adminRights, true)
})

test("a deployer's consent does not count after the releases get an admin's permissions", async (t) => {
  const { change, source, handlers } = await startScene(t)
  await change('', { URL })
  const result = { $case: 'listing', value: { branch: 'main', heads: { main: 'a'.repeat(40) } } } as const
  await handlers.recordGitResult({ stack: 'shop', revision: source().revision, result, hostKey: '' }, call)
  await change('mallory', { Redeploy: true, Confirmed: ['a'.repeat(24)] })
  assert.equal(source().branches[0]?.confirmed.length, 1)
  await change('', { AdminRights: true })
  assert.deepEqual(source().branches[0]?.confirmed, [])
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

test("--git-admin gives no permissions to a deployer's branch, files or variables", async (t) => {
  const { change } = await startScene(t)
  await change('', { URL })
  await change('mallory', { URL: URL.replace('main', 'evil'), Files: ['evil.yaml'] })
  await assert.rejects(change('', { AdminRights: true }), /user mallory has chosen .*#evil -c evil\.yaml/)
  await assert.rejects(change('', { AdminRights: true, URL }), /#main -c evil\.yaml/)
  await change('', { URL, Files: [] })
  await change('', { AdminRights: true })
})

test('each release checks the present permissions of the deployer who has connected the repository, or set up its previews', async (t) => {
  const { change, store, source, handlers } = await startScene(t)
  const plain = store.view((view) => view.get('user', 'mallory')!.spec!)
  const setPermissions = (permissions: Partial<UserSpec>) =>
    store.update((view) => view.update('user', { ...view.get('user', 'mallory')!, spec: { ...plain, ...permissions } }))
  const authorize = (stack: string) => () => {
    const { revision, branches } = source()
    const branch = { ...branches.find((each) => each.stack === stack)!, commit: 'next' }
    store.draft((view) => recordRelease(view, { stack: 'shop', revision, branch }, Release.create(), []))
  }
  await setPermissions({ grants: { ...plain.grants, Domains: { values: ['*.test.org'] } } })
  await change('mallory', { URL, Previews: { Pattern: '*', Domain: '*.test.org' } })
  const result = { $case: 'listing', value: { branch: 'main', heads: { main: 'next', a: 'next' } } } as const
  await handlers.recordGitResult({ stack: 'shop', revision: source().revision, result, hostKey: '' }, call)
  assert.doesNotThrow(authorize('shop-preview-a'))
  await setPermissions({})
  assert.doesNotThrow(authorize('shop'))
  assert.throws(authorize('shop-preview-a'), /may not use the domain/)
  for (const limit of [{ workersOnly: true }, { memoryBytes: 1 << 20 }, { tasks: 1 }]) {
    await setPermissions(limit)
    assert.throws(authorize('shop'), /limits are higher than its own/)
  }
  await change('', { URL, Previews: { Domain: '*.test.org' } })
  assert.doesNotThrow(authorize('shop-preview-a'))
})
