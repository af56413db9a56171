/**
 * Limits where downloads may connect: not to link-local addresses, not to the Engine API, and not from HTTPS to HTTP.
 *
 * Registries and Dockerfiles can direct requests through redirects, token servers and host names. Clouds give a machine
 * its credentials at 169.254.169.254.
 */
import { lookup } from 'node:dns'
import { BlockList, isIP, type LookupFunction } from 'node:net'
import type { Dispatcher } from 'undici'
import { permissionDenied } from '../../base/errors.ts'

/** Marks the requests of downloads. The Engine API refuses them, so that neither `ADD` nor a registry can call it. */
export const DOWNLOAD_HEADER = 'essaim-download'

const LINK_LOCAL = new BlockList()
LINK_LOCAL.addSubnet('169.254.0.0', 16, 'ipv4')
LINK_LOCAL.addSubnet('fe80::', 10, 'ipv6')
// AWS, Google and Alibaba have the same service at these addresses.
for (const address of ['fd00:ec2::254', 'fd20:ce::254']) LINK_LOCAL.addAddress(address, 'ipv6')
LINK_LOCAL.addAddress('100.100.100.200')

/** Returns whether an IP address, with or without brackets, is link-local. Returns false for host names. */
export function isLinkLocal(host: string): boolean {
  const address = host.replace(/^\[(.*)\]$/, '$1')
  const family = isIP(address)
  return family !== 0 && LINK_LOCAL.check(address, family === 6 ? 'ipv6' : 'ipv4')
}

function refusal(host: string): Error {
  return permissionDenied('link-local-address', `refused to connect to ${host}: its address is link-local`)
}

/**
 * Refuses requests to link-local addresses.
 *
 * @param allowedHost host that the user has specified; it is always allowed
 */
export function refuseLinkLocal(allowedHost?: string): Dispatcher.DispatcherComposeInterceptor {
  return (dispatch) => (options, handler) => {
    const host = new URL(options.origin ?? '').hostname
    if (host === allowedHost || !isLinkLocal(host)) return dispatch(options, handler)
    handler.onResponseError?.(null as never, refusal(host))
    return true
  }
}

/** Refuses plain HTTP. A registry with a certificate could otherwise name any service of this machine as its token server. */
export const refusePlainHttp: Dispatcher.DispatcherComposeInterceptor = (dispatch) => (options, handler) => {
  const { protocol, origin } = new URL(options.origin ?? '')
  if (protocol === 'https:') return dispatch(options, handler)
  const refused = permissionDenied('not-encrypted', `the registry refers to ${origin}, which is not encrypted`)
  handler.onResponseError?.(null as never, refused)
  return true
}

/**
 * Resolves host names like Node, but refuses names with link-local addresses.
 *
 * @param allowedHost see `refuseLinkLocal`
 */
export function lookupWithoutLinkLocal(allowedHost?: string): LookupFunction {
  return (host, options, callback) => {
    lookup(host, options, (error, found, family) => {
      if (error !== null || host === allowedHost) {
        callback(error, found, family)
        return
      }
      const addresses = typeof found === 'string' ? [found] : found.map(({ address }) => address)
      if (addresses.some(isLinkLocal)) callback(refusal(host), '', 0)
      else callback(null, found, family)
    })
  }
}
