/**
 * Transcripts of the plans for the host and the containers when the desired state changes. Each block of
 * test/scenarios/overlay/*.txt has commands, `----`, and the complete plan. `REWRITE=1` writes the plans again.
 */
import assert from 'node:assert/strict'
import { readdirSync, readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { it } from 'node:test'
import type { ClusterNetworkState, NetworkDefinition } from '../../../src/overlay/contract.ts'
import type { KernelStep } from '../../../src/overlay/model/steps.ts'
import { desiredLinks, ingressGateways } from '../../../src/overlay/plan/desired.ts'
import { bridgeRulesInput } from '../../../src/overlay/plan/ports.ts'
import { NO_LINKS, planLinks, type HostLinks } from '../../../src/overlay/plan/links.ts'
import type { EndpointRecord, Model, SandboxRecord } from '../../../src/overlay/plan/model.ts'
import { macOfAddress } from '../../../src/overlay/model/names.ts'
import { hostRulesInput, hostRulesInput6, rulesIngress } from '../../../src/overlay/plan/rules-input.ts'
import { meshRouteSteps } from '../../../src/overlay/plan/sandbox.ts'
import { ContainerTablePlanner, type ContainerTables } from '../../../src/overlay/plan/container-tables.ts'
import { bridgeRuleset } from '../../../src/overlay/rules/bridge.ts'
import { hostRuleset } from '../../../src/overlay/rules/host.ts'
import { IPV6 } from '../../../src/overlay/rules/words.ts'
import { overlayIpv6 } from '../../../src/overlay/sandbox-parts.ts'
import { planChange, type Ruleset } from '../../../src/overlay/model/ruleset.ts'
import { changeText } from '../../../src/overlay/model/ruleset-text.ts'
import { RecordSet } from '../../../src/overlay/plan/record-set.ts'

const DIRECTORY = join(import.meta.dirname, '../../scenarios/overlay')

type Mutable<T> = { -readonly [K in keyof T]: T[K] }

class Node {
  readonly networks: NetworkDefinition[] = []
  readonly sandboxes: SandboxRecord[] = []
  readonly held: Model['heldMeshPorts'] = new RecordSet(['protocol', 'publishedPort'])
  readonly dead = new Map<string, string[]>()
  peers: ClusterNetworkState['peers'][number][] = []
  services: ClusterNetworkState['services'][number][] = []
  endpoints: ClusterNetworkState['endpoints'][number][] = []
  readonly overlays: NetworkDefinition[] = []
  encrypts = true
  #links: HostLinks = NO_LINKS
  #host: Ruleset | undefined
  #bridge: Ruleset | undefined
  #host6: Ruleset | undefined
  readonly #containers = new Map<string, { tables: ContainerTables; routes: ReadonlyMap<number, string> }>()
  readonly #tables = new ContainerTablePlanner()

  #model(): Model {
    const cluster: ClusterNetworkState | undefined =
      this.peers.length === 0
        ? undefined
        : {
            sequence: 1,
            nodeId: 'n1',
            dataPathPort: 4789,
            dataPathAddress: '192.0.2.1',
            networks: this.overlays,
            peers: this.peers,
            services: [...this.services],
            endpoints: [...this.endpoints],
          }
    const { networks, sandboxes, dead } = this
    const tunnelKeys = { publicKey: 'own', privateKey: 'secret' }
    return {
      owner: 'me',
      defaultBridgeName: 'docker0',
      defaultMtu: 1500,
      pathMtu: 1500,
      networks,
      sandboxes,
      cluster,
      neighbourTableSize: 65_536,
      throttled: [],
      unrouted: { ip: ['eth0'], ip6: [] },
      heldMeshPorts: this.held,
      dead,
      tunnelKeys,
      encrypts: this.encrypts,
    }
  }

  run(line: string): void {
    const [command = '', ...words] = line.split(/\s+/)
    const handler = this.#commands[command]
    assert.ok(handler, `unknown command: ${line}`)
    handler(words)
  }

  readonly #commands: Record<string, (words: string[]) => void> = {
    bridge: ([name = '', subnet = '', ...flags]) => this.networks.push(network(name, 'bridge', subnet, flags)),
    overlay: ([name = '', subnet = '', vni = '', ...flags]) =>
      this.overlays.push({ ...network(name, 'overlay', subnet, flags), vni: Number(vni) }),
    peer: ([nodeId = '', ordinal = '', vtepAddress = '', ...more]) => {
      const ingressAddress = more.find((word) => word.includes('/'))
      // `key-2` stands for a valid key of 32 bytes, `key:…` is given as it is.
      const tunnelKey = more
        .find((word) => word.startsWith('key'))
        ?.replace(/^key-(.*)$/, (_, name: string) => `${`key/${name}/`.padEnd(43, 'A')}=`)
      const peer = {
        nodeId,
        ordinal: Number(ordinal),
        vtepAddress,
        ...(ingressAddress === undefined ? {} : { ingressAddress }),
        ...(tunnelKey === undefined ? {} : { tunnelKey }),
      }
      this.peers = [...this.peers.filter((each) => each.nodeId !== nodeId), peer]
    },
    wireguard: ([there]) => void (this.encrypts = there === 'there'),
    sandbox: ([name = '', ...rest]) => this.sandboxes.push(this.#sandbox(name, rest)),
    service: ([name = '', networkId = '', virtualAddress = '', ...ports]) =>
      this.services.push({
        serviceId: name,
        networkId,
        name,
        aliases: [],
        mode: 'vip',
        virtualAddress,
        ports: ports.map((port) => ({
          protocol: 'tcp',
          publishedPort: Number(port.split(':')[0]),
          targetPort: Number(port.split(':')[1]),
        })),
      }),
    hold: ([protocol = '', port = '']) =>
      this.held.add({ protocol: protocol as 'tcp' | 'udp', publishedPort: Number(port) }),
    endpoint: ([taskId = '', serviceId = '', nodeId = '', networkId = '', address = '', state]) =>
      this.endpoints.push({
        taskId,
        serviceId,
        nodeId,
        networkId,
        address,
        name: taskId,
        aliases: [],
        serving: state === 'serving',
      }),
    die: ([taskId = '']) => {
      for (const endpoint of this.endpoints.filter((each) => each.taskId === taskId)) {
        this.dead.set(endpoint.networkId, [
          ...(this.dead.get(endpoint.networkId) ?? []),
          endpoint.address.split('/')[0]!,
        ])
      }
      this.endpoints = this.endpoints.filter((each) => each.taskId !== taskId)
    },
    remove: ([name = '']) => {
      this.sandboxes.splice(
        this.sandboxes.findIndex((sandbox) => sandbox.containerName === name),
        1,
      )
    },
  }

  #sandbox(name: string, words: readonly string[]): SandboxRecord {
    const endpoints = words
      .filter((word) => word.includes('='))
      .map((word, index): EndpointRecord => {
        const [networkId = '', address = ''] = word.split('=')
        const definition = [...this.networks, ...this.overlays].find((each) => each.id === networkId)!
        const [plain = '', length = ''] = address.split('/')
        const { driver, internal, ingress } = definition
        const ipv6 = overlayIpv6(definition, plain)
        return {
          networkId,
          endpointId: `${name}-${networkId}`,
          interfaceName: `eth${index}`,
          macAddress: macOfAddress(plain),
          address: plain,
          prefixLength: Number(length),
          gateway: internal || ingress ? '' : (definition.subnets[0]?.gateway ?? ''),
          ...(ipv6 === undefined ? {} : { ipv6 }),
          aliases: [],
          dnsNames: [],
          driver,
          networkName: networkId,
          internal,
          ingress,
          hostInterface: `veth-${name}-${index}`,
          gatewayPriority: 0,
          driverOptions: {},
        }
      })
    const ports = words
      .filter((word) => /^\d+:\d+$/.test(word))
      .map((word) => {
        const [hostPort = '', containerPort = ''] = word.split(':')
        return {
          protocol: 'tcp' as const,
          hostAddress: '',
          hostPort: Number(hostPort),
          containerPort: Number(containerPort),
        }
      })
    const both = endpoints.some((endpoint) => endpoint.ipv6 !== undefined)
      ? ports.flatMap((port) => [port, { ...port, hostAddress: '::' }])
      : ports
    return {
      version: 1,
      containerId: name,
      containerName: name,
      hostname: name,
      taskId: '',
      netnsPath: `/ns/${name}`,
      dns: { nameservers: [], search: [], options: [] },
      endpoints,
      ports: both,
      routes: words.includes('routes'),
      resolver: endpoints.some((endpoint) => endpoint.driver === 'overlay')
        ? { udpPort: 40_001, tcpPort: 40_002 }
        : undefined,
      ready: true,
    }
  }

  /** The plan from the state of the last call to the present one. */
  plan(): string {
    const model = this.#model()
    const links = desiredLinks(model)
    const programme = planLinks(this.#links, links)
    const lines = [...programme.removals, ...programme.links, ...programme.entries].map(stepText)
    const late = programme.retractions.map(stepText)
    this.#links = links
    const host = hostRuleset(hostRulesInput(model))
    lines.push(...texts('host', changeText(planChange(this.#host, host))))
    this.#host = host
    const input6 = hostRulesInput6(model)
    const host6 = input6 === undefined ? undefined : hostRuleset(input6, IPV6)
    if (host6 !== undefined) lines.push(...texts('host', changeText(planChange(this.#host6, host6))))
    this.#host6 = host6
    const input = bridgeRulesInput(model)
    const bridge = input === undefined ? undefined : bridgeRuleset(input)
    if (bridge !== undefined) lines.push(...texts('host', changeText(planChange(this.#bridge, bridge))))
    this.#bridge = bridge
    lines.push(...programme.openings.map(stepText))
    for (const sandbox of model.sandboxes) lines.push(...this.#container(model, sandbox))
    lines.push(...late)
    return lines.length === 0 ? 'nothing' : lines.join('\n')
  }

  #container(model: Model, sandbox: SandboxRecord): string[] {
    const before = this.#containers.get(sandbox.containerId)
    const ingress = rulesIngress(model, sandbox)
    const tables = this.#tables.describe(model, sandbox)
    const routes = new Map(
      ingress === undefined ? [] : ingressGateways(model).map((gateway) => [gateway.ordinal, gateway.address]),
    )
    const steps = meshRouteSteps(sandbox.netnsPath, ingress?.interfaceName ?? '', before?.routes ?? new Map(), routes)
    this.#containers.set(sandbox.containerId, { tables, routes })
    const changes = this.#tables.plan(before?.tables ?? 'unknown', tables)
    return [...steps.map(stepText), ...changes.flatMap((change) => texts(sandbox.containerName, changeText(change)))]
  }
}

function network(
  name: string,
  driver: 'bridge' | 'overlay',
  subnet: string,
  flags: readonly string[],
): NetworkDefinition {
  const definition: Mutable<NetworkDefinition> = {
    id: name,
    name,
    driver,
    scope: driver === 'overlay' ? 'swarm' : 'local',
    subnets: [
      { subnet, gateway: subnet.replace(/\.0\/\d+$/, '.1') },
      ...flags
        .filter((flag) => flag.includes('::'))
        .map((each) => ({ subnet: each, gateway: each.replace(/\/\d+$/, '1') })),
    ],
    internal: flags.includes('internal'),
    attachable: false,
    ingress: flags.includes('ingress'),
    ipv6: flags.some((flag) => flag.includes('::')),
    labels: {},
    options: flags.includes('encrypted') ? { encrypted: '' } : {},
    createdAtMs: 0,
  }
  return definition
}

function stepText(step: KernelStep): string {
  const { do: kind, ...rest } = step
  const flat = (value: unknown): string =>
    typeof value === 'object' && value !== null && !Array.isArray(value)
      ? Object.entries(value)
          .map(([key, item]) => `${key}=${flat(item)}`)
          .join(' ')
      : Array.isArray(value)
        ? value.map(flat).join(',')
        : value === ''
          ? "''"
          : String(value)
  return `${kind} ${flat(Object.fromEntries(Object.entries(rest).filter(([key]) => key !== 'tolerate' && key !== 'optional')))}`
}

const texts = (where: string, text: string): string[] =>
  text
    .split('\n')
    .filter((line) => line !== '')
    .map((line) => `${where}| ${line}`)

for (const file of readdirSync(DIRECTORY)
  .filter((name) => name.endsWith('.txt'))
  .toSorted()) {
  it(`the network plane plans as the transcript ${file} says`, () => {
    const path = join(DIRECTORY, file)
    const written = readFileSync(path, 'utf8')
    const node = new Node()
    const blocks = written.split(/^====\n/m).map((block) => {
      const [commands = ''] = block.split(/^----\n/m)
      for (const line of commands.split('\n')) if (line.trim() !== '' && !line.startsWith('#')) node.run(line)
      return `${commands}----\n${node.plan()}\n`
    })
    const fresh = blocks.join('====\n')
    if (process.env['REWRITE'] === '1') writeFileSync(path, fresh)
    else assert.equal(fresh, written)
  })
}
