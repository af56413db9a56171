/** A proxy in front of a daemon that compares the calls of Essaim's own routes with their declarations. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, request, type IncomingMessage, type Server, type ServerResponse } from 'node:http'
import { buffer } from 'node:stream/consumers'
import * as z from 'zod/mini'
import { createRouter, splitTarget, splitVersion } from '../../src/api/router.ts'
import { unservedRoutes } from '../../src/api/server.ts'
import type { RouteDeclaration } from '../../src/shared/api-types/routes/declaration.ts'
import { OWN_ROUTES } from '../../src/shared/api-types/routes/index.ts'
import { messageOf } from '../../src/shared/base/errors.ts'

export interface SeenCall {
  readonly query: URLSearchParams
  readonly body: string
  readonly status: number
  readonly contentType: string | undefined
  readonly reply: string
}

const ROUTER = createRouter(unservedRoutes([]))
const DECLARATIONS = new Map<string, RouteDeclaration>(Object.entries(OWN_ROUTES))

/** Also fails for a field that the schema does not name, because parsing leaves it out. */
function assertFits(schema: z.ZodMiniType, text: string): void {
  const json: unknown = JSON.parse(text)
  assert.partialDeepStrictEqual(z.parse(schema, json), json)
}

/** Fails unless a successful call is as its route declares it. */
export function assertDeclared(route: RouteDeclaration, call: SeenCall): void {
  for (const name of call.query.keys()) assert.ok(route.query?.shape[name], `the parameter ${name} is not declared`)
  if (route.body) assertFits(route.body, call.body)
  assert.equal(call.status, route.status ?? 200)
  assert.equal(call.contentType, (route.reply ?? route.lines) ? 'application/json' : route.download)
  if (route.reply) assertFits(route.reply, call.reply)
  if (route.lines) for (const line of call.reply.trim().split('\n')) assertFits(route.lines, line)
}

/** It passes a response on when that is complete, so clients cannot follow a stream. */
export class RouteChecker implements Disposable {
  /** The routes that have responded with success. */
  readonly seen = new Set<string>()
  readonly differences: string[] = []
  readonly #servers: Server[] = []

  /** Serves a daemon's API on a further unix socket. */
  async listen(socket: string, daemonSocket: string): Promise<void> {
    const server = createServer((incoming, response) => {
      this.#forward(daemonSocket, incoming, response).catch(() => response.destroy())
    })
    server.keepAliveTimeout = 0
    this.#servers.push(server)
    await once(server.listen(socket), 'listening')
  }

  async #forward(socketPath: string, incoming: IncomingMessage, response: ServerResponse): Promise<void> {
    const { method = '', url = '', headers } = incoming
    const body = await buffer(incoming)
    const sent = request({ socketPath, method, path: url, headers }).end(body)
    sent.on('error', () => response.destroy())
    const [upstream] = (await once(sent, 'response')) as [IncomingMessage]
    const reply = await buffer(upstream)
    const status = upstream.statusCode ?? 0
    const { path, query } = splitTarget(url)
    const name = `${method} ${ROUTER.find(method, splitVersion(path).path)?.route.path ?? path}`
    const contentType = upstream.headers['content-type']
    this.#check(name, { query, body: body.toString(), status, contentType, reply: reply.toString() })
    response.writeHead(status, upstream.headers).end(reply)
  }

  #check(name: string, call: SeenCall): void {
    const route = DECLARATIONS.get(name)
    if (route === undefined || call.status >= 400) return
    this.seen.add(name)
    try {
      assertDeclared(route, call)
    } catch (error) {
      this.differences.push(`${name}: ${messageOf(error)}`)
    }
  }

  [Symbol.dispose](): void {
    for (const server of this.#servers) server.close().closeAllConnections()
  }
}
