/**
 * Kills the plane between any two changes of the kernel, while it creates and removes sandboxes, networks and the
 * cluster's state. After each restart, the kernel must match the plane's state exactly. `SEED=n` runs one seed.
 */
import assert from 'node:assert/strict'
import { readdirSync } from 'node:fs'
import { it } from 'node:test'
import { seededRandom } from '../../../src/shared/base/random.ts'
import type { ClusterNetworkState, NetworkDefinition, SandboxState } from '../../../src/overlay/index.ts'
import { eventually } from '../../kit/cluster.ts'
import { kernelOf, Lab, networkRequest, RemoteError, sandboxRequest, sh, type Host } from './hosts.ts'

const SEEDS = process.env['SEED'] === undefined ? [1, 2] : [Number(process.env['SEED'])]
const DEATHS = 5
/** A round ends after this many operations if the process was not killed. */
const OPERATIONS = 12
/** Creating a sandbox takes about 30 steps, so the kill happens in the first few operations. */
const STEPS = 90

const overlay = (
  id: string,
  vni: number,
  third: number,
  parts: Partial<NetworkDefinition> = {},
): NetworkDefinition => ({
  ...networkRequest(id, { driver: 'overlay', ...parts }),
  id,
  scope: 'swarm',
  subnets: [{ subnet: `10.0.${third}.0/24`, gateway: `10.0.${third}.1` }],
  vni,
  createdAtMs: 0,
})

const OVERLAYS = [overlay('ingress', 4096, 0, { ingress: true }), overlay('shop', 4097, 1), overlay('store', 4098, 2)]

class Churn {
  readonly host: Host
  readonly #below: (bound: number) => number
  #sequence = 0
  #serial = 0

  constructor(host: Host, below: (bound: number) => number) {
    this.host = host
    this.#below = below
  }

