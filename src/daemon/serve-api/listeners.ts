/** Opens the sockets of the Engine API: Unix sockets, TCP with or without TLS, and sockets passed by systemd. */
import { chmodSync, chownSync, lstatSync, mkdirSync, readFileSync, unlinkSync } from 'node:fs'
import { createServer as createHttpServer, type Server } from 'node:http'
import { createServer as createHttpsServer } from 'node:https'
import { connect, type ListenOptions, type Socket } from 'node:net'
import { dirname } from 'node:path'
import { libc } from '../../shared/base/libc.ts'
import type { ApiServer } from '../../api/server.ts'
import { failedPrecondition, invalidArgument, systemErrorCode } from '../../shared/base/errors.ts'
import { pathExists } from '../../shared/base/read-state.ts'
import { Strangers, type StrangersComponents } from '../../shared/peer/strangers.ts'
import type { TlsSettings } from '../config/configuration.ts'
import { refuseOtherSites, refuseWebPages } from './web-pages.ts'

/** Docker's ports for the Engine API. */
const PLAIN_PORT = 2375
const TLS_PORT = 2376
/** First file descriptor that systemd passes. Source: sd_listen_fds(3). */
const FIRST_PASSED_FD = 3
const AF_UNIX = 1
/** Time that open requests have to finish at stop. */
const CLOSE_GRACE_MS = 1_000
/**
 * Length of the queue of new connections; Linux allows no more by default. A Unix socket with a full queue refuses
 * connections immediately (EAGAIN).
 */
const BACKLOG = 4_096
/** Limit of unfinished handshakes on a port that verifies its clients. They must not push out the other clients. */
const MAX_HANDSHAKES = 256
const PLAIN_HTTP_RESPONSE = 'HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n'

export interface ListenerOptions {
  readonly hosts: readonly string[]
  readonly group: string
  readonly tls: TlsSettings
}

export interface ApiListeners {
  readonly addresses: readonly string[]
  close(): Promise<void>
}

/**
 * Checks the settings without changing anything: invalid combinations of flags, unreadable files, an unknown group.
 * @throws failed-precondition `no-passed-sockets`; invalid-argument `insecure-tcp`, `group`
 */
export function checkListeners(options: ListenerOptions): void {
  for (const host of options.hosts) planListeners(host, options)
  if (options.group !== '') groupId(options.group)
}

/**
 * Opens all sockets. If one fails, closes the others.
 *
 * @throws invalid-argument `insecure-tcp`, `group` for invalid settings
 * @throws failed-precondition `no-passed-sockets`, `socket-path`, `socket-taken` if a socket is unusable
 */
export async function openListeners(
  options: ListenerOptions,
  api: ApiServer,
  components: StrangersComponents,
): Promise<ApiListeners> {
  const strangers = new Strangers(components, { name: 'API port', maxConnections: MAX_HANDSHAKES })
  const open: { server: Server; address: string; socketPath?: string }[] = []
  const close = async (): Promise<void> => {
    strangers.close()
    await Promise.all(open.map(({ server }) => closeServer(server)))
  }
  try {
    for (const host of options.hosts) {
      for (const plan of planListeners(host, options)) {
        // TCP keep-alive detects clients whose machine has disappeared.
        const server =
          plan.tls === undefined
            ? createHttpServer({ keepAlive: true })
            : rejectPlainHttp(createHttpsServer({ ...plan.tls, keepAlive: true }))
        if (plan.tls?.rejectUnauthorized === true) {
          server.on('connection', (socket: Socket) => strangers.add(socket))
          server.on('secureConnection', (socket: Socket) => strangers.known(socket))
        }
        // A socket passed by systemd may be Unix or TCP. This is known only after `listen`.
        let reachableByBrowsers = true
        api.serve(server, {
          admit: (request) => {
            if (!reachableByBrowsers) return
            refuseOtherSites(request)
            if (plan.tls?.requestCert !== true) refuseWebPages(request)
          },
        })
        if (plan.socketPath !== undefined) await clearStaleSocket(plan.socketPath)
        await listen(server, plan.listen, host)
        reachableByBrowsers = isTcp(server)
        if (plan.socketPath !== undefined) protectSocket(plan.socketPath, options.group)
        open.push({ server, address: host, ...(plan.socketPath === undefined ? {} : { socketPath: plan.socketPath }) })
        components.logger.info({ host }, 'API listens')
      }
    }
  } catch (error) {
    await close()
    throw error
  }
  return { addresses: open.map(({ address }) => address), close }
}

