/** Makes and renews the key of a context. The private key never leaves this machine. */
import { generateKeyPairSync, hash, X509Certificate } from 'node:crypto'
import { once } from 'node:events'
import { accessSync, constants, mkdirSync } from 'node:fs'
import { hostname } from 'node:os'
import { connect, type DetailedPeerCertificate } from 'node:tls'
import { KEY_LINK_SCHEME } from '../../shared/api-types/keys.ts'
import type { UserCertificateReply } from '../../shared/api-types/users.ts'
import { conflict, failedPrecondition, invalidArgument, messageOf, unavailable } from '../../shared/base/errors.ts'
import { createEngineClient } from '../client.ts'
import type { Cli } from '../command.ts'
import { parseHost, resolveEndpoint } from '../endpoint.ts'
import { readOtherManagers } from './managers.ts'
import { useContext, checkContextName, contextInUse, DEFAULT_CONTEXT, hasContext, readContext } from './store.ts'
import { listContexts, readTls, writeContext, type ContextMeta, type TlsMaterial } from './store.ts'

const CONNECT_TIMEOUT_MS = 15_000

export const createKeyPair = () =>
  generateKeyPairSync('ec', {
    namedCurve: 'P-256',
    publicKeyEncoding: { type: 'spki', format: 'pem' },
    privateKeyEncoding: { type: 'pkcs8', format: 'pem' },
  })

export const toTlsMaterial = ({ CA, Certificate }: UserCertificateReply, privateKey: string): TlsMaterial => ({
  'ca.pem': Buffer.from(CA),
  'cert.pem': Buffer.from(Certificate),
  'key.pem': Buffer.from(privateKey),
})

export const toContextMeta = (Name: string, user: string, address: string): ContextMeta => ({
  Name,
  Metadata: { Description: `Essaim, as user ${user}` },
  Endpoints: { docker: { Host: `tcp://${address}`, SkipTLSVerify: false } },
})

export function describeLife({ Expires, LastDate }: UserCertificateReply): string {
  const renewal = LastDate > Expires ? `, and "essaim key renew" extends it up to ${LastDate.slice(0, 10)}` : ''
  return `It works until ${Expires.slice(0, 10)}${renewal}.`
}

const userIn = (certificate: Buffer | string): string => new X509Certificate(certificate).subject.replace(/^CN=/, '')

export interface LoginOptions {
  /** Default: the context that the user has for this cluster, or a new one. */
  readonly context?: string | undefined
  /** The name of the key. Default: this machine's name. */
  readonly name?: string | undefined
}

/**
 * Uses up a link of `essaim user link`, stores the new key in a context, and makes that the current one.
 *
 * @throws invalid-argument `bad-link`
 * @throws unavailable `no-engine`
 * @throws failed-precondition `wrong-cluster`
 * @throws conflict `context` if the named context has no key for this cluster
 */
export async function logIn(cli: Cli, link: string, options: LoginOptions = {}) {
  const [, address, code = '', pin = ''] =
    /^([^/]+)\/([\w-]+)\.([\w-]{43})$/.exec(link.slice(KEY_LINK_SCHEME.length)) ?? []
  if (address === undefined) throw invalidArgument('bad-link', 'the link is not complete; copy all of it')
  const { configDir, signal } = cli
  const ca = await fetchAuthority(address, pin, signal)
  const isOfCluster = (name: string): boolean => readTls(configDir, name)['ca.pem']?.toString().trim() === ca.trim()
  // The link works once, so whatever can fail is checked before.
  if (options.context !== undefined) checkContextName(options.context)
  if (options.context !== undefined && hasContext(configDir, options.context) && !isOfCluster(options.context))
    throw conflict('context', `the context ${options.context} has no key for this cluster; choose another name`)
  mkdirSync(configDir, { recursive: true, mode: 0o700 })
  accessSync(configDir, constants.W_OK)

  const { publicKey, privateKey } = createKeyPair()
  const Name = options.name ?? (/^[a-z\d][\w-]{0,63}/i.exec(hostname())?.[0] || 'laptop')
  const client = createEngineClient(parseHost(`tcp://${address}`, { ca: Buffer.from(ca), verify: true }), {
    apiVersion: '1.44',
  })
  const request = { body: { PublicKey: publicKey, Name }, headers: { Authorization: `Bearer ${code}` }, signal }
  const reply = await client.call('POST /keys/create', request)
  const user = userIn(reply.Certificate)
  const isOwn = (name: string): boolean =>
    isOfCluster(name) && userIn(readTls(configDir, name)['cert.pem'] ?? ca) === user
  const names = [
    ...listContexts(configDir)
      .map((each) => each.Name)
      .filter(isOwn),
    findFreeName(configDir),
  ]
  const context = options.context ?? names[0] ?? ''
  writeContext(configDir, toContextMeta(context, user, address), toTlsMaterial(reply, privateKey))
  await useKey(cli, context)
  useContext(configDir, context)
  return { context, user, reply }
}

function findFreeName(configDir: string): string {
  for (let number = 1; ; number += 1) {
    const name = number === 1 ? 'essaim' : `essaim-${number}`
    if (!hasContext(configDir, name)) return name
  }
}

/** Returns the certificate that the link's pin names, as PEM. The connection carries nothing else. */
async function fetchAuthority(address: string, pin: string, signal: AbortSignal): Promise<string> {
  const { hostname: host, port } = new URL(`tcp://${address}`)
  const socket = connect({ host: host.replace(/^\[|\]$/g, ''), port: Number(port), rejectUnauthorized: false })
  try {
    await once(socket, 'secureConnect', { signal: AbortSignal.any([signal, AbortSignal.timeout(CONNECT_TIMEOUT_MS)]) })
  } catch (cause) {
    socket.destroy()
    const why = (cause as Error).name === 'AbortError' ? 'no response' : messageOf(cause)
    const advice = 'check that the port is open, or put the address of another manager into the link'
    throw unavailable('no-engine', `cannot reach ${address}: ${why}; ${advice}. The link still works`, { cause })
  }
  const { raw } = (socket.getPeerCertificate(true) as Partial<DetailedPeerCertificate>).issuerCertificate ?? {}
  socket.destroy()
  if (raw !== undefined && hash('sha256', raw, 'base64url') === pin) return new X509Certificate(raw).toString()
  throw failedPrecondition('wrong-cluster', `${address} is not the cluster that has made this link`)
}

/** The first use completes a renewal, and tells the context the other managers. */
async function useKey({ configDir, signal }: Cli, context: string): Promise<void> {
  const endpoint = resolveEndpoint({ configDir, context }, {})
  const others = { ...readOtherManagers(configDir, context, endpoint), mayReplace: true }
  await createEngineClient(endpoint, { others }).call('GET /whoami', { signal })
}

/**
 * Replaces the key of the context in use.
 * @throws failed-precondition `no-key`
 */
export async function renewKey(cli: Cli): Promise<UserCertificateReply> {
  const { configDir } = cli
  const context = contextInUse(configDir, cli.env, cli.context)
  if (context === DEFAULT_CONTEXT || readTls(configDir, context)['cert.pem'] === undefined)
    throw failedPrecondition(
      'no-key',
      `the context ${context} has no key; choose another with "essaim context use NAME"`,
    )
  const { publicKey, privateKey } = createKeyPair()
  const reply = await cli.client().call('POST /keys/renew', { body: { PublicKey: publicKey } })
  writeContext(configDir, readContext(configDir, context), toTlsMaterial(reply, privateKey))
  await useKey(cli, context)
  return reply
}