  #cluster(): ClusterNetworkState {
    this.#sequence += 1
    const peers = [1, 2, 3].slice(0, 1 + this.#below(3)).map((ordinal) => ({
      nodeId: `n${ordinal}`,
      ordinal,
      vtepAddress: `198.18.0.1${ordinal}`,
      ingressAddress: `10.0.0.${ordinal}/24`,
    }))
    const endpoints = Array.from({ length: this.#below(6) }, (_, index) => ({
      taskId: `far${index}`,
      networkId: 'shop',
      serviceId: 'web',
      nodeId: 'n2',
      address: `10.0.1.${200 + index}/24`,
      name: `web.${index}`,
      aliases: [],
      serving: this.#below(2) === 0,
    }))
    const ports = this.#below(2) === 0 ? [] : [{ protocol: 'tcp' as const, publishedPort: 8080, targetPort: 80 }]
    const services = [
      {
        serviceId: 'web',
        networkId: 'shop',
        name: 'web',
        aliases: [],
        mode: 'vip' as const,
        virtualAddress: '10.0.1.250',
        ports: [],
      },
      { serviceId: 'web', networkId: 'ingress', name: 'web', aliases: [], mode: 'vip' as const, ports },
    ]
    return {
      sequence: this.#sequence,
      nodeId: 'n1',
      dataPathPort: 4789,
      dataPathAddress: '198.18.0.11',
      networks: OVERLAYS,
      peers,
      services,
      endpoints,
    }
  }

  async #pick(): Promise<SandboxState | undefined> {
    const all = await this.host.plane.sandboxes()
    return all[this.#below(Math.max(1, all.length))]
  }

  async program(): Promise<void> {
    await this.host.call('program', [this.#cluster()])
  }

  async operate(): Promise<void> {
    const { plane } = this.host
    switch (this.#below(7)) {
      case 0:
        return this.program()
      case 1:
        await plane.createNetwork(networkRequest(`net${(this.#serial += 1)}`))
        return
      case 2: {
        const local = (await plane.networks()).find((network) => network.name.startsWith('net'))
        return local === undefined ? undefined : plane.removeNetwork(local.id)
      }
      case 3: {
        const sandbox = await this.#pick()
        return sandbox === undefined ? undefined : plane.destroySandbox(sandbox.containerId)
      }
      case 4: {
        const sandbox = await this.#pick()
        const network = (await plane.networks()).findLast((each) => each.name.startsWith('net'))
        if (sandbox === undefined || network === undefined) return
        if (sandbox.endpoints.some((endpoint) => endpoint.networkId === network.id))
          return plane.disconnect(sandbox.containerId, network.id)
        await plane.connect(sandbox.containerId, { networkId: network.id, aliases: [], driverOptions: {} })
        return
      }
      default:
        return this.#create()
    }
  }

  async #create(): Promise<void> {
    this.#serial += 1
    const last = 10 + (this.#serial % 180)
    const endpoint = (networkId: string, address?: string) => ({
      networkId,
      aliases: [],
      driverOptions: {},
      ...(address === undefined ? {} : { address }),
    })
    const networks = await this.host.plane.networks()
    const local =
      networks.find((network) => network.name.startsWith('net')) ??
      networks.find((network) => network.name === 'bridge')!
    const choices = [
      [endpoint('bridge')],
      [endpoint(local.id)],
      [endpoint('shop', `10.0.1.${last}/24`), endpoint('ingress', `10.0.0.${last}/24`)],
      [endpoint('store', `10.0.2.${last}/24`)],
    ]
    await this.host.plane.createSandbox(
      sandboxRequest(`box${this.#serial}`, [], { endpoints: choices[this.#below(choices.length)]! }),
    )
  }
}

/** Runs operations until the process dies or the limit is reached. Errors of single operations are ignored. */
async function runUntilDeath(churn: Churn): Promise<boolean> {
  for (let turn = 0; turn < OPERATIONS; turn += 1) {
    try {
      await churn.operate()
    } catch (thrown) {
      if (!(thrown instanceof RemoteError)) throw thrown
      if (thrown.code === 'ended') return true
    }
  }
  return false
}

const links = (netns: string, kind: string): string[] =>
  (JSON.parse(sh(`nsenter --net=${netns} ip -j link show type ${kind}`) || '[]') as { ifname?: string }[])
    .flatMap((link) => link.ifname ?? [])
    .toSorted()

/** Compares the kernel with the plane's state, without using the plane's own code to read the kernel. */
async function verify(host: Host): Promise<void> {
  const sandboxes = await host.plane.sandboxes()
  const networks = await host.plane.networks()
  assert.deepEqual(
    readdirSync(`${host.directory}/exec/netns`).toSorted(),
    sandboxes.map((sandbox) => sandbox.containerId).toSorted(),
  )
  const bridges = networks.flatMap((network) =>
    network.driver === 'overlay'
      ? [`ov${network.vni}`]
      : network.name === 'bridge'
        ? ['docker0']
        : network.driver === 'bridge'
          ? [`br-${network.id.slice(0, 12)}`]
          : [],
  )
  assert.deepEqual(links(host.netns, 'bridge'), bridges.toSorted())
  assert.deepEqual(
    links(host.netns, 'vxlan'),
    networks.flatMap((network) => (network.driver === 'overlay' ? [`vx${network.vni}`] : [])).toSorted(),
  )
  const endpoints = sandboxes.flatMap((sandbox) => sandbox.endpoints)
  // eth0 of the host itself is one end of a pair.
  assert.equal(links(host.netns, 'veth').filter((name) => name !== 'eth0').length, endpoints.length)
  for (const sandbox of sandboxes) {
    const held = sh(`nsenter --net=${sandbox.netnsPath} ip -4 -o addr show up`)
    for (const endpoint of sandbox.endpoints)
      assert.match(held, new RegExp(`${endpoint.interfaceName} +inet ${endpoint.address}/${endpoint.prefixLength} `))
    const gateways = sandbox.endpoints.filter((endpoint) => endpoint.gateway !== '')
    const route = sh(`nsenter --net=${sandbox.netnsPath} ip route show default`)
    if (gateways.length > 0)
      assert.ok(
        gateways.some((endpoint) => route.includes(`via ${endpoint.gateway} dev ${endpoint.interfaceName}`)),
        route,
      )
    const rules = sh(`nsenter --net=${sandbox.netnsPath} nft list ruleset`)
    assert.equal(rules.includes('127.0.0.11'), sandbox.resolvConf.includes('127.0.0.11'))
  }
  const before = kernelOf(host, sandboxes)
  await host.call('audit', [])
  assert.equal(kernelOf(host, sandboxes), before, 'a second look finds nothing to repair')
}

for (const seed of SEEDS) {
  it(`SIGKILL at any step leaves what the next start needs, and nothing else (SEED=${seed})`, async () => {
    const random = seededRandom(seed)
    const lab = new Lab(1)
    try {
      const host = lab.hosts[0]!
      const untouched = host.leftovers()
      const churn = new Churn(host, (bound) => random.below(bound))
      await host.start()
      await churn.program()
      await churn.operate()
      let deaths = 0
      for (let death = 0; death < DEATHS; death += 1) {
        await host.kill()
        // Also kill during a start, because its repairs change the kernel too.
        await host.start({ dieAfter: 1 + random.below(STEPS) }).then(
          async () => {
            if (await runUntilDeath(churn)) deaths += 1
          },
          (thrown: unknown) => {
            assert.equal((thrown as RemoteError).code, 'ended')
            deaths += 1
          },
        )
        await host.kill()
        await host.start()
        await verify(host)
      }
      assert.ok(deaths > 0, 'it was killed at least once')
      for (const sandbox of await host.plane.sandboxes()) await host.plane.destroySandbox(sandbox.containerId)
      for (const network of await host.plane.networks())
        if (network.name.startsWith('net')) await host.plane.removeNetwork(network.id)
      await host.plane.applyCluster(undefined)
      await host.plane.stop()
      // A killed holder needs a moment to exit.
      await eventually('no holder', () => Promise.resolve(host.holders().length === 0))
      assert.equal(
        host.leftovers(),
        [...untouched.trimEnd().split('\n'), 'docker0'].toSorted().join('\n') + '\ntable ip essaim\n',
      )
    } finally {
      await lab.close()
    }
  })
}

it('the network plane deletes flows to dead endpoints, even if it was killed before it could do so', async () => {
  const lab = new Lab(1)
  try {
    const host = lab.hosts[0]!
    const service = {
      serviceId: 'web',
      networkId: 'shop',
      name: 'web',
      aliases: [],
      mode: 'vip' as const,
      virtualAddress: '10.0.1.250',
      ports: [],
    }
    const backend = {
      taskId: 'w',
      networkId: 'shop',
      serviceId: 'web',
      nodeId: 'n1',
      address: '10.0.1.9/24',
      name: 'web.1',
      aliases: [],
      serving: true,
    }
    const cluster = {
      sequence: 1,
      nodeId: 'n1',
      dataPathPort: 4789,
      dataPathAddress: '198.18.0.11',
      networks: [OVERLAYS[1]!],
      peers: [],
      services: [service],
      endpoints: [backend],
    }
    await host.start()
    await host.call('program', [cluster])
    const endpoints = (address: string) => [{ networkId: 'shop', address, aliases: [], driverOptions: {} }]
    const web = await host.plane.createSandbox(sandboxRequest('web', [], { endpoints: endpoints('10.0.1.9/24') }))
    const client = await host.plane.createSandbox(sandboxRequest('client', [], { endpoints: endpoints('10.0.1.5/24') }))
    await lab.server(web.netnsPath, 'web')
    const held = await lab.hold(client.netnsPath, '10.0.1.250', 80)
    // The server's side must not close any connection.
    sh(`nsenter --net=${web.netnsPath} ip link set eth0 down`)
    await host.kill()
    await host.start({ dieBefore: 'flows.reset' })
    await assert.rejects(
      Promise.all([
        host.call('program', [{ ...cluster, sequence: 2, endpoints: [] }]),
        host.plane.localSubnets(),
        host.plane.stop(),
      ]),
      { code: 'ended' },
    )
    await host.kill()
    await host.start()
    held.say('?')
    assert.match(await held.line(), /^ERROR ECONN/)
  } finally {
    await lab.close()
  }
})
