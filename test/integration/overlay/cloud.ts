/**
 * Two nodes in a network whose addresses the overlays use too. The nodes' own subnet is that of the overlay `shop`,
 * with the same gateway, and tasks have the nodes' addresses. One namespace plays the router and all machines behind
 * it.
 */
import type { ClusterNetworkState, NetworkDefinition, SandboxRequest } from '../../../src/overlay/index.ts'
import { kernelHasWireguard, Lab, networkRequest, sandboxRequest, sh, type Host } from './hosts.ts'

export const NODES = [
  { 4: '10.0.1.11', 6: 'fd00:1::b' },
  { 4: '10.0.1.12', 6: 'fd00:1::c' },
] as const

/** In each overlay: its gateway, a task, a free address, and the broadcast address. */
export const MACHINES = {
  shop: ['10.0.1.1', '10.0.1.20', '10.0.1.99', 'fd00:1::1', 'fd00:1::14', 'fd00:1::99'],
  secret: ['10.0.3.1', '10.0.3.5', '10.0.3.99', '10.0.3.255', 'fd00:3::1', 'fd00:3::5', 'fd00:3::99'],
  closed: ['10.0.0.1', '10.0.0.2', '10.0.0.99'],
  ingress: ['10.1.0.2', '10.1.0.3', '10.1.0.11', '10.1.0.50', '10.1.255.255'],
  none: ['198.18.5.5', 'fd00:99::5'],
}
export const EVERY_MACHINE = Object.values(MACHINES).flat()

export const familyOf = (address: string): 4 | 6 => (address.includes(':') ? 6 : 4)

function overlay(id: string, vni: number, subnets: string, parts: Partial<NetworkDefinition> = {}): NetworkDefinition {
  const toSubnet = (subnet: string) => ({ subnet, gateway: subnet.replace(/0?\/\d+/, '1') })
  const request = networkRequest(id, { subnets: subnets.split(' ').map(toSubnet), ipv6: subnets.includes(':') })
  return { ...request, id, driver: 'overlay', scope: 'swarm', vni, createdAtMs: 0, ...parts }
}

const NETWORKS = [
  overlay('ingress', 4096, '10.1.0.0/16', { ingress: true }),
  overlay('shop', 4097, '10.0.1.0/24 fd00:1::/64'),
  overlay('secret', 4098, '10.0.3.0/24 fd00:3::/64', { options: { encrypted: String(kernelHasWireguard()) } }),
  overlay('closed', 4099, '10.0.0.0/24', { internal: true }),
]

interface Task {
  readonly node: 0 | 1
  readonly addresses: Readonly<Record<string, string>>
  /** Published through the mesh. */
  readonly meshPort?: number
  /** Published on its node. */
  readonly hostPort?: number
}

const TASKS = {
  web: { node: 1, addresses: { shop: '10.0.1.20/24', ingress: '10.1.0.11/16' }, meshPort: 8080 },
  api: { node: 0, addresses: { closed: '10.0.0.2/24', ingress: '10.1.0.12/16' }, meshPort: 8081 },
  alone: { node: 0, addresses: { ingress: '10.1.0.13/16' }, meshPort: 8082 },
  twin: { node: 0, addresses: { shop: `${NODES[0][4]}/24` }, hostPort: 8083 },
  db: { node: 0, addresses: { secret: '10.0.3.5/24' }, hostPort: 8084 },
  backup: { node: 1, addresses: { secret: '10.0.3.6/24' } },
} satisfies Record<string, Task>
const TASK_LIST: readonly (readonly [string, Task])[] = Object.entries(TASKS)

/** Of the container `plain`, which is on a bridge network of the first node. */
export const PLAIN_PORT = 8085

const PROTOCOLS = ['tcp', 'udp'] as const

const hostPorts = (hostPort: number | undefined): SandboxRequest['ports'] =>
  hostPort === undefined
    ? []
    : PROTOCOLS.flatMap((protocol) =>
        ['0.0.0.0', '::'].map((hostAddress) => ({ protocol, containerPort: 80, hostAddress, hostPort })),
      )

export class Cloud implements AsyncDisposable {
  readonly lab = new Lab(2)
  readonly first = this.lab.hosts[0]!
  readonly #namespaces = new Map<string, string>()
  #sequence = 0

