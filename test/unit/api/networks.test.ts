import assert from 'node:assert/strict'
import { describe, it } from 'node:test'
import { notFound, unavailable } from '../../../src/shared/base/errors.ts'
import { clusterNetworks, networkRoutes, type NetworkRouteDeps } from '../../../src/api/routes/networks.ts'
import { Query, type Method, type RouteContext } from '../../../src/api/route.ts'
import type { NetworkControl } from '../../../src/api/convert/networks.ts'
import type { NetworkDefinition, SandboxState } from '../../../src/overlay/contract.ts'
import { Network } from '../../../proto/gen/objects.ts'

const definition = (name: string, parts: Partial<NetworkDefinition> = {}): NetworkDefinition => ({
  id: `${name}-id`,
  name,
  driver: 'bridge',
  scope: 'local',
  subnets: [{ subnet: '172.18.0.0/16', gateway: '172.18.0.1' }],
  internal: false,
  attachable: false,
  ingress: false,
  ipv6: false,
  labels: {},
  options: {},
  createdAtMs: 1_000,
  ...parts,
})

const SANDBOX: SandboxState = {
  containerId: 'c1',
  netnsPath: '/ns',
  ports: [],
  resolvConf: '',
  endpoints: [
    {
      networkId: 'front-id',
      endpointId: 'e1',
      interfaceName: 'eth0',
      macAddress: '02:42:ac:12:00:02',
      address: '172.18.0.2',
      prefixLength: 16,
      gateway: '172.18.0.1',
      aliases: [],
      dnsNames: ['web'],
    },
  ],
}

class Node {
  readonly local = [
    definition('bridge'),
    definition('host', { driver: 'host', subnets: [] }),
    definition('none', { driver: 'none', subnets: [] }),
    definition('front', { labels: { tier: 'one' } }),
  ]
  readonly shared: Network[] = []
  readonly calls: string[] = []
  readonly events: string[] = []
  manager = true

