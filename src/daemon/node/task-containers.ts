/**
 * Finds containers of tasks on other nodes, and forwards requests to them. This node's manager knows where they are.
 */
import { request, type ClientRequest, type IncomingMessage } from 'node:http'
import type { Duplex } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import type { Task } from '../../../proto/gen/objects.ts'
import type { ControlClient } from '../../api/control-client.ts'
import type {
  RemoteResponse,
  RemoteContainers,
  RemoteEngine,
  RemoteRequest,
} from '../../api/routes/remote-containers.ts'
import { invalidArgument, messageOf, unavailable } from '../../shared/base/errors.ts'
import type { HttpPeers } from '../../shared/peer/index.ts'
import type { SwarmIdentity } from './contract.ts'

export interface TaskContainersComponents {
  readonly control: Pick<ControlClient, 'listTasks'>
  readonly peers: Pick<HttpPeers, 'connectHttp'>
  identity(): Pick<SwarmIdentity, 'nodeId'> | undefined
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
      return (
        task && { taskId: task.id, containerId: containerOf(task), engine: remoteEngine(components.peers, task.nodeId) }
      )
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

/** Returns access to the routes that a node serves to managers. */
export function remoteEngine(peers: Pick<HttpPeers, 'connectHttp'>, nodeId: string): RemoteEngine {
  return {
    async ask({ method, path, headers, body, upgrade, signal }) {
      const socket = await peers.connectHttp(nodeId, { signal })
      try {
        const all = { ...headers, ...(upgrade && { Connection: 'Upgrade', Upgrade: 'tcp' }) }
        return await responseTo(request({ method, path, headers: all, signal, createConnection: () => socket }), body)
      } catch (error) {
        socket.destroy()
        signal.throwIfAborted()
        throw unavailable('node-unreachable', `cannot reach node ${nodeId}: ${messageOf(error)}`, { cause: error })
      }
    },
  }
}

function responseTo(call: ClientRequest, body: RemoteRequest['body']): Promise<RemoteResponse> {
  const { promise, resolve, reject } = Promise.withResolvers<RemoteResponse>()
  call.on('error', reject)
  call.once('response', (response) => resolve(toRemoteResponse(response, undefined)))
  call.once('upgrade', (response: IncomingMessage, socket: Duplex, head: Buffer) => {
    // The `close` event follows.
    socket.on('error', () => undefined)
    if (head.length > 0) socket.unshift(head)
    resolve(toRemoteResponse(response, socket))
  })
  if (body === undefined || typeof body === 'string') call.end(body)
  // The other node may refuse before the whole archive is sent. Its response then matters more than the broken pipe.
  else pipeline(body, call).catch((error: unknown) => reject(error as Error))
  return promise
}

function toRemoteResponse(response: IncomingMessage, upgraded: Duplex | undefined): RemoteResponse {
  return { status: response.statusCode ?? 502, headers: response.headers, upgraded, body: response }
}
