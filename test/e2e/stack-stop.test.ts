/** A stopped replica keeps its files, and stays stopped until a user starts it. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import type { ContainerInspect } from '../../src/shared/api-types/containers.ts'
import { eventually, type TestHost } from '../kit/cluster.ts'
import { crashContainer } from '../kit/crashes.ts'
import { GitScene } from '../kit/git.ts'

/** Counts its starts in a file outside the volumes, and survives SIGHUP and SIGINT. */
const SERVER =
  'trap "exit 0" TERM; trap : HUP INT; echo start >>/starts; httpd -h /www; while :; do sleep 1000 & wait; done'
const QUICK = { image: 'base:1', command: ['sh', '-c', SERVER], deploy: { update_config: { monitor: '1ms' } } }
const SHOP = {
  services: {
    db: { ...QUICK, volumes: ['data:/data'], healthcheck: { test: 'wget -qO- 127.0.0.1', interval: '1s' } },
    web: {
      ...QUICK,
      depends_on: { db: { condition: 'service_healthy', restart: true } },
      labels: { 'traefik.http.routers.web.rule': 'Host(`shop.test`)' },
    },
  },
  volumes: { data: {} },
}

let scene: GitScene
let m1: TestHost
let w1: TestHost

const run = (script: string): Promise<string> => scene.run(script)
const countStarts = async (replica: string): Promise<number> =>
  Number(await run(`docker cp ${replica}:/starts - | tar -xO | wc -l`))
const visit = (): Promise<string> => scene.visit('shop.test', '/', '-o', '/dev/null', '-w', '%{http_code}', '-m', '20')

async function inspect(replica: string): Promise<ContainerInspect> {
  const { status, body } = await m1.api('GET', `/containers/${replica}/json`)
  assert.equal(status, 200, JSON.stringify(body))
  return body as ContainerInspect
}

/** Returns the services that have a running container, after enough time for a wrong start. */
async function listRunning(hosts = [m1, w1]): Promise<readonly string[]> {
  await delay(2_000)
  const lists = hosts.map((host) => host.docker('ps', '--format', '{{.Label "com.docker.swarm.service.name"}}'))
  return (await Promise.all(lists)).flatMap((list) => list.split('\n').filter(Boolean)).sort()
}

before(async () => {
  scene = await GitScene.start('e2stop', ['m1'], { workers: ['w1'] })
  m1 = scene.host
  w1 = scene.cluster.host('w1')
  scene.users.write('compose.yaml', JSON.stringify(SHOP))
  await run(`docker node update --availability pause m1
    essaim stack deploy shop
    docker node update --availability active m1`)
})
after(() => scene[Symbol.asyncDispose]())

test('a stack stops in the reverse order of depends_on, and starts in the same containers', async () => {
  await run('essaim stack stop shop')
  const [web, db] = await Promise.all([inspect('shop_web.1'), inspect('shop_db.1')])
  assert.deepEqual([web.State.Status, db.State.Status], ['exited', 'exited'])
  assert(Date.parse(web.State.FinishedAt) < Date.parse(db.State.FinishedAt))
  assert.equal(await visit(), '503')
  assert.match((await scene.users.try('local', 'essaim status')).stdout, /^Stopped: shop_db, shop_web\./m)
  assert.deepEqual(await scene.problemsOf('shop'), [])
  assert.match(await run('essaim stack ps shop'), /shop_db\.1 .* Stopped +Stopped/)
  await assert.rejects(run('essaim stack deploy shop'), /would start/)
  await run('echo cold >note; docker cp note shop_db.1:/data/note')
  assert.deepEqual(await listRunning(), [])

  await run('essaim stack start --wait shop web')
  assert.equal((await inspect('shop_web.1')).Id, web.Id)
  assert.equal(await run('docker exec shop_db.1 cat /data/note /starts'), 'cold\nstart\nstart')
  await eventually('the site', async () => (await visit()) === '200')
})

test('a restart includes the dependents with restart: true, and loses no request', async () => {
  const starts = await countStarts('shop_web.1')
  let isOver = false
  const restart = run('essaim stack restart --wait shop db').finally(() => (isOver = true))
  const codes = new Set<string>()
  while (!isOver) codes.add(await visit())
  await restart
  assert.deepEqual([...codes], ['200'])
  assert.equal(await countStarts('shop_web.1'), starts + 1)
})

test('docker stop, start, restart and kill act on a replica of another node as on any container', async () => {
  const { Id } = await inspect('shop_web.1')
  await assert.rejects(run('docker stop shop_web'), /does not name one replica/)
  for (const command of ['stop', 'kill', 'kill --signal TERM']) {
    await run(`docker ${command} shop_web.1`)
    assert.deepEqual(await listRunning(), ['shop_db'], command)
    assert.match(await run('essaim stack services shop'), /shop_web .* \(stopped\)/)
    assert.equal((await m1.api('POST', '/containers/shop_web.1/stop')).status, 304)
    await run('docker start shop_web.1; docker exec shop_web.1 true')
  }
  assert.equal((await m1.api('POST', '/containers/shop_web.1/start')).status, 304)
  const starts = await countStarts('shop_web.1')
  await run('docker restart shop_web.1; docker exec shop_web.1 true; docker kill --signal HUP shop_web.1')
  assert.deepEqual(await listRunning(), ['shop_db', 'shop_web'])
  assert.equal(await countStarts('shop_web.1'), starts + 1)
  assert.partialDeepStrictEqual(await inspect('shop_web.1'), { Id, RestartCount: 0 })
  const listRestarts = ['events', '--since=1h', '--until=0s', '--filter=event=restart', '--format={{.Actor.ID}}']
  const restarted = await Promise.all([m1, w1].map((host) => host.docker(...listRestarts)))
  assert.ok(restarted.includes(Id), 'docker restart has its event')
  assert.match(await run('essaim history shop_web'), /shop_web\.1 was stopped/)
})

