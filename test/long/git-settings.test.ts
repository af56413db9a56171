/** The flags of a stack that follows a repository, who may use them, and what its previews may take. One node. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { after, before, test } from 'node:test'
import type { ReleaseContent } from '../../src/shared/api-types/releases.ts'
import { htpasswd } from '../integration/runtime/images-fixture.ts'
import { eventually } from '../kit/cluster.ts'
import { findToken } from '../kit/consent.ts'
import { GIT_TOKEN, GitScene, PUBLIC_ADDRESS, siteCompose, siteFiles } from '../kit/git.ts'

const HOST = 'shop.example.org'
let scene: GitScene

before(async () => {
  scene = await GitScene.start('gitflags')
  await scene.run('essaim api enable')
})
after(() => scene[Symbol.asyncDispose]())

/** A service that starts no task, so that its release ends immediately. */
const idle = (service = '', image = 'base:1') => ({
  'compose.yaml': `services:\n  app: { image: "${image}", deploy: { replicas: 0 }, ${service} }\n`,
})

async function errorOf(script: string, user = 'local'): Promise<string> {
  const { status, stdout, stderr } = await scene.users.try(user, script)
  assert.notEqual(status, 0, stdout)
  return stderr
}

test('over HTTPS, a webhook makes one request, and its old path stops working when it is rotated', async () => {
  scene.commit('hook', idle())
  await scene.run(`essaim stack grant hook --image base; essaim stack deploy ${scene.flags('hook')} hook`)
  const old = `http://${scene.host.address}${(await scene.read('hook')).WebhookPath ?? ''}`
  const seen = scene.requests.length
  await scene.run('essaim stack update --rotate-webhook hook')
  assert.notEqual(await scene.cluster.curl(old, '-d', '{}'), 'accepted')
  await scene.callWebhook('hook')
  const polls = () => scene.requests.slice(seen).flatMap(({ url, status }) => (status ? [] : url))
  await eventually('two polls', async () => polls().length >= 2)
  assert.deepEqual([...new Set(polls())], ['/hook.git/git-upload-pack'])
})

test('a repository that has moved is still followed, and a deleted branch changes nothing', async () => {
  scene.commit('public-moved', idle())
  const flags = `--git https://${scene.address}:8443/renamed/public-moved.git#main --git-ca ca.pem`
  await scene.run(`essaim stack grant moved --image base; essaim stack deploy ${flags} moved`)
  assert.equal((await scene.push('moved', idle('user: a'), 'main', 'public-moved')).State, 'complete')
  scene.git('public-moved', ['branch', '-m', 'main', 'trunk'])
  assert.match(await errorOf('essaim stack update --redeploy moved'), /it has no branch main/)
  assert.deepEqual(await scene.listObjects('moved_app'), ['moved_app'])
})

test('with SSH, commit statuses go to the page that --git-web-url names', async () => {
  const { hostKey } = await scene.serveSsh()
  const commit = scene.commit('web', idle('user: web'))
  const flags = `--git-web-url https://${scene.address}:8443/team/web --git-ca ca.pem --git-token-file token`
  await scene.run(`essaim stack grant web --image base
    essaim stack deploy -d --git ${scene.sshUrl('web')} --git-host-key '${hostKey}' ${flags} web`)
  scene.allowKey((await scene.read('web')).DeployKey ?? '')
  await scene.run('essaim stack update --redeploy web')
  const found = await eventually('the status', async () => {
    const request = scene.requests.find(({ url, status }) => url.endsWith(commit) && status?.state === 'success')
    assert(request !== undefined)
    return request
  })
  assert.deepEqual([found.url, found.password], [`/api/v1/repos/team/web/statuses/${commit}`, GIT_TOKEN])
})

