/** Connects to the engines of Docker's side. Volumes and `exec` are only available on their own node. */
import type { SystemInfo } from '../../../shared/api-types/system.ts'
import { EssaimError, failedPrecondition, invalidArgument } from '../../../shared/base/errors.ts'
import { tree } from '../../../shared/compose/values.ts'
import { createEngineClient, type EngineClient } from '../../client.ts'
import { parseHost, type EngineEndpoint } from '../../endpoint.ts'
import type { NodeObject } from '../../swarm-types.ts'
import type { NamedMachine } from '../model.ts'

/** Named explicitly: beside Essaim, the default socket would belong to essaimd. */
const DOCKER_SOCKET = '/var/run/docker.sock'

export function toMachine({ ID, Spec, Description, Status, ManagerStatus }: NodeObject): NamedMachine {
  return {
    id: ID,
    hostname: Description.Hostname,
    // A manager may report its address as 0.0.0.0.
    address: ManagerStatus?.Addr.replace(/:\d+$/, '') ?? Status.Addr ?? '',
    role: Spec.Role,
    architecture: Description.Platform?.Architecture ?? '',
    labels: Spec.Labels ?? {},
    engineLabels: Description.Engine?.Labels ?? {},
    isActive: Status.State === 'ready' && Spec.Availability === 'active',
  }
}

export const clusterIdOf = ({ Swarm }: SystemInfo): unknown => tree(Swarm.Cluster)['ID']

export class DockerSource {
  readonly #engines = new Map<string, EngineClient>()
  /** The first address of `--from`: a manager, or a Compose host. */
  readonly first: EngineClient
  readonly #others: readonly EngineClient[]
  nodes: readonly NamedMachine[] = []
  /** The id of `first` in `nodes`. */
  firstId = ''
  isSwarm = false
  /** Stays the same for all managers of a swarm. */
  id = ''

  constructor([first = '', ...others]: readonly string[]) {
    this.first = connectTo(parseAddress(first))
    this.#others = others.map((url) => connectTo(parseAddress(url)))
  }

  /**
   * Nodes that `--from` does not name are tried over ssh at their address in the swarm.
   * @throws failed-precondition `migrate-source`; invalid-argument `migrate-source`
   */
  async connect(): Promise<void> {
    const info = await readInfo(this.first)
    const { Swarm, Name: hostname, Architecture: architecture } = info
    this.isSwarm = Swarm.ControlAvailable
    this.firstId = Swarm.NodeID || hostname
    this.id = this.isSwarm ? String(clusterIdOf(info)) : `${info.ID} ${hostname}`
    this.#engines.set(this.firstId, this.first)
    const alone = { id: this.firstId, hostname, architecture, address: '', role: 'manager', isActive: true }
    const listed = this.isSwarm ? await this.first.json<NodeObject[]>('GET', '/nodes') : undefined
    this.nodes = listed?.map(toMachine) ?? [{ ...alone, labels: {}, engineLabels: {} }]
    for (const other of this.#others) {
      const { NodeID } = (await readInfo(other)).Swarm
      if (!this.nodes.some(({ id }) => id === NodeID))
        throw invalidArgument(
          'migrate-source',
          `${other.endpoint.url} is no node of a swarm that ${this.first.endpoint.url} manages; name a manager first, or move each Compose host by itself`,
        )
      this.#engines.set(NodeID, other)
    }
    const missing = listed?.filter(({ ID, Status }) => Status.State === 'ready' && !this.#engines.has(ID)) ?? []
    await Promise.all(missing.map((node) => this.#guess(toMachine(node))))
  }

  async #guess({ id, address }: NamedMachine): Promise<void> {
    const { endpoint } = this.first
    if (endpoint.kind !== 'ssh' || !/^[\da-f.:]+$/i.test(address)) return
    const client = connectTo({
      ...endpoint,
      destination: { ...endpoint.destination, host: address },
      url: `ssh://${address}`,
    })
    const info = await readInfo(client).catch(() => undefined)
    if (info?.Swarm.NodeID === id) this.#engines.set(id, client)
  }

  find(nodeId: string): EngineClient | undefined {
    return this.#engines.get(nodeId)
  }

  /** @throws failed-precondition `migrate-source` if the node cannot be reached */
  engine(nodeId: string): EngineClient {
    const found = this.find(nodeId)
    if (found !== undefined) return found
    throw failedPrecondition('migrate-source', describeUnreachable(this.hostname(nodeId)))
  }

  hostname(nodeId: string): string {
    return this.nodes.find(({ id }) => id === nodeId)?.hostname ?? nodeId
  }
}

export const describeUnreachable = (hostname: string): string =>
  `Docker's node ${hostname} cannot be reached: start it, or add its address with another --from`

function connectTo(endpoint: EngineEndpoint): EngineClient {
  if (endpoint.kind !== 'ssh') return createEngineClient(endpoint)
  return createEngineClient({ ...endpoint, destination: { socket: DOCKER_SOCKET, ...endpoint.destination } })
}

function parseAddress(url: string): EngineEndpoint {
  if (url.startsWith('/')) return parseHost(`unix://${url}`, undefined)
  return parseHost(url.includes('://') ? url : `ssh://${url}`, undefined)
}

async function readInfo(client: EngineClient): Promise<SystemInfo> {
  try {
    return await client.json<SystemInfo>('GET', '/info')
  } catch (cause) {
    if (!(cause instanceof EssaimError) || cause.class !== 'unavailable') throw cause
    const advice = "check that dockerd runs there, and that this user may use Docker's socket"
    throw failedPrecondition('migrate-source', `cannot reach Docker at ${client.endpoint.url}: ${advice}`, { cause })
  }
}
