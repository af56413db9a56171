/** A replica with data keeps its hostname and its address, and an address that a client has cached keeps working. */
// Needs: rsync restic
import assert from 'node:assert/strict'
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { eventually, TestCluster, type TestHost } from '../kit/cluster.ts'
import { protectedVolume } from '../kit/replicated.ts'
import { Shell } from '../kit/shell.ts'

const IMAGE = 'identity:1'
const QUICK = { image: IMAGE, stop_grace_period: '0s' }
const SERVE = 'busybox mkdir -p /page; busybox hostname >/page/index.html; exec busybox httpd -f -h /page'

let cluster: TestCluster
let m1: TestHost
let sh: Shell

before(async () => {
  cluster = await TestCluster.start({ name: 'e2ident', hosts: ['m1', 'w1', 'w2'] })
  m1 = cluster.host('m1')
  sh = new Shell(m1)
  await cluster.formSwarm(['m1'])
  await cluster.importDemoImage(IMAGE)
})
after(async () => {
  sh[Symbol.dispose]()
  await cluster[Symbol.asyncDispose]()
})

interface Changes {
  readonly keys?: object
  readonly deploy?: object
  readonly volume?: object
}

const placedOn = (role: string) => ({
  placement: { constraints: [`node.role==${role}`] },
  update_config: { monitor: '1s' },
})

/** A server on a worker, which answers with its hostname, and a client on the manager. */
class Stack {
  readonly name: string

  constructor(name: string) {
    this.name = name
  }

  async deploy({ keys, deploy, volume = {} }: Changes = {}): Promise<void> {
    const db = { ...QUICK, command: ['sh', '-c', SERVE], volumes: ['data:/data'], ...keys }
    const services = {
      db: { ...db, deploy: { ...placedOn('worker'), ...deploy } },
      client: { ...QUICK, deploy: placedOn('manager') },
    }
    sh.write(`${this.name}.yaml`, JSON.stringify({ services, volumes: { data: volume } }))
    await sh.run(`essaim stack deploy -c ${this.name}.yaml ${this.name}`)
  }

  run(service: string, command: string): Promise<string> {
    return sh.run(`docker exec ${this.name}_${service} busybox ${command}`)
  }

  async identity(): Promise<{ readonly hostname: string; readonly address: string }> {
    return { hostname: await this.run('db', 'hostname'), address: await this.run('db', 'hostname -i') }
  }

  async resolve(name: string): Promise<string | undefined> {
    const output = await this.run('client', `nslookup -type=a ${name}.`)
    return output.match(/(?<=^Address: )[\d.]+$/gm)?.join()
  }

  /** Returns the hostname of the container that answers. */
  call(address: string): Promise<string> {
    return this.run('client', `timeout 3 wget -qO- ${address}`)
  }

  async untilAnswers(address: string, hostname: string): Promise<void> {
    await eventually(`${hostname} at ${address}`, async () => (await this.call(address)) === hostname)
  }

  async virtualIp(): Promise<string> {
    return sh.run(`docker service inspect -f '{{(index .Endpoint.VirtualIPs 0).Addr}}' ${this.name}_db | cut -d/ -f1`)
  }

  async host(): Promise<TestHost> {
    return cluster.host(await sh.run(`docker service ps -f desired-state=running --format '{{.Node}}' ${this.name}_db`))
  }
}

const shop = new Stack('shop')

test('the name of the only replica is its address, which it keeps in a release and a move', async () => {
  await shop.deploy()
  const first = await shop.identity()
  assert.equal(await shop.resolve('db'), first.address)
  assert.equal(await shop.resolve(first.hostname), first.address)
  assert.equal(await shop.call(await shop.virtualIp()), first.hostname)

  await shop.deploy({ keys: { environment: ['VERSION=2'] } })
  assert.deepEqual(await shop.identity(), first)
  assert.equal(await shop.call(first.address), first.hostname)

  const old = await shop.host()
  await sh.run(`essaim node drain ${old.name}; docker node update --availability active ${old.name}`)
  assert.notEqual(await shop.host(), old)
  await shop.untilAnswers(first.address, first.hostname)
  assert.deepEqual(await shop.identity(), first)
})

