/** Stops that meet an unhealthy dependency, a power cut or a dead node. The tests run in order. */
import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, before } from 'node:test'
import { eventually, ROOT, TestCluster, type TestHost } from '../kit/cluster.ts'
import { listProblems, statusSays } from '../kit/monitoring.ts'
import { createScenario, protectedVolume, volumeWhere } from '../kit/replicated.ts'
import { TestUsers } from '../kit/users.ts'
import { runningTask } from '../kit/volumes.ts'

const SERVER = 'trap "exit 0" TERM; httpd -h /www; while :; do sleep 1000 & wait; done'
const DEPLOY = { update_config: { monitor: '1ms' }, placement: { constraints: ['node.role==worker'] } }
const QUICK = { image: 'base:1', command: ['sh', '-c', SERVER], restart: 'always', deploy: DEPLOY }
const SHOP = {
  name: 'shop',
  services: {
    db: { ...QUICK, volumes: ['data:/data'], healthcheck: { test: 'test ! -e /sick', interval: '1s', retries: 1 } },
    web: { ...QUICK, depends_on: { db: { condition: 'service_healthy' } } },
    agent: { ...QUICK, restart: 'unless-stopped', deploy: { ...DEPLOY, mode: 'global' } },
  },
  volumes: { data: { driver: 'replicated', driver_opts: { every: '1h', wait: '12s' } } },
}

let cluster: TestCluster
let users: TestUsers
let m1: TestHost
let receiverLog: string

const scenario = createScenario(() => cluster)
const run = (script: string): Promise<string> => users.run('local', script)
const findDatabaseHost = async (): Promise<TestHost> => (await runningTask(cluster, m1, 'shop_db')).host
const readStatus = async (): Promise<string> => (await users.try('local', 'essaim status')).stdout
const untilAlert = (pattern: RegExp) =>
  eventually(`an alert with ${String(pattern)}`, async () => pattern.test(readFileSync(receiverLog, 'utf8')))
const untilNoProblems = () =>
  eventually('no problems', async () => {
    assert.deepEqual(await listProblems(m1), [])
    return true
  })

/** The test hosts share a kernel, so the new boot needs an id of its own. */
async function powerOn(host: TestHost): Promise<void> {
  const path = join(host.host.stateDir, 'boot-id')
  writeFileSync(path, `${randomUUID()}\n`)
  await cluster.startAgain(host, async () => {
    // A user namespace may mount its /proc only while some other one has no covered file.
    await host.host.run(['mount', '--mkdir', '-t', 'proc', 'proc', '/run/uncovered-proc'])
    await host.host.run(['mount', '--bind', path, '/proc/sys/kernel/random/boot_id'])
  })
}

before(async () => {
  cluster = await TestCluster.start({ name: 'e2stof', hosts: ['m1', 'w1', 'w2'], flags: ['--alert-delay', '4'] })
  m1 = cluster.host('m1')
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('base:1')])
  users = new TestUsers(cluster, m1)
  users.write('compose.yaml', JSON.stringify(SHOP))
  receiverLog = join(m1.host.stateDir, 'receiver.log')
  const receiver = [process.execPath, join(ROOT, 'test/kit/alert-receiver.ts'), m1.address, '8025', '2525']
  m1.host.spawn(receiver, { logFile: receiverLog })
  await run(`essaim compose up -d; essaim alert add http://${m1.address}:8025/`)
})
after(async () => {
  users[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

scenario('a restart waits for no health, and a start that waits for it is a problem with an alert', async () => {
  await run('essaim compose exec db sh -c ": >/sick"; essaim compose restart; essaim compose exec web true')
  await run('essaim compose stop')
  await assert.rejects(run('essaim compose start'), /shop_web: it waits for shop_db/)
  assert.doesNotMatch(await readStatus(), /^Stopped:/m)
  assert.match(await readStatus(), /shop_web/)
  assert.match(await run('essaim stack services shop'), /shop_web .* \(waits to start\)/)
  await untilAlert(/shop_web/)
  await run('essaim compose exec db busybox rm /sick; essaim compose up -d --wait')
  await untilNoProblems()
  // A service has one alert at a time, so the next test's problem would only prolong this one.
  await untilAlert(/resolved.*shop_db/)
})

scenario('a docker stop under restart: always outlasts a power cut, and then sends an alert', async () => {
  const host = await findDatabaseHost()
  await host.docker('stop', 'shop_db.1', await host.docker('ps', '--quiet', '--filter', 'name=shop_agent'))
  await host.host.kill()
  await powerOn(host)
  await statusSays(m1, /^stopped-after-reboot: Service shop_db is still stopped/m)
  await untilAlert(/stopped-after-reboot/)
  assert.doesNotMatch(JSON.stringify(await listProblems(m1)), /Service shop_agent/)
  assert.match(await run('essaim stack export shop'), /restart: "unless-stopped"/)
  assert.equal(await host.docker('ps', '--quiet', '--filter', 'name=shop_db'), '')
  await run('docker stop shop_db.1')
  await untilNoProblems()
  await run('essaim compose start --wait')
})

scenario('the volume of a stopped database does not fail over, and keeps its last writes', async () => {
  const host = await findDatabaseHost()
  await protectedVolume(m1, 'shop_data')
  await run('essaim compose exec db sh -c "echo paid >/data/order; busybox sync"; essaim compose stop')
  assert.match(await readStatus(), /A failover of shop_data waits for that start/)
  await host.host.kill()
  await volumeWhere(m1, 'shop_data', ({ Status }) => Status.includes('waits for the start of its stopped services'))
  assert.match(await readStatus(), /A failover of shop_data waits for that start/)
  await powerOn(host)
  await untilNoProblems()
  assert.equal(await run('essaim compose start --wait; essaim compose exec db cat /data/order'), 'paid')
})

scenario('a start lets it fail over, and down and up then work without the dead node', async () => {
  const host = await findDatabaseHost()
  await protectedVolume(m1, 'shop_data')
  await run('essaim compose stop db')
  await host.host.kill()
  await volumeWhere(m1, 'shop_data', ({ Status }) => Status.includes('waits for the start of its stopped services'))
  await run('essaim compose start --wait db')
  assert.notEqual(await findDatabaseHost(), host)

  const { status, stderr } = await users.try('local', 'essaim compose down && essaim compose up -d --wait')
  assert.equal(status, 0, stderr)
  assert.match(stderr, new RegExp(`^WARNING: shop_agent: a task may still run on the node ${host.name}`, 'm'))
  await run('essaim compose exec web true')
})
