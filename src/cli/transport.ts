/**
 * Opens connections to an engine over a unix socket, TCP, TLS or ssh. The modules for TLS and ssh are loaded only when
 * needed.
 */
import type { ChildProcessByStdio } from 'node:child_process'
import { Agent, request as httpRequest, type ClientRequest, type RequestOptions } from 'node:http'
import { connect, isIP, type Socket } from 'node:net'
import { Duplex, type Readable, type Writable } from 'node:stream'
import { failedPrecondition, unavailable } from '../shared/base/errors.ts'
import { quoteWord } from '../shared/syntax/shell.ts'
import type { EngineEndpoint, SshDestination, TlsFiles } from './endpoint.ts'

/** Creates a request. Its headers are not sent yet. */
export async function open(endpoint: EngineEndpoint, options: RequestOptions): Promise<ClientRequest> {
  // Errors before the response reach the caller's own listener. Later ones reach the response, or do not matter: ssh
  // exits after the last byte, and a TLS port resets the connection after it has refused plain HTTP.
  return (await createRequest(endpoint, options)).on('error', () => undefined)
}

async function createRequest(endpoint: EngineEndpoint, options: RequestOptions): Promise<ClientRequest> {
  switch (endpoint.kind) {
    case 'unix':
      return httpRequest({ ...options, socketPath: endpoint.path, agent: false })
    case 'ssh':
      return httpRequest({ ...options, agent: sshAgents.getOrInsertComputed(endpoint.destination, createSshAgent) })
    case 'tcp': {
      const base = { ...options, host: endpoint.host, port: endpoint.port, agent: false as const }
      if (endpoint.tls === undefined) return httpRequest(base)
      const https = await import('node:https')
      // By default, Node compares the certificate with the header `Host`, which is not the engine's name.
      const servername = isIP(endpoint.host) === 0 ? endpoint.host : ''
      return https.request({ ...base, servername, ...tlsOptions(endpoint.tls) })
    }
  }
}

/**
 * Requests reuse their connections over ssh. A login takes long, a hardware key asks at each, and `ufw limit` refuses
 * the sixth in 30 s.
 */
const sshAgents = new Map<SshDestination, Agent>()

function createSshAgent(destination: SshDestination): Agent {
  const agent = new Agent({ keepAlive: true })
  agent.createConnection = (_options, done) => {
    dialThroughSsh(destination).then(
      (tunnel) => done?.(null, tunnel),
      (error: unknown) => done?.(error as Error, undefined as never),
    )
    return undefined
  }
  return agent
}

/** Closes all connections over ssh. A later request opens a new one. */
export function closeSshConnections(): void {
  for (const agent of sshAgents.values()) agent.destroy()
}

/**
 * Opens a plain connection. Returns before it is connected.
 * @throws failed-precondition `dial` for ssh
 */
export async function dial(endpoint: EngineEndpoint): Promise<Socket> {
  switch (endpoint.kind) {
    case 'unix':
      return connect({ path: endpoint.path, allowHalfOpen: true })
    case 'tcp': {
      const base = { host: endpoint.host, port: endpoint.port, allowHalfOpen: true }
      if (endpoint.tls === undefined) return connect(base)
      const tls = await import('node:tls')
      return tls.connect({ ...base, ...tlsOptions(endpoint.tls) })
    }
    case 'ssh':
      throw failedPrecondition('dial', 'dial-stdio cannot connect to an ssh:// endpoint')
  }
}

/** Opens a connection for several requests, to any kind of endpoint. Returns before it is connected. */
export async function dialForReuse(endpoint: EngineEndpoint): Promise<Duplex> {
  if (endpoint.kind === 'ssh') return dialThroughSsh(endpoint.destination)
  // The probes find a machine that has died, so that later requests do not wait on this connection.
  return (await dial(endpoint)).setNoDelay().setKeepAlive(true, 5_000)
}

