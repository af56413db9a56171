/** From a repository to a site with previews, on one node. test/long/git.test.ts has the other cases. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { eventually } from '../kit/cluster.ts'
import { GIT_TOKEN, GitScene, siteFiles } from '../kit/git.ts'

const HOST = 'shop.example.org'
const DATABASE = `  db:
    image: base:1
    stop_grace_period: 100ms
    volumes: [data:/data]
    deploy: { update_config: { monitor: 1ms } }
volumes: { data: }
`
let scene: GitScene

before(async () => {
  scene = await GitScene.start('e2git')
})
after(() => scene[Symbol.asyncDispose]())

const statesOf = (commit = ''): readonly (string | undefined)[] =>
  scene.requests.filter(({ url }) => url.endsWith(`/statuses/${commit}`)).map(({ status }) => status?.state)

test('a stack follows a branch with the permissions that were granted to it', async () => {
  const commit = scene.commit('team/shop', siteFiles(HOST, 'one', DATABASE))
  await scene.run('essaim stack grant shop --image base')
  const refused = await scene.users.try('local', `essaim stack deploy ${scene.flags('team/shop', '')} shop`)
  assert.equal(refused.status, 1)
  assert.match(refused.stderr, /may not use the domain .* "essaim stack grant shop --domain shop.example.org"/)
  assert.deepEqual(await scene.problemsOf('shop'), ['git-undeployed'])

  const output = await scene.run(`essaim stack grant shop --domain ${HOST}; essaim stack update --redeploy shop`)
  // The site has no health check and is watched for only 1 ms, so the release may end before it responds.
  const settled = output.replace('the home page of shop_web responds with status 503\n', '')
  assert.match(settled, /shop\.git#main\n.*Release 1 of shop is complete\.\nhttps:\/\/shop\.example\.org$/s)
  await eventually('the site', async () => (await scene.visit(HOST)) === 'one')
  await eventually('the status', async () => statesOf(commit).at(-1) === 'success')
  assert.equal(await scene.run('essaim stack history --format "{{.User}}" shop'), 'git')
  assert(!JSON.stringify(await scene.read('shop')).includes(GIT_TOKEN))
})

test('a commit becomes a release only if it changes the stack', async () => {
  const readme = await scene.push('shop', { 'README.md': 'words' }, 'main', 'team/shop')
  assert.deepEqual([readme.State, readme.Release], ['unchanged', 1])
  const page = await scene.push('shop', { 'site/index.html': 'two' }, 'main', 'team/shop')
  assert.deepEqual([page.State, page.Release, page.Subject], ['complete', 2, 'Change site/index.html'])
  assert.equal(await scene.visit(HOST), 'two')
})

test('a preview sleeps as a whole, wakes with a request, and is removed with its branch', async () => {
  await scene.run(
    `essaim stack update --previews 'preview/*' --preview-domain '*.test.example.org' --preview-sleep 2s shop`,
  )
  const { Stack, URL, Commit, Error } = await scene.push(
    'shop',
    { 'site/index.html': 'new' },
    'preview/login',
    'team/shop',
  )
  assert.deepEqual([Error, Stack, URL], [undefined, 'shop-preview-login', 'https://login.test.example.org'])
  await eventually('the status', async () => statesOf(Commit).at(-1) === 'success')
  assert.equal(scene.requests.findLast(({ status }) => status)?.status?.target_url, URL)

  await scene.until('shop', 'preview/login', ({ State }) => State === 'sleeping')
  await eventually(
    'no container',
    async () => !(await scene.host.docker('ps', '--format', '{{.Names}}')).includes(Stack),
  )
  assert.deepEqual([await scene.visit('login.test.example.org'), await scene.visit(HOST)], ['new', 'two'])
  assert((await scene.listObjects(Stack)).includes(`${Stack}_data`))

  scene.git('team/shop', ['update-ref', '-d', 'refs/heads/preview/login'])
  await scene.callWebhook('shop')
  await eventually('the removal', async () => (await scene.read('shop')).Branches.length === 1, 60_000)
  assert.deepEqual(await scene.listObjects(Stack), [])
  assert((await scene.listObjects('shop_')).includes('shop_data'))
})

test('a stack follows a tag, and a branch cannot take its place', async () => {
  const moveTag = (commit: string): string =>
    scene.git('team/shop', ['-c', 'user.name=a', '-c', 'user.email=a@b', 'tag', '--force', '-m', 'notes', 'v1', commit])
  moveTag(scene.commit('team/shop', { 'site/index.html': 'tagged' }, 'next'))
  const deploy = `essaim stack deploy ${scene.flags('team/shop', '#v1')} shop`
  assert.match(await scene.run(deploy), /#refs\/tags\/v1\n/)
  assert.equal(await scene.visit(HOST), 'tagged')

  for (const branch of ['v1', 'refs/tags/v1']) scene.commit('team/shop', { 'site/index.html': 'forged' }, branch)
  assert.match(await scene.run(deploy), /#refs\/tags\/v1\n/)
  const moved = scene.commit('team/shop', { 'README.md': 'moved' }, 'next')
  moveTag(moved)
  await scene.callWebhook('shop')
  await scene.until('shop', 'refs/tags/v1', ({ Commit, State }) => Commit === moved && State === 'unchanged')
  assert.equal(await scene.visit(HOST), 'tagged')
})
