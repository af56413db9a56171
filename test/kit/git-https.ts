/**
 * A program that serves the repositories of a directory over HTTPS, with git's own `http-backend`. It prints each
 * request.
 *
 *     node git-https.ts DIRECTORY ADDRESS TOKEN
 *
 * Port 8443 asks for the token, unless the name starts with `public`, and takes commit statuses in Gitea's format. It
 * redirects `/moved/…` to port 8444, which asks for a password too, and `/metadata/…` to the address of a cloud's
 * secrets. `/renamed/NAME` redirects to `/NAME`.
 */
import { spawn } from 'node:child_process'
import { readFileSync } from 'node:fs'
import type { IncomingMessage, ServerResponse } from 'node:http'
import { createServer } from 'node:https'
import { buffer, text } from 'node:stream/consumers'

const [directory = '', address = '', token = ''] = process.argv.slice(2)
const pem = readFileSync(`${directory}/tls.pem`)

async function serve(port: number, request: IncomingMessage, response: ServerResponse): Promise<void> {
  const { url = '', headers } = request
  const [scheme, value = ''] = headers.authorization?.split(' ') ?? []
  const password = scheme === 'Basic' ? atob(value).replace(/^[^:]*:/, '') : value
  const isStatus = url.startsWith('/api/v1/')
  console.log(
    JSON.stringify({ port, url, password, ...(isStatus && { status: JSON.parse(await text(request)) as unknown }) }),
  )
  const target = { moved: `https://${address}:8444`, metadata: 'https://169.254.169.254' }[url.split('/')[1] ?? '']
  if (url.startsWith('/renamed/')) response.writeHead(301, { location: url.replace('/renamed', '') }).end()
  else if (port === 8443 && target !== undefined) response.writeHead(302, { location: target + url }).end()
  else if ((port !== 8443 || password !== token) && !url.startsWith('/public'))
    response.writeHead(401, { 'www-authenticate': 'Basic realm="git"' }).end()
  else if (isStatus) response.writeHead(201).end('{}')
  else await runBackend(request, response)
}

async function runBackend(request: IncomingMessage, response: ServerResponse): Promise<void> {
  const { url = '', method, headers } = request
  const [PATH_INFO, QUERY_STRING = ''] = url.split('?')
  const env = {
    ...{ PATH: process.env['PATH'], GIT_PROJECT_ROOT: directory, GIT_HTTP_EXPORT_ALL: '1', PATH_INFO, QUERY_STRING },
    ...{ REQUEST_METHOD: method, CONTENT_TYPE: headers['content-type'], GIT_PROTOCOL: String(headers['git-protocol']) },
    HTTP_CONTENT_ENCODING: headers['content-encoding'],
  }
  const child = spawn('git', ['http-backend'], { env, stdio: ['pipe', 'pipe', 'ignore'] })
  request.pipe(child.stdin.on('error', () => undefined))
  const output = await buffer(child.stdout)
  const end = output.indexOf('\r\n\r\n')
  const head = output.subarray(0, end).toString()
  const type = /^Content-Type: (.*)$/im.exec(head)?.[1] ?? 'text/plain'
  response
    .writeHead(Number(/^Status: (\d+)/m.exec(head)?.[1] ?? 200), { 'content-type': type })
    .end(output.subarray(end + 4))
}

for (const port of [8443, 8444])
  createServer({ key: pem, cert: pem }, (request, response) => void serve(port, request, response)).listen(port, () =>
    console.log(JSON.stringify({ port, url: '', password: '' })),
  )
