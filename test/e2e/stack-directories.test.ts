/** Writable directories of a project become volumes with its files, and those of a host tie a service to their node. */
import assert from 'node:assert/strict'
import { existsSync, mkdirSync, statSync, symlinkSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { withConsent } from '../kit/consent.ts'
import { GitScene } from '../kit/git.ts'
import { BuiltProject, clientOf } from '../kit/release-builds.ts'

const QUICK = 'image: "base:1", stop_grace_period: 0s, deploy: { update_config: { monitor: 1ms } }'
const IDLE = `${QUICK}, command: sleep 1d`

let scene: GitScene
before(async () => {
  scene = await GitScene.start('stackdirs', ['m1'], { workers: ['w1'] })
  await scene.run('essaim node update --availability pause w1')
})
after(() => scene[Symbol.asyncDispose]())

/** Writes the files, and runs a command in the project's directory. */
function inProject(stack: string, files: Readonly<Record<string, string>>, command: string): Promise<string> {
  const { directory } = new BuiltProject(stack, scene.users.directory, clientOf(scene.host)).write(files)
  return scene.run(`cd ${directory}; { ${command}; } 2>&1`)
}

const inTask = (service: string, script: string): Promise<string> =>
  scene.run(`essaim exec ${service} sh -c '${script}'`)

const DEPLOY = 'essaim stack deploy shop'
const readConfig = (): Promise<string> => inTask('shop_web', 'cd /etc/app; echo $(grep -r "" * | sort)')

test('releases and rollbacks write what has changed in the project, and ask if a task has changed it too', async () => {
  const files = {
    'compose.yaml': `services: { web: { ${IDLE}, user: "1000", volumes: [./config:/etc/app] } }`,
    'config/a': '1',
    'config/b': '1',
    'config/old/c': '1',
  }
  assert.match(await inProject('shop', files, `git init -q; git add -A; ${DEPLOY}`), /:ro avoids/)
  await inTask('shop_web', 'cd /etc/app; echo task >b; echo task >old/upload')
  assert.match(await inProject('shop', {}, DEPLOY), /Nothing to change/)
  await inProject('shop', { 'config/a': '2' }, `rm -r config/old; ${DEPLOY}`)
  assert.equal(await readConfig(), 'a:2 b:task old/upload:task')

  await scene.run('essaim stack rollback shop')
  assert.equal(await readConfig(), 'a:1 b:task old/c:1 old/upload:task')
  await assert.rejects(inProject('shop', { 'config/b': '3' }, DEPLOY), /production has its own .* changes too: b\./)
  await inProject('shop', {}, withConsent(DEPLOY))
  assert.equal(
    await scene.run(`essaim exec --user 0 shop_web sh -c 'cat /etc/app/b /etc/app/.essaim/replaced-*/b'`),
    '3task',
  )

  await inTask('shop_web', 'echo task >/etc/app/a')
  await assert.rejects(scene.run('essaim stack rollback shop 1'), /changes too: a\./)
})

test('after a move, the volume still knows which files it has got', async () => {
  await scene.run('essaim node update --availability active w1; essaim volume move shop_dir-config w1')
  await inProject('shop', { 'config/b': '4' }, DEPLOY)
  assert.equal(await readConfig(), 'a:task b:4 old/upload:task')
})

test('a restored volume gets the files of the running release, and keeps those that tasks had then', async () => {
  await inTask('shop_web', 'rm /etc/app/old/upload')
  await scene.run('essaim volume restore --yes --at 1s shop_dir-config')
  assert.equal(await readConfig(), 'a:task b:4 old/upload:task')
})

test('a checkout that lacks the directory does not delete its files without a question', async () => {
  assert.match(
    await inProject('shop', {}, 'rm -r config; essaim stack diff shop'),
    /deleted from .*: a, b\n.*--confirm/,
  )
})

test('local data is copied once, belongs to the user of the task, and the answer is stored', async () => {
  const files = {
    'compose.yaml': `services:
  web: { ${IDLE}, user: "1000", volumes: [./data:/data, ~/cache:/cache] }
  mail: { ${IDLE}, user: "8", volumes: [./data/mail/new:/mail] }`,
    'data/app.sqlite': 'laptop',
  }
  const deploy = 'essaim stack deploy blog'
  await assert.rejects(inProject('blog', files, deploy), /not in git, such as app\.sqlite; add --untracked/)
  await inProject('blog', {}, `echo copy | script -qec '${deploy}' /dev/null`)
  await inTask('blog_mail', 'echo letter >/mail/1')
  await inTask('blog_web', 'echo -production >>/data/app.sqlite; touch /cache/a')
  assert.match(
    await inProject('blog', { 'data/app.sqlite': 'later' }, `${deploy} --untracked data=copy`),
    /\.\/data were copied only once.*Nothing to change/s,
  )
  await inProject('blog', {}, `essaim stack rm --detach=false blog; ${deploy}`)
  assert.equal(await inTask('blog_web', 'echo $(cat /data/app.sqlite /data/mail/new/1)'), 'laptop-production letter')
})

test('a commit writes its files with the permissions of a deployer, and a preview has its own', async () => {
  const files = {
    'compose.yaml': `services: { web: { ${IDLE}, volumes: [$PWD/conf:/conf] } }`,
    'conf/a': '1',
  }
  scene.commit('news', files)
  await scene.run(`essaim stack grant news --image base; essaim stack deploy ${scene.flags('news')} news`)
  await inTask('news_web', 'echo -task >/conf/b')
  await scene.push('news', { 'conf/a': '2' })
  assert.equal(await inTask('news_web', 'cat /conf/a /conf/b'), '2-task')

  await scene.run(`essaim stack update --previews 'preview/*' --preview-domain '*.example.org' news`)
  const { Stack } = await scene.push('news', { 'conf/a': '3' }, 'preview/draft')
  assert.equal(await inTask(`${Stack}_web`, 'cat /conf/*'), '3')
})

test('a writable mount of a single file is refused, and a task that writes to a read-only one is told why', async () => {
  const files = {
    'compose.yaml': `services: { web: { ${QUICK}, command: "sh -c 'echo >/app.conf'", volumes: [./app.conf:/app.conf] } }`,
    'app.conf': 'a',
  }
  await assert.rejects(inProject('wiki', files, 'essaim stack deploy wiki'), /cannot keep changes of a single file/)
  const deploy = inProject(
    'wiki',
    files,
    'sed -i "s/1ms/5s/; s/conf]/conf:ro]/" compose.yaml; essaim stack deploy wiki',
  )
  await assert.rejects(deploy, /tried to change a file that comes with the release/)
})

test("only an admin's release creates a host directory, on one node, and through no link", async () => {
  const disk = join(scene.users.directory, 'disk')
  mkdirSync(disk)
  symlinkSync(disk, `${disk}-link`)
  // The hosts of a test share their files.
  await scene.cluster.host('w1').host.run(['mount', '-t', 'tmpfs', 'none', disk])
  const toFiles = (path: string, constraint = 'node.role==manager') => ({
    'compose.yaml': `services: { web: { image: "base:1", command: sleep 1d, stop_grace_period: 0s, user: "1000", volumes: ["${path}:/data"],
      deploy: { update_config: { monitor: 1ms }, placement: { constraints: [${constraint}] } } } }`,
  })
  scene.commit('photos', toFiles(`${disk}/a/b`))
  const fromGit = `essaim stack grant photos --image base --host-folder ${disk}/a/b; essaim stack deploy ${scene.flags('photos')} photos`
  await assert.rejects(scene.run(fromGit), /only an admin's release creates a host directory/)

  const deploy = 'essaim stack deploy files'
  await assert.rejects(inProject('files', toFiles(`${disk}-link/a`), deploy), /disk-link is a link/)
  assert.match(
    await inProject('files', toFiles(`${disk}/a/b`), 'essaim stack diff files'),
    /stays on the node m1, because of \S+\/a\/b/,
  )
  assert.equal(existsSync(`${disk}/a`), false)
  assert.match(await inProject('files', {}, deploy), /files_web stays on the node m1/)
  await inTask('files_web', 'touch /data/upload')
  assert.deepEqual([statSync(`${disk}/a`).uid, statSync(`${disk}/a/b/upload`).uid], [0, 1000])
  assert.match(await inProject('files', toFiles(`${disk}/a/b`, ''), deploy), /-> \["node\.id == \w+"\]/)

  await inProject('applied', toFiles(`${disk}/\${ALBUM:-c}`, ''), 'essaim stack deploy applied')
  await inProject('applied', {}, 'essaim stack env set --apply applied ALBUM=d')
  await inTask('applied_web', 'touch /data/upload')
})
