/** A stack that the previous build has deployed keeps its variables. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { eventually, PRODUCT, TestCluster } from '../kit/cluster.ts'
import { buildPrevious } from '../kit/previous-build.ts'
import { TestUsers } from '../kit/users.ts'

const OLD = `${buildPrevious()}/bin/essaim`
const NEW = `${PRODUCT}/bin/essaim`
let cluster: TestCluster
let users: TestUsers

const run = (script: string): Promise<string> => users.run('local', `exec 2>&1\n${script}`)
const read = (stack: string): Promise<string> =>
  run(`docker service inspect ${stack}_web -f '{{with .Spec.TaskTemplate.ContainerSpec}}{{.Hostname}} {{.Env}}{{end}}'`)

function writeProject(stack: string, hostname: string): void {
  const web = { image: 'base:1', scale: 0, hostname, env_file: 'app.env' }
  users.write(`${stack}.yaml`, JSON.stringify({ services: { web } }))
}
const deploy = (client: string, stack: string): string =>
  `${client} stack deploy -c ${stack}.yaml -c more.yaml ${stack}`

before(async () => {
  cluster = await TestCluster.start({ name: 'varup', hosts: ['m1'], product: buildPrevious() })
  const m1 = cluster.host('m1')
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('base:1')])
  users = new TestUsers(cluster, m1)
  users.write('app.env', '')
  users.write('more.yaml', 'services: { web: { environment: { URL: "db://$PASSWORD" } } }')
  for (const [stack, hostname] of [
    ['plain', 'one'],
    ['tuned', '${HOST:-one}'],
  ] as const) {
    writeProject(stack, hostname)
    await run(`${OLD} stack env set --for app.env ${stack} KEY=k1`)
    await run(`${OLD} stack env set ${stack} PASSWORD=p1; ${deploy(OLD, stack)}`)
    assert.equal(await read(stack), 'one [KEY=k1 URL=db://p1]')
  }
  writeProject('early', 'one')
  await run(`${NEW} stack env set early PASSWORD=p1; ${deploy(NEW, 'early')}`)
  await run(`${NEW} stack env set plain TYPO=1; ${deploy(NEW, 'plain')}`)
  await m1.killDaemon('SIGTERM')
  m1.product = PRODUCT
  await m1.startDaemon()
  await eventually('the manager', () => run('docker stack ls'))
})
after(() => cluster[Symbol.asyncDispose]())

test('its variables are applied without a deployment, and a rollback keeps them or undoes them', async () => {
  await run(`${NEW} stack env set --for app.env tuned KEY=k2`)
  await run(`${NEW} stack env set --apply tuned HOST=two PASSWORD=p2`)
  assert.equal(await read('tuned'), 'two [KEY=k2 URL=db://p2]')
  await run(`${NEW} stack rollback tuned`)
  assert.equal(await read('tuned'), 'one [KEY=k2 URL=db://p2]')
  await run(`${NEW} stack rollback --old-variables tuned 1; ${deploy(NEW, 'tuned')}`)
  assert.equal(await read('tuned'), 'one [KEY=k1 URL=db://p1]')
})

test('its env file keeps the variables that were set for it', async () => {
  await run(`${NEW} stack env set --for app.env plain KEY=k2; ${NEW} stack env set plain PASSWORD=p2`)
  for (const hostname of ['two', 'three']) {
    writeProject('plain', hostname)
    await run(deploy(NEW, 'plain'))
  }
  assert.equal(await read('plain'), 'three [KEY=k2 URL=db://p2]')
  await run(`${NEW} stack rollback plain 1`)
  assert.equal(await read('plain'), 'one [KEY=k2 URL=db://p2]')
})

test('the previous build accepts a deployment of the new client', async () => {
  assert.equal(await read('early'), 'one [URL=db://p1]')
})
