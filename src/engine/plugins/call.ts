/** One call of a plugin. Source: https://docs.docker.com/engine/extend/plugin_api/. */
import { closeSync } from 'node:fs'
import http, { type IncomingMessage } from 'node:http'
import https, { type RequestOptions } from 'node:https'
import { failedPrecondition, messageOf, systemErrorCode, unavailable } from '../../shared/base/errors.ts'
import { trustSystemAuthorities } from '../../shared/base/internet.ts'
import { readAtMost } from '../../shared/base/streams.ts'
import { OPEN_PATH, openInRoot, withRoot } from '../../runtime/tree/index.ts'
import { object, parseJson, text, type Shape } from './shape.ts'

const MEDIA_TYPE = 'application/vnd.docker.plugins.v1.2+json'
const DEFAULT_TIMEOUT_MS = 30_000
/** A list of 20,000 volumes fits. Parsing 4 MiB of empty objects takes a third of a second. */
const MAX_REPLY_BYTES = 4 * 1024 * 1024
const MAX_MESSAGE_CHARACTERS = 2_000
/** Docker reports every failure of a plugin with this status. */
const AS_DOCKER = { status: 500 }

export type PluginAddress =
  /** A unix socket. Its path is resolved inside `root`, and symbolic links cannot lead out of that directory. */
  { readonly root: string; readonly socket: string } | { readonly url: URL; readonly tls: RequestOptions }

export interface Call<T> {
  /** For example `VolumeDriver.Create`. */
  readonly method: string
  readonly body?: object
  readonly reply: Shape<T>
  readonly timeoutMs?: number
}

/**
 * Sends one call, without retries, and returns the checked reply.
 * @throws unavailable `plugin-down` if the plugin has not received the call, `plugin-silent` if it may have;
 * failed-precondition `plugin-refused`, `plugin-method-unknown`
 */
export async function callPlugin<T>(address: PluginAddress, call: Call<T>): Promise<T> {
  const signal = AbortSignal.timeout(call.timeoutMs ?? DEFAULT_TIMEOUT_MS)
  const { status, json } = await post(address, call, signal).catch((error: unknown) => {
    const isDown = ['ENOENT', 'ECONNREFUSED', 'EAGAIN'].includes(systemErrorCode(error) ?? '')
    const why = isDown ? 'the plugin accepts no connection' : signal.aborted ? 'no reply in time' : messageOf(error)
    throw unavailable(isDown ? 'plugin-down' : 'plugin-silent', `${call.method}: ${why}`, { facts: AS_DOCKER })
  })
  try {
    if (status !== 200 && !json.startsWith('{')) throw new Error(json || `HTTP status ${status}`)
    return parseJson(json || '{}', unlessFailed(status, call.reply), 'the reply')
  } catch (error) {
    const message = `${call.method}: ${messageOf(error).slice(0, MAX_MESSAGE_CHARACTERS)}`
    throw failedPrecondition(status === 404 ? 'plugin-method-unknown' : 'plugin-refused', message, { facts: AS_DOCKER })
  }
}

/** IPAM plugins report a failure in `Error`, and all others in `Err`. */
function unlessFailed<T>(status: number, reply: Shape<T>): Shape<T> {
  return (value, path) => {
    const { err, error } = object({ err: text, error: text })(value, path)
    if (err !== '' || error !== '' || status !== 200) throw new Error(err || error || `HTTP status ${status}`)
    return reply(value, path)
  }
}

async function post(
  address: PluginAddress,
  { method, body = {} }: Call<unknown>,
  signal: AbortSignal,
): Promise<{ status: number; json: string }> {
  const headers = { Accept: MEDIA_TYPE, 'Content-Type': MEDIA_TYPE }
  const options = { method: 'POST', path: `/${method}`, headers, agent: false, signal }
  if ('url' in address) {
    const protocol = address.url.protocol === 'https:' ? https : http
    if (protocol === https) trustSystemAuthorities()
    return await send(protocol.request(address.url, { ...options, ...address.tls }), body)
  }
  // Connect through a descriptor that is opened inside `root`. This also avoids the limit of 107 bytes for socket
  // paths.
  const socket = withRoot(address.root, (root) => openInRoot(root, address.socket, OPEN_PATH))
  try {
    return await send(http.request({ ...options, socketPath: `/proc/self/fd/${socket}` }), body)
  } finally {
    closeSync(socket)
  }
}

async function send(request: http.ClientRequest, body: object): Promise<{ status: number; json: string }> {
  const response = await new Promise<IncomingMessage>((resolve, reject) => {
    request
      .on('response', resolve)
      .on('error', reject)
      .end(`${JSON.stringify(body)}\n`)
    request.on('close', () => reject(new Error('the plugin has closed the connection')))
  })
  return { status: response.statusCode ?? 0, json: (await readAtMost(response, MAX_REPLY_BYTES)).toString().trim() }
}
