/**
 * Generated edits of a stack with a real PostgreSQL and uploads. An edit is deployed if and only if the services would
 * still find their data, and no row or file is lost either way. `EDITS=100 SEED=7` runs more of them, or other ones.
 */
import assert from 'node:assert/strict'
import { mkdirSync } from 'node:fs'
import { join, relative } from 'node:path'
import { after, before } from 'node:test'
import * as fc from 'fast-check'
import { loadImages } from '../apps/images.ts'
import { inTask } from '../kit/backup-cluster.ts'
import { TestCluster, type TestHost } from '../kit/cluster.ts'
import { DATA, GuardedStack, type GuardedFile } from '../kit/guarded-stack.ts'
import { createScenario } from '../kit/replicated.ts'
import { essaim, runningTask, taskSays, tryEssaim } from '../kit/volumes.ts'

const EDITS = Number(process.env['EDITS'] ?? 12)
const SEED = Number(process.env['SEED'] ?? 1)
const UPLOADS = 'uploads:/uploads'

let cluster: TestCluster
let m1: TestHost
const scenario = createScenario(() => cluster)

before(async () => {
  cluster = await TestCluster.start({ name: 'dbedit', hosts: ['m1', 'w1'] })
  m1 = cluster.host('m1')
  await Promise.all([cluster.formSwarm(['m1']), loadImages(cluster.hosts, 'postgres')])
})
after(() => cluster[Symbol.asyncDispose]())

const directory = fc.constantFrom(DATA, `${DATA}/pg`, '/srv/pg', '/var/lib/postgresql')
const change = fc.oneof(
  directory.map((target) => ({ target })),
  directory.map((pgdata) => ({ pgdata })),
  directory.map((path) => ({ target: path, pgdata: path })),
  directory.map((path) => ({ dockerfile: `ENV PGDATA=${path}` })),
  fc.constant({ source: 'other' }),
  fc
    .constantFrom([UPLOADS], [UPLOADS, 'files:/empty'], ['files:/uploads'], ['uploads:/srv'], [])
    .map((uploads) => ({ uploads })),
)
const edits = fc
  .array(change, { minLength: 1, maxLength: 2 })
  .map((all) => Object.assign({}, ...all) as Partial<GuardedFile>)

function findsItsData({ source, target, pgdata, dockerfile, uploads }: GuardedFile): boolean {
  const path = pgdata ?? dockerfile?.split('=')[1] ?? DATA
  return source === 'data' && relative(target, path) === '' && uploads?.includes(UPLOADS) === true
}

scenario(`${EDITS} generated edits of a built database and of uploads leave no data behind`, async () => {
  await using stack = await new GuardedStack(cluster, 'shop', {
    dockerfile: `ENV PGDATA=${DATA}`,
    uploads: [UPLOADS],
  }).start()
  await inTask(m1, 'shop_web', 'echo cat | tee /uploads/photo')
  await inTask(m1, 'shop_web', 'mkdir -p /uploads/old; echo dog | tee /uploads/old/photo')
  assert.match(await stack.refuse({ uploads: [UPLOADS, 'files:/uploads/old'] }), /hide the files in shop_uploads\/old/)
  await stack.change({ uploads: [UPLOADS, 'files:/uploads/new'] })
  for (const edit of await fc.sample(edits, { numRuns: EDITS, seed: SEED })) {
    const isHarmless = findsItsData({ ...stack.file, ...edit })
    console.log(JSON.stringify({ isHarmless, edit }))
    // The plan cannot see that a new image moves the directory along with the mount, so it may ask.
    const mayAsk = edit.dockerfile !== undefined && edit.target !== undefined
    if (isHarmless) await (mayAsk ? stack.changeWithConsent(edit) : stack.change(edit))
    else assert.match(await stack.refuse(edit), /nothing copies them to the new place|database not found/)
    await stack.check()
    assert.equal(await inTask(m1, 'shop_web', 'cat /uploads/photo'), 'cat')
  }
})

scenario('a database starts empty only with consent, the label, or the removal of its volume', async () => {
  await using stack = await new GuardedStack(cluster, 'reset').start()
  const untilIn = (path: string) =>
    stack.database.query(`select 1 / (current_setting('data_directory') = '${path}')::int`)
  await stack.remove()
  await stack.deploy('docker', { pgdata: `${DATA}/second` })
  await taskSays(m1, 'reset_db', /^database not found/)
  assert.match((await tryEssaim(m1, 'status')).stdout.replaceAll(/\s+/g, ' '), /database not found/)
  await m1.docker('service', 'update', '--detach', '--label-add', 'essaim.volume.move=empty', 'reset_db')
  await untilIn(`${DATA}/second`)
  await stack.changeWithConsent({ source: 'other' })
  await untilIn(DATA)
  await stack.remove()
  await essaim(m1, 'volume', 'rm', '--force', 'reset_other')
  await stack.change({})
  await stack.changeWithConsent({ source: 'data' })
  await stack.check()
})

scenario(
  'a database in a host directory does not start on the empty directory of another node, and returns',
  async () => {
    const source = join(m1.host.stateDir, 'directory')
    mkdirSync(source)
    // The hosts of a test share their files.
    await cluster.host('w1').host.run(['mount', '-t', 'tmpfs', 'none', source])
    await using stack = await new GuardedStack(cluster, 'host', { source }).start()
    assert.match(await stack.refuse({ node: 'w1' }), /host_db could leave node m1 and its files in/)
    await m1.docker('service', 'update', '--detach', '--constraint-rm', 'node.hostname==m1', 'host_db')
    await m1.docker('node', 'update', '--availability', 'drain', 'm1')
    await taskSays(m1, 'host_db', /^database not found .* of another node/)
    await cluster.host('w1').host.run(['umount', '--lazy', source])
    await taskSays(m1, 'host_db', /^database may be outdated/)
    await m1.docker('node', 'update', '--availability', 'active', 'm1')
    assert.equal((await runningTask(cluster, m1, 'host_db')).host, m1)
    await stack.check()
  },
)
