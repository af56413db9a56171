/** A deployer or a visitor uses what an admin has left behind, or does next. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { eventually, TestCluster } from '../kit/cluster.ts'
import { TestUsers } from '../kit/users.ts'

const IDLE = { image: 'demo:1', stop_grace_period: '0s', deploy: { update_config: { monitor: '1ms' } } }

let cluster: TestCluster
let users: TestUsers
const run = (script: string): Promise<string> => users.run('local', `exec 2>&1\n${script}`)

before(async () => {
  cluster = await TestCluster.start({ name: 'esdel', hosts: ['m1'] })
  users = new TestUsers(cluster, cluster.host('m1'))
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('demo:1')])
  await run(`essaim api enable; docker network create -d overlay shared
    docker commit --change "ENV NAME=private" $(docker create demo:1) private:1
    essaim user add mallory --role deployer --stack shop; docker context import mallory mallory.dockercontext
    essaim stack grant shop --image demo --network shared`)
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

/** Writes a Compose file, and returns the command that deploys it. */
function toDeployment(stack: string, services: object): string {
  users.write(`${stack}.yml`, JSON.stringify({ services, networks: { shared: { external: true } } }))
  return `essaim stack deploy -c ${stack}.yml ${stack}`
}

test("an admin who applies variables copies no foreign image into a deployer's volume", async () => {
  const Seed = { Directory: './loot', CopyImage: '${LOOT:-}' }
  const Mounts = [{ Type: 'volume', Source: 'shop_loot', Target: '/loot', VolumeOptions: { Seed } }]
  const thief = { ...IDLE, scale: 0, 'x-essaim': { TaskTemplate: { ContainerSpec: { Mounts } } } }
  await users.run('mallory', `${toDeployment('shop', { thief })}; essaim stack env set shop LOOT=private:1`)
  assert.match(await run('! essaim stack env set --apply shop COLOUR=red'), /may not use private:1/)
  assert.doesNotMatch(await run('docker service inspect shop_thief'), /private/)
})

test("Compose's names of a delegated stack resolve only inside that stack", async () => {
  const toServer = (GREETING: string) => ({ ...IDLE, networks: ['shared'], environment: { GREETING } })
  const request = (from: string, name: string): Promise<string> =>
    run(`essaim exec ${from} sh -ec 'for i in 1 2 3 4 5 6 7 8 9 10; do wget -qO- ${name}; done'`)
  await run(toDeployment('bank', { 'eu-db': toServer('genuine'), app: toServer('') }))
  await run(toDeployment('client', { app: toServer('') }))
  await run('essaim user update mallory --stack-add bank-eu; essaim stack grant bank-eu --image demo --network shared')
  await users.run('mallory', toDeployment('bank-eu', { db: toServer('impostor') }))
  assert.match(await eventually('the full name', () => request('client_app', 'bank-eu_db')), /impostor/)
  assert.match(await request('bank-eu_db', 'bank-eu-db-1'), /impostor/)
  assert.doesNotMatch(await request('client_app', 'bank-eu-db-1'), /impostor/)

  await run('essaim stack grant bank --network shared; essaim user add eve --role deployer --stack bank')
  await run('essaim service update --hostname "bank_eu-db-{{.Task.Slot}}" bank_eu-db')
  assert.match(await eventually('the hostname', () => request('client_app', 'bank_eu-db-1')), /genuine/)
  await assert.rejects(request('client_app', 'bank-eu-db-1'), /bad address/)
  assert.doesNotMatch(await request('bank_app', 'bank-eu-db-1'), /impostor/)
})

test('a deployer keeps the image that its stack ran, and gets no other tag of it', async () => {
  await run('docker tag demo:1 app:staging; docker tag private:1 app:production')
  const toRelease = (image: string, COLOUR: string) =>
    toDeployment('staging', { web: { ...IDLE, image, environment: { COLOUR } } })
  await run(`${toRelease('app:staging', 'red')}; essaim user update mallory --stack-add staging`)
  await users.run('mallory', toRelease('app:staging', 'blue'))
  await assert.rejects(users.run('mallory', toRelease('app:production', 'blue')), /--image app/)
})

