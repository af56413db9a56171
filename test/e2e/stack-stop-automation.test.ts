/** Visitors, failovers and rollbacks with data meet a stopped stack. */
import assert from 'node:assert/strict'
import { after, before, test } from 'node:test'
import { setTimeout as delay } from 'node:timers/promises'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { protectedVolume, untilReplicated, volumeWhere } from '../kit/replicated.ts'
import { Shell } from '../kit/shell.ts'

const DEPLOY = { update_config: { monitor: '1ms' } }
const QUICK = { image: 'base:1', stop_grace_period: '1s', deploy: DEPLOY }

let cluster: TestCluster
let m1: TestHost
let sh: Shell

before(async () => {
  cluster = await TestCluster.start({ name: 'e2stau', hosts: ['m1', 'w1'] })
  m1 = cluster.host('m1')
  sh = new Shell(m1)
  await Promise.all([cluster.formSwarm(['m1']), cluster.importDemoImage('base:1')])
})
after(async () => {
  sh[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

function deploy(stack: string, file: object): Promise<string> {
  sh.write(`${stack}.yaml`, JSON.stringify(file))
  return sh.run(`essaim stack deploy -c ${stack}.yaml ${stack}`)
}

test('a visitor gets 503 from a stopped service that sleeps, and wakes it only after the start', async () => {
  const labels = {
    'traefik.http.routers.web.rule': 'Host(`idle.test`)',
    'essaim.scale.min': '0',
    'essaim.scale.quiet': '5s',
  }
  const visit = (): Promise<string> =>
    cluster.curl(`http://${m1.address}/`, '-H', 'Host: idle.test', '-o', '/dev/null', '-w', '%{http_code}', '-m', '20')
  const readReplicas = (): Promise<string> => sh.run("essaim stack services --format '{{.Replicas}}' idle")
  await sh.run('essaim http enable')
  await deploy('idle', { services: { web: { ...QUICK, deploy: { ...DEPLOY, labels } } } })
  await eventually('its sleep', async () => (await readReplicas()) === '0/0')
  await sh.run('essaim stack stop idle')
  await eventually('an immediate response', async () => (await visit()) === '503')
  await delay(2_000)
  assert.equal(await readReplicas(), '0/0 (stopped)')
  await sh.run('essaim stack start idle')
  await eventually('the site', async () => (await visit()) === '200')
  await sh.run('essaim stack rm idle')
})

test('a rollback with data starts a stopped service on the earlier data', async () => {
  const toFile = (version: number) => {
    const steps = [{ command: ['sh', '-c', `echo ${version} >/data/schema`] }]
    return {
      services: { app: { ...QUICK, environment: { version }, volumes: ['data:/data'], pre_start: steps } },
      volumes: { data: {} },
    }
  }
  for (const version of [1, 2]) await deploy('undo', toFile(version))
  await sh.run('essaim stack stop undo')
  const { stderr } = await sh.try('essaim stack rollback --data undo')
  assert.match(stderr, /would start the stopped replicas of undo_app/)
  await sh.run(`essaim stack rollback --data ${/--confirm [0-9a-f]{24}/.exec(stderr)![0]} undo`)
  assert.equal(await sh.run('docker exec undo_app.1 cat /data/schema'), '1')
})

test('a stopped replica follows its replicated volume in a forced failover, with the files that were copied into it', async () => {
  const data = { driver: 'replicated', driver_opts: { every: '1s', wait: '12s' } }
  await sh.run('docker node update --availability pause m1')
  await deploy('shop', { services: { db: { ...QUICK, volumes: ['data:/data'] } }, volumes: { data } })
  await sh.run('docker node update --availability active m1')
  await protectedVolume(m1, 'shop_data')
  await sh.run('essaim stack stop shop; echo cold >note; docker cp note shop_db.1:/data/note')
  await untilReplicated(m1, 'shop_data')
  await cluster.host('w1').host.kill()
  await volumeWhere(m1, 'shop_data', ({ Status }) => Status.includes('waits for the start of its stopped services'))
  await sh.run('essaim volume failover --force shop_data m1')
  await volumeWhere(m1, 'shop_data', ({ Node }) => Node === 'm1')
  await eventually(
    'the new container',
    async () => (await sh.run('docker cp shop_db.1:/data/note - | tar -xO')) === 'cold',
  )
  await delay(2_000)
  assert.equal(await sh.run('docker ps --quiet --filter name=shop_db'), '')
  assert.equal(await sh.run('essaim stack start shop >&2; docker exec shop_db.1 cat /data/note'), 'cold')
})
