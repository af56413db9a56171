/** Serves the files that scripts/build-dashboard.ts has written. */
import { readFile } from 'node:fs/promises'
import type { IncomingMessage, ServerResponse } from 'node:http'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { gunzip } from 'node:zlib'
import { ignoreErrno, notFound } from '../../shared/base/errors.ts'

const TYPES: Readonly<Record<string, string>> = {
  html: 'text/html; charset=utf-8',
  js: 'text/javascript; charset=utf-8',
  css: 'text/css; charset=utf-8',
  svg: 'image/svg+xml',
  woff2: 'font/woff2',
}

/** @throws not-found `page-not-found` */
export async function serveFile(directory: string, request: IncomingMessage, response: ServerResponse): Promise<void> {
  const [path = ''] = (request.url ?? '').split('?')
  const name = path === '/' ? 'index.html' : /^\/assets\/([\w-]+\.(?:js|css|svg|woff2))$/.exec(path)?.[1]
  const packed =
    name === undefined ? undefined : await readFile(join(directory, `${name}.gz`)).catch(ignoreErrno('ENOENT'))
  if (name === undefined || packed === undefined) throw notFound('page-not-found', 'page not found')
  const takesGzip = /\bgzip\b/.test(request.headers['accept-encoding'] ?? '')
  const content = takesGzip ? packed : await promisify(gunzip)(packed)
  response.writeHead(200, {
    'Content-Type': TYPES[name.slice(name.lastIndexOf('.') + 1)],
    'Content-Length': content.length,
    'Cache-Control': path === '/' ? 'no-store' : 'max-age=31536000, immutable',
    Vary: 'Accept-Encoding',
    ...(takesGzip && { 'Content-Encoding': 'gzip' }),
  })
  response.end(content)
}
