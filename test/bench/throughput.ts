/**
 * Measures the cost of load balancing, through a virtual IP and through the routing mesh.
 *
 * Two hosts are network namespaces with the real data plane. A client and a server run in containers' namespaces on
 * different hosts, and another client runs outside. The baseline is a bridge and a VXLAN device on each host, set up by
 * hand with `ip`.
 *
 *     address  container → VXLAN → container, by the task's address; baseline: the VXLAN by hand
 *     VIP      the same, by the service's virtual IP
 *     mesh     outside → published port of the host without a task → container; baseline: routed into the VXLAN by hand
 *
 * All share the machine's cores, so every cost per packet lowers the rate. The paths take turns, and ratios are medians
 * of the rounds.
 *
 *     npm run bench -- throughput [--json] [--rounds 7] [--seconds 1]        (needs wrk and iperf3)
 */
import { execFile } from 'node:child_process'
import { join } from 'node:path'
import { parseArgs, promisify } from 'node:util'
import type { ClusterNetworkState, NetworkDefinition } from '../../src/overlay/index.ts'
import { Lab, networkRequest, sandboxRequest, sh, type Host } from '../integration/overlay/hosts.ts'
import { median, print, ratioOf, row, type Row } from './kit/rows.ts'

const { values: options } = parseArgs({
  options: {
    json: { type: 'boolean' },
    rounds: { type: 'string', default: '7' },
    seconds: { type: 'string', default: '1' },
  },
})
const ROUNDS = Number(options.rounds)
const SECONDS = Number(options.seconds)
const run = promisify(execFile)

const VIP = '10.0.1.200'
const TASK = '10.0.1.12'
/**
 * Each path has its own client. With one client for both, the rate of new connections fell to a quarter. Probably they
 * met connections of the other path that were still in TIME_WAIT on the server.
 */
const CLIENTS = { direct: '10.0.1.11/24', balanced: '10.0.1.13/24' }
/** Addresses in the baseline's VXLAN. The gateway is on the first host. */
const BARE = { gateway: '10.99.0.1', client: '10.99.0.11', server: '10.99.0.12' }
const PORTS = { requests: 80, connections: 81, bulk: 5201 }

const overlay = (id: string, vni: number, subnet: string, gateway: string, ingress = false): NetworkDefinition => ({
  ...networkRequest(id, { driver: 'overlay', ingress }),
  id,
  scope: 'swarm',
  subnets: [{ subnet, gateway }],
  vni,
  createdAtMs: 0,
})
const NETWORKS = [
  overlay('ingress', 4096, '10.255.0.0/16', '10.255.255.254', true),
  overlay('shop', 4097, '10.0.1.0/24', '10.0.1.1'),
]

function stateOf(host: number, sequence: number): ClusterNetworkState {
  const service = { serviceId: 'web', name: 'web', aliases: [], mode: 'vip' as const }
  const ports = Object.values(PORTS).map((port) => ({
    protocol: 'tcp' as const,
    publishedPort: 8_000 + port,
    targetPort: port,
  }))
  const endpoint = { taskId: 'server', serviceId: 'web', nodeId: 'n2', name: 'web.1', aliases: [], serving: true }
  const client = { ...endpoint, serviceId: 'client', nodeId: 'n1', networkId: 'shop' }
  return {
    sequence,
    nodeId: `n${host}`,
    dataPathPort: 4789,
    dataPathAddress: `198.18.0.1${host}`,
    networks: NETWORKS,
    peers: [1, 2].map((each) => ({
      nodeId: `n${each}`,
      ordinal: each,
      vtepAddress: `198.18.0.1${each}`,
      ingressAddress: `10.255.0.${each}/16`,
    })),
    services: [
      { ...service, networkId: 'shop', virtualAddress: VIP, ports: [] },
      { ...service, networkId: 'ingress', ports },
    ],
    endpoints: [
      { ...endpoint, networkId: 'shop', address: `${TASK}/24` },
      { ...endpoint, networkId: 'ingress', address: '10.255.0.12/16' },
      ...Object.entries(CLIENTS).map(([taskId, address]) => ({ ...client, taskId, address })),
    ],
  }
}

async function container(host: Host, name: string, addresses: Readonly<Record<string, string>>): Promise<string> {
  const endpoints = Object.entries(addresses).map(([networkId, address]) => ({
    networkId,
    address,
    aliases: [],
    driverOptions: {},
  }))
  return (await host.plane.createSandbox(sandboxRequest(name, [], { endpoints, taskId: name }))).netnsPath
}

/** Sets up the baseline's VXLAN on one host, with a namespace on its bridge. Returns the namespace's name. */
function bareSide(lab: Lab, host: Host, index: number, address: string): string {
  const name = `${lab.prefix}-bare${index}`
  sh(`ip netns add ${name} && ip -n ${name} link set lo up`)
  const on = `ip -n ${host.name}`
  sh(`${on} link add bare0 type bridge mcast_snooping 0 && ${on} link set bare0 up`)
  sh(
    `${on} link add barex type vxlan id 99 local 198.18.0.1${index} remote 198.18.0.1${3 - index} dstport 4789 nolearning && ${on} link set barex master bare0 mtu 1450 up`,
  )
  sh(`${on} link add bareh mtu 1450 type veth peer name eth0 netns ${name} && ${on} link set bareh master bare0 up`)
  sh(`ip -n ${name} link set eth0 mtu 1450 up && ip -n ${name} addr add ${address}/24 dev eth0`)
  return name
}

interface Way {
  readonly name: string
  readonly netns: string
  readonly address: string
  readonly portBase: number
}

