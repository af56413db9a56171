/** The application behind the proxy in these tests. It listens on all loopback addresses, so each of them is a task. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { createServer, type IncomingHttpHeaders, type Server } from 'node:http'
import { TASK_PORT, visit } from '../../kit/http-proxy.ts'

/** What the application has received. */
export interface Received {
  readonly task: string
  readonly url: string
  readonly headers: IncomingHttpHeaders
  readonly bytes: number
}

/** `/status/N` responds with that status, `/events` never ends, and `/health` fails at 127.0.0.3. */
export async function startApplication(port = TASK_PORT, host = '0.0.0.0'): Promise<Server> {
  const server = createServer((request, response) => {
    const { url = '', headers, socket } = request
    if (url === '/events') {
      response.writeHead(200, { 'content-type': 'text/event-stream' }).write('data: first\n\n')
      return
    }
    const isSick = url === '/health' && socket.localAddress === '127.0.0.3'
    let bytes = 0
    request.on('data', (chunk: Buffer) => (bytes += chunk.length))
    request.on('end', () => {
      response.statusCode = isSick ? 500 : Number(/^\/status\/(\d+)/.exec(url)?.[1] ?? 200)
      response.setHeader('content-type', 'application/json').setHeader('x-powered-by', 'test')
      response.end(JSON.stringify({ task: socket.localAddress, url, headers, bytes }))
    })
  })
  server.keepAliveTimeout = 0
  await once(server.listen(port, host).unref(), 'listening')
  return server
}

export async function received(...request: Parameters<typeof visit>): Promise<Received> {
  const { status, body } = await visit(...request)
  assert.equal(status, 200, `${request[0]}: ${body}`)
  return JSON.parse(body) as Received
}

export const statusOf = async (...request: Parameters<typeof visit>): Promise<number> =>
  (await visit(...request)).status