function tlsOptions({ ca, cert, key, verify }: TlsFiles): {
  ca?: Buffer
  cert?: Buffer
  key?: Buffer
  rejectUnauthorized: boolean
} {
  return { ...(ca && { ca }), ...(cert && { cert }), ...(key && { key }), rejectUnauthorized: verify }
}

/** Timeout for connecting, as in Docker's client. It overrides the user's ssh configuration. */
const SSH_CONNECT_SECONDS = 30
/** After three probes without a response, ssh ends. So no request waits for long on a machine that has died. */
const SSH_PROBE_SECONDS = 15

/**
 * The command that runs on the remote machine, in any login shell. It connects standard input and output to the
 * engine's socket.
 */
const REMOTE_COMMAND = `sh -c 'if command -v essaim >/dev/null; then exec essaim "$@"; else exec docker "$@"; fi' essaim`

export function sshArguments({ user, host, port, socket }: SshDestination): readonly string[] {
  const remote = [
    REMOTE_COMMAND,
    ...(socket === undefined ? [] : ['--host', quoteWord(`unix://${socket}`)]),
    'system',
    'dial-stdio',
  ]
  return [
    '-o',
    `ConnectTimeout=${SSH_CONNECT_SECONDS}`,
    '-o',
    `ServerAliveInterval=${SSH_PROBE_SECONDS}`,
    '-T',
    ...(user === undefined ? [] : ['-l', user]),
    ...(port === undefined ? [] : ['-p', port]),
    '--',
    host,
    remote.join(' '),
  ]
}

/**
 * Returns a program's input and output as one connection. It closes when all output has been read, and discards what is
 * written after the program's exit.
 *
 * `Duplex.from` would lose the end of the output: Node destroys a program's input at its exit, and `Duplex.from` then
 * destroys the output too, with whatever a slow reader has left in it.
 */
export function toTunnel(child: ChildProcessByStdio<Writable, Readable, Readable | null>): Duplex {
  const { stdin, stdout } = child
  const tunnel = new Duplex({
    allowHalfOpen: false,
    read: () => void stdout.resume(),
    write: (chunk: Buffer, _encoding, done) => void stdin.write(chunk, () => done()),
    final(done) {
      stdin.end()
      done()
    },
    destroy(error, done) {
      stdin.destroy()
      stdout.destroy()
      done(error)
    },
  })
  stdout.on('data', (chunk: Buffer) => {
    if (!tunnel.push(chunk)) stdout.pause()
  })
  // The end waits for the exit, so that the caller can turn a failure of the program into an error first.
  child.on('close', () => tunnel.push(null))
  child.on('error', (error) => tunnel.destroy(error))
  stdout.on('error', (error) => tunnel.destroy(error))
  stdin.on('error', () => undefined)
  // The request also reports an error. Without this listener, an error after the request's end would stop the process.
  tunnel.on('error', () => undefined)
  // An HTTP agent calls these methods of a socket. It unrefs an idle one, which must not keep the command running.
  const handles = [child, stdin, stdout, child.stderr] as readonly (Pick<Socket, 'ref' | 'unref'> | null)[]
  return Object.assign(tunnel, {
    ref: () => handles.forEach((handle) => handle?.ref()),
    unref: () => handles.forEach((handle) => handle?.unref()),
    setKeepAlive: () => undefined,
    setTimeout: () => undefined,
  })
}

async function dialThroughSsh(destination: SshDestination): Promise<Duplex> {
  if (destination.tunnel) return destination.tunnel()
  const { spawn } = await import('node:child_process')
  const child = spawn('ssh', sshArguments(destination), { stdio: ['pipe', 'pipe', 'inherit'] })
  const tunnel = toTunnel(child)
  child.on('exit', (status, signal) => {
    if (status === 0) return
    if (signal !== null)
      return void tunnel.destroy(unavailable('ssh', `ssh to ${destination.host} was killed by ${signal}`))
    tunnel.destroy(
      unavailable(
        'ssh',
        `ssh to ${destination.host} has exited with exit status ${status}, make sure the URL is valid, and essaim or docker is installed on the remote host`,
      ),
    )
  })
  return tunnel
}