test('--git-registry lets releases run private images, and build on them', async () => {
  const registry = '127.0.0.1:5001'
  const { users } = scene
  const settings = `version: 0.1\nstorage: { inmemory: {} }\nhttp: { addr: '${registry}' }\nauth:\n${htpasswd(users)}`
  users.write('registry.yml', settings)
  scene.host.host.spawn(['docker-registry', 'serve', `${users.directory}/registry.yml`], { logFile: '/dev/null' })
  const update = `essaim stack update --git-registry ${registry} --redeploy private`
  assert.match(await errorOf(update), /you have no login/)
  await eventually('the registry', () => scene.run(`docker login -u tester -p secret ${registry}`))
  await scene.run(`docker tag base:1 ${registry}/app:1; docker push ${registry}/app:1; docker rmi ${registry}/app:1
    essaim stack grant private --registry ${registry}`)
  const built = '  built: { build: ., deploy: { replicas: 0 } }'
  const compose = idle('', `${registry}/app:1`)['compose.yaml'] + built
  scene.commit('private', { 'compose.yaml': compose, Dockerfile: `FROM ${registry}/app:1\nENV A=b` })
  assert.match(await errorOf(`essaim stack deploy ${scene.flags('private')} private`), /add --git-registry DOMAIN/)
  assert.match(await scene.run(update), /Registries: +127\.0\.0\.1:5001\n.*is complete/s)
  assert.doesNotMatch(JSON.stringify(await scene.read('private')), /tester|eyJ/)
})

test('--git-admin allows privileges, but not for a preview or together with deployers', async () => {
  scene.commit('agent', idle('privileged: true, command: "${RUN:-true}"'))
  await scene.run('essaim stack grant agent --image base')
  assert.match(await errorOf(`essaim stack deploy ${scene.flags('agent')} agent`), /only an admin-only stack may/)
  await scene.run(`essaim stack update --git-admin --previews 'p*' --preview-domain '*.agent.example.org' agent`)
  assert.equal((await scene.until('agent', 'main', ({ State }) => State === 'complete')).Release, 1)
  assert.match((await scene.push('agent', {}, 'p')).Error ?? '', /no preview may/)
  assert.match(await errorOf('essaim user add mallory --role deployer --stack agent'), /cannot delegate agent/)
})

test('a commit of the branch #12-fix is deployed, although its first reader is killed', async () => {
  const branch = '#12-fix'
  scene.commit('killed', idle(), branch)
  await scene.run(
    `essaim stack grant killed --image base; essaim stack deploy ${scene.flags('killed', `#${branch}`)} killed`,
  )
  const pushed = scene.push('killed', idle('user: a'), branch)
  const isReader = (pid: number): boolean =>
    /^[^\0]*node\0.*git-job/s.test(readFileSync(`/proc/${pid}/cmdline`, 'utf8'))
  process.kill(await eventually('the reader', async () => scene.host.host.pids().find(isReader)), 'SIGKILL')
  const { Commit, Error = '' } = await pushed
  assert.match(Error, /its process was killed/)
  await scene.until('killed', branch, (each) => each.Commit === Commit && each.State === 'complete')
})

test('a commit that needs consent is refused, and --confirm deploys it', async () => {
  await scene.run(`docker tag base:1 postgres:15; docker commit $(docker create base:1) postgres:16
    essaim stack grant db --image postgres`)
  const files = (image: string) => ({
    'compose.yaml': `${idle('volumes: [data:/var/lib/postgresql/data]', image)['compose.yaml']}volumes: { data: }`,
  })
  scene.commit('db', files('postgres:16'))
  await scene.run(`essaim stack deploy ${scene.flags('db')} db`)
  const { State, Error = '' } = await scene.push('db', files('postgres:15'))
  assert.deepEqual([State, Error.includes('the newer postgres:16')], ['refused', true], Error)
  assert.match(await errorOf(`essaim stack update --confirm ${findToken(Error)} db`), /needs --redeploy/)
  assert.match(await scene.run(/"(essaim .*)"/.exec(Error)![1]!), /is complete/)
})

test("a deployer's public repository deploys until that user is removed, and again when an admin names it", async () => {
  await scene.users.add('ana', '--role deployer --stack blog')
  await scene.run('essaim stack grant blog --image base')
  scene.commit('public', idle())
  const deploy = `essaim stack deploy --git https://${PUBLIC_ADDRESS}:8443/public.git#main --git-ca ca.pem blog`
  await scene.users.run('ana', deploy)
  await scene.run('essaim user rm ana')
  assert.match((await scene.push('blog', idle('user: a'), 'main', 'public')).Error ?? '', /may no longer deploy blog/)
  assert.match(await scene.run(deploy), /Release 2 of blog is complete/)
})

