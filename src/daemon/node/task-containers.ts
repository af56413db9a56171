/**
 * Finds containers of tasks on other nodes, and forwards requests to them. This node's manager knows where they are.
 * The other node is asked over mutual TLS.
 */
import { request as httpsRequest } from 'node:https'
import type { ClientRequest, IncomingMessage } from 'node:http'
import type { Duplex } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import type { Socket } from 'node:net'
import type { Node, Task } from '../../../proto/gen/objects.ts'
import type { ControlClient } from '../../api/control-client.ts'
import type {
  RemoteAnswer,
  RemoteContainer,
  RemoteContainers,
  RemoteEngine,
  RemoteRequest,
} from '../../api/routes/remote-containers.ts'
import type { Clock } from '../../base/clock.ts'
import { invalidArgument, messageOf, unavailable } from '../../base/errors.ts'
import { parseIdentity } from '../../manager/rpc/identity.ts'
import { tlsOf } from './exchange.ts'
import { splitAddress } from './addresses.ts'
import type { SwarmIdentity } from './contract.ts'

/** Time limit for the connection and the TLS handshake. The response may take as long as the command. */
const CONNECT_TIMEOUT_MS = 5_000
/** TCP keep-alive detects nodes that have disappeared. */
const KEEP_ALIVE_MS = 10_000

export interface TaskContainersComponents {
  readonly control: Pick<ControlClient, 'listTasks' | 'getNode'>
  readonly clock: Clock
  identity(): SwarmIdentity | undefined
  isManager(): boolean
}

export function taskContainers(components: TaskContainersComponents): RemoteContainers {
  return {
    async find(reference, signal) {
      const own = components.identity()
      if (own === undefined || !components.isManager() || reference === '') return undefined
      const { tasks } = await components.control.listTasks({ filters: { _container: { values: [reference] } } }, signal)
      // Local containers are resolved before this is called.
      const task = chooseTask(
        reference,
        tasks.filter((each) => each.nodeId !== '' && each.nodeId !== own.nodeId && containerOf(each) !== ''),
      )
      return task === undefined ? undefined : containerOn(components, task, signal)
    },
  }
}

const containerOf = (task: Task): string => task.status?.container?.containerId ?? ''

/**
 * Chooses one of several matching tasks: the lowest slot, and within a slot the newest task. An update that starts new
 * tasks first has two in one slot for a moment.
 */
function chooseTask(reference: string, tasks: readonly Task[]): Task | undefined {
  const [first] = tasks.toSorted((a, b) => a.slot - b.slot || (b.meta?.createdAtMs ?? 0) - (a.meta?.createdAtMs ?? 0))
  const several = tasks.length > 1 && tasks.every((task) => containerOf(task).startsWith(reference))
  if (several) throw invalidArgument('ambiguous-reference', `Multiple IDs found with provided prefix: ${reference}`)
  return first
}

async function containerOn(
  components: TaskContainersComponents,
  task: Task,
  signal: AbortSignal,
): Promise<RemoteContainer> {
  const node = await components.control.getNode({ reference: task.nodeId }, signal)
  return { containerId: containerOf(task), engine: remoteEngine(components, node) }
}

interface NodeTarget {
  readonly nodeId: string
  readonly hostname: string
  /** `host:port` */
  readonly address: string
}

const unreachable = ({ nodeId, hostname }: NodeTarget, why: string, cause?: unknown): Error =>
  unavailable('node-unreachable', `cannot reach node ${hostname} (${nodeId}): ${why}`, {
    cause,
  })

/** Returns access to the routes that another node serves to managers. @throws unavailable `node-unreachable` */
export function remoteEngine(
  components: Pick<TaskContainersComponents, 'clock' | 'identity'>,
  node: Node,
): RemoteEngine {
  const target = {
    nodeId: node.id,
    hostname: node.description?.hostname ?? node.id,
    address: node.description?.peerAddress ?? '',
  }
  if (target.address === '') throw unreachable(target, 'it does not accept connections from other nodes')
  return {
    async ask(asked) {
      const own = components.identity()
      if (own === undefined) throw unreachable(target, 'this node has left the swarm')
      try {
        return await answerTo(asked, open(own, target, asked), components.clock)
      } catch (error) {
        asked.signal.throwIfAborted()
        throw unreachable(target, messageOf(error), error)
      }
    },
  }
}

/** Starts a request. The server's certificate must name the node, because another node may now have its address. */
function open(
  own: SwarmIdentity,
  { nodeId, address }: NodeTarget,
  { method, path, headers, upgrade, signal }: RemoteRequest,
): ClientRequest {
  const { host, port } = splitAddress(address, 0, 'address')
  return httpsRequest({
    ...tlsOf(own.credentials),
    host,
    port,
    method,
    path,
    headers: { ...headers, ...(upgrade ? { Connection: 'Upgrade', Upgrade: 'tcp' } : {}) },
    agent: false,
    minVersion: 'TLSv1.3',
    signal,
    checkServerIdentity: (_host, certificate) => {
      const found = parseIdentity(certificate)
      return found?.nodeId === nodeId && found.clusterId === own.clusterId
        ? undefined
        : new Error('another node answers at its address')
    },
  })
}

async function answerTo({ body }: RemoteRequest, call: ClientRequest, clock: Clock): Promise<RemoteAnswer> {
  const { promise, resolve, reject } = Promise.withResolvers<RemoteAnswer>()
  const late = clock.after(CONNECT_TIMEOUT_MS, () => call.destroy(new Error('it does not answer')))
  call.once('socket', (socket: Socket) =>
    socket.setKeepAlive(true, KEEP_ALIVE_MS).once('secureConnect', () => late.clear()),
  )
  call.on('error', reject)
  call.once('response', (response) => resolve(answered(response, undefined)))
  call.once('upgrade', (response: IncomingMessage, socket: Duplex, head: Buffer) => {
    // The `close` event follows.
    socket.on('error', () => undefined)
    if (head.length > 0) socket.unshift(head)
    resolve(answered(response, socket))
  })
  try {
    if (body === undefined || typeof body === 'string') call.end(body)
    // The other node may refuse before the whole archive is sent. Its response then matters more than the broken pipe.
    else pipeline(body, call).catch((error: unknown) => reject(error as Error))
    return await promise
  } finally {
    late.clear()
  }
}

function answered(response: IncomingMessage, upgraded: Duplex | undefined): RemoteAnswer {
  return { status: response.statusCode ?? 502, headers: response.headers, upgraded, body: response }
}
