/** An image of a web server that shuts down gracefully. The project's Node is mounted into its containers. */
import { execFile } from 'node:child_process'
import { copyFileSync, mkdirSync, mkdtempSync, rmSync, symlinkSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { promisify } from 'node:util'
import { ROOT, type TestHost } from './cluster.ts'

const run = promisify(execFile)

/** The server closes its listener after this time without a new connection. */
const QUIET_MS = 500

/**
 * After SIGTERM, the server closes each connection with its next response. It exits when all are closed and no new ones
 * arrive. Its only timeout is the service's grace period. It checks after polling for events, so that a stalled
 * process first serves the waiting requests.
 */
const SERVER = `
const { createServer } = require('node:http')
const connections = new Set()
let ending = false
let lastConnectionMs = 0
const server = createServer((request, response) => {
  if (ending) response.setHeader('Connection', 'close')
  response.end(process.env.VERSION)
})
server.keepAliveTimeout = 0
server.on('connection', (connection) => {
  lastConnectionMs = performance.now()
  connections.add(connection)
  connection.on('close', () => connections.delete(connection))
})
server.listen(80)
function exitWhenIdle() {
  if (connections.size === 0 && performance.now() - lastConnectionMs > ${QUIET_MS}) server.close(() => process.exit(0))
  else setTimeout(() => setImmediate(exitWhenIdle), ${QUIET_MS / 5})
}
process.on('SIGTERM', () => {
  if (ending) return
  ending = true
  lastConnectionMs = performance.now()
  setImmediate(exitWhenIdle)
})
`

/** The health check for these images. Without it, a task would get connections before it listens. */
export const SERVER_HEALTH: readonly string[] = [
  ...['--health-cmd', '/busybox wget -q -O /dev/null http://127.0.0.1/'],
  ...['--health-interval', '5s', '--health-start-period', '60s', '--health-start-interval', '200ms'],
]

/** Mounts for a service of these images: Node and the libraries it is linked with. */
export const NODE_MOUNTS: readonly string[] = [join(ROOT, 'node_modules/node'), '/lib', '/lib64', '/usr/lib'].flatMap(
  (path) => ['--mount', `type=bind,source=${path},target=${path.endsWith('/node') ? '/node' : path},readonly`],
)

/** Imports `<name>:1` to `<name>:<count>`, which respond with `v1`, `v2` … */
export async function importServers(
  hosts: readonly Pick<TestHost, 'docker'>[],
  name: string,
  count: number,
): Promise<void> {
  const directory = mkdtempSync(join(tmpdir(), 'graceful-'))
  try {
    const root = join(directory, 'root')
    for (const path of ['node', 'lib', 'lib64', 'usr/lib', 'tmp', 'proc', 'sys', 'dev', 'etc'])
      mkdirSync(join(root, path), { recursive: true })
    writeFileSync(join(root, 'server.cjs'), SERVER)
    copyFileSync('/bin/busybox', join(root, 'busybox'))
    mkdirSync(join(root, 'bin'))
    symlinkSync('/busybox', join(root, 'bin/sh'))
    const archive = join(directory, 'rootfs.tar')
    await run('tar', ['--numeric-owner', '--owner=0', '--group=0', '-C', root, '-cf', archive, '.'])
    for (let version = 1; version <= count; version += 1) {
      const changes = [`CMD ["/node/bin/node", "/server.cjs"]`, `ENV VERSION=v${version}`, 'EXPOSE 80'].flatMap(
        (change) => ['--change', change],
      )
      await Promise.all(hosts.map((host) => host.docker('image', 'import', ...changes, archive, `${name}:${version}`)))
    }
  } finally {
    rmSync(directory, { recursive: true })
  }
}
