/** Supports a TCP load balancer in front of the cluster: the PROXY protocol, and an address for its health check. */
import { addressAcl } from './syntax.ts'

export const HEALTH_PATH = '/.well-known/essaim/health'
export const HEALTH_BACKEND = 'health'

/** Anybody may ask, and essaimd needs to know only that somebody does. */
const LOGGED_CHECKS_PER_SECOND = 10

/**
 * Returns rules that demand a PROXY header, of version 1 or 2, from these addresses. From others, it is a bad request.
 */
export function proxyProtocolRules(addresses: readonly string[]): readonly string[] {
  if (addresses.length === 0) return []
  return [...addressAcl('sends_proxy', 'src', addresses), 'tcp-request connection expect-proxy layer4 if sends_proxy']
}

export function healthBackend(isLeaving: boolean): readonly string[] {
  const response = isLeaving ? 'status 503 string "shutting down\\n"' : 'status 200 string "ok\\n"'
  return [
    `backend ${HEALTH_BACKEND}`,
    `http-request set-log-level silent if { be_sess_rate gt ${LOGGED_CHECKS_PER_SECOND} }`,
    `http-request return ${response} content-type text/plain hdr cache-control no-store`,
  ]
}
