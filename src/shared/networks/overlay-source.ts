import { OWN_USERS } from '../base/own-users.ts'

/**
 * A socket of the host reaches the containers of overlays only if it is bound to this address. Other sockets reach
 * whatever has the same address in the host's own network. Containers see their gateway as the source. See
 * docs/design/network.md.
 */
export const OVERLAY_SOURCE = '127.0.0.12'

/** The user and group of the HTTP proxy. Like root, this user may call containers in that way. */
export const PROXY_USER = OWN_USERS.proxy
