/**
 * Finds containers of tasks on other nodes, and forwards requests to them. This node's manager knows where they are.
 */
import { request, type ClientRequest, type IncomingMessage } from 'node:http'
import type { Duplex } from 'node:stream'
import { pipeline } from 'node:stream/promises'
import type { Task } from '../../../proto/gen/objects.ts'
import type { ControlClient } from '../../api/control-client.ts'
import type {
  FoundContainer,
  RemoteResponse,
  RemoteContainers,
  RemoteEngine,
  RemoteRequest,
} from '../../api/routes/remote-containers.ts'
import { hasClass, invalidArgument, messageOf, unavailable } from '../../shared/base/errors.ts'
import type { HttpPeers } from '../../shared/peer/index.ts'
import type { SwarmIdentity } from './contract.ts'
import { ambiguousName, listComposeNames, meansWholeService } from '../../shared/service-spec/compose-names.ts'
import { containerName } from '../../shared/service-spec/templates.ts'

export interface TaskContainersComponents {
  readonly control: Pick<ControlClient, 'listTasks' | 'getTask'>
  readonly peers: Pick<HttpPeers, 'connectHttp'>
  identity(): Pick<SwarmIdentity, 'nodeId'> | undefined
  isManager(): boolean
  ownReplicas(): readonly Task[]
}

export function taskContainers(components: TaskContainersComponents): RemoteContainers {
  const listOwnReplicas = (name: string): readonly Task[] =>
    components.ownReplicas().filter((task) => listComposeNames(task).includes(name))

  function findOwnReplica(name: string): FoundContainer | undefined {
    const tasks = listOwnReplicas(name)
    if (new Set(tasks.map(({ serviceId }) => serviceId)).size > 1) throw ambiguousName(name, tasks.map(containerName))
    const [task] = tasks.toSorted(bySlotAndAge)
    return task && { container: containerName(task), isOfService: false, engine: undefined }
  }

  return {
    async find(reference, signal) {
      if (!components.isManager() || reference === '') return findOwnReplica(reference)
      try {
        // The leader comes first, because only it knows whether a name is ambiguous.
        return await askLeader(components, reference, signal)
      } catch (error) {
        const own = hasClass(error, 'unavailable', 'deadline-exceeded') ? findOwnReplica(reference) : undefined
        if (own === undefined) throw error
        return own
      }
    },
    listOwnNamed: (name) => listOwnReplicas(name).map(containerName),
  }
}

async function askLeader(
  { control, peers, identity }: TaskContainersComponents,
  reference: string,
  signal: AbortSignal,
): Promise<FoundContainer | undefined> {
  const { tasks } = await control.listTasks({ filters: { _container: { values: [reference] } } }, signal)
  const placed = tasks.filter((each) => each.nodeId !== '' && containerOf(each) !== '')
  const elsewhere = placed.filter(({ nodeId }) => nodeId !== identity()?.nodeId)
  // The caller has already looked for a running task of the service on this node.
  const chosen = chooseTask(reference, elsewhere.length > 0 ? elsewhere : placed)
  if (chosen === undefined) return undefined
  // A list leaves out the name of the service.
  const task = await control.getTask({ reference: chosen.id }, signal)
  return {
    container: containerOf(chosen),
    isOfService: meansWholeService(task, reference),
    isByIdPrefix: containerOf(chosen).startsWith(reference) && !listComposeNames(task).includes(reference),
    engine: elsewhere.length > 0 ? remoteEngine(peers, task.nodeId) : undefined,
  }
}

const bySlotAndAge = (a: Task, b: Task): number =>
  a.slot - b.slot || (b.meta?.createdAtMs ?? 0) - (a.meta?.createdAtMs ?? 0)

const containerOf = (task: Task): string => task.status?.container?.containerId ?? ''

/**
 * Chooses one of several matching tasks: the lowest slot, and within a slot the newest task. An update that starts new
 * tasks first has two in one slot for a moment.
 */
function chooseTask(reference: string, tasks: readonly Task[]): Task | undefined {
  const [first] = tasks.toSorted(bySlotAndAge)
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
  else pipeline(body, call).catch((error: unknown) => reject(error))
  return promise
}

function toRemoteResponse(response: IncomingMessage, upgraded: Duplex | undefined): RemoteResponse {
  return { status: response.statusCode ?? 502, headers: response.headers, upgraded, body: response }
}