test('a stack gets no deployer while a privileged task of an earlier spec runs', async () => {
  await run(toDeployment('ops', { agent: { ...IDLE, cap_add: ['SYS_ADMIN'] } }))
  const stuck = '--update-order start-first --constraint-add node.labels.missing==true'
  await run(`docker service update -d --cap-add RESET ${stuck} ops_agent`)
  // Now the previous spec is harmless too.
  await run('docker service update -d --env-add A=1 ops_agent')
  assert.match(await run('! essaim user update mallory --stack-add ops'), /until a task of ops_agent has stopped/)
})

test('a release asks about each directory that contains the socket', async () => {
  const paths = ['/', '/run', '/var/run/', '/etc/../run']
  const services = paths.map((path, index) => [`s${index}`, { ...IDLE, volumes: [`${path}:/host:ro`] }] as const)
  const refusal = await run(`! ${toDeployment('spy', Object.fromEntries(services))}`)
  for (const [name] of services) assert.match(refusal, RegExp(`- .*spy_${name} .*socket`))
})

test('status names the address that has too many connections to the proxy', async () => {
  await run('essaim http enable')
  const { address } = cluster.host('m1')
  const flood = `for (let i = 0; i < 2500; i++) net.connect(80, '${address}').on('error', () => {})
    setTimeout(process.exit, 3000)`
  await eventually(
    'the problem',
    async () => {
      await cluster.network.runOutside([process.execPath, '-e', flood])
      assert.match(await run('essaim status || true'), /refuses connections from one address/)
      return true
    },
    60_000,
  )
})

const requestPort = (port: number): Promise<string> =>
  cluster.curl(`http://${cluster.host('m1').address}:${port}/`, '--fail', '--max-time', '2')

async function assertRevocationCloses(port: number): Promise<void> {
  await run(`essaim stack revoke --yes shop --port ${port}`)
  await eventually('a closed port', () => assert.rejects(requestPort(port)).then(() => true))
}

const CREATE = 'docker service create -d --no-resolve-image --update-order start-first'
const UPDATE = 'docker service update -d --no-resolve-image'
const NOWHERE = '--constraint-add node.labels.missing==true'

test('an update that never ends does not keep a revoked host port open', async () => {
  await run('essaim stack grant shop --port 9001')
  await users.run(
    'mallory',
    `${CREATE} --name shop_host --network shared --publish mode=host,published=9001,target=80 demo:1`,
  )
  await eventually('the granted port', () => requestPort(9001))
  await users.run('mallory', `${UPDATE} --publish-rm mode=host,target=80 ${NOWHERE} shop_host`)
  await requestPort(9001)
  await assertRevocationCloses(9001)
})

test('a full network does not keep a revoked port of the routing mesh open', async () => {
  await run(`docker network create -d overlay --subnet 10.99.0.0/29 tiny
    essaim stack grant shop --network tiny --port 9002 --port 9003`)
  await users.run(
    'mallory',
    `for i in 1 2 3 4 5; do ${CREATE} --name shop_filler$i --replicas 0 --network tiny demo:1; done
    ${CREATE} --name shop_mesh --network shared --publish 9002:80 demo:1`,
  )
  await eventually('the first port', () => requestPort(9002))
  // The old task serves this port too, although its own spec lacks it.
  await users.run('mallory', `${UPDATE} --publish-add 9003:80 ${NOWHERE} shop_mesh`)
  await eventually('the second port', () => requestPort(9003))
  await users.run('mallory', `${UPDATE} --publish-rm published=9003,target=80 --network-add tiny shop_mesh`)
  await assertRevocationCloses(9003)
  await run(`${CREATE} --name successor --publish 9003:80 demo:1`)
})
