/**
 * Finds the engine's address from `-H`, DOCKER_HOST, the context, or the default sockets. Also reads the TLS settings.
 */
import { readFileSync } from 'node:fs'
import { homedir } from 'node:os'
import { join } from 'node:path'
import type { Duplex } from 'node:stream'
import { invalidArgument, systemErrorCode } from '../shared/base/errors.ts'
import { contextInUse, readContext, DEFAULT_CONTEXT, tlsDirectory } from './context/store.ts'

export interface TlsFiles {
  readonly ca?: Buffer
  readonly cert?: Buffer
  readonly key?: Buffer
  readonly verify: boolean
}

export type EngineEndpoint =
  | { readonly kind: 'unix'; readonly path: string; readonly url: string }
  | {
      readonly kind: 'tcp'
      readonly host: string
      readonly port: number
      readonly url: string
      readonly tls?: TlsFiles
    }
  /** Connects with `ssh HOST essaim system dial-stdio`. */
  | { readonly kind: 'ssh'; readonly destination: SshDestination; readonly url: string }

export interface SshDestination {
  readonly user?: string
  readonly host: string
  readonly port?: string
  /** Path of the remote engine's socket. Undefined for the default path. */
  readonly socket?: string
  /** Opens the connection in another way, such as with sudo. */
  tunnel?(): Duplex
}

export interface ConnectionFlags {
  readonly host?: string
  readonly context?: string
  readonly configDir: string
  readonly tls?: boolean
  readonly tlsVerify?: boolean
  readonly tlsCaCert?: string
  readonly tlsCert?: string
  readonly tlsKey?: string
}

/** The default sockets of essaimd and of Docker. */
const DEFAULT_SOCKETS = ['/run/essaim.sock', '/var/run/docker.sock'] as const

export function defaultConfigDir(env: NodeJS.ProcessEnv): string {
  return env['DOCKER_CONFIG'] ?? join(homedir(), '.docker')
}

/**
 * Returns the endpoint of the context in use. The default context uses `-H`, DOCKER_HOST, or a default socket.
 *
 * @throws invalid-argument `host` for an invalid address; not-found `context`
 */
export function resolveEndpoint(options: ConnectionFlags, env: NodeJS.ProcessEnv): EngineEndpoint {
  const context = contextInUse(options.configDir, env, { host: options.host, name: options.context })
  if (context !== DEFAULT_CONTEXT) return endpointOfContext(options.configDir, context)
  const host = options.host ?? env['DOCKER_HOST']
  return host ? parseHost(host, tlsOf(options, env)) : parseHost(`unix://${defaultSocket()}`, undefined)
}

function defaultSocket(): string {
  const existing = DEFAULT_SOCKETS.find((path) => {
    try {
      readFileSync(path)
      return true
    } catch (error) {
      // Opening a socket as a file fails with ENXIO if it exists, and with ENOENT if it does not.
      return systemErrorCode(error) !== 'ENOENT'
    }
  })
  return existing ?? DEFAULT_SOCKETS[0]
}

/** @throws invalid-argument `host` if the text is malformed */
export function parseHost(text: string, tls: TlsFiles | undefined): EngineEndpoint {
  const full = text.includes('://') ? text : `tcp://${text}`
  if (full.startsWith('unix://')) return { kind: 'unix', path: full.slice('unix://'.length), url: full }
  // A Windows named pipe, as Docker Desktop uses.
  if (full.startsWith('npipe://')) return { kind: 'unix', path: full.slice(8).replaceAll('/', '\\'), url: full }
  if (full.startsWith('ssh://')) return { kind: 'ssh', destination: sshDestination(full), url: full }
  const scheme = /^(\w+):\/\//.exec(full)?.[1] ?? ''
  if (!['tcp', 'http', 'https'].includes(scheme)) throw invalidArgument('host', `invalid bind address format: ${text}`)
  const badPort = /:([^\]:/]*[^\]:/\d][^\]:/]*)\/?$/.exec(full.slice(scheme.length + '://'.length))?.[1]
  if (badPort !== undefined)
    throw invalidArgument('host', `parse ${JSON.stringify(full)}: invalid port ":${badPort}" after host`)
  const found = /^(?:tcp|https?):\/\/(\[[^\]]+\]|[^:/]+)(?::(\d+))?\/?$/.exec(full)
  if (found?.[1] === undefined) throw invalidArgument('host', `unable to parse docker host \`${text}\``)
  const port = found[2] === undefined ? (tls === undefined ? 2375 : 2376) : Number(found[2])
  return { kind: 'tcp', host: found[1].replace(/^\[|\]$/g, ''), port, url: full, ...(tls === undefined ? {} : { tls }) }
}

