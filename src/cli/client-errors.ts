/** Says why a call to the engine has failed, and which side to upgrade if the versions differ. */
import { X509Certificate } from 'node:crypto'
import type { IncomingHttpHeaders, IncomingMessage } from 'node:http'
import { text as readText } from 'node:stream/consumers'
import { ERROR_CODE_HEADER } from '../shared/api-types/errors.ts'
import { KEY_WARNING_MS } from '../shared/api-types/keys.ts'
import {
  EssaimError,
  failedPrecondition,
  messageOf,
  systemErrorCode,
  unavailable,
  hasCode,
} from '../shared/base/errors.ts'
import type { ErrorClass } from '../shared/base/errors.ts'
import { toPlainText } from '../shared/base/safe-text.ts'
import { translateEngineError, withoutRpcPrefix } from '../shared/causes/foreign-texts.ts'
import type { EngineEndpoint } from './endpoint.ts'
import { VERSION } from './version.ts'

const CLASS_OF_STATUS: Readonly<Record<number, ErrorClass>> = {
  400: 'invalid-argument',
  401: 'unauthenticated',
  403: 'permission-denied',
  404: 'not-found',
  409: 'conflict',
  412: 'failed-precondition',
  501: 'not-implemented',
  503: 'unavailable',
}

const QUOTED_BYTES = 200
const NO_RESPONSE = 'Is the machine up, and does its firewall allow this port?'
const NETWORK_ADVICE: Readonly<Record<string, string>> = {
  ECONNREFUSED: 'Is essaimd running, and has an admin run "essaim api enable"?',
  ECONNRESET: 'It has closed the connection. Is this the port of the API, and does the context have a valid key?',
  EAI_AGAIN: 'The host name cannot be looked up. Is this machine online?',
  ENETUNREACH: 'Is this machine online?',
  EHOSTUNREACH: NO_RESPONSE,
  ETIMEDOUT: NO_RESPONSE,
}

export function toConnectionError(error: unknown, endpoint: EngineEndpoint): Error {
  const code = systemErrorCode(error) ?? ''
  const { url } = endpoint
  if (code === 'ABORT_ERR' || error instanceof EssaimError) return error as Error
  const cause = { cause: error }
  if (code === 'EACCES')
    return failedPrecondition('no-permission', `permission denied while trying to connect to the engine at ${url}`)
  if (/CERT|SSL|TLS|VERIFY|EPROTO/.test(code))
    return failedPrecondition('tls', `TLS with the engine at ${url} fails: ${messageOf(error).trim()}`, cause)
  if (code.startsWith('HPE_')) {
    // Over ssh, the text comes from a login script, or from a cloud image that names the user to log in as.
    const { rawPacket } = error as { readonly rawPacket?: Buffer }
    const text = endpoint.kind === 'ssh' ? toPlainText(rawPacket?.toString('utf8', 0, QUOTED_BYTES) ?? '').trim() : ''
    return failedPrecondition('no-api', `${url} does not speak the Engine API${text && `. It says: ${text}`}`, cause)
  }
  if (code === 'ENOTFOUND')
    return unavailable('no-engine', `Cannot connect to the engine at ${url}: no such host`, cause)
  const advice =
    endpoint.kind === 'unix' && process.platform !== 'linux'
      ? 'Choose a cluster with "essaim context use NAME", or join one with "essaim login LINK".'
      : (endpoint.kind === 'tcp' && NETWORK_ADVICE[code]) || 'Is essaimd running?'
  return unavailable('no-engine', `Cannot connect to the engine at ${url}. ${advice}`, cause)
}

export async function readError(response: IncomingMessage): Promise<EssaimError> {
  const status = response.statusCode ?? 500
  let message = (await readText(response).catch(() => '')).trim()
  try {
    message = (JSON.parse(message) as { message?: string }).message ?? message
  } catch {
    // The body is not JSON, for example a proxy's error page. Use its text as the message.
  }
  const reason = withoutRpcPrefix(message) + advise(message, response.headers)
  const dockerCode = translateEngineError(message) ?? ''
  return new EssaimError({
    class: CLASS_OF_STATUS[status] ?? 'internal',
    code: 'engine',
    message: `Error response from daemon: ${reason}`,
    facts: { status, reason, engineCode: String(response.headers[ERROR_CODE_HEADER] ?? dockerCode), dockerCode },
  })
}

/** Returns true for a reply of the engine that has one of these codes, or Docker's message for one. */
export function hasEngineCode(thrown: unknown, ...codes: readonly string[]): boolean {
  if (!hasCode(thrown, 'engine')) return false
  return codes.some((code) => thrown.facts['engineCode'] === code || thrown.facts['dockerCode'] === code)
}

const versionIn = ({ server }: IncomingHttpHeaders): string | undefined => /^Essaim\/(\S+)/.exec(String(server))?.[1]

/** Returns a negative number if the engine is older than this client. Patch releases add no features. */
const compareToClient = (version: string): number => {
  const [engine = '', client = ''] = [version, VERSION].map((each) => each.split('.', 2).join('.'))
  return engine.localeCompare(client, 'en', { numeric: true })
}

function advise(message: string, headers: IncomingHttpHeaders): string {
  if (message.startsWith('Client sent an HTTP request to an HTTPS server'))
    return ' This port needs the key of a user: run "essaim login LINK", and leave out --host.'
  const version = versionIn(headers)
  const isUnknown = message === 'page not found'
  if (version === undefined)
    return isUnknown && String(headers['server']).startsWith('Docker/')
      ? '; this engine is Docker, and the command needs Essaim. Choose a cluster with "essaim context use NAME"'
      : ''
  if (!isUnknown && !/^client version \S+ is too old/.test(message)) return ''
  return compareToClient(version) > 0
    ? `; the cluster runs Essaim ${version}, and this client is ${VERSION}. Upgrade the client`
    : `; the cluster's Essaim (${version}) is too old for this command of the client (${VERSION}). Upgrade the cluster`
}

/** An engine ignores the fields that it does not know. Returns a warning if it is older than this client. */
export function warnOfOlderEngine(headers: IncomingHttpHeaders): string | undefined {
  const version = versionIn(headers)
  if (version === undefined || compareToClient(version) >= 0) return undefined
  return `the cluster runs Essaim ${version}, and ignores the options that are new in this client (${VERSION}). Upgrade the cluster`
}

/** Returns a warning if the endpoint has the key of a user, and that key expires soon. */
export function warnOfExpiry(endpoint: EngineEndpoint, nowMs: number): string | undefined {
  const pem = endpoint.kind === 'tcp' ? endpoint.tls?.cert : undefined
  if (pem === undefined) return undefined
  try {
    const { issuer, validToDate } = new X509Certificate(pem)
    const leftMs = validToDate.getTime() - nowMs
    if (!issuer.includes('essaim-users') || leftMs <= 0 || leftMs > KEY_WARNING_MS) return undefined
    return `your key expires on ${validToDate.toISOString().slice(0, 10)}; run "essaim key renew"`
  } catch {
    // The connection reports a corrupt certificate.
    return undefined
  }
}
