/** Settings of Node.js for connections to the internet. Each applies to the whole thread. */
import { setDefaultAutoSelectFamilyAttemptTimeout } from 'node:net'

/**
 * Node.js gives up on an address after this time if the host has another one, which may be unreachable. Its default
 * of 250 ms is less than a round trip to another continent. This value also covers one lost SYN.
 */
const HANDSHAKE_TIMEOUT_MS = 2_500

/** Call this when a program starts. */
export function allowSlowHandshakes(): void {
  setDefaultAutoSelectFamilyAttemptTimeout(HANDSHAKE_TIMEOUT_MS)
}

let isSystemTrusted = false

/**
 * Replaces the certificate authorities that are built into Node.js with the system's, so that the system's updates can
 * withdraw one. Those of `NODE_EXTRA_CA_CERTS` stay. A node calls this before a TLS connection to a server outside the
 * cluster. The first call takes about 70 ms and 3 MB, which a node without such connections saves.
 */
export function trustSystemAuthorities(): void {
  if (isSystemTrusted) return
  // The client loads this module only when it needs TLS.
  const { getCACertificates, setDefaultCACertificates } = process.getBuiltinModule('node:tls')
  setDefaultCACertificates([...getCACertificates('system'), ...getCACertificates('extra')])
  isSystemTrusted = true
}