  /** `script` prepares each node before its plane starts. */
  static async start(script: string): Promise<Cloud> {
    const cloud = new Cloud()
    try {
      cloud.#connect(script)
      await cloud.#startContainers()
      return cloud
    } catch (error) {
      await cloud.lab.close()
      throw error
    }
  }

  outside(script: string): string {
    return sh(`nsenter --net=${this.lab.outside} sh -ec '${script}'`)
  }

  namespace(name: keyof typeof TASKS | 'plain'): string {
    return this.#namespaces.get(name)!
  }

  #connect(script: string): void {
    const add = (address: string): string =>
      MACHINES.shop.includes(address)
        ? `ip address add ${address}/${familyOf(address) === 4 ? 24 : '64 nodad'} dev eth0`
        : `ip address add ${address} dev lo`
    this.outside(['ip -4 address flush dev eth0', ...EVERY_MACHINE.map(add)].join('\n'))
    for (const [index, node] of NODES.entries()) {
      this.lab.hosts[index]!.sh(`set -e
        ip -4 address flush dev eth0
        ip address add ${node[4]}/24 dev eth0; ip route add default via 10.0.1.1
        ip address add ${node[6]}/64 dev eth0 nodad; ip -6 route add default via fd00:1::1
        ${script}`)
    }
  }

  async #startContainers(): Promise<void> {
    await Promise.all(this.lab.hosts.map((host) => host.start()))
    await this.program()
    for (const [taskId, { node, addresses, hostPort }] of TASK_LIST) {
      const endpoints = Object.entries(addresses).map(([networkId, address]) => ({
        networkId,
        address,
        aliases: [],
        driverOptions: {},
      }))
      await this.#create(
        this.lab.hosts[node]!,
        sandboxRequest(taskId, [], { taskId, endpoints, ports: hostPorts(hostPort) }),
      )
    }
    const { id } = await this.first.plane.createNetwork(networkRequest('local', { ipv6: true }))
    await this.#create(this.first, sandboxRequest('plain', [id], { ports: hostPorts(PLAIN_PORT) }))
    await Promise.all([
      ...[...this.#namespaces].map(([name, netns]) => this.lab.server(netns, name)),
      this.lab.server(this.lab.outside, 'machine', 80, EVERY_MACHINE),
      this.lab.server(this.first.netns, 'node', 80, Object.values(NODES[0])),
    ])
  }

  async #create(host: Host, request: SandboxRequest): Promise<void> {
    this.#namespaces.set(request.containerName, (await host.plane.createSandbox(request)).netnsPath)
  }

  /** Tells both nodes the cluster's state, without the task that has ended. */
  async program(ended = ''): Promise<void> {
    const keys = await Promise.all(this.lab.hosts.map((host) => host.plane.tunnelKey()))
    const tasks = TASK_LIST.filter(([taskId]) => taskId !== ended)
    this.#sequence += 1
    const state: Omit<ClusterNetworkState, 'nodeId' | 'dataPathAddress'> = {
      sequence: this.#sequence,
      dataPathPort: 4789,
      networks: NETWORKS,
      peers: NODES.map((node, at) => ({
        nodeId: `n${at}`,
        vtepAddress: node[4],
        ordinal: at + 1,
        ingressAddress: `10.1.0.${at + 2}/16`,
        tunnelKey: keys[at]!,
      })),
      services: tasks.flatMap(([name, { meshPort: publishedPort }]) => {
        if (publishedPort === undefined) return []
        const ports = PROTOCOLS.map((protocol) => ({ protocol, publishedPort, targetPort: 80 }))
        return { serviceId: name, name, aliases: [], mode: 'vip' as const, networkId: 'ingress', ports }
      }),
      endpoints: tasks.flatMap(([name, { node, addresses }]) =>
        Object.entries(addresses).map(([networkId, address]) => ({
          ...{
            taskId: name,
            serviceId: name,
            name,
            nodeId: `n${node}`,
            networkId,
            address,
            aliases: [],
            serving: true,
          },
          otherSubnets: networkId === 'ingress' ? Object.values(addresses).filter((each) => each !== address) : [],
        })),
      ),
    }
    await Promise.all(
      NODES.map((node, at) =>
        this.lab.hosts[at]!.call('program', [{ ...state, nodeId: `n${at}`, dataPathAddress: node[4] }]),
      ),
    )
  }

  [Symbol.asyncDispose](): Promise<void> {
    return this.lab.close()
  }
}