interface ListenPlan {
  readonly listen: ListenOptions & { fd?: number }
  readonly tls?: {
    ca?: Buffer
    cert: Buffer
    key: Buffer
    requestCert: boolean
    rejectUnauthorized: boolean
    minVersion: 'TLSv1.2'
  }
  readonly socketPath?: string
}

function planListeners(host: string, options: ListenerOptions): readonly ListenPlan[] {
  const path = /^unix:\/\/(.+)$/.exec(host)?.[1]
  if (path !== undefined) return [{ listen: { path }, socketPath: path }]
  if (host.startsWith('fd:')) return passedFileDescriptors().map((fd) => passedPlan(fd, options.tls))
  return [tcpPlan(host, options.tls)]
}

/** The TLS options also apply to a TCP socket that systemd has opened, as with dockerd. */
function passedPlan(fd: number, tls: TlsSettings): ListenPlan {
  const secure = (tls.verify || tls.enabled === true) && !isUnixSocket(fd)
  return { listen: { fd }, ...(secure ? { tls: tlsOptions(tls) } : {}) }
}

/** Asks the kernel, because Node reports a descriptor's family only after a server listens on it. */
function isUnixSocket(fd: number): boolean {
  const family = new Uint16Array(1)
  return libc.getsockname(fd, family, Uint32Array.of(family.byteLength)) === 0 && family[0] === AF_UNIX
}

function tcpPlan(host: string, tls: TlsSettings): ListenPlan {
  const found = /^tcp:\/\/(\[[^\]]*\]|[^:/]*)(?::(\d+))?/.exec(host)
  const address = (found?.[1] ?? '').replace(/^\[|\]$/g, '')
  const secure = tls.verify || tls.enabled === true
  const port = found?.[2] === undefined ? (secure ? TLS_PORT : PLAIN_PORT) : Number(found[2])
  const loopback = address === 'localhost' || address === '::1' || /^127\./.test(address)
  if (!tls.verify && !loopback && tls.enabled !== false) {
    throw invalidArgument(
      'insecure-tcp',
      `binding to ${address === '' ? '0.0.0.0' : address}:${String(port)} without --tlsverify gives root on this machine to anyone who can connect`,
      { hint: 'use --tlsverify with --tlscacert, --tlscert and --tlskey, or pass --tls=false to accept the risk' },
    )
  }
  const listenOptions = { port, host: address === '' ? '0.0.0.0' : address }
  return secure ? { listen: listenOptions, tls: tlsOptions(tls) } : { listen: listenOptions }
}

function tlsOptions(tls: TlsSettings): NonNullable<ListenPlan['tls']> {
  const read = (flag: string, file: string): Buffer => {
    try {
      return readFileSync(file)
    } catch (error) {
      throw invalidArgument('tls-file', `--${flag}: cannot read ${file}: ${systemErrorCode(error) ?? 'error'}`, {
        cause: error,
      })
    }
  }
  return {
    ...(tls.verify ? { ca: read('tlscacert', tls.caFile) } : {}),
    cert: read('tlscert', tls.certFile),
    key: read('tlskey', tls.keyFile),
    requestCert: tls.verify,
    rejectUnauthorized: tls.verify,
    minVersion: 'TLSv1.2',
  }
}

/**
 * Returns the sockets that systemd passed. LISTEN_PID must name this process: a child process may have inherited the
 * variables.
 */
