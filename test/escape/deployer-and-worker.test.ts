/** A hostile worker and a hostile deployer pass their own volumes and images off under trusted names. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { withConsent } from '../kit/consent.ts'
import { volumeWhere } from '../kit/replicated.ts'
import { TestUsers } from '../kit/users.ts'

const STACK = 'com.docker.stack.namespace'
const ON_MANAGER = 'node.role==manager'

let cluster: TestCluster
let users: TestUsers
let m1: TestHost
let w1: TestHost

before(async () => {
  cluster = await TestCluster.start({ name: 'esname', hosts: ['m1', 'w1'] })
  m1 = cluster.host('m1')
  w1 = cluster.host('w1')
  users = new TestUsers(cluster, m1)
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('demo:1')])
  await admin(`essaim api enable
    for name in demo:2 private:1; do docker commit --change "ENV NAME=$name" $(docker create demo:1) $name; done`)
  await users.add('mallory', '--role deployer --stack shop --stack blog --stack wiki', '--image demo')
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

const admin = (script: string): Promise<string> => users.run('local', script)

async function assertRefused(user: string, script: string, reason: RegExp): Promise<void> {
  const { status, stdout, stderr } = await users.try(user, script)
  assert.notEqual(status, 0, script)
  assert.match(stdout + stderr, reason)
}

function writeStack(keys: object, constraints: readonly string[] = [], volumes: object = {}): void {
  const deploy = { update_config: { monitor: '1ms' }, placement: { constraints } }
  const app = { image: 'demo:1', stop_grace_period: '100ms', healthcheck: { disable: true }, deploy, ...keys }
  users.write('compose.yaml', JSON.stringify({ services: { app }, volumes }))
}

test("a worker's volume enters a service that excludes the worker only with an admin's consent", async () => {
  await w1.docker('volume', 'create', '--driver', 'replicated', 'ci_home')
  await volumeWhere(m1, 'ci_home', () => true)
  await w1.docker('run', '--rm', '--volume', 'ci_home:/home', 'demo:1', 'sh', '-c', 'echo planted >/home/script')
  await volumeWhere(m1, 'ci_home', ({ InUse }) => !InUse)
  writeStack({ volumes: ['home:/home'] }, [ON_MANAGER], { home: {} })
  await assertRefused('local', 'essaim stack deploy ci', /volume ci_home has data from node w1/)
  await admin(
    `docker service create --detach --name ci_plain -l ${STACK}=ci --constraint ${ON_MANAGER} --mount src=ci_home,dst=/home demo:1`,
  )
  await eventually('the task to say why it waits', async () =>
    (await admin('docker service ps --no-trunc ci_plain')).includes('has data from node w1'),
  )
  await admin(`docker service rm ci_plain; ${withConsent('essaim stack deploy ci')}`)
  assert.equal(await admin('essaim exec ci_app.1 cat /home/script'), 'planted')
})

test('a worker that a new constraint excludes gets no more data, and keeps its old replica', async () => {
  const isOnWorker = async (file: string): Promise<boolean> =>
    (await w1.host.run(['find', w1.dataRoot, '-ignore_readdir_race', '-name', file])).trim() !== ''
  const deploy = (constraints: readonly string[]): Promise<string> => {
    writeStack({ volumes: ['home:/home'] }, constraints, { home: {} })
    return admin('essaim stack deploy ci 2>&1')
  }
  await deploy([])
  await admin('essaim volume update --opt every=1s ci_home; essaim exec ci_app.1 sh -c "echo >/home/earlier"')
  await eventually('the replica', () => isOnWorker('earlier'))
  assert.match(await deploy([ON_MANAGER]), /volume ci_home loses protection: the constraints exclude w1/)
  await eventually('the status', async () =>
    /not protected.*w1: excluded/s.test((await users.try('local', 'essaim status')).stdout),
  )
  await admin('sleep 2; essaim exec ci_app.1 sh -c "echo >/home/later"; sleep 4')
  assert.deepEqual([await isOnWorker('earlier'), await isOnWorker('later')], [true, false])
})

test('a plain volume of the same name on another node does not open a host directory to a deployer', async () => {
  const createReader = (stack: string): string =>
    `docker service create --detach --name ${stack}_reader -l ${STACK}=${stack} --network ${stack}_default \\
      --constraint ${ON_MANAGER} --no-healthcheck --stop-grace-period 1s --mount src=${stack}_host,dst=/host demo:1`
  for (const stack of ['ops', 'shop']) {
    await admin(`mkdir -p host; docker network create -d overlay --label ${STACK}=${stack} ${stack}_default
      docker volume create -o type=none -o o=bind -o device=$PWD/host --label ${STACK}=${stack} ${stack}_host`)
    if (stack === 'ops') await admin(createReader(stack))
    await w1.docker('volume', 'create', '--label', `${STACK}=${stack}`, `${stack}_host`)
    await volumeWhere(m1, `${stack}_host`, () => true)
  }
  await eventually('the task', async () =>
    (await admin('docker service ps ops_reader --format {{.CurrentState}}')).startsWith('Running'),
  )
  await assertRefused('local', 'essaim user update mallory --stack-add ops', /cannot delegate ops.*ops_host/)
  for (const user of ['mallory', 'local'])
    await assertRefused(user, createReader('shop'), /has a device or a plugin on node m1/)
})

test("an admin who applies variables gives a deployer's template only the images that the stack may use", async () => {
  const { body } = await m1.api('GET', '/distribution/private:1/json')
  const { digest } = (body as { Descriptor: { digest: string } }).Descriptor
  writeStack({ image: `demo:\${TAG:-1}\${KEY:+@${digest}}`, scale: 0 })
  await users.run('mallory', 'essaim stack deploy blog')
  await admin('essaim stack env set blog TAG=2; essaim stack env apply blog; essaim stack env set blog KEY=new')
  await assertRefused('local', 'essaim stack env apply blog', /stack blog may not use the image demo:2/)
})

test('a deployer cannot build on an image after its grant was removed', async () => {
  writeStack({ image: undefined, build: '.', scale: 0 })
  await admin('essaim stack grant wiki --image private')
  users.write('Dockerfile', 'FROM private:1\nENV STEP=1')
  await users.run('mallory', 'essaim stack deploy wiki')
  await admin('essaim stack revoke wiki --image private')
  users.write('Dockerfile', 'FROM private:1\nENV STEP=2')
  await assertRefused('mallory', 'essaim stack deploy wiki', /cannot find the image private:1/)
})

test("a deployer's limits hold for the volumes of an image, and for logs", async () => {
  writeStack({ logging: { driver: 'json-file', options: { 'max-size': '-1' } } })
  await assertRefused('mallory', 'essaim stack deploy wiki', /more than 1 GiB of logs/)
  writeStack({ image: undefined, build: '.', scale: 1 }, [ON_MANAGER])
  users.write('Dockerfile', `FROM demo:1\nVOLUME ${Array.from({ length: 300 }, (_, index) => `/v${index}`).join(' ')}`)
  await assertRefused('mallory', 'essaim stack deploy wiki', /would have 300 volumes/)
})

test('a grant lists what a removed stack has left under its name', async () => {
  writeStack(
    { volumes: ['data:/data'], entrypoint: ['sh', '-c', 'echo private; echo >/data/file; sleep 999'] },
    [ON_MANAGER],
    { data: {} },
  )
  await admin(
    'essaim stack contain --off old; essaim stack env set old TOKEN=sesame; essaim stack deploy old; essaim stack rm old',
  )
  await eventually('the removal', async () => (await users.try('local', 'essaim volume rm old_data')).status === 0)
  const output = await admin('essaim user update mallory --stack-add old --stack-add unused 2>&1')
  for (const item of ['variables: TOKEN', 'removed volumes: old_data', 'logs: old_app', 'without containment'])
    assert.ok(output.includes(item), `${item} is not in ${output}`)
  assert.doesNotMatch(output, /sesame|With the stack unused|shop/)
})
