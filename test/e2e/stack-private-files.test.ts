/** A web server that publishes the whole project gets none of its private files, and no pointers of Git LFS. */
// Needs: git
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { eventually } from '../kit/cluster.ts'
import { GitScene, type CommitFiles } from '../kit/git.ts'
import { buildPrevious } from '../kit/previous-build.ts'

const PRIVATE = 'stays-on-the-laptop'
const POINTER = `version https://git-lfs.github.com/spec/v1\noid sha256:${'0'.repeat(64)}\nsize 9\n`
const COPY = { build: { dockerfile_inline: 'FROM base:1\nCOPY . /site' } }
const MOUNT = { image: 'base:1', volumes: ['.:/site:ro'] }

let scene: GitScene
before(async () => {
  scene = await GitScene.start('private')
})
after(() => scene[Symbol.asyncDispose]())

function toProject(stack: string, keys: object): CommitFiles {
  const labels = {
    [`traefik.http.routers.${stack}.rule`]: `Host(\`${stack}.test\`)`,
    [`traefik.http.services.${stack}.loadbalancer.server.port`]: 80,
  }
  const deploy = { update_config: { monitor: '1ms' }, labels }
  const web = { command: 'httpd -f -h /site', stop_grace_period: '0s', deploy, secrets: ['token'], ...keys }
  return {
    'compose.yaml': JSON.stringify({ services: { web }, secrets: { token: { file: 'token.txt' } } }),
    '.gitignore': '.env\ntoken.txt\n',
    'index.html': 'welcome',
  }
}

/** Makes a checkout with private files. Returns a function that runs a script in it. */
async function checkOut(stack: string, keys: object, files: CommitFiles = {}) {
  scene.commit(stack, { ...toProject(stack, keys), ...files })
  await scene.run(`git clone -q ${stack}.git ${stack}; cd ${stack}; echo KEY=${PRIVATE} | tee .env >token.txt
    git remote set-url origin https://ann:${PRIVATE}@git.test/${stack}.git`)
  return (script: string): Promise<string> => scene.run(`exec 2>&1 </dev/null; cd ${stack}; ${script}`)
}

async function listPublished(host: string): Promise<readonly string[]> {
  await eventually(host, async () => (await scene.visit(host)) === 'welcome')
  const paths = ['/.env', '/token.txt', '/.git/config']
  const pages = await Promise.all(paths.map((path) => scene.visit(host, path).catch(String)))
  return paths.filter((_path, index) => pages[index]?.includes(PRIVATE))
}

test('COPY . gets an ignored .env only by choice, and never a secret or the credentials of git', async () => {
  const run = await checkOut('copied', COPY)
  await run('echo !.env >.dockerignore; essaim compose up -d')
  assert.deepEqual(await listPublished('copied.test'), ['/.env'])
  const head = await run('essaim cp copied-web-1:/site ../image >/dev/null; git -C ../image rev-parse HEAD')
  assert.equal(head, await run('git rev-parse HEAD'), 'a build can still ask git for its version')

  assert.match(await run('rm .dockerignore; ! essaim compose up -d'), /not in git.*: \.env\n.*\.dockerignore/)
  await run('echo .env >.dockerignore; essaim compose up -d')
  assert.deepEqual(await listPublished('copied.test'), [])
  const plain = 'printf "FROM base:1\\nCOPY . /\\n" | essaim build -q -t plain -f - . >/dev/null'
  assert.match(await run(`${plain}; essaim run --rm plain cat /token.txt /.git/config`), /KEY=stays.*ann:stays/s)
})

test('a read-only mount gets an ignored .env only by choice, which the cluster remembers', async () => {
  const run = await checkOut('mounted', { ...MOUNT, secrets: [{ source: 'token', target: '/site/key.txt' }] })
  await run('mv token.txt key.txt; sed -i s/token.txt/key.txt/ compose.yaml')
  assert.match(await run('! essaim compose up -d'), /\.env; add --untracked \.=skip/)
  assert.deepEqual(await scene.listObjects('mounted'), [])
  await run('essaim compose up -d --untracked .=skip; echo new >page.html; essaim compose up -d')
  assert.deepEqual(await listPublished('mounted.test'), [])
  assert.match(await run('essaim exec mounted_web cat /site/key.txt'), /KEY=/, 'the secret has its mount point')

  await run('essaim compose up -d --untracked .=ship; echo newer >page.html; git add page.html')
  await run('essaim compose up -d --confirm local-files=.')
  assert.deepEqual(await listPublished('mounted.test'), ['/.env'])
})

test('neither a rollback nor the client of 0.7.0 publishes .env again without a question', async () => {
  const run = await checkOut('earlier', MOUNT)
  const oldUp = `${buildPrevious()}/bin/essaim compose up -d`
  await run(`echo notes >untracked.txt; ${oldUp}`)
  assert.deepEqual(await listPublished('earlier.test'), ['/.env', '/token.txt'])
  await run('essaim compose up -d --untracked .=skip --confirm local-files=.')

  for (const command of ['essaim stack rollback earlier', oldUp])
    assert.match(await run(`! ${command}`), /would get env files that are not in git.*: \.env\./, command)
  assert.deepEqual(await listPublished('earlier.test'), [])
})

test("a writable mount gets no secret's file, even with all other untracked files", async () => {
  const run = await checkOut('written', { image: 'base:1', volumes: ['.:/site'] })
  await run('essaim compose up -d --untracked ship')
  assert.deepEqual(await listPublished('written.test'), ['/.env'])
})

test("neither a commit nor its preview publishes a secret's file", async () => {
  scene.commit('pushed', { ...toProject('pushed', COPY), 'token.txt': PRIVATE })
  await scene.run(`essaim stack grant pushed --image base --domain pushed.test
    essaim stack deploy ${scene.flags('pushed')} pushed
    essaim stack update --previews 'preview/*' --preview-domain '*.previews.test' pushed`)
  assert.deepEqual(await listPublished('pushed.test'), [])
  await scene.push('pushed', { 'compose.yaml': toProject('pushed', MOUNT)['compose.yaml']! }, 'preview/mount')
  assert.deepEqual(await listPublished('mount.previews.test'), [])
})

for (const [stack, use, keys, files] of [
  ['lfs-copy', 'a build', COPY, { 'logo.png': POINTER }],
  ['lfs-mount', 'a mount', MOUNT, { 'logo.png': POINTER }],
  ['lfs-secret', 'a secret', { image: 'base:1' }, { 'token.txt': POINTER }],
] as const)
  test(`a checkout is refused if ${use} would get a pointer of Git LFS`, async () => {
    const run = await checkOut(stack, keys, files)
    assert.match(await run('rm .env; git checkout -q .; ! essaim compose up -d'), /run "git lfs pull"/)
    assert.deepEqual(await scene.listObjects(stack), [])
  })
