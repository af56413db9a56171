/** A deployer backs up and restores its volumes and traces its routes, and reaches those of no other stack. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { backupsOf, inTask } from '../kit/backup-cluster.ts'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { TestUsers } from '../kit/users.ts'

const stackFile = (name: string): string => `
services:
  web:
    image: app:1
    command: [sleep, '1000']
    stop_grace_period: 0s
    volumes: ['data:/data']
    deploy:
      labels:
        traefik.enable: 'true'
        traefik.http.routers.${name}.rule: Host(\`${name}.example.org\`)
        traefik.http.services.${name}.loadbalancer.server.port: 80
volumes:
  data:
`

let cluster: TestCluster
let users: TestUsers
let m1: TestHost

async function refusalOf(line: string): Promise<string> {
  const { status, stdout, stderr } = await users.try('ci', `essaim ${line}`)
  assert.notEqual(status, 0, `${line}: ${stdout}`)
  return stderr
}

before(async () => {
  cluster = await TestCluster.start({ name: 'lodeba', hosts: ['m1'] })
  m1 = cluster.host('m1')
  users = new TestUsers(cluster, m1)
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('app:1')])
  for (const name of ['shop', 'bank']) users.write(`${name}.yml`, stackFile(name))
  await users.run(
    'local',
    `essaim api enable
    essaim http enable --acme-directory https://127.0.0.1:1/
    essaim backup enable --to ${join(m1.host.stateDir, 'backups')} --keep last=1
    essaim stack grant shop --domain shop.example.org --image app
    docker stack deploy -c bank.yml bank`,
  )
  await users.add('ci', '--role deployer --stack shop --stack lab --view bank')
  await users.run('ci', 'docker stack deploy -c shop.yml shop')
  for (const name of ['shop', 'bank']) {
    await inTask(m1, `${name}_web`, 'echo first >/data/note')
    await backupsOf(m1, `${name}_data`)
  }
  await users.run('local', 'essaim backup now')
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

test("a deployer's backups do not push out the others, and it restores its volume", async () => {
  const [first] = (await backupsOf(m1, 'shop_data')).Backups
  await inTask(m1, 'shop_web', 'echo second >/data/note')
  await users.run('ci', 'essaim backup now; essaim backup now shop_data')
  const { Backups } = await backupsOf(m1, 'shop_data')
  assert.deepEqual([Backups.length, Backups[0]], [3, first])
  const listed = await users.run('ci', 'essaim backup ls; essaim volume ls --filter name=shop')
  assert.match(listed, /LAST BACKUP[^]*shop_data .* ago/)
  assert.doesNotMatch(listed + (await users.client('ci').ok('GET /backups')).text, /bank|cluster|\/backups/)
  await users.run('ci', `essaim backup restore --at ${first?.Time ?? ''} shop_data`)
  assert.equal(await inTask(m1, 'shop_web', 'cat /data/note'), 'first')
  await users.run('ci', 'essaim backup restore --as lab_data shop_data')
})

test('a deployer neither reads the backups of another stack, nor restores into it', async () => {
  const { VolumeID } = await backupsOf(m1, 'bank_data')
  for (const line of ['now bank_data', 'restore bank_data', `restore --as shop_loot ${VolumeID}`])
    assert.match(await refusalOf(`backup ${line}`), /no volume and no backup has the name/, line)
  for (const line of ['--as bank_cache', '--as other_data', '--as loose', '--as x_y --stack x'])
    assert.match(await refusalOf(`backup restore ${line} shop_data`), /(user ci|stack shop) may not/, line)
  for (const line of ['rm -f shop_data', 'cancel', 'key'])
    assert.match(await refusalOf(`backup ${line}`), /role admin/, line)
})

test('a deployer traces only its own routes', async () => {
  const trace = async (url: string): Promise<string> => (await users.try('ci', `essaim http trace ${url}`)).stdout
  await eventually('the route', async () => /shop_web\.1/.test(await trace('http://shop.example.org/')))
  const foreign = await trace('http://bank.example.org/')
  assert.match(foreign, /a route of another stack/)
  assert.doesNotMatch(foreign, /bank_web/)
})
