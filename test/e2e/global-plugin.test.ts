/** A network plugin with the scope `global` that connects two managers with a VXLAN of its own. */
import assert from 'node:assert/strict'
import { execFileSync } from 'node:child_process'
import { join } from 'node:path'
import { after, before, test } from 'node:test'
import { eventually, ROOT, TestCluster, type TestHost } from '../kit/cluster.ts'
import { commandsOf } from '../kit/page.ts'
import { servePlugin, writeManagedPlugin } from '../kit/test-plugin.ts'

const IMAGE = 'fabric-demo:1'
const [CREATE = ''] = commandsOf(join(ROOT, 'docs/guides/network-plugins.md')).get('Connect nodes with a plugin') ?? []

interface Call {
  readonly NetworkID: string
  readonly EndpointID: string
  readonly IPv4Data: readonly { readonly Pool: string }[]
  readonly Options: { readonly segment?: string; readonly 'com.docker.network.generic': { readonly segment: string } }
}

let cluster: TestCluster
let m1: TestHost
let m2: TestHost
const servers = new AsyncDisposableStack()
/** What the plugins hold, such as `m1 allocation 77` and `m2 network`. */
const held = new Set<string>()
let refusal: string | undefined

const docker = (host: TestHost, line: string, ...more: string[]): Promise<string> =>
  host.docker(...line.split(' '), ...more)
const holds = (...expected: string[]): Promise<boolean> =>
  eventually('the plugins', async () => [...held].sort().join() === expected.join() || assert.fail([...held].join()))

/** Installs a managed plugin that passes its calls to this process. */
async function install(host: TestHost, other: TestHost): Promise<void> {
  const sh = (script: string): void => {
    const [file, ...args] = host.host.enter(['sh', '-ec', script])
    execFileSync(file, args)
  }
  const link = (side: string, { EndpointID }: Call): string => side + EndpointID.slice(0, 8)
  const relay = join(host.host.stateDir, 'relay')
  const server = await servePlugin<Call>(join(relay, 'sock'), ['NetworkDriver'], {
    'NetworkDriver.GetCapabilities': () => ({ Scope: 'global' }),
    'NetworkDriver.AllocateNetwork': ({ Options, IPv4Data }) => {
      if (refusal !== undefined) throw new Error(refusal)
      assert.equal(IPv4Data[0]?.Pool, '10.66.0.0/24')
      held.add(`${host.name} allocation ${Options.segment ?? 'new'}`)
      return { Options: { segment: '77' } }
    },
    'NetworkDriver.FreeNetwork': () => {
      for (const each of held) if (each.startsWith(`${host.name} allocation`)) held.delete(each)
    },
    'NetworkDriver.CreateNetwork': ({ Options }) => {
      const { segment } = Options['com.docker.network.generic']
      sh(`ip link add fabric up type bridge
        ip link add fabric-vx up master fabric type vxlan id ${segment} remote ${other.address} dstport 4800`)
      held.add(`${host.name} network`)
    },
    'NetworkDriver.DeleteNetwork': () => {
      sh('ip link delete fabric-vx; ip link delete fabric')
      held.delete(`${host.name} network`)
    },
    'NetworkDriver.CreateEndpoint': (call) =>
      sh(`ip link add ${link('fh', call)} up master fabric type veth peer name ${link('fc', call)}`),
    'NetworkDriver.DeleteEndpoint': (call) => sh(`ip link delete ${link('fh', call)}`),
    'NetworkDriver.Join': (call) => ({ InterfaceName: { SrcName: link('fc', call), DstPrefix: 'fab' } }),
    'NetworkDriver.Leave': () => ({}),
  })
  servers.use(server)
  const directory = join(host.host.stateDir, 'fabric')
  writeManagedPlugin(directory, ['docker.networkdriver/1.0'], '', {
    entrypoint: ['/usr/bin/socat', '-t60', 'UNIX-LISTEN:/run/docker/plugins/test.sock,fork', 'UNIX:/relay/sock'],
    mounts: [{ source: relay, destination: '/relay', type: 'bind', options: ['rbind'] }],
  })
  await docker(host, 'plugin create fabric', directory)
  await docker(host, 'plugin enable fabric')
}

before(async () => {
  cluster = await TestCluster.start({ name: 'fabric', hosts: ['m1', 'm2'] })
  m1 = cluster.host('m1')
  m2 = cluster.host('m2')
  await Promise.all([install(m1, m2), install(m2, m1), cluster.importDemoImage(IMAGE)])
  await assert.rejects(docker(m1, CREATE.slice('docker '.length)), /not a swarm manager/)
  await cluster.formSwarm(['m1', 'm2'])
})
after(async () => {
  await cluster[Symbol.asyncDispose]()
  await servers.disposeAsync()
})

test('tasks wait until the plugin has accepted their network, and show its message', async () => {
  refusal = 'no free segment'
  const options = '--subnet 10.66.0.0/24 --ipv6 --ipam-opt foo=bar'
  await eventually('the plugin in a description', () => docker(m2, `${CREATE.slice('docker '.length)} ${options}`))
  const service = `service create -d --name shop --network backbone --mode global --stop-grace-period 0s`
  await docker(m1, `${service} --hostname {{.Node.Hostname}} --entrypoint busybox ${IMAGE} nc -ll -p 80 -e hostname`)
  await eventually('the refusal', async () => (await docker(m1, 'service ps --no-trunc shop')).includes('no free seg'))
  refusal = undefined
  await holds('m1 allocation new', 'm1 network', 'm2 network')
  assert.equal(
    await docker(m1, 'network inspect backbone -f', '{{.Scope}} {{.Driver}} {{.Options}} {{.IPAM.Options}}'),
    'swarm fabric map[segment:77] map[com.docker.network.ipam.serial:true foo:bar]',
  )
})

test('a container reaches the tasks of both nodes by name, through the virtual IP', async () => {
  await docker(m2, `run -d --name client --network backbone --entrypoint busybox ${IMAGE} sleep 999`)
  const found = await eventually('both tasks in DNS', async () => {
    const addresses = (await docker(m2, 'exec client busybox nslookup tasks.shop')).match(/10\.66\.0\.\d+|fd\w\w:\S+/g)
    return addresses?.length === 4 && addresses
  })
  const ask = (target: string): Promise<string> => docker(m2, `exec client busybox nc -w 5 ${target} 80`)
  const responses = await Promise.all(found.map((address) => eventually(address, () => ask(address))))
  assert.deepEqual(responses.sort(), ['m1', 'm1', 'm2', 'm2'])
  const virtual = await docker(m1, 'service inspect shop -f', '{{(index .Endpoint.VirtualIPs 0).Addr}}')
  for (const target of ['shop', virtual.replace('/24', '')])
    for (const name of ['m1', 'm2']) await eventually(`${name} at ${target}`, async () => (await ask(target)) === name)
  await docker(m2, 'rm -f client')
})

test('a new leader tells its plugin the chosen options, and the plugins release everything at the end', async () => {
  await docker(m2, 'node demote m1')
  await holds('m1 allocation new', 'm1 network', 'm2 allocation 77', 'm2 network')
  await docker(m2, 'node promote m1')
  await eventually('the second manager', () => docker(m1, 'service rm shop'))
  await eventually('the removal', () => docker(m2, 'network rm backbone'))
  await holds()
})
