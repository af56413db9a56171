/** Real web servers that respond with the request as they have read it. */
import { spawn } from 'node:child_process'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { join } from 'node:path'
import { eventually } from '../../kit/cluster.ts'
import { visit } from '../../kit/http-proxy.ts'

export interface ReadRequest {
  /** As it has arrived. */
  readonly target: string
  readonly host: string
  /** The path by which the server would choose a file or a handler. */
  readonly path: string
  /** The value of the query parameter `action`. */
  readonly action: string
}

export const BACKEND_PORTS = { nginx: 8_101, php: 8_102, node: 8_103, undecoded: 8_104 } as const

/** Separates the fields of a response. No generated request contains it. */
const SEPARATOR = '|||'

export function parseReadRequest(body: string): ReadRequest {
  const [target = '', host = '', path = '', action = ''] = body.split(SEPARATOR)
  return { target, host, path, action }
}

const NGINX = `daemon off; master_process off; pid nginx.pid; events {}
  http {
    access_log off;
    server { listen ${BACKEND_PORTS.nginx}; return 200 "${['$request_uri', '$host', '$uri', '$arg_action'].join(SEPARATOR)}"; }
  }`

const PHP = `<?php echo implode("${SEPARATOR}", [$_SERVER["REQUEST_URI"], parse_url("//" . $_SERVER["HTTP_HOST"], PHP_URL_HOST),
  $_SERVER["PHP_SELF"], implode(",", (array) ($_GET["action"] ?? ""))]);`

/** Reads the target with `URL`, as Node.js's manual recommends. */
function readWithNode(target: string, host: string): readonly string[] {
  const url = URL.parse(target, `http://${host}`)
  const path = url?.pathname.replaceAll(/%[0-7][\da-f]/gi, decodeURIComponent)
  return [target, URL.parse(`http://${host}`)?.hostname ?? '', path ?? '', url?.searchParams.get('action') ?? '']
}

/** Reads the path as Express's router does: it ignores case, and decodes nothing. */
function readUndecoded(target: string, host: string): readonly string[] {
  return readWithNode(target, host).with(2, target.replace(/\?.*/s, '').toLowerCase())
}

export async function startBackends(directory: string): Promise<AsyncDisposable> {
  await using stack = new AsyncDisposableStack()
  writeFileSync(join(directory, 'nginx.conf'), NGINX)
  writeFileSync(join(directory, 'router.php'), PHP)
  const options = { cwd: directory, stdio: 'ignore' } as const
  stack.use(spawn('nginx', ['-p', '.', '-e', 'stderr', '-c', 'nginx.conf'], options))
  stack.use(spawn('php', ['-n', '-d', 'display_errors=0', '-S', `0.0.0.0:${BACKEND_PORTS.php}`, 'router.php'], options))
  for (const [port, read] of [
    [BACKEND_PORTS.node, readWithNode],
    [BACKEND_PORTS.undecoded, readUndecoded],
  ] as const) {
    const server = createServer(({ url = '', headers: { host = '' } }, response) =>
      response.writeHead(URL.canParse(url, `http://${host}`) ? 200 : 400).end(read(url, host).join(SEPARATOR)),
    )
    await once(stack.use(server).listen(port), 'listening')
  }
  for (const [name, port] of Object.entries(BACKEND_PORTS)) await eventually(name, () => visit('http://up/', { port }))
  return stack.move()
}