  readonly #control: NetworkControl = {
    createNetwork: async ({ spec }) => {
      const network = Network.fromPartial({ id: 'n25', vni: 4097, ...(spec === undefined ? {} : { spec }) })
      this.shared.push(network)
      return network
    },
    getNetworkUsage: async () => ({ addresses: [], services: [] }),
    listNetworks: async () => ({ networks: this.shared }),
    getNetwork: async ({ reference }) => {
      const found = this.shared.find(
        (network) => network.id === reference || network.spec?.annotations?.name === reference,
      )
      if (found === undefined) throw notFound('network-not-found', 'none')
      return found
    },
    removeNetwork: async ({ reference }) => {
      this.calls.push(`cluster remove ${reference}`)
      return {}
    },
  }

  readonly #deps: NetworkRouteDeps = {
    plane: {
      networks: () => this.local,
      network: (reference) => this.local.find((network) => network.id === reference || network.name === reference),
      createNetwork: async (request) => {
        this.calls.push(
          `create ${request.driver} ${request.name} ${request.subnets.map((subnet) => subnet.subnet).join(',')}`,
        )
        return definition(request.name)
      },
      removeNetwork: async (id) => void this.calls.push(`remove ${id}`),
      sandboxes: () => [SANDBOX],
    },
    engine: {
      connectNetwork: async (container, network, settings) =>
        void this.calls.push(`connect ${container} ${network.id} ${settings.IPAMConfig?.IPv4Address ?? ''}`),
      disconnectNetwork: async (container, network, force) =>
        void this.calls.push(`disconnect ${container} ${network.id} ${force}`),
    },
    cluster: () => (this.manager ? clusterNetworks(this.#control) : undefined),
    requireCluster: () => {
      if (!this.manager) throw unavailable('not-a-manager', 'This node is not a swarm manager.')
      return clusterNetworks(this.#control)
    },
    now: () => 10_000_000,
    emit: (event) => void this.events.push(`${event.Action} ${event.Actor.ID}`),
  }

  async ask(
    method: Method,
    path: string,
    query: Record<string, string> = {},
    body?: unknown,
    version = 50,
  ): Promise<{ status: number; body: unknown }> {
    for (const route of networkRoutes(this.#deps)) {
      const params = match(route.path, path)
      if (route.method !== method || params === undefined) continue
      let response = { status: 0, body: undefined as unknown }
      const ctx = {
        method,
        path,
        params,
        version,
        query: new Query(new URLSearchParams(query)),
        signal: new AbortController().signal,
        body: async () => body,
        json: (status: number, value: unknown) => void (response = { status, body: value }),
        empty: (status: number) => void (response = { status, body: undefined }),
      } as unknown as RouteContext
      await route.handle(ctx)
      return response
    }
    throw new Error(`no route ${method} ${path}`)
  }
}

function match(pattern: string, path: string): Record<string, string> | undefined {
  const patternParts = pattern.split('/')
  const given = path.split('/')
  if (patternParts.length !== given.length) return undefined
  const params: Record<string, string> = {}
  for (const [index, part] of patternParts.entries()) {
    if (part.startsWith('{')) params[part.slice(1, -1)] = given[index]!
    else if (part !== given[index]) return undefined
  }
  return params
}

const namesIn = (body: unknown): string[] => (body as { Name: string }[]).map((network) => network.Name)

describe('networks over the API', () => {
  const filters: readonly [string, Record<string, string[]>, string[]][] = [
    ['all of them without a filter', {}, ['bridge', 'host', 'none', 'front']],
    ['by driver, where none is called null', { driver: ['null'] }, ['none']],
    ['by a part of the name', { name: ['ro'] }, ['front']],
    ['by label', { label: ['tier=one'] }, ['front']],
    ['by a label that no network has', { label: ['tier=two'] }, []],
    ['the networks that users made', { type: ['custom'] }, ['front']],
    ['the networks that nobody uses', { dangling: ['true'] }, []],
    ['by scope', { scope: ['swarm'] }, []],
  ]
  for (const [what, filter, expected] of filters) {
    it(`the network API lists ${what}`, async () => {
      assert.deepEqual(
        namesIn((await new Node().ask('GET', '/networks', { filters: JSON.stringify(filter) })).body),
        expected,
      )
    })
  }

  it('the network API refuses a filter that it does not know', async () => {
    await assert.rejects(new Node().ask('GET', '/networks', { filters: '{"colour":["red"]}' }), { code: 'bad-filter' })
  })

  it('the network API shows a network with its containers', async () => {
    const { body } = await new Node().ask('GET', '/networks/front')
    const { Containers, IPAM, Created } = body as { Containers: unknown; IPAM: unknown; Created: string }
    assert.deepEqual(Containers, {
      c1: {
        Name: 'web',
        EndpointID: 'e1',
        MacAddress: '02:42:ac:12:00:02',
        IPv4Address: '172.18.0.2/16',
        IPv6Address: '',
      },
    })
    assert.deepEqual(IPAM, {
      Driver: 'default',
      Options: null,
      Config: [{ Subnet: '172.18.0.0/16', Gateway: '172.18.0.1' }],
    })
    assert.equal(Created, '1970-01-01T00:00:01.000Z')
    await assert.rejects(new Node().ask('GET', '/networks/nothing'), {
      code: 'network-not-found',
      message: 'network nothing not found',
    })
  })

  it('the network API makes a bridge on the node and an overlay in the cluster', async () => {
    const node = new Node()
    assert.equal(
      (await node.ask('POST', '/networks/create', {}, { Name: 'back', IPAM: { Config: [{ Subnet: '10.9.0.0/24' }] } }))
        .status,
      201,
    )
    assert.deepEqual(node.calls, ['create bridge back 10.9.0.0/24'])
    assert.deepEqual(node.events, ['create back-id'])
    assert.deepEqual(
      (await node.ask('POST', '/networks/create', {}, { Name: 'mesh', Driver: 'overlay', Attachable: true })).body,
      { Id: 'n25', Warning: '' },
    )
    const shown = (await node.ask('GET', '/networks/mesh')).body as Record<string, unknown>
    assert.deepEqual(
      [shown['Scope'], shown['Driver'], shown['Attachable'], shown['Options']],
      ['swarm', 'overlay', true, { 'com.docker.network.driver.overlay.vxlanid_list': '4097' }],
    )
    assert.deepEqual(namesIn((await node.ask('GET', '/networks')).body)[0], 'mesh')
    node.manager = false
    await assert.rejects(node.ask('POST', '/networks/create', {}, { Name: 'other', Driver: 'overlay' }), {
      code: 'not-a-manager',
    })
  })

  it('the network API shows the IPAM options of an overlay, and refuses its name for a local network', async () => {
    const node = new Node()
    await node.ask('POST', '/networks/create', {}, { Name: 'mesh', Driver: 'overlay', IPAM: { Options: { a: 'b' } } })
    assert.partialDeepStrictEqual((await node.ask('GET', '/networks/mesh')).body, { IPAM: { Options: { a: 'b' } } })
    await assert.rejects(node.ask('POST', '/networks/create', {}, { Name: 'mesh' }), { code: 'network-name-taken' })
  })

  const refusals: readonly [string, object, string][] = [
    ['no name', {}, 'name-missing'],
    ['an overlay without IPv4', { Name: 'x', Driver: 'overlay', EnableIPv4: false }, 'no-ipv4'],
    ['a configuration for the whole cluster', { Name: 'x', Driver: 'overlay', ConfigOnly: true }, 'config-only'],
    ['an overlay with the name of a local network', { Name: 'front', Driver: 'overlay' }, 'network-name-taken'],
  ]
  for (const [what, body, code] of refusals) {
    it(`the network API refuses ${what}`, async () =>
      assert.rejects(new Node().ask('POST', '/networks/create', {}, body), { code }))
  }

  it('the network API connects and disconnects a container by the id of the network', async () => {
    const node = new Node()
    await node.ask(
      'POST',
      '/networks/front/connect',
      {},
      { Container: 'c9', EndpointConfig: { IPAMConfig: { IPv4Address: '172.18.0.9' } } },
    )
    await node.ask('POST', '/networks/front/disconnect', {}, { Container: 'c9', Force: true })
    assert.deepEqual(node.calls, ['connect c9 front-id 172.18.0.9', 'disconnect c9 front-id true'])
  })

  it('the network API refuses to connect a container to a network that is not attachable', async () => {
    const node = new Node()
    await node.ask('POST', '/networks/create', {}, { Name: 'mesh', Driver: 'overlay' })
    await assert.rejects(node.ask('POST', '/networks/mesh/connect', {}, { Container: 'c9' }), {
      code: 'not-attachable',
    })
  })

  it('the network API removes a network locally or in the cluster, by its scope', async () => {
    const node = new Node()
    await node.ask('POST', '/networks/create', {}, { Name: 'mesh', Driver: 'overlay' })
    assert.equal((await node.ask('DELETE', '/networks/mesh')).status, 204)
    assert.equal((await node.ask('DELETE', '/networks/front')).status, 204)
    assert.deepEqual(node.calls, ['cluster remove n25', 'remove front-id'])
  })

  it('the network API prunes nothing for a label that is named like a property of every object', async () => {
    const node = new Node()
    node.local.push(definition('old'))
    const query = { filters: JSON.stringify({ label: ['constructor'] }) }
    assert.deepEqual((await node.ask('POST', '/networks/prune', query)).body, { NetworksDeleted: [] })
  })

  it('the network API prunes unused networks, with the filters until and label', async () => {
    const node = new Node()
    node.local.push(
      definition('old'),
      definition('young', { createdAtMs: 9_999_000 }),
      definition('kept', { labels: { keep: '' } }),
    )
    const query = { filters: JSON.stringify({ until: ['1h'], 'label!': ['keep'] }) }
    assert.deepEqual((await node.ask('POST', '/networks/prune', query)).body, { NetworksDeleted: ['old'] })
  })
})