test('a crash is no stop after a signal to reload, or after a signal to an earlier process', async () => {
  for (const command of ['HUP shop_web.1', 'INT shop_web.1; essaim stack restart shop web']) {
    await run(`docker kill --signal ${command}`)
    const { RestartCount } = await inspect('shop_web.1')
    await crashContainer(w1, 'shop_web.1')
    await eventually(`a restart after ${command}`, async () => {
      const container = await inspect('shop_web.1')
      return container.State.Running && container.RestartCount > RestartCount
    })
  }
})

test('a stop without a manager survives a power cut, and is recorded later', async () => {
  await m1.host.kill()
  await w1.docker('stop', 'shop_db.1')
  await w1.docker('start', 'shop_db.1')
  await w1.docker('stop', 'shop_db.1')
  await w1.host.kill()
  await Promise.all([m1, w1].map((host) => scene.cluster.startAgain(host)))
  await eventually('the record', async () => /shop_db .* \(stopped\)/.test(await run('essaim stack services shop')))
  await eventually('the site', async () => (await visit()) === '200')
  assert.deepEqual(await listRunning(), ['shop_web'])
})

test('a drain moves the volume of a stopped replica, and starts nothing', async () => {
  await run('essaim node drain w1')
  const readNote = (): Promise<string> => run('docker cp shop_db.1:/data/note - | tar -xO')
  await eventually('the new container', () =>
    m1.docker('ps', '--all', '--quiet', '--filter', 'name=shop_db').then(Boolean),
  )
  assert.equal(await readNote(), 'cold')
  assert.deepEqual(await listRunning(), ['shop_web'])
  await run('essaim stack deploy --confirm start-stopped shop; docker exec shop_db.1 true')
})

test('a forced update ends a stop, and a replica whose container was removed starts from its image', async () => {
  await run('docker stop shop_web.1')
  await assert.rejects(run('docker service update --env-add A=1 shop_web'), /has stopped replicas/)
  await run('docker service update --detach --force shop_web')
  await eventually('the site', async () => (await visit()) === '200')
  await run('essaim stack stop shop web; docker container prune --force')
  await run(`docker rm ${(await inspect('shop_web.1')).Id}; essaim stack start --wait shop`)
  assert.equal(await countStarts('shop_web.1'), 1)
})

test('a backup container stops a database through the socket, copies its volume, and starts it again', async () => {
  const docker = await run('command -v docker')
  const db = { ...SHOP.services.db, labels: { 'stop-during-backup': 'true' } }
  const volumes = ['data:/data:ro', `${m1.socket}:/var/run/docker.sock`, `${docker}:/bin/docker:ro`]
  const file = { services: { db, backup: { ...QUICK, volumes } }, volumes: { data: {} } }
  scene.users.write('saved.yaml', JSON.stringify(file))
  await run('essaim stack deploy -c saved.yaml saved; docker exec saved_db.1 busybox touch /data/rows')
  const { Id } = await inspect('saved_db.1')
  const backUp = async (start: string): Promise<void> => {
    const list = 'docker ps --quiet --filter label=stop-during-backup'
    const script = `db=$(${list}); docker stop $db; sleep 2; busybox cp /data/rows /; test -z "$(${list})"; ${start}`
    await m1.docker('exec', 'saved_backup.1', 'sh', '-ec', script)
    await eventually('the database', async () => (await inspect('saved_db.1')).State.Health?.Status === 'healthy')
    await eventually('a stack without problems', async () => (await scene.problemsOf('saved')).length === 0)
  }
  await backUp('docker start $db')
  assert.partialDeepStrictEqual(await inspect('saved_db.1'), { Id, RestartCount: 0 })
  // Some tools do this instead, for a container that has Swarm's labels.
  await backUp('docker service update --force saved_db')
  await run('docker exec saved_db.1 cat /data/rows; essaim stack rm --detach=false saved')
})

test('a deployer stops only its own stacks, and the audit log says so', async () => {
  const { users } = scene
  await run('essaim api enable')
  await users.add('dev', '--role deployer --stack shop', '--domain shop.test --image base')
  await users.add('other', '--role deployer --stack bank --view shop')
  await assert.rejects(users.run('other', 'essaim stack stop shop'), /may not stop or start/)
  await assert.rejects(users.run('other', 'docker stop shop_web.1'), /may not/)
  await users.run('dev', 'essaim stack stop shop web; docker start shop_web.1')
  await eventually('the audit log', async () =>
    /dev .*stack stop +shop .*service web.*dev .*container start +shop_web\.1/s.test(await run('essaim audit')),
  )
})

test('stack rm stops the dependents first', async () => {
  assert.match(await run('essaim stack rm --detach=false shop'), /^Stopped shop_web\nRemoving service/)
})

test('a push waits until the stack is started', async () => {
  const toFiles = (version: number) => ({
    'compose.yaml': JSON.stringify({ services: { app: { ...QUICK, environment: { version } } } }),
  })
  scene.commit('blog', toFiles(1))
  await run(
    `essaim stack grant blog --image base; essaim stack deploy ${scene.flags('blog')} blog; essaim stack stop blog`,
  )
  const commit = scene.commit('blog', toFiles(2))
  await scene.callWebhook('blog')
  await scene.until('blog', 'main', ({ State }) => State === 'stopped')
  assert.match(await run('essaim stack git blog'), /the new commit waits/)
  assert.deepEqual(await listRunning(), [])
  await run('essaim stack start --detach blog')
  await scene.until('blog', 'main', ({ Commit, State }) => Commit === commit && State === 'complete')
})
