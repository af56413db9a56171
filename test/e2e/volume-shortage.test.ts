/** A preview and then a container fill a small disk. Production keeps its task and its restore point. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { eventually, type TestHost } from '../kit/cluster.ts'
import { GitScene, siteFiles } from '../kit/git.ts'
import { runningTask, taskSays } from '../kit/volumes.ts'

const WITH_DATA = `    volumes: [data:/data]
    depends_on: { migrate: { condition: service_completed_successfully } }
  migrate:
    build: site
    command: busybox touch /data/migrated
    volumes: [data:/data]
    restart: 'no'
volumes: { data: }
`

let scene: GitScene
let production: string

/** Returns a script that leaves 8 % of the disk free. */
const toFilling = (file: string): string =>
  `set -- $(busybox df -Pm /data | busybox tail -n 1); busybox fallocate -l $((($4 - $2 * 8 / 100) * 1048576)) ${file}`

const findContainer = async (service: string) => (await runningTask(scene.cluster, scene.host, service)).container

async function useSmallDisk(host: TestHost): Promise<void> {
  await host.killDaemon('SIGTERM')
  const mount = 'truncate -s 800M "$0.img"; mkfs.ext4 -q -m 0 "$0.img"; mount -o loop "$0.img" "$0"'
  await host.host.run(['sh', '-ec', mount, host.dataRoot])
  await host.startDaemon()
}

async function checkProduction(): Promise<void> {
  assert.equal(await findContainer('shop_web'), production)
  assert.match(await scene.run('essaim volume history shop_data'), /before release 2/)
}

before(async () => {
  scene = await GitScene.start('e2short', ['m1'], { prepare: useSmallDisk })
  scene.commit('shop', siteFiles('shop.example.org', 'one', WITH_DATA))
  await scene.run(
    `essaim stack grant shop --image base --domain shop.example.org; essaim stack deploy ${scene.flags('shop')} shop`,
  )
  await scene.push('shop', { 'site/index.html': 'two' })
  await scene.run("essaim stack update --previews 'try*' --preview-domain '*.test.example.org' shop")
  assert.equal((await scene.push('shop', { 'site/index.html': 'three' }, 'try')).State, 'complete')
  production = await findContainer('shop_web')
})
after(() => scene[Symbol.asyncDispose]())

test('a preview that fills the disk is stopped, and starts again when its files are deleted', async () => {
  await scene.host.docker(
    'exec',
    '--detach',
    await findContainer('shop-preview-try_web'),
    'sh',
    '-c',
    toFilling('/data/large'),
  )
  await taskSays(scene.host, 'shop-preview-try_web', /preview stopped: it has written \d+/)
  await checkProduction()
  await scene.run('essaim stack run shop-preview-try web busybox rm /data/large')
  await findContainer('shop-preview-try_web')
})

test('production is not stopped for space, and the status names its writable layer', async () => {
  await eventually(
    'the first shortage to end',
    async () => !(await scene.run('essaim status || true')).includes('filling up'),
  )
  const preview = await findContainer('shop-preview-try_web')
  await scene.host.docker('exec', production, 'sh', '-c', toFilling('/large'))
  const status = await eventually('the status', () => scene.run('(essaim status || true) | grep "writable layer"'))
  assert.match(status, /within a day to the writable layer of shop_web\.1/)
  assert.doesNotMatch(status, /volume shop_data/)
  await checkProduction()
  assert.equal(await findContainer('shop-preview-try_web'), preview)
})
