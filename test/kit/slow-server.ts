/**
 * An image of a web server that needs 3 s to start, and refuses connections from its stop signal on. It has no mounts,
 * so its tasks may move. The server is HAProxy, because the short accept queue of BusyBox overflows under load.
 */
import { execFileSync } from 'node:child_process'
import { cpSync, mkdtempDisposableSync, realpathSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import type { TestHost } from './cluster.ts'

const HAPROXY = '/usr/sbin/haproxy'

/** A command of the image that passes each connection on to port 80 of the address in `TARGET`. It never retries. */
export const RELAY = [HAPROXY, '-f', '/relay.cfg']

const COMMON = `global
  nbthread 1
  maxconn 500
listen main
  bind :80
  timeout client 30s
  timeout server 30s
  timeout connect 30s
`

const FILES = {
  'server.cfg': `${COMMON}
  mode http
  option httpclose
  http-request return status 200 content-type text/plain string ok
`,
  'relay.cfg': `${COMMON}
  retries 0
  server target "$TARGET":80
`,
}

export async function importSlowServer(hosts: readonly TestHost[], image: string): Promise<void> {
  using directory = mkdtempDisposableSync(join(tmpdir(), 'slow-server-'))
  const root = join(directory.path, 'root')
  const libraries = execFileSync('ldd', [HAPROXY], { encoding: 'utf8' }).match(/\/\S+/g) ?? []
  // Without its cache, the loader misses libraries outside the standard directories, such as those of a newer GCC.
  for (const path of [HAPROXY, '/bin/busybox', '/etc/ld.so.cache', ...libraries])
    cpSync(realpathSync(path), join(root, path))
  for (const [name, text] of Object.entries(FILES)) writeFileSync(join(root, name), text)
  const archive = join(directory.path, 'root.tar')
  execFileSync('tar', ['-C', root, '-cf', archive, '.'])
  const command = ['busybox', 'sh', '-c', `busybox sleep 3; exec ${HAPROXY} -f /server.cfg`]
  const changes = [`CMD ${JSON.stringify(command)}`, 'ENV PATH=/bin', 'STOPSIGNAL SIGUSR1']
  const flags = changes.map((change) => `--change=${change}`)
  await Promise.all(hosts.map((host) => host.docker('image', 'import', ...flags, archive, image)))
}
