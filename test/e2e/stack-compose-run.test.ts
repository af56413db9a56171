/** A deployer sets an application up with `essaim compose run`, upgrades it, and takes the upgrade back. */
// Needs: git
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { eventually, TestCluster } from '../kit/cluster.ts'
import { TestUsers } from '../kit/users.ts'

const COMPOSE = `
name: shop
x-quick: &quick
  entrypoint: [env]
  healthcheck: { disable: true }
  stop_grace_period: 100ms
  deploy: { update_config: { monitor: 1ms } }
services:
  web:
    <<: *quick
    build: web
    command: [httpd, -f, -h, /data]
    environment: { WORD: '\${WORD:-one}' }
    secrets: [token]
    volumes: ['./data:/data']
    depends_on: [cache]
  cache: { <<: *quick, image: 'app:1', command: [httpd, -f, -h, /etc], hostname: cache }
  tool: { <<: *quick, image: 'app:1', profiles: [tools], volumes: ['./data:/data'], depends_on: [web] }
jobs:
  report: { image: 'app:1', entrypoint: [echo, reported], triggers: { manual: true } }
secrets: { token: { file: token } }
`
let cluster: TestCluster
let users: TestUsers

const shell = (script: string): Promise<string> => users.run('dev', script)
const listReleases = (): Promise<string> => shell('essaim stack history --format "{{.Number}}" shop')
const readProduction = (): Promise<string> => shell('essaim exec shop_web cat /version /data/schema')

before(async () => {
  cluster = await TestCluster.start({ name: 'e2crun', hosts: ['m1', 'w1'] })
  users = new TestUsers(cluster, cluster.host('m1'))
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('app:1')])
  await users.run('local', 'essaim api enable')
  await users.add('dev', '--role deployer --stack shop', '--image app')
  users.write('compose.yaml', COMPOSE)
  users.write('token', 'sesame\n')
  await shell(`mkdir web; printf 'FROM app:1\\nCOPY version /\\n' >web/Dockerfile; echo v1 >web/version`)
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

test('before the first up, a command gets its image, secrets and dependencies, and up finds its files', async () => {
  const script = 'cat /run/secrets/token; cat >/data/schema; until wget -qO- cache/hostname; do sleep 1; done'
  assert.equal(await shell(`echo v1 | essaim compose run --rm web sh -c '${script}'`), 'sesame\ncache')
  assert.equal(await shell('essaim stack services --format "{{.Name}}" shop'), 'shop_cache')
  assert.equal(await shell('essaim compose run --rm web cat /data/schema'), 'v1')
  assert.equal(await listReleases(), '1')
  await shell('essaim compose up -d')
  assert.equal(await readProduction(), 'v1\nv1')
})

test('a console has the settings of the present file and the deployed image, and needs no release', async () => {
  const releases = await listReleases()
  await shell('echo v2 >web/version')
  const script = 'echo $WORD $MORE $(id -u) $PWD; cat /version -; echo bad >&2; exit 7'
  const flags = '-T --interactive=false -e MORE=more -u 33 -w /tmp --entrypoint sh'
  const result = await users.try('dev', `echo unread | WORD=two essaim compose run ${flags} web -c '${script}'`)
  assert.deepEqual(result, { status: 7, stdout: 'two more 33 /tmp\nv1\n', stderr: 'bad\n' })
  assert.equal(await shell('essaim compose run --rm tool cat /data/schema'), 'v1')
  assert.equal(await shell('essaim compose run --rm report'), 'reported')
  assert.equal(await listReleases(), releases)
})

test('a rollback with data after the next up returns to before the migration', async () => {
  assert.equal(await shell('essaim compose run --rm --build web cp /version /data/schema'), '')
  assert.equal(await readProduction(), 'v1\nv2')
  assert.equal(await shell('essaim compose run --rm web cat /version'), 'v2')
  await shell('essaim compose up -d')
  assert.equal(await readProduction(), 'v2\nv2')
  await shell('essaim stack rollback --data shop')
  assert.equal(await readProduction(), 'v1\nv1')
})

test('a command asks before it replaces the files of a running service, and up or a rollback brings them back', async () => {
  await shell('mkdir data; echo deployed >data/page; git init -q; git add data; essaim compose up -d')
  const deployed = Math.max(...(await listReleases()).split('\n').map(Number))
  await assert.rejects(shell('echo draft >data/page; essaim compose run --rm web true'), /go live in shop_web: page/)
  const withOtherRelease = 'essaim compose up -d --force-recreate cache; essaim compose up -d'
  for (const undo of [withOtherRelease, `essaim stack rollback shop ${deployed}`]) {
    assert.equal(await shell('echo draft >data/page; essaim compose run --rm --build web cat /data/page'), 'draft')
    assert.match(await shell(`exec 2>&1; git checkout data; ${undo}`), /because "compose run" has changed its files/)
    assert.equal(await shell('essaim exec shop_web cat /data/page'), 'deployed')
  }
})

test('--volume sends local files, and gives a deployer no directory of a node', async () => {
  const script = 'cat /dump; echo lost >/dump || echo refused'
  await shell('echo rows >dump.sql')
  assert.equal(await shell(`essaim compose run -v $PWD/dump.sql:/dump web sh -c '${script}'`), 'rows\nrefused')
  await assert.rejects(shell('essaim compose run -v /etc:/host:ro web true'), /mount the host directory/)
})

test('a detached command outlives its client, has a log, and can be stopped', async () => {
  const id = await shell(`essaim compose run -d web sh -c 'echo working; sleep 1000'`)
  await eventually('the output of the command', async () => (await shell(`docker logs ${id}`)) === 'working')
  await shell(`docker exec ${id} true && docker stop ${id}`)
  await assert.rejects(shell(`docker exec ${id} true`), /not running/)
})

test('after down, a command starts only its dependencies, and none with --no-deps', async () => {
  await shell('essaim compose down')
  assert.equal(await shell('essaim compose run --rm --no-deps web cat /data/schema'), 'v1')
  await assert.rejects(shell('essaim exec shop_cache true'))
  await shell('essaim compose run --rm web true && essaim exec shop_cache true')
  await assert.rejects(shell('essaim exec shop_web true'))
})
