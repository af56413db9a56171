/** What git does not track belongs to production. Runs the examples of docs/guides/project-files.md. */
// Needs: git
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { ROOT } from '../kit/cluster.ts'
import { withConsent } from '../kit/consent.ts'
import { GitScene } from '../kit/git.ts'
import { BuiltProject, clientOf } from '../kit/release-builds.ts'

const GUIDE = readFileSync(join(ROOT, 'docs/guides/project-files.md'), 'utf8')
const IDLE = [
  'image: base:1',
  'command: sleep 1d',
  'stop_grace_period: 0s',
  'deploy: { update_config: { monitor: 1ms } }',
]
const COMMIT = 'git add -A; git -c user.name=Dev -c user.email=dev@example.org commit -qm Edit'
const FILES = {
  'compose.yaml': /```yaml\n(.*?)```/s.exec(GUIDE)![1]!.replace('image: nginx', IDLE.join('\n    ')),
  '.gitignore': '*.key\napi_key.txt\n',
  'api_key.txt': 'alice',
  'certs/site.crt': 'public',
  'certs/site.key': 'alice',
  'storage/settings.ini': '1',
  'storage/signing.key': 'alice',
}

/** Returns the command of the guide that contains this text. */
function findCommand(text: string): string {
  const line = GUIDE.split('\n').find((each) => each.startsWith('    essaim ') && `${each}\n`.includes(text))
  assert.ok(line, text)
  return line.trim()
}

const DEPLOY = findCommand('up -d\n')

let scene: GitScene
before(async () => {
  scene = await GitScene.start('untracked')
})
after(() => scene[Symbol.asyncDispose]())

const toCheckout = (name: string) => new BuiltProject(name, scene.users.directory, clientOf(scene.host))

/** Writes the files, and runs a command in a checkout. */
function inCheckout(name: string, files: Readonly<Record<string, string>>, command: string): Promise<string> {
  const { directory } = toCheckout(name).write(files)
  return scene.run(`mkdir -p ${directory}; cd ${directory}; { ${command}; } 2>&1`)
}

const inStorage = (script: string, stack = 'shop'): Promise<string> =>
  scene.run(`essaim exec ${stack}_web sh -c 'cd /app/storage; ${script}'`)
const readStorage = (stack?: string): Promise<string> => inStorage('echo $(grep -rH "" * | sort)', stack)

test('the plan names the files that a release writes', async () => {
  await inCheckout('alice', FILES, `git init -q; ${COMMIT}; ${findCommand('=ship')}`)
  const plan = await inCheckout('alice', { 'storage/settings.ini': '2' }, findCommand('diff'))
  assert.equal(plan, /```text\n(.*?)\n```/s.exec(GUIDE)![1])
})

test('a fresh clone asks about the read-only directory, and otherwise changes nothing', async () => {
  const clone = `git clone -q ${toCheckout('alice').directory} .`
  await assert.rejects(inCheckout('bob', {}, `${clone}; ${DEPLOY}`), /\.\/certs .*site\.key/)
  assert.match(
    await inCheckout('bob', { 'certs/site.key': 'alice' }, DEPLOY),
    /keeps .*signing\.key.*Nothing to change/s,
  )
})

test("a colleague's release keeps the key, and its rollback deletes only the tracked file", async () => {
  await inCheckout('bob', { 'storage/example.org.db': 'zone' }, `git add -A; ${DEPLOY}`)
  assert.equal(await readStorage(), 'example.org.db:zone settings.ini:1 signing.key:alice')
  assert.match(await scene.run('essaim stack rollback --dry-run shop'), /- files in \.\/storage: example\.org\.db/)
  await scene.run('essaim stack rollback shop')
  assert.equal(await readStorage(), 'settings.ini:1 signing.key:alice')
})

