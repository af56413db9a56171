/** A container that starts again passes the same guards as a new one, and commands find the right container. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { loadImages } from '../apps/images.ts'
import { eventually } from '../kit/cluster.ts'
import { GitScene } from '../kit/git.ts'

const DATA = '/var/lib/postgresql/data'

let scene: GitScene
const run = (script: string): Promise<string> => scene.run(script)
const runOnFiles = (script: string): Promise<string> =>
  run(`docker run --rm --volume shop_data:/data --workdir /data base:1 sh -c '${script}'`)
const query = (sql: string): Promise<string> => run(`docker exec shop_db.1 psql -U postgres -qAtc '${sql}'`)
const findId = (): Promise<string> => run('docker container inspect --format {{.Id}} shop_db.1')

async function untilStatus(expected: RegExp): Promise<void> {
  const readStatus = () => run('docker service ps --no-trunc --filter desired-state=running shop_db')
  await eventually(`the status ${expected}`, async () => expected.test(await readStatus()))
}

before(async () => {
  scene = await GitScene.start('e2guards', ['m1'])
  await loadImages([scene.host], 'postgres')
  const db = {
    image: 'postgres:15',
    environment: { POSTGRES_PASSWORD: 'secret', PGDATA: `${DATA}/main` },
    volumes: [`data:${DATA}`],
    healthcheck: { test: 'pg_isready -h 127.0.0.1', interval: '1s' },
    deploy: { update_config: { monitor: '1ms', failure_action: 'rollback' } },
  }
  scene.users.write('compose.yaml', JSON.stringify({ services: { db }, volumes: { data: {} } }))
  await run('essaim stack deploy shop')
  await query('create table orders as select 1')
})
after(() => scene[Symbol.asyncDispose]())

test('the container of a rejected task cannot be started, and does not hide the stopped replica', async () => {
  const id = await findId()
  await assert.rejects(run(`essaim service update --env-add PGDATA=${DATA}/other shop_db`))
  const rejected = await run('docker ps --latest --quiet --filter status=created')
  await assert.rejects(run(`docker start ${rejected}`), /its task has been replaced, has never run/)
  await run('docker stop shop_db.1')
  assert.equal(await findId(), id)
})

test('a stopped replica has its log', async () => {
  assert.match(await run('docker service logs --tail 5 shop_db 2>&1'), /database system is shut down/)
})

test('a database whose files are gone does not start empty, also after a power cut, and starts when they return', async () => {
  await runOnFiles('mv main away')
  await assert.rejects(run('docker start shop_db.1'), /database not found/)
  await scene.host.host.kill()
  await scene.cluster.startAgain(scene.host)
  await eventually('a refused start', async () => {
    const { stderr } = await scene.users.try('local', 'docker restart shop_db.1')
    return stderr.includes('database not found')
  })
  await runOnFiles('test ! -e main && mv away main')
  await untilStatus(/Running +Running/)
  assert.equal(await query('select count(*) from orders'), '1')
})

test('with consent, it starts empty', async () => {
  await run('essaim stack stop shop')
  await runOnFiles('rm -r main')
  await assert.rejects(run('essaim stack start shop'), /database not found/)
  await run('docker service update --detach --label-add essaim.volume.move=empty shop_db')
  await untilStatus(/Running +Running/)
})
