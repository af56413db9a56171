/** An overlay whose addresses come from a managed IPAM plugin. Each manager's plugin has its own state. */
import assert from 'node:assert/strict'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { AddressPlugin } from '../kit/address-plugin.ts'
import { eventually, ROOT, TestCluster, type TestHost } from '../kit/cluster.ts'
import { leaderAmong } from '../kit/manager-state.ts'
import { commandsOf } from '../kit/page.ts'
import { servePlugin, writeManagedPlugin } from '../kit/test-plugin.ts'

const IMAGE = 'leased-demo:1'
const [CREATE = ''] =
  commandsOf(join(ROOT, 'docs/guides/network-plugins.md')).get('Use an IPAM plugin for services') ?? []
const SERVER = `--stop-grace-period 0s --entrypoint busybox ${IMAGE} nc -ll -p 80 -e echo hello`

let cluster: TestCluster
let m1: TestHost
let m2: TestHost
const servers = new AsyncDisposableStack()
const plugins = new Map<TestHost, AddressPlugin>()

const docker = (host: TestHost, line: string, ...more: string[]): Promise<string> =>
  host.docker(...line.split(' '), ...more)
const inPool = (...lasts: number[]): string[] => lasts.map((last) => `10.77.1.${last}`)

function holds(host: TestHost, expected: readonly string[]): Promise<boolean> {
  return eventually(`the plugin of ${host.name}`, async () => {
    assert.deepEqual(plugins.get(host)?.held(), expected)
    return true
  })
}

/** Waits until this many tasks of `shop` run, and returns their addresses. */
function running(count: number): Promise<string[]> {
  return eventually(`${count} tasks`, async () => {
    const lines = (await docker(m2, 'service ps shop --format', '{{.ID}} {{.CurrentState}}')).split('\n')
    const ids = lines.filter((line) => line.includes(' Running')).map((line) => line.split(' ')[0]!)
    const format = '{{index (index .NetworksAttachments 0).Addresses 0}}'
    return (
      ids.length === count && (await docker(m2, 'inspect -f', format, ...ids)).replaceAll('/24', '').split('\n').sort()
    )
  })
}

/** Installs a managed plugin that passes its calls to this process. */
async function install(host: TestHost): Promise<void> {
  const plugin = new AddressPlugin()
  const relay = join(host.host.stateDir, 'relay')
  const directory = join(host.host.stateDir, 'lan')
  plugins.set(host, plugin)
  servers.use(await servePlugin(join(relay, 'sock'), ['IpamDriver'], plugin.methods))
  writeManagedPlugin(directory, ['docker.ipamdriver/1.0'], '', {
    entrypoint: ['/usr/bin/socat', '-t60', 'UNIX-LISTEN:/run/docker/plugins/test.sock,fork', 'UNIX:/relay/sock'],
    mounts: [{ source: relay, destination: '/relay', type: 'bind', options: ['rbind'] }],
  })
  await docker(host, 'plugin create lan', directory)
  await docker(host, 'plugin enable lan')
}

before(async () => {
  cluster = await TestCluster.start({ name: 'leased', hosts: ['m1', 'm2', 'm3'] })
  m1 = cluster.host('m1')
  m2 = cluster.host('m2')
  await Promise.all([...cluster.hosts.map(install), cluster.importDemoImage(IMAGE)])
  await cluster.formSwarm(['m1', 'm2', 'm3'])
  // The leader will be killed, and the tasks must stay.
  await docker(m1, 'node update --availability drain m1')
})
after(async () => {
  await cluster[Symbol.asyncDispose]()
  await servers.disposeAsync()
})

test("containers and tasks reach each other with the addresses of the leader's plugin", async () => {
  await assert.rejects(docker(m2, 'network create -d overlay --ipam-driver typo x'), /lookup of plugin typo/)
  await docker(m2, CREATE.slice('docker '.length))
  await docker(m2, `run -d --name client --network leased --ip 10.77.1.7 --entrypoint busybox ${IMAGE} sleep 999`)
  await docker(m2, `service create -d --name shop --network leased --replicas 2 ${SERVER}`)
  assert.deepEqual(await running(2), inPool(198, 199))
  for (const target of ['shop', ...inPool(198, 199, 200)])
    await eventually(target, async () => (await docker(m2, `exec client busybox nc -w 5 ${target} 80`)) === 'hello')
  const format = '{{.IPAM.Driver}}{{range .IPAM.Config}} {{.Subnet}} {{.Gateway}}{{end}}'
  assert.equal(await docker(m2, 'network inspect leased -f', format), 'lan 10.77.1.0/24 10.77.1.254')
  await holds(m1, inPool(198, 199, 200, 254, 7))
  await holds(m2, [])
})

test('while the plugin is down, its tasks wait and show why, and other networks work', async () => {
  await docker(m1, 'plugin disable lan')
  await docker(m2, 'rm -f client')
  await docker(m2, 'service scale -d shop=3')
  await eventually('the message', async () =>
    /no address in network leased: IPAM plugin lan: .*disabled/.test(await docker(m2, 'service ps --no-trunc shop')),
  )
  await docker(m2, 'network create -d overlay plain')
  await docker(m2, `service create -d --name other --network plain ${SERVER}`)
  await eventually('the other service', async () => /Running +Running/.test(await docker(m2, 'service ps other')))
  await docker(m1, 'plugin enable lan')
  assert.deepEqual(await running(3), inPool(197, 198, 199))
  await holds(m1, inPool(197, 198, 199, 200, 254))
})

test("after the leader is killed, the next leader's plugin learns all addresses, and gets them back at the end", async () => {
  await m1.host.kill()
  const leader = await leaderAmong(cluster.hosts.filter((host) => host !== m1))
  await docker(m2, 'service scale -d shop=4')
  assert.deepEqual(await running(4), inPool(196, 197, 198, 199))
  await holds(leader, inPool(196, 197, 198, 199, 200, 254))
  await docker(m2, 'service rm shop')
  await eventually('the removal', () => docker(m2, 'network rm leased'))
  await eventually('the release of the pool', async () => plugins.get(leader)?.pools.size === 0)
})