/** Runs wrk. Returns the requests per second, and their median time in microseconds. */
async function ask(
  way: Way,
  port: number,
  connections: number,
): Promise<{ readonly rate: number; readonly medianUs: number }> {
  const url = `http://${way.address}:${way.portBase + port}/`
  const { stdout } = await run('nsenter', [
    `--net=${way.netns}`,
    'wrk',
    '-t1',
    `-c${connections}`,
    `-d${SECONDS}s`,
    '--latency',
    url,
  ])
  const [, time = '', unit = ''] = /50%\s+([\d.]+)(us|ms|s)/.exec(stdout) ?? []
  const rate = Number(/Requests\/sec:\s+([\d.]+)/.exec(stdout)?.[1])
  if (!(rate > 0)) throw new Error(`${way.name}: no response from ${url}: ${stdout}`)
  return { rate, medianUs: Number(time) * (unit === 'us' ? 1 : unit === 'ms' ? 1_000 : 1_000_000) }
}

/** Returns the rate of one TCP stream in Gbit/s. */
async function bulk(way: Way): Promise<number> {
  const { stdout } = await run('nsenter', [
    `--net=${way.netns}`,
    'iperf3',
    '-c',
    way.address,
    '-p',
    String(way.portBase + PORTS.bulk),
    '-t',
    String(SECONDS),
    '--json',
  ])
  const { end } = JSON.parse(stdout) as {
    readonly end: { readonly sum_received: { readonly bits_per_second: number } }
  }
  return end.sum_received.bits_per_second / 1e9
}

const MEASURES = [
  {
    name: 'requests/s, 16 connections kept',
    unit: '1/s',
    better: 'more',
    of: async (way: Way) => (await ask(way, PORTS.requests, 16)).rate,
  },
  {
    name: 'new connections/s',
    unit: '1/s',
    better: 'more',
    of: async (way: Way) => (await ask(way, PORTS.connections, 16)).rate,
  },
  { name: 'one stream', unit: 'Gbit/s', better: 'more', of: bulk },
  {
    name: 'median time of a request, one connection',
    unit: 'µs',
    better: 'less',
    of: async (way: Way) => (await ask(way, PORTS.requests, 1)).medianUs,
  },
] as const

async function prepare(lab: Lab): Promise<Readonly<Record<'bare' | 'address' | 'vip' | 'routed' | 'mesh', Way>>> {
  const [first, second] = lab.hosts as [Host, Host]
  await Promise.all(lab.hosts.map((host) => host.start()))
  const program = (sequence: number): Promise<unknown> =>
    Promise.all(lab.hosts.map((host, at) => host.call('program', [stateOf(at + 1, sequence)])))
  await program(1)
  const direct = await container(first, 'direct', { shop: CLIENTS.direct })
  const balanced = await container(first, 'balanced', { shop: CLIENTS.balanced })
  const server = await container(second, 'server', { shop: `${TASK}/24`, ingress: '10.255.0.12/16' })
  await program(2)
  const bareClient = bareSide(lab, first, 1, BARE.client)
  const bareServer = bareSide(lab, second, 2, BARE.server)
  sh(
    `ip -n ${first.name} addr add ${BARE.gateway}/24 dev bare0 && ip -n ${bareServer} route add default via ${BARE.gateway}`,
  )
  sh(`nsenter --net=${lab.outside} ip route add 10.99.0.0/24 via ${first.address}`)
  for (const netns of [server, `/run/netns/${bareServer}`]) {
    const responding = lab.companion(netns, [process.execPath, join(import.meta.dirname, 'kit/fixed-responses.ts')])
    if ((await responding.line()) !== 'ready') throw new Error('the server did not start')
    lab.companion(netns, ['iperf3', '-s', '-p', String(PORTS.bulk)])
  }
  const bare = `/run/netns/${bareClient}`
  return {
    bare: { name: 'VXLAN by hand', netns: bare, address: BARE.server, portBase: 0 },
    address: { name: "the task's address", netns: direct, address: TASK, portBase: 0 },
    vip: { name: 'VIP', netns: balanced, address: VIP, portBase: 0 },
    routed: { name: 'routed into a VXLAN by hand', netns: lab.outside, address: BARE.server, portBase: 0 },
    mesh: { name: 'mesh', netns: lab.outside, address: first.address, portBase: 8_000 },
  }
}

async function measure(lab: Lab): Promise<readonly Row[]> {
  const ways = await prepare(lab)
  const rows: Row[] = []
  for (const { name, unit, better, of } of MEASURES) {
    const found = new Map<Way, number[]>(Object.values(ways).map((way) => [way, []]))
    for (let round = 0; round < ROUNDS; round += 1) for (const [way, values] of found) values.push(await of(way))
    const compare = (way: Way, peer: Way): Row => {
      const ours = found.get(way) ?? []
      const theirs = found.get(peer) ?? []
      return row(
        `${name}: ${way.name} against ${peer.name}`,
        median(ours),
        unit,
        median(theirs),
        better === 'less' ? ratioOf(theirs, ours) : ratioOf(ours, theirs),
      )
    }
    rows.push(
      compare(ways.address, ways.bare),
      compare(ways.vip, ways.address),
      compare(ways.vip, ways.bare),
      compare(ways.mesh, ways.routed),
    )
  }
  return rows
}

const lab = new Lab(2)
try {
  print(await measure(lab))
} finally {
  await lab.close()
  for (const index of [1, 2]) sh(`ip netns del ${lab.prefix}-bare${index} 2>/dev/null || true`)
}