test('the hostname finds the container in the Engine API, and a one-off command has another', async () => {
  const { hostname } = await shop.identity()
  const host = await shop.host()
  const id = await host.docker('ps', '--quiet', '--no-trunc', '--filter', 'name=shop_db')
  assert.equal(await host.docker('inspect', '--format', '{{.Id}}', hostname), id)
  assert.equal(await host.docker('ps', '--quiet', '--no-trunc', '--filter', `id=${hostname}`), id)
  const ofOneOff = await sh.run('essaim stack run shop db busybox hostname')
  assert.match(ofOneOff, /^[0-9a-f]{12}$/)
  assert.notEqual(ofOneOff, hostname)
})

test('a cached address leads to the service after scaling, another update order and a rollback', async () => {
  const first = await shop.identity()
  await sh.run('essaim service scale shop_db=0')
  await eventually('a refusal', async () => /refused/.test(await shop.call(first.address).catch(String)))
  await sh.run('essaim service scale shop_db=2')
  assert.equal(await shop.resolve('db'), await shop.virtualIp())
  await shop.untilAnswers(first.address, first.hostname)

  await shop.deploy({ deploy: { replicas: 1, update_config: { order: 'start-first', monitor: '1s' } } })
  const overlapping = await shop.identity()
  assert.notEqual(overlapping.hostname, first.hostname)
  assert.notEqual(overlapping.address, first.address)
  assert.equal(await shop.call(first.address), overlapping.hostname)

  await sh.run('essaim stack rollback shop')
  assert.deepEqual(await shop.identity(), first)
  assert.equal(await shop.call(first.address), first.hostname)
})

test('the hostname follows the data into an export, through stack rm, and out of a backup', async () => {
  const { hostname } = await shop.identity()
  await shop.run('db', `touch /data/${hostname}`)
  const exported = await sh.run('essaim stack export --output out shop >/dev/null; grep hostname: out/compose.yaml')
  assert.match(exported, new RegExp(`^hostname: .?${hostname}.?$`))

  const target = join(m1.host.stateDir, 'backups')
  mkdirSync(target)
  await sh.run(`essaim backup enable --to ${target}; essaim backup now shop_data`)
  await sh.run('essaim stack rm --detach=false shop')
  await eventually('the removal of the volume', async () => (await sh.try('essaim volume rm shop_data')).status === 0)
  await eventually('the restore', () => sh.run('essaim backup restore shop_data').then(() => true))
  await shop.deploy()
  assert.equal(await shop.run('db', 'hostname'), hostname)
  assert.equal(await shop.run('db', 'ls /data'), hostname)
})

test('an explicit hostname and endpoint mode win', async () => {
  await shop.deploy({ keys: { hostname: 'chosen' }, deploy: { endpoint_mode: 'vip' } })
  assert.equal(await shop.call('db'), 'chosen')
  assert.equal(await shop.resolve('db'), await shop.virtualIp())
  await sh.run('essaim stack rm shop')
})

test('a successor gets a new address while the old container may still run, and the old address leads to it', async () => {
  const files = new Stack('files')
  const labels = ['essaim.volume.host-directories=shared']
  await files.deploy({ keys: { volumes: ['/srv:/data'] }, deploy: { labels } })
  const first = await files.identity()
  const old = await files.host()
  await old.host.setLink(false)
  try {
    await eventually('a new address', async () => (await files.resolve('db')) !== first.address)
    await files.untilAnswers(first.address, first.hostname)
    assert.equal(await files.resolve('db'), (await files.identity()).address)
  } finally {
    await old.host.setLink(true)
  }
  await sh.run('essaim stack rm files')
})

test('a failover keeps the address, which the old node reaches too when it returns', async () => {
  const bank = new Stack('bank')
  await bank.deploy({ volume: { driver: 'replicated', driver_opts: { every: '1s', wait: '12s' } } })
  await protectedVolume(m1, 'bank_data')
  const first = await bank.identity()
  const old = await bank.host()
  await sh.run(
    `essaim service create --name near --network bank_default --constraint node.hostname==${old.name} ${IMAGE}`,
  )
  await old.host.setLink(false)
  await eventually('the failover', async () => (await bank.host()) !== old, 120_000)
  await bank.untilAnswers(first.address, first.hostname)
  assert.deepEqual(await bank.identity(), first)
  await old.host.setLink(true)
  await eventually('the end of the old container', async () => (await old.docker('ps', '-qf', 'name=bank_db')) === '')
  await eventually('an answer on the old node', () => sh.run('docker exec near busybox timeout 3 wget -qO- db'))
})
