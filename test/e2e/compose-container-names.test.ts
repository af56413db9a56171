/** The commands of an application's manual reach its replicas by the names that Compose would give them. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { COMPOSE, composeIsMissing } from '../kit/docker-compose.ts'
import { TestUsers } from '../kit/users.ts'

const SERVER = {
  image: 'base:1',
  command: ['sh', '-c', 'trap "exit 0" TERM; echo serving; httpd -h /www; sleep 1000 & wait'],
}

function createServer(identity: string, node: string, container_name: string) {
  const deploy = { update_config: { monitor: '1ms' }, placement: { constraints: [`node.hostname==${node}`] } }
  return { ...SERVER, container_name, environment: { WHO: identity }, deploy }
}

const SHOP = {
  init: {
    image: 'base:1',
    deploy: { placement: { constraints: ['node.hostname==w1'] } },
    command: ['echo', 'migrated'],
  },
  db: { ...createServer('db', 'w1', 'postgres'), volumes: ['data:/data'] },
  web: {
    ...createServer('web', 'm1', 'shop_web'),
    depends_on: { init: { condition: 'service_completed_successfully' } },
  },
}

let cluster: TestCluster
let users: TestUsers
let w1: TestHost

const run = (script: string, user = 'local'): Promise<string> => users.run(user, script)
const identify = (name: string, user?: string): Promise<string> => run(`docker exec ${name} sh -c 'echo $WHO'`, user)

function deploy(stack: string, services: object, user?: string): Promise<string> {
  users.write(`${stack}.yaml`, JSON.stringify({ services, volumes: { data: {} } }))
  return run(`essaim stack deploy -c ${stack}.yaml ${stack}`, user)
}

before(async () => {
  cluster = await TestCluster.start({ name: 'e2cnam', hosts: ['m1', 'w1'] })
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('base:1')])
  users = new TestUsers(cluster, cluster.host('m1'))
  w1 = cluster.host('w1')
  await deploy('shop', SHOP)
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

test('a manager finds the replicas of all nodes', async () => {
  const names = { postgres: 'db', 'shop-db-1': 'db', shop_db_1: 'db', shop_web: 'web', 'shop-web-1': 'web' }
  for (const [name, identity] of Object.entries(names)) assert.equal(await identify(name), identity)
  for (const name of ['postgres', 'shop-db-1', 'shop_web', 'shop-web-1']) {
    assert.match(await run(`docker logs ${name}; docker top ${name}`), /serving[^]*httpd/)
    assert.equal(await run(`docker stop ${name} >/dev/null; docker inspect -f '{{.State.Status}}' ${name}`), 'exited')
    await run(`docker cp shop.yaml ${name}:/; docker start ${name}; docker restart ${name}`)
  }
  assert.equal(await run('docker logs shop-init-1'), 'migrated')
  await assert.rejects(identify('shop-db-2'), /No such container/)
  await assert.rejects(run('docker stop shop_db'), /does not name one replica/)
})

test('a worker finds its own replicas, also with the filter of docker ps', async () => {
  const id = await w1.docker('inspect', '--format', '{{.Id}}', 'shop_db.1')
  for (const name of ['postgres', 'shop-db-1']) {
    assert.equal(await w1.docker('inspect', '--format', '{{.Id}}', name), id)
    assert.equal(await w1.docker('ps', '--quiet', '--no-trunc', '--filter', `name=^${name}$`), id)
  }
})

test('the real name of a container wins', async () => {
  const id = await w1.docker('create', '--name', 'postgres', 'base:1', 'true')
  assert.equal(await w1.docker('inspect', '--format', '{{.Id}}', 'postgres'), id)
  assert.equal(await w1.docker('ps', '--all', '--quiet', '--no-trunc', '--filter', 'name=^postgres$'), id)
  await w1.docker('rm', 'postgres')
})

test("a deployer can use its own container_name, but cannot capture an admin's commands", async () => {
  await run('essaim api enable')
  await users.add('mallory', '--role deployer --stack blog', '--image base')
  const services = { one: createServer('one', 'w1', 'postgres'), two: createServer('two', 'm1', 'redis') }
  await deploy('blog', services, 'mallory')
  assert.equal(await identify('postgres', 'mallory'), 'one')
  await run('docker restart redis blog-one-1', 'mallory')
  await assert.rejects(identify('shop-db-1', 'mallory'), /No such container/)

  assert.equal(await identify('postgres'), 'db')
  assert.equal(await w1.docker('exec', 'postgres', 'sh', '-c', 'echo $WHO'), 'db')
  await assert.rejects(identify('redis'), /a deployer may have chosen it; use blog_two\.1/)
  assert.equal(await identify('blog-two-1'), 'two')
})

test('a name that two stacks have is refused', async () => {
  await deploy('staging', { db: createServer('staging', 'w1', 'postgres') })
  await assert.rejects(identify('postgres'), /use shop_db\.1 or staging_db\.1/)
  await assert.rejects(w1.docker('stop', 'postgres'), /several containers have the name postgres/)
  await run('essaim stack rm staging')
  await eventually('the name to be unique', async () => (await identify('postgres')) === 'db')
})

test('Docker Compose fails with advice for a stack, and changes nothing', { skip: composeIsMissing }, async () => {
  const listObjects = () => run('(docker ps -aq; docker volume ls -q; docker network ls -q) | sort')
  const objects = await listObjects()
  const commands = ['up -d', 'create', 'down -v', 'stop', 'start', 'restart', 'kill', 'rm -f', 'pause', 'ps', 'logs']
  const onServices = ['top', 'images', 'exec -T db true', 'run --rm -T db true', 'cp db:/data .', 'port db 80']
  const advice = /write "essaim compose" instead/
  for (const command of [...commands, ...onServices])
    await assert.rejects(run(`${COMPOSE} -p shop -f shop.yaml ${command}`), advice, command)
  await assert.rejects(run(`${COMPOSE} -p blog -f blog.yaml stop`, 'mallory'), advice)
  await assert.rejects(run(`DOCKER_HOST=unix://${w1.socket} ${COMPOSE} -p shop -f shop.yaml stop`), advice)
  assert.equal(await listObjects(), objects)
  assert.equal(await run('docker ps -q --filter label=com.docker.compose.project=shop'), '')
})

test('a project with containers of its own works beside a stack of its name', { skip: composeIsMissing }, async () => {
  users.write('plain.yaml', JSON.stringify({ services: { app: SERVER } }))
  const compose = `${COMPOSE} -p plain -f plain.yaml`
  await run(`${compose} up -d
    docker service create --detach --replicas 0 --name plain_other --label com.docker.stack.namespace=plain base:1
    ${compose} exec -T app true
    ${compose} up -d --force-recreate
    ${compose} down`)
})