test('another key or secret needs consent, and a standing consent covers only what it names', async () => {
  const own = { 'storage/signing.key': 'bob', 'api_key.txt': 'bob' }
  await inCheckout('bob', own, 'git rm -qf storage/example.org.db')
  await assert.rejects(inCheckout('bob', {}, `${DEPLOY} --confirm local-files=./storage`), /local-secret=shop_api_key/)
  await assert.rejects(inCheckout('bob', {}, `${DEPLOY} --confirm local-secret=shop_api_key`), /signing\.key/)
  await inCheckout('bob', {}, findCommand('local-files'))
  assert.equal(await inStorage('cat signing.key /run/secrets/api_key'), 'bobbob')
  await assert.rejects(scene.run('essaim stack rollback shop'), /signing\.key/)

  await inStorage('echo rotated >signing.key')
  await assert.rejects(inCheckout('bob', { 'storage/signing.key': 'ci' }, findCommand('local-files')), /has its own/)
})

test('git rm --cached leaves the file, and its edits are named until a flag sends them', async () => {
  const untrack = `rm storage/signing.key; git rm -q --cached storage/settings.ini; ${DEPLOY} --untracked skip`
  assert.match(await inCheckout('bob', { 'storage/settings.ini': '3' }, untrack), /not sent, .*: settings\.ini\./)
  assert.equal(await readStorage(), 'settings.ini:1 signing.key:rotated')
  await scene.run(findCommand('exec').replace(' rm ', ' /bin/busybox rm '))
  await inCheckout('bob', {}, withConsent(`${DEPLOY} --untracked ship`))
  assert.equal(await readStorage(), 'settings.ini:3')
})

test('a deployment stops if git fails, and one without a repository asks', async () => {
  await assert.rejects(inCheckout('bob', { '.git/index': 'corrupt' }, DEPLOY), /git cannot say which files it tracks/)
  await assert.rejects(inCheckout('bob', { '.git/HEAD': 'corrupt' }, DEPLOY), /git cannot say whether it has/)
  await assert.rejects(inCheckout('bob', { 'storage/settings.ini': '4' }, `rm -rf .git; ${DEPLOY}`), /local-files=/)
})

test('a project that has never been in git replaces its files without a question, and a failure undoes that', async () => {
  const deploy = 'essaim stack deploy --untracked ship plain'
  await inCheckout('plain', FILES, deploy)
  await inCheckout('plain', { 'storage/signing.key': 'new', 'api_key.txt': 'new' }, deploy)
  const broken = `sed -i 's/sleep 1d/no-such-program/' compose.yaml; ${deploy}`
  await assert.rejects(inCheckout('plain', { 'storage/signing.key': 'broken' }, broken), /no-such-program/)
  assert.equal(await readStorage('plain'), 'settings.ini:1 signing.key:new')
})

test('a rollback does not delete a copied file that was added to git later', async () => {
  const deploy = 'essaim stack deploy broker'
  await inCheckout('broker', FILES, `git init -q; ${deploy} --untracked copy`)
  await inCheckout('broker', { 'storage/new': '1' }, `git add -A; ${deploy}`)
  await scene.run('essaim stack rollback broker')
  assert.equal(await readStorage('broker'), 'settings.ini:1 signing.key:alice')
})

test('a commit deletes a file, unless it also ignores it', async () => {
  const compose = `services:\n  web:\n    ${[...IDLE, 'volumes: [./storage:/app/storage]'].join('\n    ')}`
  scene.commit('news', { 'compose.yaml': compose, 'storage/a': '1', 'storage/b': '1', 'storage/c': '1' })
  await scene.run(`essaim stack grant news --image base; essaim stack deploy ${scene.flags('news')} news`)
  await scene.push('news', { 'storage/a': null, 'storage/b': null, '.gitignore': '/storage/b' })
  assert.equal(await readStorage('news'), 'b:1 c:1')

  await inStorage('touch /tmp/same-task', 'news')
  assert.equal((await scene.push('news', { '.gitignore': '/storage/b\n*.log' })).Error ?? '', '')
  await inStorage('test -e /tmp/same-task', 'news')
  assert.equal((await scene.push('news', { 'storage/c': null, '.gitignore': '/storage' })).Error ?? '', '')
  assert.equal(await readStorage('news'), 'b:1 c:1')
})
