/** Untracked files in read-only mounts and configs belong to production too, whoever or whatever deploys next. */
// Needs: git
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { findToken } from '../kit/consent.ts'
import { GitScene } from '../kit/git.ts'

const toCompose = (keys: object, more = {}): string => {
  const idle = { image: 'base:1', command: 'sleep 1d', stop_grace_period: '0s' }
  return JSON.stringify({
    services: { web: { ...idle, deploy: { update_config: { monitor: '1ms' } }, ...keys } },
    ...more,
  })
}

let scene: GitScene
before(async () => {
  scene = await GitScene.start('rofiles')
  await scene.run(`essaim api enable; essaim user add bob --role deployer --stack shop
    essaim stack grant shop --image base; docker context import bob bob.dockercontext`)
})
after(() => scene[Symbol.asyncDispose]())

const asAlice = (script: string): Promise<string> => scene.run(`exec 2>&1; cd alice; ${script}`)
const asBob = (script: string): Promise<string> => scene.users.run('bob', `exec 2>&1; cd bob-clone; ${script}`)
const DEPLOY = 'essaim stack deploy shop'
const OWN_FILES = 'certs/site.key single.key config.key linked.key unused.key'

test('unused secrets and configs stay on the client, and the plan names the files of a read-only directory', async () => {
  const unused = { file: 'unused.key' }
  scene.commit('shop', {
    'compose.yaml': toCompose(
      {
        volumes: ['./certs:/certs:ro', './single.key:/single.key:ro', './data:/data'],
        configs: ['settings'],
        secrets: ['token'],
      },
      { configs: { settings: { file: 'config.key' }, unused }, secrets: { token: { file: 'token' }, unused } },
    ),
    '.gitignore': '*.key',
    token: { link: 'linked.key' },
    'certs/site.crt': '1',
    'certs/old.crt': '1',
  })
  await scene.run('git clone -q shop.git alice; git clone -q shop.git bob-clone')
  await asAlice(`mkdir data; printf alice | tee ${OWN_FILES} data/signing.key; ${DEPLOY} --untracked ship`)
  assert.deepEqual(await scene.listObjects('shop_unused'), [])
  const plan = await asAlice('echo 2 >certs/site.crt; git rm -q certs/old.crt; essaim stack diff --untracked ship shop')
  assert.match(plan, /\+ files in \.\/certs: site\.crt\n +- files in \.\/certs: old\.crt/)
  assert.doesNotMatch(plan, /--confirm|Source/)
})

test("a deployer's own files replace production's only with consent, and so does a rollback", async () => {
  const consents = ['files=./certs', 'files=./single.key', 'config=shop_settings', 'secret=shop_token']
  const flags = consents.map((each) => `--confirm local-${each}`)
  const refusal = await asBob(`printf bob | tee ${OWN_FILES}; ! ${DEPLOY}`)
  for (const flag of flags) assert.ok(refusal.includes(flag), refusal)
  await asBob(`${DEPLOY} ${flags.join(' ')}`)
  assert.equal(await asBob('essaim exec shop_web cat /certs/site.key /single.key /settings'), 'bobbobbob')
  assert.equal(await asBob('essaim exec shop_web cat /data/signing.key'), 'alice')
  await assert.rejects(asBob('essaim stack rollback shop'), /does not track: site\.key/)
  await assert.rejects(asBob(`rm certs/site.key; ${DEPLOY} ${flags.join(' ')}`), /would lose all .*site\.key/)
})

test('a release asks about a key that its listing has no room for, and about a directory that becomes writable', async () => {
  const deploy = 'essaim stack deploy large'
  const inProject = (script: string) => scene.run(`exec 2>&1; mkdir -p large/www; cd large; ${script}`)
  const compose = toCompose({ volumes: ['./www:/www:ro'], scale: 0 })
  await inProject(`echo '${compose}' >compose.yaml; git init -q; echo 1 >www/page; git add -A
    touch $(seq -f www/%0200g 300); echo 1 >www/z.key; ${deploy}`)
  await inProject(`echo 2 >www/page; ${deploy}`)
  assert.match(await inProject(`echo 2 >www/z.key; ! ${deploy}`), /replaces \.\/www, so production may lose/)
  const writable = `git clean -qf; sed -i s/:ro// compose.yaml; ! ${deploy}`
  assert.match(await inProject(writable), /replaces \.\/www, so production may lose/)
})

test('the releases of a large directory share its unchanged files, and a rollback restores a deleted one', async () => {
  const inProject = (script: string) => scene.run(`exec 2>&1; mkdir -p layers/www; cd layers; ${script}`)
  const deploy = (change: string) => inProject(`${change}; git add -A; essaim stack deploy layers`)
  const readPages = () => inProject(`essaim exec layers_web sh -c 'cat /www/*.html; wc -c </www/large'`)
  const compose = toCompose({ volumes: ['./www:/www:ro'] })
  await deploy(
    `echo '${compose}' >compose.yaml; git init -q; head -c 5000000 /dev/urandom >www/large; printf a >www/a.html`,
  )
  await deploy('printf A >www/a.html; printf B >www/b.html')
  assert.equal(await readPages(), 'AB5000000')
  const listBases = `essaim image ls -q 'build.invalid/layers/*' | xargs essaim image inspect -f '{{index .RootFS.Layers 0}}'`
  const [first, ...others] = (await inProject(listBases)).split('\n')
  assert.deepEqual(others, [first])

  await deploy('rm www/a.html')
  assert.equal(await readPages(), 'B5000000')
  await inProject('essaim stack rollback layers')
  assert.equal(await readPages(), 'AB5000000')
})

test('a stack that starts to follow its repository keeps or asks about untracked files, and its preview has none', async () => {
  const compose = toCompose({ volumes: ['./certs:/certs:ro', './data:/data'] })
  scene.commit('news', { 'compose.yaml': compose, '.gitignore': '*.key', 'certs/a': '1', 'data/a': '1' })
  await scene.run(`git clone -q news.git; cd news; printf secret | tee certs/site.key data/signing.key
    essaim stack deploy --untracked ship news`)
  const follow = `essaim stack deploy ${scene.flags('news')} news`
  const refusal = await scene.run(
    `essaim stack grant news --image base --domain '*.test.example.org'; ! ${follow} 2>&1`,
  )
  assert.match(refusal, /would lose all .*site\.key/)
  await scene.run(`essaim stack update --redeploy --confirm ${findToken(refusal)} news`)
  const list = (stack: string) => scene.run(`essaim exec ${stack}_web sh -c 'echo /certs/* /data/*'`)
  assert.equal((await scene.push('news', { 'certs/b': '1', 'data/b': '1' })).Error ?? '', '')
  assert.equal(await list('news'), '/certs/a /certs/b /data/a /data/b /data/signing.key')

  await scene.run(`essaim stack update --previews 'feature*' --preview-domain '*.test.example.org' news`)
  const preview = await scene.push('news', { 'certs/b': null }, 'feature')
  assert.equal(preview.Error ?? '', '')
  assert.equal(await list(preview.Stack), '/certs/a /data/a /data/b')
})
