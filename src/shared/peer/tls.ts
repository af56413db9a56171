/** The TLS settings of all connections between nodes. */
import { constants, X509Certificate } from 'node:crypto'
import {
  connect,
  createSecureContext,
  type ConnectionOptions,
  type PeerCertificate,
  type SecureContext,
  type SecureContextOptions,
  type TLSSocket,
} from 'node:tls'
import type { NodeCredentials } from './credentials.ts'
import { identityMismatch, parseIdentity, type ExpectedIdentity } from './identity.ts'

/** Returns the options for servers and clients. A node that is still joining has only `ca`. */
export function toSecureOptions({ ca, certificate, privateKey }: NodeCredentials): SecureContextOptions {
  return {
    ca,
    ...(certificate === '' ? {} : { cert: certificate, key: privateKey }),
    // Both sides are Essaim, so older versions are not needed.
    minVersion: 'TLSv1.3',
    // A resumed session could continue after its certificate has expired.
    secureOptions: constants.SSL_OP_NO_TICKET,
  }
}

/**
 * A client computes a key only for the first of these. With the default list, it computes others that no node chooses.
 */
const KEY_EXCHANGES = 'X25519MLKEM768:X25519'

/** A context takes as long to create as a handshake, and a manager connects to every node for one request. */
const contexts = new WeakMap<NodeCredentials, SecureContext>()

function toSecureContext(credentials: NodeCredentials): SecureContext {
  const context =
    contexts.get(credentials) ?? createSecureContext({ ...toSecureOptions(credentials), ecdhCurve: KEY_EXCHANGES })
  contexts.set(credentials, context)
  return context
}

/**
 * Returns a client's check of the server. It ignores host names, because nodes change their addresses. Unless
 * `expected` names a cluster, the server must be in the cluster of the client's own certificate.
 */
export function createServerCheck(
  { certificate }: NodeCredentials,
  expected: ExpectedIdentity,
): (host: string, found: PeerCertificate) => Error | undefined {
  const parseOwn = () =>
    certificate === '' ? undefined : parseIdentity(new X509Certificate(certificate).toLegacyObject())
  return (_host, found) => {
    const mismatch = identityMismatch(found, { ...expected, clusterId: expected.clusterId ?? parseOwn()?.clusterId })
    return mismatch === undefined ? undefined : new Error(mismatch)
  }
}

/** Starts a connection to a node. The socket emits `secureConnect` only if the expected node has responded. */
export function connectTls(
  to: Pick<ConnectionOptions, 'host' | 'port' | 'socket' | 'servername' | 'ALPNProtocols'>,
  credentials: NodeCredentials,
  expected: ExpectedIdentity,
): TLSSocket {
  return connect({
    ...to,
    secureContext: toSecureContext(credentials),
    // Stated, so that NODE_TLS_REJECT_UNAUTHORIZED cannot turn it off.
    rejectUnauthorized: true,
    checkServerIdentity: createServerCheck(credentials, expected),
  }).setNoDelay(true)
}
