/** Stacks that follow a repository: SSH, mistakes, the loss of the leader, and previews with PostgreSQL. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { after, before, test } from 'node:test'
import { loadImages } from '../apps/images.ts'
import { eventually } from '../kit/cluster.ts'
import { databaseFiles, GitScene, siteCompose, siteFiles } from '../kit/git.ts'

const HOST = 'shop.example.org'
let scene: GitScene
let ssh: Awaited<ReturnType<GitScene['serveSsh']>>

before(async () => {
  scene = await GitScene.start('longgit', ['m1', 'm2', 'm3'])
  ssh = await scene.serveSsh()
})
after(() => scene[Symbol.asyncDispose]())

const inDirectory = (files: ReturnType<typeof siteFiles>) =>
  Object.fromEntries(Object.entries(files).map(([path, file]) => [`deploy/${path}`, file]))
const hasProblems = (stack: string, ...kinds: readonly string[]): Promise<unknown> =>
  eventually(`the problems ${kinds.join()}`, async () => (await scene.problemsOf(stack)).join() === kinds.join())
const countReleases = async (stack: string): Promise<number> =>
  ((await scene.host.api('GET', `/stacks/${stack}/releases`)).body as unknown[]).length

/** Returns when the cluster has listed the branches of `shop` after this call. */
async function looksAgain(): Promise<void> {
  const { State } = await scene.push('shop', { 'README.md': String(Math.random()) })
  assert.equal(State, 'unchanged')
}

test('over SSH, a stack gets a deploy key, and pins the key of the server', async () => {
  scene.commit('shop', inDirectory(siteFiles(HOST, 'one')))
  await scene.run(`essaim stack grant shop --image base --domain ${HOST}`)
  const deploy = `essaim stack deploy --git ${scene.sshUrl('shop')} -c deploy/compose.yaml shop`
  const { status, stdout, stderr } = await scene.users.try('local', deploy)
  assert.deepEqual([status, /does not accept the deploy key/.test(stderr)], [1, true], stderr)
  const fingerprint = await scene.run(`echo '${ssh.hostKey}' | ssh-keygen -lf - | cut -d' ' -f2`)
  assert(stdout.includes(fingerprint), stdout)
  await hasProblems('shop', 'git-unreachable')
  scene.allowKey(/^Deploy key: +(.*)$/m.exec(stdout)![1]!)
  await scene.run(deploy)
  await eventually('the site', async () => (await scene.visit(HOST)) === 'one')
})

test('a server with another key changes nothing, until a user pins that key', async () => {
  ssh.server.kill()
  await once(ssh.server, 'exit')
  ssh = await scene.serveSsh()
  scene.commit('shop', { 'deploy/site/index.html': 'two' })
  await scene.callWebhook('shop')
  await eventually('the refusal', async () =>
    /another key than the pinned one/.test((await scene.read('shop')).Error ?? ''),
  )
  assert.equal(await scene.visit(HOST), 'one')
  await scene.run(`essaim stack update --git-host-key '${ssh.hostKey}' shop`)
  await scene.until('shop', 'main', ({ State, Release }) => State === 'complete' && Release === 2)
  await hasProblems('shop')
})

test('a rollback and a change by hand are drift, and stay until the next release', async () => {
  await scene.run('essaim stack rollback shop')
  await looksAgain()
  await hasProblems('shop', 'git-drift')
  assert.equal(await scene.visit(HOST), 'one')
  await scene.run('essaim stack update --redeploy shop')
  await hasProblems('shop')
  await scene.run('docker service scale -d shop_web=2')
  await eventually('the drift', async () => (await scene.read('shop')).Drift.join() === 'shop_web')
  await scene.push('shop', { 'deploy/site/index.html': 'three' })
  await hasProblems('shop')
})