function sshDestination(text: string): SshDestination {
  const invalid = (why: string): Error =>
    invalidArgument('ssh-host', `ssh host connection is not valid: invalid SSH URL: ${why}`)
  // As in a URL, the last `@` ends the user. A user of a domain has one in its name.
  const [, user, password, host = '', port, socket = '', query, fragment] =
    /^ssh:\/\/(?:([^:/?#]*)(:[^/?#]*)?@)?(\[[^\]]*\]|[^:/?#]*)(?::([^/?#]*))?([^?#]*)(?:\?([^#]*))?(?:#(.*))?$/.exec(
      text,
    ) ?? []
  if (password !== undefined) throw invalid('plain-text password is not supported')
  if (host === '') throw invalid('hostname is empty')
  if (port !== undefined && !/^\d*$/.test(port)) throw invalid(`invalid port ":${port}" after host`)
  if (query !== undefined && query !== '') throw invalid(`query parameters are not allowed: ${JSON.stringify(query)}`)
  if (fragment !== undefined && fragment !== '') throw invalid(`fragments are not allowed: ${JSON.stringify(fragment)}`)
  return {
    host: host.replace(/^\[|\]$/g, ''),
    ...(user !== undefined && user !== '' && { user: decodeURIComponent(user) }),
    ...(port !== undefined && port !== '' && { port }),
    ...(socket !== '' && { socket }),
  }
}

function tlsOf(options: ConnectionFlags, env: NodeJS.ProcessEnv): TlsFiles | undefined {
  const verify = options.tlsVerify ?? (env['DOCKER_TLS_VERIFY'] ?? '') !== ''
  if (!verify && options.tls !== true) return undefined
  const directory = env['DOCKER_CERT_PATH'] ?? options.configDir
  return {
    verify,
    ...readWhere('ca', options.tlsCaCert ?? join(directory, 'ca.pem'), verify),
    ...readWhere('cert', options.tlsCert ?? join(directory, 'cert.pem'), false),
    ...readWhere('key', options.tlsKey ?? join(directory, 'key.pem'), false),
  }
}

function readWhere(
  name: 'ca' | 'cert' | 'key',
  file: string,
  needed: boolean,
): Partial<Record<'ca' | 'cert' | 'key', Buffer>> {
  try {
    return { [name]: readFileSync(file) }
  } catch (error) {
    if (needed)
      throw invalidArgument(
        'tls-file',
        `open ${file}: ${systemErrorCode(error) === 'ENOENT' ? 'no such file or directory' : (systemErrorCode(error) ?? 'error')}`,
      )
    return {}
  }
}

function endpointOfContext(configDir: string, name: string): EngineEndpoint {
  const { Host = '', SkipTLSVerify = false } = readContext(configDir, name).Endpoints.docker ?? {}
  const directory = join(tlsDirectory(configDir, name), 'docker')
  const files = {
    ...readWhere('ca', join(directory, 'ca.pem'), false),
    ...readWhere('cert', join(directory, 'cert.pem'), false),
    ...readWhere('key', join(directory, 'key.pem'), false),
  }
  return parseHost(Host, Object.keys(files).length === 0 ? undefined : { ...files, verify: !SkipTLSVerify })
}
