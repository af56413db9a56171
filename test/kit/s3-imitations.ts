/** Proxies that make an S3 server behave as bug reports describe the services of Cloudflare and Backblaze. */
import { createServer, request, type IncomingMessage, type Server, type ServerResponse } from 'node:http'

/**
 * R2 with a key for one bucket. Uploads get a version, but a request with a version gets 501. Calls that concern the
 * account or create a bucket get 403.
 *
 * @param onRequest gets the method and the URL of each request
 */
export function createR2Imitation(serverPort: number, onRequest: (line: string) => void = () => undefined): Server {
  return createServer((incoming, response) => {
    const { method = '', url = '' } = incoming
    onRequest(`${method} ${url}`)
    const { pathname, searchParams } = new URL(url, 'http://r2')
    const isBucket = !/^\/[^/]+\/./.test(pathname)
    if (searchParams.has('versionId')) refuse(response, 501, 'NotImplemented')
    else if (pathname === '/' || (isBucket && method === 'PUT')) refuse(response, 403, 'AccessDenied')
    else forward(incoming, response, serverPort)
  })
}

/**
 * B2 beyond its daily cap, which refuses to read objects but still lists them.
 * Source: https://github.com/restic/restic/issues/1435
 */
export function createB2Imitation(serverPort: number, isOverCap: (path: string) => boolean): Server {
  return createServer((incoming, response) => {
    const { pathname } = new URL(incoming.url ?? '', 'http://b2')
    const isRead = ['GET', 'HEAD'].includes(incoming.method ?? '') && /^\/[^/]+\/./.test(pathname)
    const message = 'Cannot download file, download bandwidth or transaction (Class B) cap exceeded.'
    if (isRead && isOverCap(pathname)) refuse(response, 403, 'AccessDenied', message)
    else forward(incoming, response, serverPort)
  })
}

function forward(incoming: IncomingMessage, response: ServerResponse, port: number): void {
  const { method, url: path, headers } = incoming
  const forwarded = request({ host: '127.0.0.1', port, method, path, headers }, (reply) => {
    const version = method === 'PUT' ? { 'x-amz-version-id': '7e6f' } : {}
    reply.pipe(response.writeHead(reply.statusCode ?? 502, { ...reply.headers, ...version }))
  })
  incoming.pipe(forwarded.on('error', () => response.destroy()))
}

function refuse(response: ServerResponse, status: number, code: string, message = code): void {
  response.writeHead(status).end(`<Error><Code>${code}</Code><Message>${message}</Message></Error>`)
}