function passedFileDescriptors(): readonly number[] {
  const count = Number(process.env['LISTEN_FDS'] ?? 0)
  if (process.env['LISTEN_PID'] !== String(process.pid) || !(count > 0)) {
    throw failedPrecondition(
      'no-passed-sockets',
      'fd:// needs sockets passed by systemd (socket activation), and there are none',
    )
  }
  return Array.from({ length: count }, (_none, index) => FIRST_PASSED_FD + index)
}

/** Removes a socket file that an exited daemon left. @throws if another daemon responds on it */
async function clearStaleSocket(path: string): Promise<void> {
  mkdirSync(dirname(path), { recursive: true, mode: 0o711 })
  if (!pathExists(path)) return
  if (!lstatSync(path).isSocket())
    throw failedPrecondition('socket-path', `cannot listen on ${path}: the file exists and is not a socket`)
  const responded = await new Promise<boolean>((resolve) => {
    const probe = connect(path)
    probe.once('connect', () => resolve(true)).once('error', () => resolve(false))
    probe.once('connect', () => probe.destroy())
  })
  if (responded) throw failedPrecondition('socket-taken', `cannot listen on ${path}: another daemon is using it`)
  unlinkSync(path)
}

function listen(server: Server, options: ListenPlan['listen'], host: string): Promise<void> {
  // Other users must never be able to open the socket, not even between bind and chmod.
  const before = process.umask(0o177)
  const listening = new Promise<void>((resolve, reject) => {
    server.once('error', (error) => {
      const reason = systemErrorCode(error) === 'EADDRINUSE' ? 'the address is already in use' : error.message
      reject(failedPrecondition('listen', `cannot listen on ${host}: ${reason}`, { cause: error }))
    })
    server.listen({ ...options, backlog: BACKLOG }, resolve)
    // Later errors, such as ENFILE when a connection is accepted, must not crash essaimd.
    server.on('error', () => undefined)
  })
  // Restore the umask immediately: it applies to the whole process, which may be starting containers. `server.listen`
  // has already created the file of a Unix socket.
  process.umask(before)
  return listening
}

/** Responds to clients that use plain HTTP on a TLS port, with the message of Go's server, which dockerd uses. */
export function rejectPlainHttp<S extends Server>(server: S): S {
  const sockets = new Map<string, Socket>()
  const clientOf = ({ remoteAddress, remotePort }: Socket): string => `${remoteAddress ?? ''} ${String(remotePort)}`
  server.on('connection', (socket: Socket) => {
    const client = clientOf(socket)
    sockets.set(client, socket)
    socket.once('close', () => sockets.delete(client))
  })
  return server.on('tlsClientError', (error: Error, socket: Socket) => {
    if (systemErrorCode(error) === 'ERR_SSL_HTTP_REQUEST') sockets.get(clientOf(socket))?.end(PLAIN_HTTP_RESPONSE)
  })
}

function isTcp(server: Server): boolean {
  const address = server.address()
  return address !== null && typeof address === 'object'
}

function protectSocket(path: string, group: string): void {
  if (group === '') {
    chmodSync(path, 0o600)
    return
  }
  chownSync(path, 0, groupId(group))
  chmodSync(path, 0o660)
}

function groupId(group: string): number {
  if (/^\d+$/.test(group)) return Number(group)
  const line = readFileSync('/etc/group', 'utf8')
    .split('\n')
    .find((each) => each.startsWith(`${group}:`))
  const id = Number(line?.split(':')[2])
  if (line === undefined || Number.isNaN(id))
    throw invalidArgument('group', `--group: no group "${group}" on this machine`)
  return id
}

async function closeServer(server: Server): Promise<void> {
  await new Promise<void>((resolve) => {
    const deadline = setTimeout(() => {
      server.closeAllConnections()
      // `closeAllConnections` does not close the connections of `attach` and `exec`. They end with the process.
      resolve()
    }, CLOSE_GRACE_MS)
    server.close(() => {
      clearTimeout(deadline)
      resolve()
    })
    server.closeIdleConnections()
  })
}
