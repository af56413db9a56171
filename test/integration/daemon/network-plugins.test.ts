/**
 * Network and IPAM plugins, with the commands of docs/guides/network-plugins.md. After each test, the plugin must hold
 * nothing.
 */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, afterEach, before, test } from 'node:test'
import { eventually, ROOT } from '../../kit/cluster.ts'
import { Machine } from '../../kit/daemon-under-test.ts'
import { commandsOf } from '../../kit/page.ts'
import { dockerOf } from './docker-client.ts'
import { LanPlugin } from './lan-plugin.ts'

const machine = new Machine('np')
const daemon = machine.daemon()
const docker = dockerOf(daemon)
const plugin = new LanPlugin(machine)
const [OFFICE = '', LEASED = '', SHOP = ''] = [...commandsOf(join(ROOT, 'docs/guides/network-plugins.md')).values()]
  .flat()
  .map((line) => line.slice('docker '.length))
const BOTH = 'network create --driver lan --ipam-driver lan both'

const serve = (options: string): Promise<string> =>
  docker(`run -d --name web ${options} box:1 nc -ll -p 80 -e echo hello`)
const visit = (network: string): Promise<string> =>
  eventually('a response', () => docker(`run --rm --network ${network} box:1 nc web 80`), 30_000)
const holds = (count: number): Promise<boolean> =>
  eventually('the releases', async () => plugin.held.size === count || assert.fail([...plugin.held].join()))

async function crash(): Promise<void> {
  await daemon.end('SIGKILL')
  await daemon.start()
}

before(async () => {
  await plugin.start()
  await daemon.start()
  await daemon.importBox(['nc', 'echo', 'ip'])
})
afterEach(async () => {
  plugin.faults.clear()
  await docker('rm -f web')
  await docker('network prune -f')
  await holds(0)
})
after(async () => {
  plugin.stop()
  await machine.remove()
})

test('a network plugin connects containers, which keep their interfaces when the daemon is killed', async () => {
  await docker(`${OFFICE} --ipv6 --subnet fd00:77::/64`)
  assert.match(plugin.received.get('NetworkDriver.CreateNetwork')!, /generic":\{"vlan":"7"\}/)
  assert.equal(await docker('network ls --filter driver=lan --format {{.Name}}'), 'office')
  await serve('--network office -p 8080:80')
  assert.match(plugin.received.get('NetworkDriver.ProgramExternalConnectivity')!, /"Port":80,.*"HostPort":8080/)
  await crash()
  assert.match(await docker('exec web ip address show lan0'), /inet6 fd00:77::/)
  assert.match(await docker('exec web ip route'), /default via \S+ dev lan0.*192.0.2.0\/24 via 169.254.1.1/s)
  assert.match(await docker('inspect web -f {{.NetworkSettings.Networks.office.MacAddress}}'), /^(..:){5}..$/)
  assert.equal(await visit('office'), 'hello')
})

test('a running container joins and leaves a network whose plugin brings the address', async () => {
  await docker('network create --driver lan --ipam-driver null dhcp')
  await serve('--network bridge')
  await docker('network connect dhcp web')
  assert.match(await docker('exec web ip address show lan0'), /02:00:00:00:00:09.*10.78.0.9\/24/s)
  assert.equal(machine.run('busybox', 'nc', '-w', '20', '10.78.0.9', '80'), 'hello')
  await docker('network disconnect dhcp web')
  assert.equal(plugin.held.size, 1)
})

test('an IPAM plugin assigns the addresses of a bridge, and is told them again after a restart', async () => {
  await docker(LEASED)
  assert.match(plugin.received.get('IpamDriver.RequestPool')!, /"site":"paris"/)
  await serve('--network leased')
  const mac = /macaddress":"(.+?)"/.exec(plugin.received.get('IpamDriver.RequestAddress')!)![1]!
  assert.match(await docker('exec web ip address show eth0'), new RegExp(`${mac}.*10.77.0.101/24`, 's'))
  plugin.held.clear()
  await crash()
  await assert.rejects(docker('run --rm --network leased --ip 10.77.0.101 box:1 echo'), /10.77.0.101 is taken/)
  assert.equal(await visit('leased'), 'hello')
})

test('a refusal or a wrong reply leaves nothing behind', async () => {
  await assert.rejects(docker('network create --driver nosuch x'), /plugin not found/)
  await assert.rejects(docker('network create --ipam-driver nosuch x'), /plugin not found/)
  const fails = async (method: string, reply: object, line: string, message: RegExp): Promise<void> => {
    const before = [...plugin.held]
    plugin.faults.set(`NetworkDriver.${method}`, () => reply)
    await assert.rejects(docker(line), message)
    plugin.faults.clear()
    assert.deepEqual([...plugin.held], before)
  }
  await fails('GetCapabilities', { Scope: 'global' }, BOTH, /not supported in swarm mode/)
  await fails('CreateNetwork', { Err: 'no uplink' }, BOTH, /no uplink/)
  await docker(BOTH)
  const run = 'run --rm --network both box:1 echo'
  await fails('Join', { InterfaceName: { SrcName: 'x' }, Gateway: 'router' }, run, /Gateway must be an address/)
  await fails('Join', { InterfaceName: { SrcName: 'missing' } }, run, /move missing/)
})

test('a plugin that hangs delays no other container, and a crash meanwhile is cleaned up', async () => {
  await docker(BOTH)
  await serve('--network bridge')
  const { size } = plugin.held
  const reached = Promise.withResolvers<undefined>()
  plugin.faults.set('NetworkDriver.Join', () => new Promise(() => reached.resolve(undefined)))
  const interrupted = assert.rejects(docker('network connect both web'))
  await reached.promise
  assert.equal(await docker('run --rm box:1 echo unaffected'), 'unaffected')
  await crash()
  await interrupted
  await holds(size)
  plugin.faults.clear()
  await docker('network connect both web')
})

test('containers and networks are removed while the plugin is away, and it is told when it returns', async () => {
  await docker(BOTH)
  await serve('--network both')
  plugin.stop()
  await docker('rm -f web')
  await docker('network rm both')
  await crash()
  assert.equal(plugin.held.size, 5)
  await plugin.start()
})

test('tasks share one instance of a network of the cluster, which the plugin forgets after the last', async () => {
  await docker('swarm init --advertise-addr 127.0.0.1')
  await assert.rejects(docker(SHOP.replace('lan', 'nosuch')), /no node has such a plugin/)
  await eventually('the node to report the plugin', () => docker(SHOP))
  assert.equal(plugin.held.size, 0)
  plugin.faults.set('NetworkDriver.CreateNetwork', () => ({ Err: 'no uplink' }))
  await docker(
    'service create -d --name shop --replicas 2 --network shop --restart-delay 100ms --stop-grace-period 0s box:1 nc -ll -p 80 -e echo',
  )
  await eventually('the refusal', async () => (await docker('service ps --no-trunc shop')).includes('no uplink'))
  plugin.faults.clear()
  const tasks = await eventually('two tasks', async () => {
    const ids = (await docker('ps -q')).split('\n')
    return ids.length === 2 ? ids : assert.fail(ids.join())
  })
  for (const id of tasks) assert.match(await docker(`exec ${id} ip address show lan0`), /inet /)
  await crash()
  await eventually('the manager', () => docker('service rm shop'))
  await holds(0)
  await docker('swarm leave --force')
})
