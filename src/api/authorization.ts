/**
 * Describes requests and responses to authorization plugins. A plugin must see the same JSON that the route acts on. So
 * a body is refused if the plugin could parse it differently, and even a large body is sent to the plugin. dockerd left
 * out some bodies, and clients could bypass its plugins (CVE-2024-41110).
 */
import type { IncomingMessage } from 'node:http'
import { TLSSocket } from 'node:tls'
import { invalidArgument } from '../shared/base/errors.ts'
import type { Exchange } from './exchange.ts'
import { isJson } from './json-body.ts'

const CREDENTIALS = new Set(['authorization', 'x-registry-auth', 'x-registry-config'])

export interface Authorization {
  /** Returns the plugins that are asked. Without any, everything is allowed. */
  names(): readonly string[]
  /** Rejects unless all plugins agree. */
  check(phase: 'AuthZReq' | 'AuthZRes', description: object): Promise<void>
}

const base64 = (text: string): string => Buffer.from(text).toString('base64')

/** Rejects unless the request is allowed. Also sets `exchange.review`, so that the plugins see the response. */
export async function authorize(
  authorization: Authorization,
  request: IncomingMessage,
  exchange: Exchange,
  route: string,
): Promise<void> {
  // Plugins do not see the bodies of `/auth`: the request has a password, and the response has a token.
  const shown = (body: string): string | undefined => (body === '' || route === '/auth' ? undefined : base64(body))
  const description = {
    ...userOf(request, exchange),
    RequestMethod: request.method,
    RequestUri: request.url,
    RequestHeaders: headersOf(request),
    RequestBody: shown(isJson(request.headers['content-type']) ? unambiguous(await exchange.text()) : ''),
  }
  await authorization.check('AuthZReq', description)
  exchange.review = ({ status, contentType, body }) =>
    authorization.check('AuthZRes', {
      ...description,
      ResponseStatusCode: status,
      ResponseHeaders: { 'Content-Type': contentType },
      ResponseBody: shown(body),
    })
}

/** The user is the common name of a verified client certificate, or the owner of a session of the dashboard. */
function userOf({ socket }: IncomingMessage, { user }: Exchange): object {
  const certificate = socket instanceof TLSSocket && socket.authorized ? socket.getPeerX509Certificate() : undefined
  if (!certificate) return user ? { User: user.spec?.annotations?.name, UserAuthNMethod: 'session' } : {}
  const User = [certificate.toLegacyObject().subject.CN].flat().at(-1)
  return { User, UserAuthNMethod: 'TLS', RequestPeerCertificates: [base64(certificate.toString())] }
}

/** Returns the headers without credentials. Policies expect their names as Go writes them: `Content-Type`. */
function headersOf({ headers }: IncomingMessage): Record<string, string> {
  return Object.fromEntries(
    Object.entries(headers)
      .filter(([name]) => !CREDENTIALS.has(name))
      .map(([name, value]) => [name.replace(/(^|-)./g, (start) => start.toUpperCase()), String(value)]),
  )
}

/**
 * Returns the JSON without repeated fields, or '' for text that is not JSON. Go's parser merges repeated fields and
 * ignores their case, so `{"Privileged":true,"privileged":false}` would look harmless to most plugins.
 */
function unambiguous(json: string): string {
  try {
    return JSON.stringify(JSON.parse(json, refuseSimilarFields))
  } catch (error) {
    if (error instanceof SyntaxError) return ''
    throw error
  }
}

function refuseSimilarFields(key: string, value: unknown): unknown {
  if (typeof value !== 'object' || value === null || Array.isArray(value) || key === 'Labels') return value
  const seen = new Set<string>()
  for (const name of Object.keys(value)) {
    // Go also treats `ſ` as `s`, and the Kelvin sign as `k`. Converting to upper and then to lower case does the same.
    const folded = name.toUpperCase().toLowerCase()
    if (seen.has(folded))
      throw invalidArgument('ambiguous-json', `invalid JSON: the field ${name} occurs in two spellings`)
    seen.add(folded)
  }
  return value
}