test('a commit that has failed is not tried again, also not by the next leader, which deploys the fix', async () => {
  const broken = await scene.push('shop', { 'deploy/compose.yaml': siteCompose(HOST, '    command: "false"') })
  assert.equal(broken.State, 'failed')
  const releases = await countReleases('shop')
  const m1 = scene.host
  await m1.host.kill()
  scene.host = scene.cluster.host('m2')
  await eventually('a leader', () => scene.read('shop'), 60_000)
  await scene.callWebhook('shop')
  const fixed = await scene.push('shop', { 'deploy/compose.yaml': siteCompose(HOST), 'deploy/site/index.html': 'four' })
  assert.deepEqual([fixed.State, await countReleases('shop')], ['complete', releases + 1], fixed.Error)
  assert.equal(await scene.visit(HOST), 'four')
  await scene.cluster.startAgain(m1)
  await eventually('all nodes', async () => !/Down|Unreachable|Unknown/.test(await m1.docker('node', 'ls')), 60_000)
})

test('previews are limited, and an unused one expires and returns only with a new commit', async () => {
  await scene.run(
    `essaim stack update --previews 'preview/*' --preview-domain '*.test.example.org' --preview-limit 1 shop`,
  )
  await scene.push('shop', { 'deploy/site/index.html': 'a' }, 'preview/a')
  scene.commit('shop', { 'deploy/site/index.html': 'b' }, 'preview/b')
  await scene.callWebhook('shop')
  await scene.until('shop', 'preview/b', ({ State }) => State === 'waiting')
  // Once the first preview sleeps, the waiting branch takes its place.
  await scene.run('essaim stack update --preview-sleep 1s shop')
  await scene.until('shop', 'preview/a', ({ State }) => State === 'expired')
  await scene.until('shop', 'preview/b', ({ State }) => State === 'sleeping')
  await scene.run('essaim stack update --preview-expire 2s shop')
  await scene.until('shop', 'preview/b', ({ State }) => State === 'expired')
  await looksAgain()
  assert.deepEqual(await scene.listObjects('shop-preview'), [])
  await scene.run('essaim stack update --preview-expire 1h shop')
  await scene.push('shop', { 'deploy/site/index.html': 'again' }, 'preview/a')
  assert.equal(await scene.visit('a.test.example.org'), 'again')
})

test('removing a stack disconnects it, and removes its previews', async () => {
  await scene.run('essaim stack rm shop')
  await eventually('the removal', async () => (await scene.listObjects('shop')).length === 0, 60_000)
  assert.equal((await scene.host.api('GET', '/stacks/shop/git')).status, 404)
})

test('a preview starts from a copy of the data, and its first request after a sleep finds PostgreSQL running', async () => {
  const sql = (host: string, query: string): Promise<string> =>
    scene.visit(host, `/cgi-bin/sql?${query.replaceAll(' ', '+')}`)
  await loadImages([scene.cluster.host('m1')], 'postgres')
  scene.commit('bank', databaseFiles('bank.example.org'))
  await scene.run(`essaim stack grant bank --image base --image postgres --domain bank.example.org
    essaim stack env set bank PASSWORD=sesame; essaim stack env set --previews bank PASSWORD=sesame
    essaim stack deploy ${scene.flags('bank')} bank
    essaim stack update --previews '*' --preview-domain '*.test.example.org' --preview-sleep 2s --preview-data-from bank bank`)
  assert.equal(await sql('bank.example.org', 'create table t as select 42'), '')
  const { State, Error } = await scene.push('bank', { 'site/index.html': 'two' }, 'try')
  assert.match(State, /complete|sleeping/, Error)
  await scene.until('bank', 'try', ({ State }) => State === 'sleeping')
  assert.equal(await sql('try.test.example.org', 'delete from t returning *'), '42')
  assert.equal(await sql('bank.example.org', 'table t'), '42')

  await scene.until('bank', 'try', ({ State }) => State === 'sleeping')
  const migrate = `    pre_start: [{ command: [psql, -c, "insert into t values (7)"] }]\n    environment:`
  const files = databaseFiles('bank.example.org')
  const migrated = await scene.push(
    'bank',
    {
      'compose.yaml': (files['compose.yaml'] as string).replace('    environment:', migrate),
      'site/Dockerfile': (files['site/Dockerfile'] as string).replace('ENTRYPOINT', 'ENTRYPOINT []\nCMD'),
    },
    'try',
  )
  assert.match(migrated.State, /complete|sleeping/, migrated.Error)
  assert.equal(await sql('try.test.example.org', 'table t'), '7')
  assert.deepEqual(await scene.problemsOf('bank-preview-try'), [])
})