test('a preview has a memory limit, and no reservation, schedule or backup', async () => {
  const more = `      resources: { reservations: { memory: 8m } }
  big: { image: "base:1", volumes: [data:/data], deploy: { replicas: 0, resources: { limits: { memory: 100g } } } }
  small: { image: "base:1", deploy: { replicas: 0, resources: { limits: { memory: 32m } } } }
  nightly: { image: "base:1", command: "true", deploy: { mode: replicated-job, labels: { essaim.schedule: "0 3 * * *" } } }
volumes: { data: }`
  scene.commit('shop', siteFiles(HOST, 'one'))
  await scene.run(`essaim stack grant shop --image base --domain ${HOST}; essaim stack deploy ${scene.flags('shop')} shop
    essaim stack update --previews 'preview/*' --preview-domain '*.example.org' --preview-memory 64m shop`)
  const { Stack, State, Release = 0, Error } = await scene.push('shop', siteFiles(HOST, 'a', more), 'preview/a')
  assert.equal(State, 'complete', Error)
  const { Specs } = (await scene.host.api('GET', `/stacks/${Stack}/releases/${Release}/content`)).body as ReleaseContent
  const text = JSON.stringify(Specs)
  assert.deepEqual(text.match(/(?<="MemoryBytes":)\d+/g)?.sort(), [32 << 20, 64 << 20, 64 << 20].map(String))
  assert.doesNotMatch(text, /nightly|essaim\.schedule/)
  assert.match(text, /"VolumeOptions":\{[^}]*"essaim\.backup":"false"/)
  const scoreOf = (name: string) => scene.run(`docker exec $(docker ps -qf name=${name}) cat /proc/1/oom_score_adj`)
  assert.deepEqual([await scoreOf(`${Stack}_web`), (await scoreOf('shop_web')) === '1000'], ['1000', false])
})

test("a broken preview is no problem of the cluster, takes no host of production, and names its stack's grants", async () => {
  const broken = await scene.push('shop', { 'compose.yaml': siteCompose(HOST, '    command: "false"') }, 'preview/b')
  assert.equal(broken.State, 'failed')
  assert.equal((await scene.push('shop', {}, 'preview/shop')).URL, 'https://shop-2.example.org')
  const { Error = '' } = await scene.push('shop', idle('', 'registry.example.org/app'), 'preview/b')
  assert.match(Error, /"essaim stack grant shop --registry registry\.example\.org"/)
  assert.deepEqual([await scene.problemsOf(broken.Stack), await scene.problemsOf('shop')], [[], []])
  assert.match(await errorOf(`essaim stack grant ${broken.Stack} --port 80`), /is a preview/)
  assert.match(await errorOf(`essaim stack env set ${broken.Stack} A=b`), /--previews shop/)
  assert.match(await errorOf(`essaim stack update --disconnect ${broken.Stack}`), /is a preview/)
})

test('a deployer removes a preview, but gives previews no more memory', async () => {
  await scene.users.add('ben', '--role deployer --stack shop')
  assert.match(await errorOf('essaim stack update --preview-memory 2G shop', 'ben'), /may not give previews more/)
  await scene.users.run('ben', 'essaim stack rm shop-preview-b shop-preview-shop-2')
  for (const name of ['preview/b', 'preview/shop']) await scene.until('shop', name, ({ State }) => State === 'expired')
})

test('a pushed branch takes the place of a sleeping preview, and an old branch does not', async () => {
  scene.commit('shop', {}, 'preview2/old')
  await scene.run(`essaim stack update --previews 'preview*' --preview-limit 1 --preview-sleep 1s shop`)
  await scene.until('shop', 'preview2/old', ({ State }) => State === 'waiting')
  await scene.until('shop', 'preview/a', ({ State }) => State === 'sleeping')
  await scene.push('shop', { 'site/index.html': 'new' }, 'preview/new')
  const states = (await scene.read('shop')).Branches.map(({ Name, State }) => `${Name} ${State}`).join()
  assert.match(states, /preview\/a (removing|expired).*preview2\/old waiting/)
  assert.equal(await scene.visit('preview-new.example.org'), 'new')
})
