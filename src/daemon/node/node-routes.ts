/**
 * HTTP between nodes, over the peer layer. Serves this node's image blobs to nodes with a ticket, and the containers of
 * its tasks to managers. A ticket is a manager's signed permission for one node to read one image
 * (manager/ca/tickets.ts).
 */
import assert from 'node:assert/strict'
import { createServer, IncomingMessage, type Server } from 'node:http'
import type { Socket } from 'node:net'
import type { Dispatcher } from 'undici'
import type { ApiServer } from '../../api/server.ts'
import type { Clock } from '../../shared/base/clock.ts'
import { unavailable } from '../../shared/base/errors.ts'
import type { Logger } from '../../shared/base/logger.ts'
import { checkTicket } from '../../manager/ca/tickets.ts'
import type { HttpPeers, OwnNode } from '../../shared/peer/index.ts'
import {
  httpPeer,
  PEER_PATH,
  requireLeastRate,
  serveBlobs,
  type BlobSource,
  type PeerRequest,
  type Permit,
} from '../../runtime/registry/index.ts'
import type { NodePart } from '../node-part.ts'

const RESPONSE_TIMEOUT_MS = 10_000

export interface NodeRoutesComponents {
  readonly peers: HttpPeers
  readonly images: Parameters<typeof serveBlobs>[0]['images']
  readonly clock: Clock
  readonly logger: Logger
  identity(): OwnNode | undefined
  /** Returns the API that managers use. Each of its routes needs a row in `NODE_ROUTES`. */
  api(): ApiServer
}

export function serveNodeRoutes(components: NodeRoutesComponents): NodePart {
  const sockets = new Set<Socket>()
  let server: Server | undefined
  components.peers.onHttp((socket) => {
    sockets.add(socket.once('close', () => sockets.delete(socket)))
    server ??= createNodeServer(components)
    server.emit('connection', socket)
  })
  return {
    stop() {
      components.peers.onHttp((socket) => socket.destroy())
      for (const socket of sockets) socket.destroy()
      server?.close()
    },
  }
}

function createNodeServer(components: NodeRoutesComponents): Server {
  const { peers, images, clock, logger } = components
  const api = components.api()
  const server = createServer()
  const sendBlob = serveBlobs({ images, clock, logger, authorise: (...asked) => permit(components, ...asked) })
  const isForBlob = ({ url = '' }: IncomingMessage): boolean => url.startsWith(PEER_PATH)
  server.on('request', (request, response) => {
    if (isForBlob(request)) sendBlob(request, response)
  })
  api.serve(server, {
    takes: (request) => !isForBlob(request),
    // Without a route, the response is 404.
    admit: ({ socket }, route) => route && peers.admit(socket, route),
  })
  // The server has no port of its own. This event starts its check of the timeout for headers.
  server.emit('listening')
  return server
}

async function permit(
  { peers, identity, clock }: NodeRoutesComponents,
  ticket: string,
  request: PeerRequest,
): Promise<Permit> {
  assert(request instanceof IncomingMessage)
  const { nodeId } = await peers.admit(request.socket, `GET ${PEER_PATH}{digest}`)
  const own = identity()
  if (own === undefined) throw unavailable('no-swarm', 'this node is not part of a swarm')
  const targetDigest = checkTicket(ticket, {
    rootPem: own.credentials.ca,
    nodeId,
    isManager: (issuer) => own.managers.some((manager) => manager.nodeId === issuer),
    nowMs: clock.wallMs(),
  })
  return { nodeId, targetDigest }
}

/** Returns a function that offers other nodes as sources for a pull, in the given order. */
export function createBlobSources(
  peers: Pick<HttpPeers, 'connectHttp'>,
  clock: Clock,
): (nodeIds: readonly string[], ticket: string) => readonly BlobSource[] {
  let agent: Promise<Dispatcher> | undefined
  const dispatcher = (): Promise<Dispatcher> => (agent ??= createAgent(peers, clock))
  const noTicket = (): Promise<never> =>
    Promise.reject(unavailable('peer-not-ready', 'no manager has issued a ticket for the image yet'))
  return (nodeIds, ticket) =>
    nodeIds.map((nodeId) => {
      const name = `node ${nodeId}`
      return ticket === ''
        ? { name, open: noTicket }
        : httpPeer({ name, origin: originOf(nodeId), originOf, ticket, dispatcher })
    })
}

/** The suffix keeps an id of digits from being read as an IP address. */
const originOf = (nodeId: string): string => `https://${nodeId}.node`

async function createAgent(peers: Pick<HttpPeers, 'connectHttp'>, clock: Clock): Promise<Dispatcher> {
  // Loaded at first use, because it takes 6 MB and a node that has all its images never needs it.
  const undici = await import('../../runtime/registry/undici.ts')
  return new undici.Agent({
    connect({ hostname }, done) {
      peers.connectHttp(hostname.replace(/\.node$/, '')).then(
        (socket) => done(null, socket),
        (error: unknown) => done(error as Error, null),
      )
    },
    headersTimeout: RESPONSE_TIMEOUT_MS,
    bodyTimeout: RESPONSE_TIMEOUT_MS,
  }).compose(requireLeastRate(clock))
}
