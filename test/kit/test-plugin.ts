/** Small plugins: socket plugins that run in the test's process, and the directory of a managed one. */
import { execFileSync } from 'node:child_process'
import { once } from 'node:events'
import { cpSync, mkdirSync, realpathSync, symlinkSync, writeFileSync } from 'node:fs'
import { createServer } from 'node:http'
import { dirname, join } from 'node:path'
import { json } from 'node:stream/consumers'

export type PluginMethods<Request> = Readonly<Record<string, (request: Request) => unknown>>

/** Responds to calls at a socket. An error of a method becomes the reply's `Err`. */
export async function servePlugin<Request>(
  socket: string,
  implemented: readonly string[],
  methods: PluginMethods<Request>,
): Promise<AsyncDisposable> {
  const all: PluginMethods<Request> = { 'Plugin.Activate': () => ({ Implements: implemented }), ...methods }
  const server = createServer((request, response) => {
    const method = all[request.url!.slice(1)]
    json(request)
      .then((body) =>
        method ? response.end(JSON.stringify(method(body as Request) ?? {})) : response.writeHead(404).end(),
      )
      .catch((error: unknown) => response.writeHead(500).end(JSON.stringify({ Err: (error as Error).message })))
  })
  mkdirSync(dirname(socket), { recursive: true })
  await once(server.listen(socket), 'listening')
  return server
}

/**
 * Writes the directory for `docker plugin create`. For each call, the plugin runs the shell script with `$method` and
 * `$body`, and replies with its output.
 */
export function writeManagedPlugin(
  directory: string,
  types: readonly string[],
  script: string,
  config: object = {},
): void {
  const root = join(directory, 'rootfs')
  const libraries = execFileSync('ldd', ['/usr/bin/socat'], { encoding: 'utf8' }).match(/\/\S+/g) ?? []
  for (const file of ['/bin/busybox', '/usr/bin/socat', ...libraries]) cpSync(realpathSync(file), join(root, file))
  for (const name of ['sh', 'head', 'sed', 'mkdir', 'rm', 'ln', 'mount', 'umount'])
    symlinkSync('busybox', join(root, 'bin', name))
  const serve = `#!/bin/sh
read -r _ path _; method=\${path#/}
while read -r header value && [ -n "$value" ]; do [ "$header" != Content-Length: ] || length=\${value%?}; done
body=$(head -c "$length")
printf 'HTTP/1.0 200 OK\\r\\n\\r\\n'
${script}`
  writeFileSync(join(root, 'serve'), serve, { mode: 0o755 })
  const entrypoint = ['/usr/bin/socat', '-t', '60', 'UNIX-LISTEN:/run/docker/plugins/test.sock,fork', 'EXEC:/serve']
  writeFileSync(
    join(directory, 'config.json'),
    JSON.stringify({ entrypoint, interface: { socket: 'test.sock', types }, ...config }),
  )
}
