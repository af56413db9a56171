/** The calls with which the peer layer itself finds and reaches nodes. */
import * as z from 'zod/mini'
import { ID, NODES, type CallTable } from './declaration.ts'

export const ROUTING_CALLS = {
  /** Asks a manager about a node. The reply is null if the cluster has no such node. */
  'node.find': {
    callers: NODES,
    request: ID,
    reply: z.nullable(z.object({ hostname: z.string(), peerAddress: z.string() })),
  },
  'relay.listen': { callers: NODES, request: z.undefined(), reply: 'stream' },
  /** The request is the node to connect to. */
  'relay.connect': { callers: NODES, request: ID, reply: 'stream' },
  'relay.answer': { callers: NODES, request: z.undefined(), reply: 'stream' },
} as const satisfies CallTable
